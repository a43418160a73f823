package restore

import (
	"testing"

	"chronik/test/lib/golden"
)

// TestFormats pins the objects that a restore or a promotion writes.
func TestFormats(t *testing.T) {
	golden.JSON[Result](t, "result")
	golden.JSON[Result](t, "result with ends")
	golden.JSON[Result](t, "result with aborted transactions")
	golden.JSON[Result](t, "result with offsets that are not records")
	golden.JSON[Found](t, "found")
	golden.JSON[FinalPacks](t, "final packs")
	golden.JSON[FinalPacks](t, "inherited packs")
	golden.JSON[FinalPacks](t, "final packs with a cut")
	golden.JSON[FinalPacks](t, "final packs with commits beyond the cut")
	golden.JSON[FinalPacks](t, "final packs with earlier owners")
	golden.JSON[FinalPacks](t, "final packs with lineages")
	golden.JSON[Result](t, "result with lineages")
	golden.JSON[Found](t, "found with epochs")
}
