package publish

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// withCopies makes the topic compacted and backed up.
func withCopies(w *world) {
	c := *w.topic.Load()
	c.Copied, c.CleanupPolicy.Compact = true, true
	w.topic.Store(&c)
}

// transactionalLog is a log that says that it has transactions, and is compacted below an offset.
type transactionalLog struct {
	store.Reader
	w *world
}

func (l transactionalLog) CompactedBelow() kafka.Offset { return kafka.Offset(l.w.compacted.Load()) }

func (l transactionalLog) ProducerStates() []log.ProducerState { return []log.ProducerState{{}} }

func (r *testReplica) Log() (store.Reader, error) { return transactionalLog{r.Local, r.n.w}, nil }

// A cut has chosen its transactions. Then a later one replaces their records, and compaction
// removes these before they are published. That cut must not be written.
func TestCutBeforeCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var first, second sync.Once
		w := newWorld(t, 1, withCuts, withCopies, func(w *world) {
			w.elected[1] = time.Now()
			w.cuts.network = func(to kafka.BrokerID, body []byte, receive func() ([]byte, error)) ([]byte, error) {
				if committed, _ := w.cuts.counts(); to != 2 || time.Since(w.elected[1]) < 20*time.Second {
					return receive()
				} else if strings.Contains(string(body), `"name":"begin"`) {
					first.Do(func() { w.cuts.commit(w) })
				} else if committed > 0 && strings.Contains(string(body), `"name":"publish"`) {
					second.Do(func() {
						w.produce(1, 2, 0)
						w.cuts.commit(w)
						w.compacted.Store(2)
					})
				}
				return receive()
			}
		})
		defer w.close()
		w.logs[1].Elect(2)
		w.refresh()
		for range 60 {
			time.Sleep(time.Second)
			synctest.Wait()
			if w.checkCut() == 1 {
				t.Fatal("a cut has the first transaction without the second")
			}
		}
		if n := w.checkCut(); n != 2 {
			t.Errorf("the cut has %d transactions; problem %q", n, w.nodes[0].publisher.Problem())
		}
	})
}
