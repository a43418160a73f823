package store

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

// The steps of one producer are a record (r), a commit marker (c) and an abort marker (a).
func TestSettledTransactionsAreNotKept(t *testing.T) {
	for _, c := range []struct {
		kept, later string
		files       int
	}{
		{"rr", "a", 0}, {"ra", "a", 0}, {"c", "c", 0}, {"a", "a", 0},
		{"r", "", 1}, {"r", "c", 1}, {"r", "cra", 1}, {"c", "a", 1}, {"rc", "c", 1}, {"rc", "a", 1}, {"rcr", "a", 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := openStore(t, vfstest.NewMem(0), nil)
			defer s.Close()
			p := create(t, s, 3)
			var millis int64
			write := func(steps string) {
				var batches []byte
				for i, step := range steps {
					millis++
					b := record.NewBuilder()
					b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = 8, 0, int32(i), true
					b.Add(millis, nil, []byte("value"))
					batch := record.Batch(b.Build())
					if kind, ends := map[rune]record.ControlType{'a': record.ControlAbort, 'c': record.ControlCommit}[step]; ends {
						batch = record.AppendEndTransaction(nil, 8, 0, record.EndTransaction{Type: kind}, millis)
					}
					batch.SetBaseOffset(kafka.Offset(i))
					batch.SetLeaderEpoch(0)
					batches = append(batches, batch...)
				}
				if len(batches) > 0 {
					_, err := p.AppendReplicated(batches, false)
					must(t, err)
					waitDurable(t, p)
				}
			}
			write(c.kept)
			_, err := p.Keep(0)
			must(t, err)
			must(t, p.Truncate(background, 0))
			write(c.later)
			p.SetHighWatermark(p.LogEnd())
			time.Sleep(2 * resentInterval)
			if kept, err := s.Kept(); err != nil || len(kept) != c.files {
				t.Errorf("%q, then %q: kept %+v, %v", c.kept, c.later, kept, err)
			}
		})
	}
}
