package retention

import (
	"strconv"
	"testing"

	"chronik/internal/cluster/metadata"
)

func TestPartialEmptyingOfTieredTopic(t *testing.T) {
	c := Change{Before: Keeping{metadata.RemoteStorageKey: "true"}}
	if loss := c.in(&partition{end: 100, until: 10, onDisk: 80, held: 100}); loss.Records != 10 {
		t.Errorf("%d of %d records are deleted, want 10", loss.Records, loss.Of)
	}
}

// The first upload can come before the deletion. With a backup, the deletion itself asks for it.
func TestLowerLimitOfTieredTopicWithoutUploads(t *testing.T) {
	for _, tiered := range []bool{false, true} {
		keeping := func(millis string) Keeping {
			return Keeping{
				"cleanup.policy": "delete", "retention.ms": millis, "retention.bytes": "-1",
				metadata.RemoteStorageKey: strconv.FormatBool(tiered),
			}
		}
		c := Change{Before: keeping("604800000"), After: keeping("3600000")}
		loss := c.in(&partition{end: 150, young: 77, held: 150, bytes: 1 << 20})
		if loss.Records != 77 || loss.Later != tiered {
			t.Errorf("tiered=%t: %d records are deleted, later=%t", tiered, loss.Records, loss.Later)
		}
	}
}
