//go:build integration

package nodes

import (
	"maps"
	"strings"
	"testing"
	"time"

	"chronik/internal/cluster/metadata"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// newStarving returns a node whose disk is full while it can write no cuts. Transactions 1 to 5 are
// in a cut. Transactions 6 to 15 are in none, but their records in the tiered topic "events" are
// uploaded and gone from the disk.
func newStarving(t *testing.T) *counting {
	c := newCounting(t)
	c.alter("events", metadata.RemoteStorageKey, "true")
	c.alter("events", "local.retention.ms", "1000")
	c.must(alterCluster(c.ctx, c.adm, metadata.KeepKey, "0")) // with undo, a deletion would wait for the bucket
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

// The restored cluster uploads the pinned records again, with its own markers.
func TestForkAfterFullDisk(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newStarving(t)
		c.must(c.Backups.SaveMetadata(c.ctx))
		next := c.replace()
		_, err := next.adm.CreateTopic(c.ctx, -1, -1, map[string]*string{kafkaapi.ForkOfKey: new("events")}, "fork")
		c.must(err)
		if events := next.committed("fork"); len(events) != 5 {
			t.Errorf("the fork has the events %v", events)
		}
	})
}

// A restore cannot abort the transactions in objects that it has to use, and asks for consent.
func TestUsedObjectsBeyondPinNeedConsent(t *testing.T) {
	for name, use := range map[string]func(*counting){
		"uploads are off": func(c *counting) {
			c.alter("events", "local.retention.ms", "-2")
			c.alter("events", "remote.log.copy.disable", "true")
		},
		"a fork": func(c *counting) {
			keys := map[string]*string{kafkaapi.ForkOfKey: new("events"), kafkaapi.ForkAtKey: new("1m")}
			_, err := c.adm.CreateTopic(c.ctx, -1, -1, keys, "fork")
			c.must(err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) {
				c := newStarving(t)
				c.disk.SetCapacity(0)
				time.Sleep(2 * time.Second) // until the node has measured its disk again
				use(c)
				c.must(c.Backups.SaveAll(c.ctx))
				c.remains().wantHazard(t, restore.BeyondCutHazard)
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

// The log start has passed the pin, so a restore begins with an empty tier. It commits what follows
// only after a cut, and so does a restore of that restore.
func TestDeletionPassesPin(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]int{"no cut": 0, "cut": 15} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) {
				c := newStarving(t)
				c.deleteBefore("events", int64(c.tier("events").Pin.End)+5) // between a record and its marker
				c.must(c.Backups.SaveMetadata(c.ctx))
				if want > 0 {
					c.disk.SetCapacity(0)
					c.refusing.also.Store(new(func(key string) bool { return strings.Contains(key, "/backups/") && !c.tier("events").Pin.Set }))
					c.refusing.part.Store("")
					time.Sleep(30 * time.Second)
				}
				start, end := c.tier("events").Start, c.Partition(t, "events").LogEnd()
				for next, i := c.copying, 0; i < 2; i++ {
					next = next.replace()
					events, p := next.committed("events"), next.Partition(t, "events")
					if p.LogStart() != start || p.LogEnd() != end || events["aborted"] > 0 || events["15"] != want/15 || want == 0 && len(events) > 0 {
						t.Errorf("restore %d has the offsets %d to %d of %d to %d, with the events %v", i, p.LogStart(), p.LogEnd(), start, end, events)
					}
				}
			})
		})
	}
}

// The records after a pin did not fit on the disk of the lost node. If they do not fit on the new
// one either, the restore waits for space instead of giving them up.
func TestRestoreOntoFullDisk(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newStarving(t)
		_, err := c.adm.DeleteTopic(c.ctx, "state") // loading its copy would wait in any case
		c.must(err)
		c.must(c.Backups.SaveMetadata(c.ctx))
		end := c.Partition(t, "events").LogEnd()
		c.bucket.SetFaults(buckettest.Faults{Away: true})
		c.Stop(t)
		c.bucket.SetFaults(buckettest.Faults{})
		disk := vfstest.NewMem(0)
		n := nodetest.NewNode(t, nodetest.Load(t, "/data", copyingKeys...), disk)
		n.Deps.Bucket, n.Deps.MirrorPoll = c.bucket, time.Second
		next := copyingOn(t, c.bucket, n)
		disk.SetCapacity(disk.Used() + n.Config.FreeSpaceReserveBytes/2)
		time.Sleep(2 * time.Second) // until the node has measured its disk again
		c.must(alterCluster(c.ctx, next.adm, metadata.BucketDirectoryKey, c.Image().BucketDirectory()))
		time.Sleep(3 * time.Minute)
		if got := next.Partition(t, "events").LogEnd(); got == end || !n.Image().Restores() {
			t.Fatalf("on the full disk, the log ends at offset %d of %d; the restore waits: %v", got, end, n.Image().Restores())
		}
		disk.SetCapacity(0)
		testkit.Eventually(t, "the restore", func() bool { return n.Image().Follows() == "" })
		if got, events := next.Partition(t, "events").LogEnd(), next.committed("events"); got != end || len(events) != 5 {
			t.Errorf("the log ends at offset %d of %d, with the events %v", got, end, events)
		}
	})
}
