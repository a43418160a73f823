package replica

import (
	"context"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/store"
)

// testDisk counts records, which become durable when the test calls sync.
type testDisk struct {
	disk // methods that no test uses panic

	mu      sync.Mutex
	start   kafka.Offset
	end     kafka.Offset
	durable kafka.Offset
	epoch   kafka.LeaderEpoch
	heard   func(kafka.Offset)
	high    kafka.Offset
	hold    chan struct{} // if set, StartEpoch waits for it as for the disk
}

func (d *testDisk) Append(b []byte, epoch kafka.LeaderEpoch, _ Origin) (store.Result, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if epoch < d.epoch {
		return store.Result{}, log.ErrNotAtEnd
	}
	base := d.end
	d.end += kafka.Offset(record.Batch(b).Count())
	return store.Result{BaseOffset: base, LastOffset: d.end - 1, LogAppendTime: -1}, nil
}

func (d *testDisk) StartEpoch(ctx context.Context, epoch kafka.LeaderEpoch) error {
	d.mu.Lock()
	d.epoch = epoch
	d.mu.Unlock()
	if d.hold != nil {
		select {
		case <-d.hold:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (d *testDisk) Follow(epoch kafka.LeaderEpoch) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.epoch = max(d.epoch, epoch)
}

func (d *testDisk) sync(to kafka.Offset) {
	d.mu.Lock()
	d.durable = to
	d.mu.Unlock()
	d.heard(to)
}

func (d *testDisk) OnDurable(f func(kafka.Offset))   { d.heard = f }
func (d *testDisk) SetHighWatermark(hw kafka.Offset) { d.high = hw }
func (d *testDisk) SetTier(_, _ kafka.Offset)        {}
func (d *testDisk) SetCopyEnd(kafka.Offset)          {}
func (d *testDisk) DeferCompaction(time.Duration)    {}
func (d *testDisk) FirstUnstable() kafka.Offset      { return kafka.NoOffset }
func (d *testDisk) LogStart() kafka.Offset           { d.mu.Lock(); defer d.mu.Unlock(); return d.start }
func (d *testDisk) LogEnd() kafka.Offset             { d.mu.Lock(); defer d.mu.Unlock(); return d.end }
func (d *testDisk) EndUnknown() error                { return nil }
func (d *testDisk) Backlogged(kafka.Offset) bool     { return false }
func (d *testDisk) DurableEnd() kafka.Offset         { d.mu.Lock(); defer d.mu.Unlock(); return d.durable }

func (d *testDisk) OnDamaged(func())                                     {}
func (d *testDisk) Damaged() []log.Damage                                { return nil }
func (d *testDisk) Mirror(kafka.LeaderEpoch)                             {}
func (d *testDisk) Aside() bool                                          { return false }
func (d *testDisk) OnScrubbed(func(func(int64) error))                   {}
func (d *testDisk) Failure() (bool, error)                               { return false, nil }
func (d *testDisk) Recheck() error                                       { return nil }
func (d *testDisk) Scrubbed() time.Time                                  { return time.Time{} }
func (d *testDisk) MarkDamaged(kafka.Offset, kafka.Offset, string) error { return nil }
func (d *testDisk) Keep(kafka.Offset) (store.Kept, error)                { return store.Kept{}, nil }
func (d *testDisk) DropAside() error                                     { return nil }

func (d *testDisk) SetDeleter(reclaim.Deleter) {}
func (d *testDisk) RetainSoon()                {}
