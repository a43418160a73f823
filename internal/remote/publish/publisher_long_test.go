//go:build integration

package publish

import (
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
)

// TestBacklog: packs have a limited size, and a partition does not wait until a larger one is
// published.
func TestBacklog(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.pass(time.Minute)
		w.padding = 999_999
		w.produce(0, 50, 0)
		w.padding = 0
		w.produce(1, 3, 0)
		w.pass(time.Minute)
		var with []*content
		for _, c := range w.read() {
			if len(c.Entries) > 0 {
				with = append(with, c)
			}
			if c.Bytes >= bucket.PartSize { // more than one request
				t.Errorf("a pack has %d bytes", c.Bytes)
			}
		}
		small := kafka.TopicPartition{Topic: topicID, Partition: 1}
		if len(with) < 3 || len(with) > 9 || len(with[0].records[small]) != 3 {
			t.Errorf("%d packs, the first one with %d records of the small partition", len(with), len(with[0].records[small]))
		}
		w.check()
		if r := w.leader(0).n.publisher; r.writer.Cap() > packBytes/4 {
			t.Errorf("the publisher keeps %d bytes", r.writer.Cap())
		}
	})
}
