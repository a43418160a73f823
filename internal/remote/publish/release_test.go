package publish

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
)

// passMinutes lets time pass, with a backup of the metadata in each minute.
func (w *world) passMinutes(n int) {
	for range n {
		w.pass(time.Minute)
	}
}

// inQuietWorld runs a test in a world whose node 1 has published 20 records of partition 0, and
// keeps leading partition 1. The nodes can call each other.
func inQuietWorld(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, withBackup, func(w *world) { w.cuts = &coordinator{} })
		defer w.close()
		w.elect(0, w.nodes[1])
		w.elect(1, w.nodes[1])
		w.produce(0, 20, 0)
		w.passMinutes(1)
		test(t, w)
	})
}

// No tier will reach the end of the packs, and only another node knows that.
func TestPacksOfVanishedRecords(t *testing.T) {
	for _, story := range []string{"truncated", "emptied", "truncated, writer down", "emptied, writer down"} {
		inQuietWorld(t, func(t *testing.T, w *world) {
			if strings.Contains(story, "truncated") {
				w.logs[0].Committed = w.logs[0].Committed[:12]
			}
			w.elect(0, w.nodes[2])
			w.replicate(0, w.logs[0].CommittedEnd())
			if strings.Contains(story, "emptied") {
				w.trim(w.leader(0).Local, 20)
			}
			w.passMinutes(55)
			if w.packed() != 20 {
				t.Errorf("%s: %d records are in packs before any upload", story, w.packed())
			}
			if strings.Contains(story, "down") {
				w.produce(1, 1, 0)
				w.passMinutes(1)
				w.nodes[1].stop()
				w.elect(1, w.nodes[2])
				w.replicate(1, 1)
				w.passMinutes(44)
			}
			w.passMinutes(19)
			if w.packed() != 0 {
				t.Errorf("%s: %d records stay in packs", story, w.packed())
			}
			if strings.Contains(story, "truncated") && w.tier(0).End != 12 {
				t.Errorf("%s: the tier has %v", story, w.tier(0))
			}
		})
	}
}

// Without a leader's answer, a partition's packs stay and are reported, but later packs go.
func TestPacksOfOfflinePartition(t *testing.T) {
	inQuietWorld(t, func(t *testing.T, w *world) {
		w.nodes[2].stop()
		w.elect(0, w.nodes[2])
		w.replicate(0, 20)
		w.passMinutes(10)
		w.produce(1, 3, 0)
		w.passMinutes(115)
		for _, c := range w.read() {
			if len(c.records[kafka.TopicPartition{Topic: topicID, Partition: 1}]) > 0 {
				t.Error("a pack of the other partition stays")
			}
		}
		writer := w.nodes[1].publisher
		if b := writer.Backlog(); w.packed() != 20 || b.Age(time.Now()) <= coverage.ErasureMax || !strings.Contains(b.Why, "orders/0") {
			t.Errorf("%d records are in packs; backlog %+v", w.packed(), b)
		}
		w.nodes[2].start()
		w.passMinutes(15)
		if b := writer.Backlog(); w.packed() != 0 || !b.Since.IsZero() {
			t.Errorf("with a leader, %d records are in packs; backlog %+v", w.packed(), b)
		}
	})
}

// That a lost node's newest pack is damaged says nothing about its other packs.
func TestSweepPastDamagedPack(t *testing.T) {
	inQuietWorld(t, func(t *testing.T, w *world) {
		w.nodes[1].stop()
		w.read() // keeps the intact contents
		packs, err := format.ListPacks(t.Context(), w.bucket, "cluster", "cluster")
		if err != nil {
			t.Fatal(err)
		}
		var newest format.PackObject
		for _, p := range packs {
			if p.Node == 1 {
				newest = p
			}
		}
		w.bucket.Corrupt(newest.Key, newest.Size-10, 1)
		w.passMinutes(140)
		if b := w.nodes[0].publisher.Backlog(); w.packed() != 20 || b.Age(time.Now()) <= coverage.ErasureMax {
			t.Errorf("%d records are in packs; backlog %+v", w.packed(), b)
		}
	})
}
