package recall

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/vfstest"
)

// A log waits for the state of the producers as long as the bucket is away. If the bucket has lost
// the state, the log continues without it after a while.
func TestLostProducers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, orders, nil)
		h.add(5, 100, 0, nil)
		h.upload()
		must(t, h.bucket.Delete(t.Context(), h.objects[0].Key))
		h.disk.Add(vfstest.Rule{Path: "/bucket", Err: syscall.EIO})
		read := h.reader.Producers(metadata.Empty(), h.remote())
		for range 2 {
			time.Sleep(time.Hour)
			if _, err := read(t.Context()); err == nil || errors.Is(err, kafka.ErrCorruptMessage) {
				t.Errorf("while the bucket is away: %v", err)
			}
		}
		h.disk.Clear()
		if _, err := read(t.Context()); !errors.Is(err, kafka.ErrCorruptMessage) {
			t.Errorf("while the state may still arrive: %v", err)
		}
		time.Sleep(producersLostAfter)
		if state, err := read(t.Context()); err != nil || len(state) > 0 {
			t.Errorf("once the state counts as lost: %d bytes, %v", len(state), err)
		}
	})
}
