package backup

import (
	"testing"

	"chronik/test/lib/golden"
)

// TestFormats pins the objects of format-backup.md. A Group is also the body of the
// peer method FollowOffsets.
func TestFormats(t *testing.T) {
	golden.JSON[Report](t, "report")
	golden.JSON[Report](t, "report with cluster")
	golden.JSON[Report](t, "report with a base")
	golden.JSON[Log](t, "log with its name")
	golden.JSON[Log](t, "log with its lineage")
	golden.JSON[Report](t, "report with decisions")
	golden.JSON[Report](t, "report with unpublished")
	golden.JSON[Report](t, "report with older groups")
	golden.JSON[Cut](t, "cut with offline partitions")
	golden.JSON[Cut](t, "cut with the ends of offline partitions")
	golden.JSON[Report](t, "report with shards")
	golden.JSON[Cut](t, "cut")
	golden.JSON[Cut](t, "cut with producers and topic IDs")
	golden.Check(t, "key of a cut", []byte(CutKey("directory", "cluster", 7)))
	golden.JSON[Group](t, "group that is not UTF-8", Text("\xff"))
}
