package httpapi

import (
	"compress/gzip"
	_ "embed"
	"io"
	"net/http"
	"strings"
)

// openAPI describes /v1. TestOpenAPI generates openapi.json from the routes and the Go types. The
// program has it compressed, which saves 350 KB.
//
//go:embed openapi.json.gz
var openAPI string

func getOpenAPI(w http.ResponseWriter, _ *http.Request) {
	document, err := gzip.NewReader(strings.NewReader(openAPI))
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = io.Copy(w, document) // fails only if the client has gone
}
