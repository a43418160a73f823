package replica

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
)

// The majority may be one wrong replica and its copy.
func TestOutvotedRecordsAreKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for outvoted := range 3 {
			copies := slices.Repeat([][]record.Batch{{numbered(0, 1, 2, "foreign")}}, 3)
			copies[outvoted] = []record.Batch{numbered(0, 1, 2, "genuine")}
			c := newCompared(t, smallSegments(), copies...)
			c.run()
			for i, s := range c.stores {
				kept, err := s.Kept()
				if err != nil || (len(kept) == 1 && kept[0].End == 2) != (i == outvoted) {
					t.Errorf("broker %d is outvoted; broker %d keeps %+v, %v", outvoted+1, i+1, kept, err)
				}
			}
		}
	})
}

// loseFirstSegment removes a replica's first segment, and returns where the next one begins.
func (c *compared) loseFirstSegment(i int) kafka.Offset {
	first := c.segment(i, 0)
	c.reopen(i, func() { c.remove(i, func(name string) bool { return strings.HasSuffix(name, first) }) })
	return c.disks[i].Damaged()[0].End
}

func TestRepairIsFollowedByComparison(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompared(t, smallSegments(), dense(0, 200), dense(0, 200))
		c.atLevel()
		c.loseFirstSegment(1)
		c.repair(1)
		for i, p := range c.parts {
			if p.audited().again.IsZero() {
				t.Errorf("broker %d would not compare the replicas", i+1)
			}
		}
	})
}

// All replicas have lost the first segment, so the leader is alone, and commits nothing.
func TestDamageIsDeletedAboveHighWatermark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompared(t, smallSegments(), dense(0, 200), dense(0, 200), dense(0, 200))
		end := c.loseFirstSegment(0)
		p := c.parts[0]
		apply(t, p, &metadata.Partition{Replicas: []kafka.BrokerID{1, 2, 3}, ISR: []kafka.BrokerID{1}, Leader: 1, LeaderEpoch: 10, PartitionEpoch: 5})
		p.mu.Lock()
		p.mu.progress.highWatermark = 0
		p.mu.Unlock()
		if _, err := p.DeleteRecords(t.Context(), end+1); !errors.Is(err, kafka.ErrOffsetOutOfRange) {
			t.Errorf("a deletion beyond the damage: %v", err)
		}
		if low, err := p.DeleteRecords(t.Context(), end); err != nil || low != end || len(p.disk.Damaged()) > 0 {
			t.Errorf("low watermark %d, %v; damage %+v", low, err, p.disk.Damaged())
		}
	})
}

func TestFutureEpochIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		topic := smallSegments()
		topic.Sync = config.SyncBackground
		c := newCompared(t, topic, dense(0, 1), []record.Batch{numbered(0, 1, 2, "genuine"), numbered(2, 17, 1, "flipped")})
		apply(t, c.parts[1], &metadata.Partition{Replicas: []kafka.BrokerID{1, 2}, Leader: kafka.NoLeader, LeaderEpoch: 10, PartitionEpoch: 5})
		kept, err := c.stores[1].Kept()
		if d := c.disks[1]; d.LogEnd() != 2 || d.LastRecordEpoch() != 1 || len(kept) != 1 {
			t.Errorf("the log ends at %d in epoch %d; kept %+v, %v", d.LogEnd(), d.LastRecordEpoch(), kept, err)
		}
	})
}

// A repair would drop the outvoted records, so it must not begin before they are kept.
func TestOutvotedRecordsStayUntilKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		foreign := []record.Batch{numbered(0, 1, 2, "foreign")}
		c := newCompared(t, smallSegments(), foreign, foreign, []record.Batch{numbered(0, 1, 2, "genuine")})
		if err := vfs.ReplaceFile(c.files[2], "data/damaged", nil); err != nil { // in the place of the directory
			t.Fatal(err)
		}
		compared := c.run()
		if ids, _ := c.damaged(); len(ids) > 0 || compared[1].Difference == "" {
			t.Errorf("the brokers %v would be repaired; comparisons: %+v", ids, compared)
		}
	})
}
