//go:build integration

package schemas

import (
	"testing"

	"chronik/internal/testing/testkit"
)

// The leader has two states, which share the texts.
func TestMemoryOfSchemas(t *testing.T) {
	const schemas = 5000
	pages := pagesOf(t, schemas)
	each := testkit.HeapOf(1, func(int) any { return [2]*state{loadView(t, pages), loadView(t, pages)} }) / schemas
	if t.Logf("%d bytes for each schema", each); each > 2500 || len(loadView(t, pages).ids) != schemas {
		t.Errorf("%d bytes for each schema", each)
	}
}
