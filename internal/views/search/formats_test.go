package search

import (
	"testing"

	"chronik/test/golden"
)

// TestFormats pins the bodies of the peer method SearchRecords.
func TestFormats(t *testing.T) {
	golden.JSON[Request](t, "request")
	golden.JSON[Answer](t, "answer")
}
