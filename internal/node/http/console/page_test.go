package console

import (
	"html/template"
	"io"
	"testing"

	"chronik/internal/base/contain"
)

func TestBugInTemplateIsReported(t *testing.T) {
	functions := template.FuncMap{"first": func(list []int) int { return list[0] }}
	page := template.Must(template.New("page").Funcs(functions).Parse(`{{first .}}`))
	if err := contain.Do(func() error { return execute(page, io.Discard, "page", []int{}) }); err != contain.ErrPanic {
		t.Errorf("got %v", err)
	}
}
