package table

import (
	"slices"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
)

// TestCommitsOfACopy: a copy of the cluster commits other records at the next offsets. The original
// removes them, also if it is idle and has a later election that gives it the copy's epochs.
func TestCommitsOfACopy(t *testing.T) {
	for _, elects := range []bool{false, true} {
		bubble(t, func(t *testing.T) {
			b := buckettest.NewMem(clock.System{}, 1)
			settings := map[string]string{"chronik.table.interval.ms": "5000"}
			original, copied := &history{bucket: b, cluster: newCluster(t, b, 2, settings)}, newCluster(t, b, 2, settings)
			fence := func(err error) {
				original.mu.Lock()
				defer original.mu.Unlock()
				original.mu.fenced = err
			}
			original.produce(0, stampedRecords(10, 1)...)
			copied.produce(0, stampedRecords(10, 1)...)
			original.start(1)
			time.Sleep(time.Minute)

			fence(bucket.ErrUnavailable) // so that the copy gets several commits
			copied.lead(0, 1)
			copied.lead(1, 1)
			copied.start(1)
			for p := range 2 {
				copied.produce(p, stampedRecords(3, 2)...)
				time.Sleep(time.Minute)
			}
			copied.kill(1)
			fence(nil)

			if elects {
				time.Sleep(time.Minute)
				original.lead(0, 1)
				original.lead(1, 1)
			}
			original.produce(0, stampedRecords(5, 3)...)
			original.produce(1, stampedRecords(2, 3)...)
			time.Sleep(time.Minute)
			original.kill(1)
			if removed := original.checkStamps(t); removed != 1 {
				t.Errorf("records were removed %d times", removed)
			}
		})
	}
}

// A claim raises the original's epochs above the copy's, so only claims tell their commits apart.
func TestCommitsOfACopyAfterAClaim(t *testing.T) {
	for name, c := range map[string]struct{ created, claims int }{
		"the original's table": {10, 1}, "the copy's table": {0, 1}, "many claims": {10, 100},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				b := buckettest.NewMem(clock.System{}, 1)
				settings := map[string]string{"chronik.table.interval.ms": "5000"}
				original := &history{bucket: b, cluster: newCluster(t, b, 1, settings)}
				copied := newCluster(t, b, 1, settings)
				for number := range c.claims {
					original.claim(number+1, 0)
					copied.claim(number+1, 0)
				}
				original.produce(0, stampedRecords(c.created, 1)...)
				copied.produce(0, stampedRecords(c.created, 1)...)
				if c.created > 0 {
					original.start(1)
					time.Sleep(time.Minute)
					original.kill(1)
				}
				copied.lead(0, 1)
				copied.claim(c.claims+1, 1)
				copied.start(1)
				copied.produce(0, stampedRecords(3, 2)...)
				time.Sleep(time.Minute)
				copied.kill(1)

				original.produce(0, stampedRecords(5, 3)...)
				original.lead(0, 1)
				original.lead(0, 1)
				original.claim(c.claims+2, 0)
				original.start(1)
				time.Sleep(time.Minute)
				original.kill(1)
				for number := range 100 { // the original's own claim is forgotten, and stays its own
					original.claim(c.claims+3+number, 0)
				}
				original.start(1)
				time.Sleep(time.Minute)
				original.kill(1)
				if removed := original.checkStamps(t); removed != 1 {
					t.Errorf("records were removed %d times", removed)
				}
			})
		})
	}
}

// The first version that the rolled-back cluster does not know has its own records too.
func TestRollbackKeepsRowsThatTheLogLacks(t *testing.T) {
	for name, c := range map[string]struct {
		policy string
		start  kafka.Offset
	}{"whole": {"delete", 0}, "expired": {"delete", 15}, "compacted": {"compact", 0}} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				b := buckettest.NewMem(clock.System{}, 1)
				settings := map[string]string{"chronik.table.interval.ms": "5000", "cleanup.policy": c.policy}
				older := &history{bucket: b, cluster: newCluster(t, b, 1, settings)}
				newer := newCluster(t, b, 1, settings)
				older.claim(1, 0)
				older.produce(0, stampedRecords(15, 1)...)
				newer.claim(1, 0)
				newer.produce(0, stampedRecords(10, 1)...)
				newer.start(1)
				time.Sleep(time.Minute)
				newer.claim(2, 1)
				newer.produce(0, stampedRecords(8, 1)...)
				time.Sleep(time.Minute)
				newer.kill(1)

				older.mu.start[0] = c.start
				if c.policy == "compact" {
					older.mu.logs[0][12].Sequence = aborted // reads leave it out
				}
				older.lead(0, 1)
				older.claim(3, 0)
				older.produce(0, stampedRecords(5, 2)...)
				older.start(1)
				time.Sleep(time.Minute)
				older.kill(1)
				older.mu.logs[0][12].Sequence = 0
				older.checkStamps(t)
			})
		})
	}
}

func stampedRecords(n int, stamp int64) []record.Record {
	r := json1(`{"id":1}`)
	r.Timestamp += stamp
	return slices.Repeat([]record.Record{r}, n)
}

func (c *cluster) claim(number int, writer byte) {
	claim := metadata.ClaimMessage(metadata.Claim{ID: [16]byte{byte(number), writer}, Number: int64(number)})
	c.meta.Apply(&pb.Record{Kind: &pb.Record_BucketClaimed{BucketClaimed: claim}})
}
