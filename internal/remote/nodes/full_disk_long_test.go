//go:build integration

package nodes

import (
	"maps"
	"strings"
	"testing"
	"time"

	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// newStarving returns a node whose disk is full while it can write no cuts. Transactions 1 to 5 are
// in a cut. Transactions 6 to 15 are in none, but their records in the tiered topic "events" are
// uploaded and gone from the disk.
func newStarving(t *testing.T) *counting {
	c := newCounting(t)
	c.alter("events", metadata.RemoteStorageKey, "true")
	c.alter("events", "local.retention.ms", "1000")
	c.turn(true)
	c.count(10)
	c.awaitProtected()
	c.refusing.part.Store("/cuts/")
	c.count(20)
	events := c.Partition(t, "events")
	if c.tier("events").End > events.LogEnd()/2 {
		t.Fatalf("the segments do not wait for a cut: %v", c.tier("events"))
	}
	c.disk.SetCapacity(c.disk.Used() + c.Config.FreeSpaceReserveBytes/2)
	testkit.Eventually(t, "the records have left the disk", func() bool {
		time.Sleep(time.Second)
		return events.LocalStart() > events.LogEnd()-4
	})
	return c
}

// The cluster is lost before the next cut. A restore has the transactions of the last cut, and none
// of those that were uploaded to free the disk.
func TestTransactionsOfFullDisk(t *testing.T) {
	t.Parallel()
	for name, wait := range map[string]time.Duration{
		"the backup is older than the uploads": 0,
		"the backup has the uploads":           3 * time.Minute,
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) {
				c := newStarving(t)
				time.Sleep(wait)
				if got := len(c.committed("events")); got != 15 {
					t.Errorf("clients read %d events", got)
				}
				if state, events, doubts := c.restore(); state != 5 || events != 5 || doubts != "" {
					t.Errorf("the state is %d, the last event is %d, and the report doubts %q", state, events, doubts)
				}
			})
		})
	}
}

// After the next cut, a restore has all transactions, also before a backup says so.
func TestCutAfterFullDisk(t *testing.T) {
	t.Parallel()
	for name, unpinned := range map[string]bool{"pinned": false, "unpinned": true} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) {
				c := newStarving(t)
				c.disk.SetCapacity(0)
				c.refusing.also.Store(new(func(key string) bool {
					return !unpinned && strings.Contains(key, "/backups/") && !c.tier("events").Pin.Set
				}))
				c.refusing.part.Store("")
				testkit.Eventually(t, "the pin ends", func() bool { return !c.tier("events").Pin.Set })
				if unpinned {
					c.must(c.Backups.SaveMetadata(c.ctx))
				}
				if state, events, doubts := c.restore(); state != 15 || events != 15 || doubts != "" {
					t.Errorf("the state is %d, the last event is %d, and the report doubts %q", state, events, doubts)
				}
			})
		})
	}
}

// A second region serves no transaction that is in no cut, and catches up after the next one.
func TestFollowerOfFullDisk(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newStarving(t)
		c.must(c.Backups.SaveMetadata(c.ctx))
		b := newCopying(t, c.bucket)
		c.must(alterCluster(c.ctx, b.adm, metadata.FollowsKey, c.Image().BucketDirectory()))
		time.Sleep(30 * time.Second)
		if events := b.committed("events"); len(events) != 5 {
			t.Errorf("before the cut, the second region has the events %v", events)
		}
		c.disk.SetCapacity(0)
		c.refusing.part.Store("")
		time.Sleep(30 * time.Second)
		if got, want := b.committed("events"), c.committed("events"); !maps.Equal(got, want) {
			t.Errorf("after the cut, the second region has the events %v, want %v", got, want)
		}
	})
}
