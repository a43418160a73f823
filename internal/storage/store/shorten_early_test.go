package store

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/reclaim"
)

// testDeleter stands in for a replica without peers: it observes the holds, and nothing else.
type testDeleter struct{ p *Partition }

// AllowDeletions is exported for the tests in package store_test.
func (p *Partition) AllowDeletions() { p.SetDeleter(testDeleter{p}) }

func (d testDeleter) Permit(proposed reclaim.Deletion) kafka.Offset {
	if proposed.Early && proposed.Unsaved < proposed.Below {
		return d.p.LogStart()
	}
	return min(proposed.Below, proposed.Queued, proposed.Unsaved)
}

func (d testDeleter) Delete(ctx context.Context, proposed reclaim.Deletion) error {
	return d.p.SetLogStart(ctx, d.Permit(proposed))
}

func (d testDeleter) Needed() bool                                      { return d.p.is(roleLeading) }
func (d testDeleter) Ask(context.Context, reclaim.Request) kafka.Offset { return d.p.LogStart() }

// neededFollower has a leader that deletes up to a limit.
type neededFollower struct {
	testDeleter
	limit     kafka.Offset
	deletions atomic.Int32
}

func (f *neededFollower) Needed() bool { return true }

func (f *neededFollower) Ask(ctx context.Context, r reclaim.Request) kafka.Offset {
	below := min(r.Below, f.limit)
	if !r.DryRun && f.p.SetLogStart(ctx, below) == nil {
		f.deletions.Add(1)
	}
	return below
}

func (d shortDisk) neededBy(p *Partition, leaderLimit kafka.Offset) *neededFollower {
	f := &neededFollower{testDeleter: testDeleter{p}, limit: leaderLimit}
	p.Follow(1)
	p.SetDeleter(f)
	return f
}

func TestNothingIsDeletedWithoutADeleter(t *testing.T) {
	onShortDisk(t, time.Minute, func(d shortDisk) {
		p, err := d.CreatePartition(id(1), d.o.Config.Topic)
		must(d.t, err)
		must(d.t, p.StartEpoch(background, 0))
		fillLog(d.t, p, 100, distinct)
		c := *p.topic()
		c.RetentionMillis = time.Hour.Milliseconds()
		d.Reconfigure(p.id, c)
		d.leave(2*leastFree, 2*d.retentionInterval())
		d.wantStart(p, 0, 0)
		p.AllowDeletions()
		time.Sleep(shortenInterval)
		d.wantStart(p, 40, 100)
	})
}

func TestSmallTopicIsSpared(t *testing.T) {
	compacted := func(c *config.Topic) { c.CleanupPolicy = config.CleanupPolicy{Compact: true} }
	for name, c := range map[string]struct {
		large  int // records; the small topic has 20
		change func(*config.Topic)
		young  bool
		spared bool
	}{
		"beside a large topic that cannot be shortened now": {large: 90, spared: true},
		"but not with over a quarter of its bytes":          {large: 70},
		"nor beside a compacted one":                        {large: 90, change: compacted},
		"nor beside one without old records":                {large: 90, young: true},
	} {
		t.Run(name, func(t *testing.T) {
			onShortDisk(t, 2*time.Hour, func(d shortDisk) {
				small := d.led(1, 20, nil)
				if c.young {
					time.Sleep(3 * time.Hour)
				}
				d.led(2, c.large, c.change).Follow(1)
				if !c.young {
					time.Sleep(3 * time.Hour)
				}
				d.leave(4*leastFree-200_000, 2*reliefPatience)
				if spared := small.LogStart() == 0; spared != c.spared {
					d.t.Errorf("the small topic starts at offset %d", small.LogStart())
				}
			})
		})
	}
}

// A batch may be refused long before the disk is down to disk.free.min.bytes.
func TestSmallTopicPaysOnceProducersAreRefused(t *testing.T) {
	onShortDisk(t, 4*time.Hour, func(d shortDisk) {
		small, large := d.led(1, 60, nil), d.led(2, 1, nil)
		time.Sleep(5 * time.Hour)
		now := record.NewBuilder()
		now.Add(time.Now().UnixMilli(), nil, make([]byte, 500_000))
		produce := func() error {
			_, err := large.Append(now.Build(), 0, record.FromClient)
			return err
		}
		for range 12 {
			must(d.t, produce())
		}
		waitDurable(d.t, large)
		d.leave(3*leastFree/2, time.Minute)
		d.wantStart(small, 0, 0)
		if produce() == nil {
			d.t.Fatal("the disk has room for the batch")
		}
		time.Sleep(3 * spaceInterval)
		d.wantStart(small, 30, 60)
		must(d.t, produce())
	})
}

// A full follower that the ISR needs still takes records.
func TestSmallTopicOfAFollowerPaysOnceItsDiskIsTight(t *testing.T) {
	onShortDisk(t, 4*time.Hour, func(d shortDisk) {
		small, large := d.led(1, 60, nil), d.led(2, 1, nil)
		time.Sleep(5 * time.Hour)
		now := record.NewBuilder()
		now.Add(time.Now().UnixMilli(), nil, make([]byte, 500_000))
		for range 12 {
			_, err := large.Append(now.Build(), 0, record.FromClient)
			must(d.t, err)
		}
		waitDurable(d.t, large)
		d.neededBy(small, 60)
		d.neededBy(large, 1)
		d.leave(3*leastFree/2, time.Minute)
		d.wantStart(small, 0, 0)
		d.leave(leastFree, time.Minute)
		d.wantStart(small, 30, 60)
	})
}

func TestEarlyDeletionWaitsForAnUploadThatMakesProgress(t *testing.T) {
	var moves atomic.Bool
	moves.Store(true)
	onShortDisk(t, time.Minute, func(d shortDisk) {
		p := d.led(1, 150, tiered)
		d.leave(3*leastFree/2, time.Hour)
		below, err := p.DeleteFor(2, reclaim.Request{Below: 60})
		must(d.t, err)
		d.wantStart(p, below, 0)
		d.leave(7*leastFree/2, 5*time.Second)
		moves.Store(false)
		time.Sleep(time.Hour)
		d.wantStart(p, 0, 0)
		d.leave(3*leastFree/2, 10*time.Second)
		d.wantStart(p, 100, 150)
	}, func(o *testOptions) { o.Uploading = func(kafka.TopicPartition) bool { return moves.Load() } })
}

// No single topic could let producers write again, and none has a quarter of the disk.
func TestSimilarTopicsAllPay(t *testing.T) {
	onShortDisk(t, time.Minute, func(d shortDisk) {
		var all []*Partition
		for n := range 8 {
			all = append(all, d.led(n+1, 10+n, nil))
		}
		time.Sleep(time.Hour)
		d.leave(leastFree/2, 30*time.Second)
		for _, p := range all {
			d.wantStart(p, 10, 17)
		}
	})
}

func TestNeededFollowerAsksItsLeader(t *testing.T) {
	for name, c := range map[string]struct {
		leaderLimit, start kafka.Offset
		deletions          int32
	}{
		"it frees what the disk lacks":              {50, 50, 1},
		"and nothing if the leader permits too few": {10, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			onShortDisk(t, time.Minute, func(d shortDisk) {
				p := d.led(1, 50, nil)
				leader := d.neededBy(p, c.leaderLimit)
				time.Sleep(time.Hour)
				d.leave(leastFree/2, 30*time.Second)
				d.wantStart(p, c.start, c.start)
				if got := leader.deletions.Load(); got != c.deletions {
					d.t.Errorf("%d deletions", got)
				}
			})
		})
	}
}

func TestFollowerDoesNotAskJustAfterItsStart(t *testing.T) {
	onShortDisk(t, time.Minute, func(d shortDisk) {
		p := d.led(1, 50, nil)
		d.neededBy(p, 50)
		d.leave(leastFree, askAfter/2)
		d.wantStart(p, 0, 0)
		time.Sleep(askAfter)
		d.wantStart(p, 45, 50)
	})
}

func TestLeaderChecksAFollowersRequest(t *testing.T) {
	undoable := func(c *config.Topic) { c.Undoable = true }
	for name, c := range map[string]struct {
		floor         time.Duration
		change        func(*config.Topic)
		follows       bool
		foreseen, got kafka.Offset
	}{
		"old records go":      {floor: time.Minute, foreseen: 60, got: 60},
		"young ones stay":     {floor: time.Hour + 30*time.Second, foreseen: 39},
		"without the setting": {floor: -time.Second},
		"no longer a leader":  {floor: time.Minute, follows: true},
		"a compacted topic":   {floor: time.Minute, change: func(c *config.Topic) { c.CleanupPolicy.Compact = true }},
		"the backup lacks it": {floor: time.Minute, change: undoable, foreseen: 60},
	} {
		t.Run(name, func(t *testing.T) {
			onShortDisk(t, c.floor, func(d shortDisk) {
				p := d.led(1, 100, c.change)
				if c.follows {
					p.Follow(1)
				}
				foreseen, err := p.DeleteFor(2, reclaim.Request{Below: 60, DryRun: true})
				must(d.t, err)
				d.wantStart(p, 0, 0)
				got, err := p.DeleteFor(2, reclaim.Request{Below: 60})
				must(d.t, err)
				if d.wantStart(p, got, got); foreseen != c.foreseen || got != c.got {
					d.t.Errorf("the dry run says %d, and the request %d", foreseen, got)
				}
			})
		})
	}
}

// Producers are refused long before the pause after a deletion has ended.
func TestDiskThatFillsAgainDoesNotPause(t *testing.T) {
	onShortDisk(t, time.Minute, func(d shortDisk) {
		p := d.led(1, 0, func(c *config.Topic) { c.SegmentBytes = 200_000 })
		fillLog(d.t, p, 400, distinct)
		// One loop measures the disk and another deletes, at the same instants and in either order.
		// So it can take two checks until the deletion, and two more until its effect is seen.
		d.leave(3*leastFree/2, 5*spaceInterval)
		first := p.LogStart()
		d.fs.SetCapacity(d.fs.Used() + 3*leastFree/2)
		time.Sleep(3 * spaceInterval)
		if first == 0 || p.LogStart() == first {
			d.t.Errorf("the log has started at offset %d, and starts at %d", first, p.LogStart())
		}
	})
}
