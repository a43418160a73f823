package nodes

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
)

// On a busy topic, the bucket always has objects that have just expired.
func TestErasureOutrunsRetention(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, withoutUndo, fewShards)
		c.create("busy", inTier, "retention.ms=20000")
		write := func(seconds int) {
			for range seconds {
				c.write("busy", 0, 1)
				time.Sleep(time.Second)
			}
		}
		write(60)
		id := c.eraseSearched([]kafka.TopicID{c.Image().Topic("busy").ID}, "busy")
		for range 20 {
			if write(30); c.Image().Erasure(id).Complete() {
				return
			}
		}
		t.Errorf("the receipt is not complete: %+v", c.Image().Erasure(id).Places)
	})
}

// The partitions wait for their expired objects together, not one after the other.
func TestErasureOutrunsRetentionInManyTopics(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, withoutUndo, fewShards)
		var searched []kafka.TopicID
		for i := range 12 {
			c.create(fmt.Sprint("busy", i), inTier, "retention.ms=20000")
			searched = append(searched, c.Image().Topic(fmt.Sprint("busy", i)).ID)
		}
		write := func(rounds int) {
			for range rounds {
				for i := range searched {
					nodetest.MustProduce(t, c.client, &kgo.Record{Topic: fmt.Sprint("busy", i)})
				}
				time.Sleep(5 * time.Second)
			}
		}
		write(12)
		id := c.eraseSearched(searched, "busy0")
		began := time.Now()
		for time.Since(began) < 5*time.Minute && !c.Image().Erasure(id).Complete() {
			write(1)
		}
		if e := c.Image().Erasure(id); !e.Complete() {
			t.Errorf("the receipt is not complete: %+v", e.Places)
		}
	})
}

// An ended backup has a listed record, and one that the topic has lost before a search.
func TestErasureWaitsForEndedBackup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, "backup.enable=true")
		c.fiveObjects("orders")
		c.turn(false)
		time.Sleep(time.Minute)
		c.deleteBefore("orders", 3)
		listed := c.erase("orders", 7)
		searched := c.eraseSearched([]kafka.TopicID{c.Image().Topic("orders").ID}, "orders")
		time.Sleep(15 * time.Minute)
		kept := c.keptID()
		for _, id := range []metadata.ErasureID{listed, searched} {
			c.wantWaiting(id, "the ended backup of topic orders can be restored")
		}
		c.undo(kept, "restored", time.Time{})
		time.Sleep(time.Minute)
		c.wantCustomers("restored", 0, 15, 7)
		c.purge("restored")
		c.purge(kept)
		c.awaitErased(listed, 15*time.Minute, 7)
		c.awaitErased(searched, time.Minute, 0)
		c.wantCustomers("orders", 3, 15, 7)
	})
}

// A cut-off shares an object with its topic, and has records that no search sees.
func TestErasureWaitsForCutOff(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		d, want := startDiskLoss(t, true)
		d.must(alterCluster(d.ctx, d.adm, metadata.KeepKey, "86400000"))
		d.replaceDiskAndElect()
		time.Sleep(20 * time.Second)
		d.flushTopic("orders")
		d.deletePacks() // or the test would wait an hour for them
		orders := d.Image().Topic("orders")
		listed := d.eraseIn(nil, orders.TopicPartition(1), 0)
		searched := d.eraseSearched([]kafka.TopicID{orders.ID}, "orders")
		time.Sleep(2 * time.Minute)
		kept := d.keptID()
		for _, id := range []metadata.ErasureID{listed, searched} {
			d.wantWaiting(id, "what an election has cut off topic orders can be restored")
		}
		d.undo(kept, "restored", time.Time{})
		time.Sleep(time.Minute)
		if got := d.committed("restored"); got["uploaded in 1"] > 0 || len(got) != len(want)-1 {
			t.Errorf("the restored topic has %v", got)
		}
		d.purge("restored")
		d.purge(kept)
		wantGone := func(id metadata.ErasureID, text string) {
			if d.awaitErased(id, 15*time.Minute); d.holdingText(text) != nil {
				t.Errorf("%v have %q", d.holdingText(text), text)
			}
		}
		wantGone(listed, "uploaded in 1")
		wantGone(searched, "last in 1")
	})
}

// The log has shrunk since the upload of the object that it has to replace.
func TestErasureInLostObject(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t)
		c.fiveObjects("orders", inTier)
		lost := c.holding(7)
		c.must(c.bucket.Delete(c.ctx, lost...))
		id := c.erase("orders", 7)
		time.Sleep(time.Minute)
		c.wantWaiting(id, lost[0])
		c.must(c.Uploads.FlushTopic(c.ctx, c.Image().Topic("orders")))
		c.awaitErased(id, 10*time.Minute, 7)
		if keys := c.holding(6, 8); len(keys) != 1 || slices.Equal(keys, lost) {
			t.Errorf("the neighbours are in %v", keys)
		}
		c.wantVerified()
	})
}

// A fork that ends inside an object keeps its other records too, which no search can read.
func TestErasureNamesRecordsBeyondFork(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, withoutUndo)
		c.create("orders", inTier, "segment.ms=86400000")
		c.customers("orders", 0, 2)
		time.Sleep(time.Second)
		at := time.Now().UnixMilli()
		time.Sleep(time.Second)
		c.customers("orders", 2, 4)
		c.flushTopic("orders")
		c.Change(t, "POST /v1/topics", fmt.Sprintf(`{"name": "short", "fork_of": "orders", "at": "%d"}`, at))
		searched := []kafka.TopicID{c.Image().Topic("orders").ID, c.Image().Topic("short").ID}
		for _, remove := range []func(){func() { c.deleteBefore("orders", 4) }, func() { c.drop("orders") }} {
			remove()
			id := c.eraseSearched(searched, "short")
			c.awaitErased(id, 10*time.Minute)
			if notes := c.Image().Erasure(id).Notes; c.holding(3) == nil || !hasNote(notes, "that a fork or restored") {
				t.Errorf("%v have the record, and the notes are %q", c.holding(3), notes)
			}
		}
	})
}
