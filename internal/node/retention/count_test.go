package retention

import (
	"testing"

	"chronik/internal/cluster/metadata"
)

func TestPartialEmptyingOfTieredTopic(t *testing.T) {
	c := Change{Before: Keeping{metadata.RemoteStorageKey: "true"}}
	if loss := c.in(&partition{end: 100, until: 10, onDisk: 80, held: 100}); loss.Records != 10 {
		t.Errorf("%d of %d records are deleted, want 10", loss.Records, loss.Of)
	}
}

func TestEndOfTieringDeletesAtOnce(t *testing.T) {
	c := Change{
		Before: Keeping{metadata.RemoteStorageKey: "true", "cleanup.policy": "delete", "retention.ms": "2000"},
		After:  Keeping{"cleanup.policy": "delete", "retention.ms": "1000"},
	}
	for onDisk, want := range map[int64]int64{80: 80, 0: 10} {
		loss := c.in(&partition{end: 100, young: 10, onDisk: onDisk, held: 100, inBucket: true})
		if loss.Records != want || loss.Later {
			t.Errorf("the preview is %+v, want %d records now", loss, want)
		}
	}
}
