package store

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/testing/txntest"
	"chronik/internal/testing/vfstest"
)

// holding returns the files of a store that contain a text.
func holding(t *testing.T, fsys vfs.FS, text string) []string {
	t.Helper()
	synctest.Wait()
	files, err := vfstest.ReadFiles(fsys, "data")
	must(t, err)
	return files.Holding(text)
}

func wantGone(t *testing.T, fsys vfs.FS, text string) {
	t.Helper()
	if found := holding(t, fsys, text); len(found) > 0 {
		t.Errorf("%q is still in %v", text, found)
	}
}

func wantThere(t *testing.T, fsys vfs.FS, text string) {
	t.Helper()
	if len(holding(t, fsys, text)) == 0 {
		t.Errorf("%q is in no file", text)
	}
}

// commit appends a committed batch. Each pair is a key and a value, which is empty in a tombstone.
func commit(t *testing.T, p *Partition, epoch kafka.LeaderEpoch, at time.Time, pairs ...string) {
	t.Helper()
	b := record.NewBuilder()
	for pair := range slices.Chunk(pairs, 2) {
		var value []byte
		if pair[1] != "" {
			value = []byte(pair[1])
		}
		b.Add(at.UnixMilli(), []byte(pair[0]), value)
	}
	_, err := p.Append(b.Build(), epoch, record.FromClient)
	must(t, err)
	waitDurable(t, p)
	p.SetHighWatermark(p.LogEnd())
}

func lagging(o *testOptions) {
	o.Config.Topic.CleanupPolicy = config.CleanupPolicy{Compact: true}
	o.Config.Topic.MaxCompactionLagMillis = time.Minute.Milliseconds()
	o.Config.Topic.DeleteRetentionMillis = (10 * time.Minute).Milliseconds()
}

// reopen opens a store whose records are all committed, at the newest level.
func reopen(t *testing.T, mem *vfstest.Mem, change func(*testOptions)) *Store {
	t.Helper()
	s := openStore(t, mem, change)
	s.FollowLevel(func() compat.Level { return compat.Newest })
	for _, p := range s.Partitions() {
		p.SetHighWatermark(p.LogEnd())
	}
	return s
}

func TestQuietPartitionErasesValueAndKey(t *testing.T) {
	for name, shift := range map[string]time.Duration{"now": 0, "next year": 365 * 24 * time.Hour, "last year": -365 * 24 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				mem := vfstest.NewMem(0)
				s := reopen(t, mem, lagging)
				p := create(t, s, 1)
				commit(t, p, 0, time.Now().Add(shift), "alice", "secret", "bob", "stays")
				commit(t, p, 0, time.Now().Add(shift), "alice", "", "last", "")
				if shift >= 0 { // old timestamps are overdue at once
					time.Sleep(50 * time.Second)
					wantThere(t, mem, "secret")
				}
				time.Sleep(time.Minute)
				wantGone(t, mem, "secret")
				must(t, s.Close())
				s = reopen(t, mem, lagging)
				defer s.Close()
				time.Sleep(9 * time.Minute)
				wantThere(t, mem, "alice") // consumers still need the tombstone
				time.Sleep(3 * time.Minute)
				wantGone(t, mem, "alice")
				wantThere(t, mem, "last") // consumers wait for the last offset
				if got, _ := foldKeys(t, s.Partition(id(1))); !maps.Equal(got, map[string]string{"bob": "1 stays"}) {
					t.Errorf("the log has %v", got)
				}
				before := mem.Operations()
				if time.Sleep(3 * time.Hour); mem.Operations() != before {
					t.Errorf("%d changes of the disk with nothing to erase", mem.Operations()-before)
				}
			})
		})
	}
}

// A new replica gets records that have already waited on the others.
func TestLagCountsFromTimestamp(t *testing.T) {
	for age, wait := range map[time.Duration]time.Duration{4 * time.Hour: 4 * time.Hour, 1000 * time.Hour: time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			mem := vfstest.NewMem(0)
			s := reopen(t, mem, func(o *testOptions) {
				lagging(o)
				o.Config.Topic.MaxCompactionLagMillis = (8 * time.Hour).Milliseconds()
			})
			defer s.Close()
			commit(t, create(t, s, 1), 0, time.Now().Add(-age), "alice", "secret", "alice", "")
			time.Sleep(wait - time.Minute)
			wantThere(t, mem, "secret")
			time.Sleep(3 * time.Minute)
			wantGone(t, mem, "secret")
		})
	}
}

func TestOneSearchFindsAllDueLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const logs = 20
		var plans atomic.Int64
		s := reopen(t, vfstest.NewMem(0), func(o *testOptions) {
			lagging(o)
			o.Held = func(_ kafka.TopicPartition, end kafka.Offset) kafka.Offset {
				plans.Add(1)
				return end
			}
		})
		defer s.Close()
		for n := range logs {
			commit(t, create(t, s, n+1), 0, time.Now(), "key", "old", "key", "new")
		}
		time.Sleep(3 * time.Minute)
		if runs := s.Stats().Cleaner.Runs; runs != logs || plans.Load() > 3*logs {
			t.Errorf("%d compactions of %d logs were planned %d times", runs, logs, plans.Load())
		}
	})
}

func TestCleanStopErasesWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := reopen(t, mem, func(o *testOptions) { o.Config.WALFileBytes = 512 << 10 })
		p := create(t, s, 1)
		for range 500 { // into spare files, too
			produce(t, p, 0, 4000, "secret")
			waitDurable(t, p)
			time.Sleep(10 * time.Millisecond)
		}
		produce(t, create(t, s, 2), 0, 10, "stays")
		must(t, s.DeletePartition(background, id(1)))
		wantThere(t, mem, "secret")
		must(t, s.Close())
		wantGone(t, mem, "secret")
		s = reopen(t, mem, nil)
		defer s.Close()
		if got := content(t, s.Partition(id(2))); s.Unclean() || !slices.Equal(got, []string{"stays"}) {
			t.Errorf("unclean %v, content %v", s.Unclean(), got)
		}
	})
}

// A node that reuses its files in time retires none. One that is neither busy nor quiet does, but
// its writer never gets a file that has to grow.
func TestErasureUnderLoad(t *testing.T) {
	for name, fileBytes := range map[string]int64{"busy": 1 << 20, "slow": 16 << 20} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				mem := vfstest.NewMem(0)
				s := reopen(t, mem, func(o *testOptions) { o.Config.WALFileBytes = fileBytes })
				defer s.Close()
				p := create(t, s, 2)
				load := func(d time.Duration) {
					for range d / time.Second {
						produce(t, p, 0, 4000, "other")
						time.Sleep(time.Second)
					}
				}
				load(10 * time.Minute)
				produce(t, create(t, s, 1), 0, 10, "secret")
				must(t, s.DeletePartition(background, id(1)))
				load(2*eraseDelay + 2*time.Minute)
				wantGone(t, mem, "secret")
				if retired := s.erasure.loggedAtErasure > 0; retired != (name == "slow") {
					t.Errorf("files were retired: %v", retired)
				}
				for _, file := range s.wal.NeededFiles() {
					if info, err := mem.Stat(file); err != nil || info.Size != fileBytes {
						t.Errorf("%s has %d bytes: %v", file, info.Size, err)
					}
				}
			})
		})
	}
}

func TestHeadOfSegmentIsErased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := reopen(t, mem, nil)
		deleted, expired, tiered := create(t, s, 1), create(t, s, 2), create(t, s, 3)
		commit(t, deleted, 0, time.Now(), "a", "secret")
		commit(t, expired, 0, time.Now().Add(-7*24*time.Hour), "a", "past retention")
		commit(t, tiered, 0, time.Now(), "a", "in the bucket")
		tiered.SetTier(0, 1)
		commit(t, expired, 0, time.Now().Add(-7*24*time.Hour+12*time.Hour), "b", "in the same segment")
		must(t, expired.SetLogStart(background, 1))
		for _, p := range []*Partition{deleted, tiered} {
			commit(t, p, 1, time.Now(), "b", "shares a batch", "c", "stays")
			must(t, p.SetLogStart(background, 2))
		}
		time.Sleep(2*eraseDelay + time.Minute)
		wantGone(t, mem, "secret")
		wantGone(t, mem, "past retention")
		wantThere(t, mem, "in the bucket")
		if logOf(deleted).CompactedBelow() > 0 {
			t.Error("the log counts as compacted")
		}
		must(t, s.Close())
		s = reopen(t, mem, nil)
		defer s.Close()
		p := s.Partition(id(1))
		commit(t, p, 1, time.Now(), "d", "later")
		must(t, p.Scrub())
		if got := content(t, p); !slices.Equal(got, []string{"stays", "later"}) || len(p.Damaged()) > 0 {
			t.Errorf("content %v, damage %v", got, p.Damaged())
		}
	})
}

// Retention could have deleted the records too. Only a follower waits for it, and only while it is
// busy.
func TestHeadOfFullLogIsErased(t *testing.T) {
	for _, follow := range []func(*Partition, kafka.LeaderEpoch){nil, (*Partition).Follow, (*Partition).Mirror} {
		follows := follow != nil
		synctest.Test(t, func(t *testing.T) {
			mem := vfstest.NewMem(0)
			s := reopen(t, mem, func(o *testOptions) {
				o.Config.Topic.RetentionBytes = 1
				o.Config.Topic.SegmentBytes = 1 << 30
				o.Config.Topic.RetentionMillis = -1
			})
			defer s.Close()
			p := create(t, s, 1)
			commit(t, p, 0, time.Now(), "a", "secret")
			commit(t, p, 0, time.Now(), "b", "stays")
			must(t, p.SetLogStart(background, 1))
			if follows {
				follow(p, 0)
			}
			for range 2 * eraseDelay / time.Minute {
				p.written.Add(2 * 60 * busyRate)
				time.Sleep(time.Minute)
			}
			if follows {
				wantThere(t, mem, "secret")
				time.Sleep(2 * eraseDelay)
			}
			wantGone(t, mem, "secret")
		})
	}
}

func TestLogWithoutHeadStaysClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := reopen(t, mem, nil)
		p := create(t, s, 1)
		commit(t, p, 0, time.Now(), "a", "deleted")
		must(t, p.SetLogStart(background, 1))
		commit(t, p, 0, time.Now(), "b", "stays")
		if p.written.Load() == 0 {
			t.Error("appends are not counted")
		}
		must(t, s.Close())
		s = openStore(t, mem, nil)
		defer s.Close()
		time.Sleep(eraseHeadsAfter + time.Minute)
		if s.Partition(id(1)).log.Load() != nil {
			t.Error("the log was opened")
		}
	})
}

// Whichever change of the disk a crash interrupts, erasure loses nothing else, and the next process
// completes it.
func TestErasureSurvivesCrashes(t *testing.T) {
	stride := int64(1)
	if testing.Short() {
		stride = 11
	}
	for step := int64(1); ; step += stride {
		finished := false
		synctest.Test(t, func(t *testing.T) { finished = crashErasure(t, step) })
		if t.Failed() {
			t.Fatalf("after a crash in change %d", step)
		}
		if finished {
			return
		}
	}
}

// crashErasure reports whether the erasure ended before the crash.
func crashErasure(t *testing.T, step int64) (finished bool) {
	rng := rand.New(rand.NewPCG(uint64(step), 0))
	mem := vfstest.NewMem(0)
	s := reopen(t, mem, lagging)
	keyed, trimmed := create(t, s, 1), create(t, s, 2)
	plain := testConfig().Topic
	trimmed.reconfigure(plain)
	commit(t, keyed, 0, time.Now(), "alice", "secret, kept aside", "carol", "lost")
	_, err := keyed.Keep(0)
	must(t, err)
	must(t, keyed.Truncate(background, 0))
	commit(t, keyed, 1, time.Now(), "alice", "secret, compacted", "bob", "stays")
	commit(t, keyed, 1, time.Now(), "alice", "")
	commit(t, trimmed, 0, time.Now(), "a", "secret, trimmed")
	commit(t, trimmed, 0, time.Now(), "b", "stays")
	must(t, trimmed.SetLogStart(background, 1))
	mem.KillAfter(step, rng)
	time.Sleep(eraseHeadsAfter + eraseDelay + time.Minute)
	_ = s.Close() // it fails after the kill
	finished = !chans.Closed(mem.Died())
	if rng.IntN(3) == 0 {
		mem = mem.Kill()
	} else {
		mem = mem.PowerLoss(rng)
	}
	s = openUnconfigured(t, mem, lagging)
	defer s.Close()
	keyed, trimmed = s.Partition(id(1)), s.Partition(id(2))
	keyed.reconfigure(s.o.Config.Topic)
	trimmed.reconfigure(plain)
	keyed.SetHighWatermark(3)
	trimmed.SetHighWatermark(2)
	time.Sleep(eraseHeadsAfter + time.Minute)
	wantGone(t, mem, "secret")
	wantThere(t, mem, "lost")
	if got, _ := foldKeys(t, keyed); !maps.Equal(got, map[string]string{"bob": "1 stays"}) || keyed.LogEnd() != 3 {
		t.Errorf("the compacted log has %v, and ends at %d", got, keyed.LogEnd())
	}
	if got := content(t, trimmed); !slices.Equal(got, []string{"stays"}) {
		t.Errorf("the trimmed log has %v", got)
	}
	for _, p := range s.Partitions() {
		if err := p.Scrub(); err != nil || len(p.Damaged()) > 0 {
			t.Errorf("damage %v: %v", p.Damaged(), err)
		}
	}
	return finished
}

// A checkpoint may begin before a change of the log's start, and still record a later roll.
func TestReplayPrefersStateInNextSegment(t *testing.T) {
	rolled := log.Checkpoint{Segment: 10, EndOffset: 10, Generation: 1}
	pl := plan{partitionState: partitionState{synced: rolled}, generation: 1}
	pl.learn(5, &operation{kind: opLogStart, base: log.Checkpoint{Position: 900, EndOffset: 10, LogStart: 4, Generation: 1}})
	if rolled.LogStart = 4; pl.synced != rolled {
		t.Errorf("replay starts from %+v", pl.synced)
	}
}

func TestTombstoneErasesOnlyEarlierKeptRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := reopen(t, mem, lagging)
		defer s.Close()
		p := create(t, s, 1)
		commit(t, p, 0, time.Now(), "again", "")
		commit(t, p, 0, time.Now(), "again", "after its tombstone", "deleted", "secret", "updated", "only replaced", "aborted", "not deleted")
		_, err := p.Keep(0)
		must(t, err)
		must(t, p.Truncate(background, 1))
		commit(t, p, 1, time.Now(), "deleted", "", "updated", "new")
		var producers txntest.Batches
		b := record.NewBuilder()
		b.Add(time.Now().UnixMilli(), []byte("aborted"), nil)
		producers.Join(b, 7)
		for _, batch := range [][]byte{b.Build(), producers.End(7, record.ControlAbort, 1)} {
			record.Batch(batch).SetBaseOffset(p.LogEnd())
			record.Batch(batch).SetLeaderEpoch(1)
			_, err = p.AppendReplicated(batch, false)
			must(t, err)
		}
		p.SetHighWatermark(p.LogEnd())
		time.Sleep(3 * time.Minute)
		wantGone(t, mem, "secret")
		for _, value := range []string{"after its tombstone", "only replaced", "not deleted"} {
			wantThere(t, mem, value)
		}
	})
}

// One batch may have more tombstones than a pass over the kept files remembers.
func TestTombstonesAreReadInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := reopen(t, vfstest.NewMem(0), lagging)
		defer s.Close()
		p := create(t, s, 1)
		const n = tombstonesMax + 7
		b := record.NewBuilder()
		b.LeaderEpoch = 0
		for i := range n {
			b.Add(1000, fmt.Append(nil, i), nil)
		}
		_, err := p.AppendReplicated(b.Build(), false)
		must(t, err)
		l, err := p.opened()
		must(t, err)
		var sizes []int
		for from := kafka.Offset(0); from < n; {
			var found tombstones
			found, from, err = p.readTombstones(l, from, n, func(int64) error { return nil })
			must(t, err)
			sizes = append(sizes, len(found))
		}
		if !slices.Equal(sizes, []int{tombstonesMax, 7}) {
			t.Errorf("the parts have %v tombstones", sizes)
		}
	})
}

func TestSetAsideFilesGoOnlyWithErasedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		var erased atomic.Bool
		s := reopen(t, mem, func(o *testOptions) {
			o.Erased = func(topic kafka.TopicID) bool { return erased.Load() && topic == id(1).Topic }
		})
		for n := 1; n <= 2; n++ {
			p := create(t, s, n)
			commit(t, p, 0, time.Now(), "key", fmt.Sprint("value ", n))
			_, err := p.Keep(0)
			must(t, err)
			must(t, s.DeletePartition(background, p.id)) // as when a replica moves away
		}
		leftover := fmt.Sprintf("data/damaged/%s.7", id(1))
		must(t, mem.MkdirAll(leftover))
		must(t, vfs.ReplaceFile(mem, leftover+"/0.log", []byte("damaged")))
		time.Sleep(2 * time.Hour)
		wantThere(t, mem, "value 1")
		wantThere(t, mem, "damaged")
		if got := s.Topics(); len(got) != 2 {
			t.Errorf("the store has files of the topics %v", got)
		}
		erased.Store(true)
		must(t, s.Close())
		wantGone(t, mem, "value 1")
		wantGone(t, mem, "damaged")
		wantThere(t, mem, "value 2")
	})
}
