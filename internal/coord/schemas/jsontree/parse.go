package jsontree

import (
	"encoding/json"
	"errors"
	"sync"
	"unicode/utf8"

	"chronik/internal/base/invariant"
	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/schema"
)

// Parse reads one JSON value that is nested at most depthMax levels deep. The value shares the
// text's memory.
func Parse(text []byte, depthMax int) (jsonscan.Value, error) {
	return read(new(jsonscan.Tree), text, depthMax)
}

// Scan reads a text that is known to be valid JSON.
func Scan(text string) jsonscan.Value {
	t := new(jsonscan.Tree)
	if !t.ParseString(text) {
		invariant.Report("a JSON text was read before it was validated")
		t.ParseString("null")
	}
	return t.Root()
}

// CheckText checks the nesting and the encoding of a JSON text, but not its syntax.
func CheckText(text []byte, depthMax int) error {
	if jsonscan.Deeper(text, depthMax) {
		return schema.Limit("the JSON text is nested deeper than %d levels", depthMax)
	}
	if !utf8.Valid(text) {
		return errors.New("the text is not UTF-8")
	}
	return nil
}

var trees = sync.Pool{New: func() any { return new(jsonscan.Tree) }}

// reusedBytes is the size of the longest text whose tree is reused.
const reusedBytes = 32 << 10

// Visit is like Parse, for a value that is needed only while f runs.
func Visit(text []byte, depthMax int, f func(jsonscan.Value)) error {
	t := trees.Get().(*jsonscan.Tree)
	v, err := read(t, text, depthMax)
	if err == nil {
		f(v)
	}
	if len(text) <= reusedBytes {
		t.ParseString("") // the pool must not keep the text
		trees.Put(t)
	}
	return err
}

// TreeBytes returns an upper bound of the memory that Parse or Visit needs for a text.
func TreeBytes(text []byte) int { return jsonscan.ValuesAtMost(text) * jsonscan.ValueBytes }

func read(t *jsonscan.Tree, text []byte, depthMax int) (jsonscan.Value, error) {
	if len(text) > reusedBytes {
		t.Grow(jsonscan.ValuesAtMost(text))
	}
	if !jsonscan.Deeper(text, depthMax) && t.Parse(text) && t.IsUTF8() {
		return t.Root(), nil
	}
	if err := CheckText(text, depthMax); err != nil {
		return jsonscan.Value{}, err
	}
	return jsonscan.Value{}, json.Unmarshal(text, new(json.RawMessage)) // for its error
}
