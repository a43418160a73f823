package publish

import (
	"errors"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/store"
)

// cutOffLog has one batch, which lacks its last byte.
type cutOffLog struct{ store.Reader }

func (cutOffLog) ReadCopy([]byte, kafka.Offset, int, kafka.Offset, bool) ([]byte, kafka.Offset, error) {
	b := record.NewBuilder()
	b.Add(0, nil, nil)
	return b.Build()[:b.Size()-1], 1, nil
}

func (cutOffLog) CompactedBelow() kafka.Offset { return 0 }

func (cutOffLog) EndOffsetForEpoch(kafka.LeaderEpoch) kafka.EpochOffset {
	return kafka.EpochOffset{Offset: 1}
}

// If the batch counted as the end of the log, a cut could have a transaction without the offline
// partition that it wrote to.
func TestCutOffStatesAreNoEnd(t *testing.T) {
	if err := readCommits(cutOffLog{}, record.Decision{}, 1, map[string][]int32{}); !errors.Is(err, record.ErrPartial) {
		t.Errorf("got %v, want %v", err, record.ErrPartial)
	}
}
