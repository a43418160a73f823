package tier

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// newUncut returns a world with a closed segment that is in packs, and waits for a cut. Backups are
// written only on request, and retention is applied rarely.
func newUncut(t *testing.T) *world {
	w := newWorld(t, 1)
	w.expectCuts()
	c := *w.live.Load()
	c.RemoteTaskInterval = time.Hour
	w.live.Advance(2, &c)
	w.backup.Store(w.controller.Image())
	w.transact()
	if _, err := w.leader().Seal(); err != nil {
		t.Fatal(err)
	}
	w.pack()
	return w
}

// awaitPin waits until the segment of newUncut is uploaded behind a pin that a backup has.
func (w *world) awaitPin() {
	w.t.Helper()
	if time.Sleep(time.Minute); w.tier().End != w.CommittedEnd() || !w.backup.Load().TierOf(w.id).Pin.Set {
		w.t.Fatalf("the tier ends at offset %d of %d, and the saved pin is %+v", w.tier().End, w.CommittedEnd(), w.backup.Load().TierOf(w.id).Pin)
	}
}

// A node with a full disk gives up its leaderships. But markers still wait for it if it is needed
// in an in-sync set, and it can free nothing that its leader has not uploaded.
func TestFullFollowerEndsTheWaitForCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newUncut(t)
		defer w.close()
		w.register()
		if time.Sleep(time.Minute); w.tier() != (metadata.Tier{}) {
			t.Fatal("the segment does not wait")
		}
		w.controller.Apply(&pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: 2, Slow: true}}})
		w.leader().Learn()
		w.awaitPin()
	})
}

// Without publishing, new records are in no pack. A restore must not ignore their objects.
func TestPinEndsWithPublishing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newUncut(t)
		defer w.close()
		w.full.Store(true)
		w.awaitPin()
		c := *w.live.Load()
		c.RegionPublishInterval = 0
		w.live.Advance(3, &c)
		w.produce(3, 0)
		if _, err := w.leader().Seal(); err != nil {
			t.Fatal(err)
		}
		if time.Sleep(5 * time.Second); w.tier().End != w.CommittedEnd() || w.backup.Load().TierOf(w.id).Pin.Set {
			t.Errorf("the tier ends at offset %d of %d, and the saved pin is %+v", w.tier().End, w.CommittedEnd(), w.backup.Load().TierOf(w.id).Pin)
		}
	})
}

// A flush promises that a restore has the records, but a restore aborts transactions after a pin.
func TestFlushWaitsForPin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newUncut(t)
		defer w.close()
		w.full.Store(true)
		w.awaitPin()
		flush := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			return w.leader().manager.FlushTopic(ctx, w.controller.Image().TopicByID(w.id.Topic))
		}
		if err := flush(); !errors.Is(err, kafka.ErrRequestTimedOut) || !strings.Contains(err.Error(), "chronik region status") {
			t.Errorf("before a cut: %v", err)
		}
		w.leader().manager.BeginCut()()
		if err := flush(); err != nil || w.backup.Load().PublishedTier(w.id).End != w.CommittedEnd() {
			t.Errorf("after a cut: %v; a restore takes %v", err, w.backup.Load().PublishedTier(w.id))
		}
	})
}
