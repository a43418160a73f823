package store

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

// shortDisk is a running store whose partitions have records of 20 kB, a minute apart.
type shortDisk struct {
	*Store
	t  *testing.T
	fs *vfstest.Mem
}

// onShortDisk runs a test in which disk.full.retention.ms is floor; a negative one turns it off.
func onShortDisk(t *testing.T, floor time.Duration, test func(shortDisk), change ...func(*testOptions)) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(256 << 20)
		s := openStore(t, fs, func(o *testOptions) {
			reserving(o)
			o.KeepsReserve = false
			o.Config.DiskFullRetentionMillis = max(floor.Milliseconds(), -1)
			for _, f := range change {
				f(o)
			}
		})
		defer s.Close()
		defer fs.SetCapacity(0)
		test(shortDisk{s, t, fs})
	})
}

// led returns a partition that this node leads. change may be nil.
func (d shortDisk) led(n, records int, change func(*config.Topic)) *Partition {
	p, c := create(d.t, d.Store, n), d.o.Config.Topic
	if change != nil {
		change(&c)
	}
	p.reconfigure(c)
	must(d.t, p.StartEpoch(background, 0))
	fillLog(d.t, p, records, distinct)
	return p
}

// leave lets another program take all but some bytes, and waits.
func (d shortDisk) leave(bytes int64, wait time.Duration) {
	for range 3 { // the WAL gives up its files
		must(d.t, d.Checkpoint())
		time.Sleep(time.Second)
	}
	d.fs.SetCapacity(d.fs.Used() + bytes)
	time.Sleep(wait)
}

func (d shortDisk) wantStart(p *Partition, least, most kafka.Offset) {
	d.t.Helper()
	if start := p.LogStart(); start < least || start > most {
		d.t.Errorf("%s starts at offset %d, want %d to %d", p.name(), start, least, most)
	}
}

func tiered(c *config.Topic) { c.RemoteStorage = true }

// On a short disk, the largest topic loses its oldest records first, but none that is younger than
// disk.full.retention.ms, and only if the key is set.
func TestRetentionIsShortened(t *testing.T) {
	for _, c := range []struct {
		floor        time.Duration
		missing      int64
		large, small kafka.Offset // the most that they lose, and twice the least
	}{
		{-time.Second, 1 << 20, 0, 0},
		{24 * time.Hour, 1 << 20, 0, 0},
		{time.Hour, 50_000, 8, 0},
		{time.Hour, 500_000, 32, 0},
		{20*time.Minute + 50*time.Second, 2 << 20, 79, 29},
		{90*time.Minute + 50*time.Second, 1 << 20, 9, 0},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			onShortDisk(t, c.floor, func(d shortDisk) {
				small, large := d.led(1, 50, nil), d.led(2, 100, nil)
				d.leave(4*leastFree-c.missing, 15*time.Second)
				d.wantStart(large, c.large/2, c.large)
				d.wantStart(small, c.small/2, c.small)
				wantSize(d.t, large, int64(100-large.LogStart()))
			})
		})
	}
}

func TestEarlyDeletionThatDoesNotHelpIsLeftOut(t *testing.T) {
	for name, c := range map[string]struct {
		records int
		free    int64
	}{
		"the rest of the segment does not fit": {90, leastFree / 2},
		"it frees no block":                    {62, 3 * leastFree},
	} {
		t.Run(name, func(t *testing.T) {
			onShortDisk(t, time.Hour, func(d shortDisk) {
				p := d.led(1, c.records, nil)
				d.leave(c.free, 30*time.Second)
				d.wantStart(p, 0, 0)
			})
		})
	}
}

func TestSmallTopicIsNotSacrificedInVain(t *testing.T) {
	onShortDisk(t, time.Minute, func(d shortDisk) {
		p := d.led(1, 10, nil)
		time.Sleep(time.Hour)
		d.leave(leastFree/2, 30*time.Second) // producers would still be refused
		d.wantStart(p, 0, 0)
		d.leave(leastFree, 30*time.Second)
		d.wantStart(p, 10, 10)
	})
}

// With little room, more has to go, so that the rest of the segment fits.
func TestEarlyDeletionGoesOnUntilTheRestFits(t *testing.T) {
	onShortDisk(t, time.Minute, func(d shortDisk) {
		p := d.led(1, 300, nil)
		d.leave(3*leastFree, 15*time.Second)
		d.wantStart(p, 150, 200)
		wantSize(d.t, p, int64(300-p.LogStart()))
	})
}

func TestUnneededFollowerDeletesNothingEarly(t *testing.T) {
	onShortDisk(t, time.Minute, func(d shortDisk) {
		plain, unsent := d.led(1, 50, nil), d.led(2, 50, tiered)
		plain.Follow(1)
		unsent.Follow(1)
		d.leave(3*leastFree, 3*reliefPatience)
		d.wantStart(plain, 0, 0)
		d.wantStart(unsent, 0, 0)
		if !d.Cramped() {
			d.t.Error("the disk does not count as cramped, although nothing is uploaded")
		}
	})
}

func TestShortDiskReleasesTieredRecords(t *testing.T) {
	for _, c := range []struct {
		follows         bool
		uploaded, start kafka.Offset
	}{{false, 50, 50}, {false, 30, 30}, {true, 30, 30}, {true, 50, 49}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			onShortDisk(t, -time.Second, func(d shortDisk) {
				p := d.led(1, 50, tiered)
				if p.SetTier(0, c.uploaded); c.follows {
					p.Follow(1)
				}
				d.leave(5*leastFree, 10*time.Second)
				d.wantStart(p, 0, 0)
				d.leave(2*leastFree, 10*time.Second)
				d.wantStart(p, c.start, c.start)
				wantSize(d.t, p, int64(50-c.start))
			})
		})
	}
}

func TestEarlyDeletionWaitsForUploads(t *testing.T) {
	for _, bucketWorks := range []bool{true, false} {
		onShortDisk(t, time.Minute, func(d shortDisk) {
			plain, uploading := d.led(1, 100, nil), d.led(2, 50, tiered)
			d.leave(4*leastFree-500_000, reliefPatience/2)
			d.wantStart(plain, 0, 0)
			d.wantStart(uploading, 0, 0)
			if d.Cramped() {
				d.t.Error("the disk counts as cramped, although an upload would free enough")
			}
			if bucketWorks {
				uploading.SetTier(0, 50)
			}
			if time.Sleep(reliefPatience); (plain.LogStart() == 0) != bucketWorks {
				d.t.Errorf("the bucket works: %v, and the other log starts at offset %d", bucketWorks, plain.LogStart())
			}
		})
	}
}

func TestEarlyDeletionComesAfterCompactionAndRetention(t *testing.T) {
	for name, harmless := range map[string]func(shortDisk){
		"compaction": func(d shortDisk) {
			p := d.led(2, 0, func(c *config.Topic) { c.CleanupPolicy = config.CleanupPolicy{Compact: true} })
			fillLog(d.t, p, 50, func(int) string { return "key" })
		},
		"compaction with a lag": func(d shortDisk) {
			p := d.led(2, 0, func(c *config.Topic) {
				c.CleanupPolicy = config.CleanupPolicy{Compact: true}
				c.MinCompactionLagMillis = (5 * time.Minute).Milliseconds()
			})
			fillLog(d.t, p, 50, func(int) string { return "key" })
			time.Sleep(6 * time.Minute)
		},
		"retention": func(d shortDisk) {
			p := d.led(2, 0, func(c *config.Topic) { c.RetentionMillis = time.Hour.Milliseconds() })
			time.Sleep(5 * time.Second)
			fillLog(d.t, p, 95, distinct)
		},
	} {
		t.Run(name, func(t *testing.T) {
			onShortDisk(t, time.Minute, func(d shortDisk) {
				plain := d.led(1, 100, nil)
				harmless(d)
				d.leave(4*leastFree-300_000, 2*reliefPatience)
				if d.wantStart(plain, 0, 0); d.space.Short() {
					d.t.Error("the disk is still short")
				}
			}, func(o *testOptions) { o.Config.CleanerBackoff = config.Default().CleanerBackoff })
		})
	}
}

// Records within min.compaction.lag.ms free nothing, in closed segments or in the active one.
func TestEarlyDeletionWaitsForNoYoungRecords(t *testing.T) {
	for _, segmentBytes := range []int32{100_000, 1 << 30} {
		onShortDisk(t, time.Minute, func(d shortDisk) {
			plain := d.led(1, 100, nil)
			p := d.led(2, 0, func(c *config.Topic) {
				c.CleanupPolicy = config.CleanupPolicy{Compact: true}
				c.MinCompactionLagMillis = (24 * time.Hour).Milliseconds()
				c.SegmentBytes = segmentBytes
			})
			fillLog(d.t, p, 50, func(int) string { return "key" })
			d.leave(4*leastFree-300_000, reliefPatience/2)
			d.wantStart(plain, 1, 40)
		})
	}
}

func TestEarlyDeletionWaitsForTheBackup(t *testing.T) {
	onShortDisk(t, time.Minute, func(d shortDisk) {
		p := d.led(1, 100, func(c *config.Topic) { c.Undoable = true })
		d.leave(4*leastFree-500_000, 20*time.Second)
		d.wantStart(p, 0, 0)
		p.SetCopyEnd(100)
		time.Sleep(10 * time.Second)
		d.wantStart(p, 20, 40)
	})
}

// The copy takes the disk below twice disk.free.min.bytes, and the deletion does not bring it back
// to three times.
func TestRewriteDoesNotMakeTheDiskFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(256 << 20)
		s := openStore(t, fs, func(o *testOptions) {
			reserving(o)
			o.KeepsReserve = false
			o.Config.CleanerBytesPerSecond, o.Config.CleanerIOBytes = 500_000, 64<<10
		})
		defer s.Close()
		d := shortDisk{s, t, fs}
		p := d.led(1, 80, nil)
		d.leave(5*leastFree/2, 2*time.Second)
		must(t, p.SetLogStart(background, 10))
		for range 60 {
			if time.Sleep(500 * time.Millisecond); s.DiskFull() || s.Refuses(rankOf(record.FromClient)) {
				t.Fatalf("full: %v, with room for %d bytes", s.DiskFull(), s.space.Room(rankOf(record.FromClient)))
			}
		}
		wantSize(t, p, 70)
		if d.leave(3*leastFree/2, 2*time.Second); !s.DiskFull() {
			t.Error("after the rewrite, its copy still counts as free")
		}
	})
}

// Tools add delete to the policy for a few seconds. The inherited retention then waits for its
// regular check, whatever else changes.
func TestOnlyALoweredLimitDeletesAtOnce(t *testing.T) {
	onShortDisk(t, -time.Second, func(d shortDisk) {
		p := d.led(1, 50, func(c *config.Topic) {
			c.CleanupPolicy, c.RetentionMillis = config.CleanupPolicy{Compact: true}, 1000
			c.Copied = true
		})
		_, err := p.Seal()
		must(d.t, err)
		c := *p.topic()
		c.CleanupPolicy.Delete = true
		d.Reconfigure(id(1), c)
		c.SegmentBytes /= 2
		d.Reconfigure(id(1), c)
		d.Clean() // compaction waits for the backup, which then grows
		p.SetCopyEnd(50)
		time.Sleep(time.Minute)
		d.wantStart(p, 0, 0)
		time.Sleep(d.retentionInterval())
		d.wantStart(p, 50, 50)
	})
}
