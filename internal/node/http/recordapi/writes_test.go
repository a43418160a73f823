package recordapi

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"chronik/internal/node/http/web"
)

func TestBodiesShareALimit(t *testing.T) {
	var w writes
	w.init(0)
	all := &w.bytes
	all.Store(writingBytesMax - 10)
	first, second := &countedBody{in: strings.NewReader("123456"), all: &w}, &countedBody{in: strings.NewReader("123456"), all: &w}
	if _, err := io.ReadAll(first); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(second); err == nil || web.RefusalOf(err).Status != http.StatusServiceUnavailable {
		t.Errorf("beyond the limit: %v", err)
	}
	first.Release()
	second.Release()
	if all.Load() != writingBytesMax-10 {
		t.Errorf("%d bytes are still counted", all.Load()-(writingBytesMax-10))
	}
}
