package httpapi

import (
	_ "embed"
	"net/http"
	"strconv"
)

// openAPI describes /v1. TestOpenAPI generates it from the routes and the Go types.
//
//go:embed openapi.json
var openAPI []byte

func getOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(openAPI)))
	_, _ = w.Write(openAPI)
}
