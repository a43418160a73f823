package replica

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/cluster/dedup"
	"chronik/internal/storage/store"
)

// A leader loads a partition's window when a client first writes to it. The window begins empty at
// the last stable offset, and grows in both directions:
//
//   - Forwards, it replays the log to its end, with the markers. Each append does so first, which
//     is how the window learns of the batches that took another path.
//   - Backwards, a goroutine reads what a read_committed consumer would get, also from the bucket.
//     The newest IDs come first, since a relay repeats its last rows.
//
// Appends wait for that up to windowWait, and then go on with the IDs that are there.

const (
	windowWait = 2 * time.Second
	// windowLoadMax is when a load gives up. The window then fills with new records.
	windowLoadMax = time.Minute
	// windowIdle is how long an unused window stays in memory, and a short one is reported. It is
	// longer than store.RetryWindow, so that a producer is remembered while it may retry.
	windowIdle   = 10 * time.Minute
	windowReview = 10 * time.Second
	// windowReadBytes is the size of one read, and windowReaders their number on a node at a time.
	windowReadBytes = 256 << 10
	windowReaders   = 8
)

// windows is what the deduplication windows of a node share.
type windows struct {
	budget  dedup.Budget
	readers chan struct{}
	used    atomic.Bool // a partition of this node has had the setting
	log     clock.LogLimit[string]
}

// deduplication is the state of a partition whose topic has or has had chronik.dedup.header.
type deduplication struct {
	p        *Partition
	dropped  atomic.Int64
	outdated atomic.Bool            // the window may have IDs that the log has lost
	current  atomic.Pointer[window] // nil if there is none; changed under slot

	// slot orders the look-up of IDs, the append and the window's update. It is held over I/O, and
	// guards the following fields and the content of the window.
	slot       clock.Slot
	leadsSince kafka.LeaderEpoch // the leadership to which the state belongs
	producers  dedup.Producers
	reviewing  bool // a timer will call review
}

// window is a dedup.Window with what is needed to load and to report it.
type window struct {
	*dedup.Window
	settings   config.Dedup
	leadsSince kafka.LeaderEpoch
	generation uint64 // of the log
	cancel     context.CancelFunc
	ready      chan struct{} // closed when appends need not wait any longer

	used    time.Time
	failure error // why the last read has failed
	shown   windowView
}

func (p *Partition) deduplication() *deduplication {
	if p.dedup.Load() == nil {
		p.dedup.CompareAndSwap(nil, &deduplication{p: p, leadsSince: kafka.NoLeaderEpoch})
	}
	return p.dedup.Load()
}

// distrustWindow makes the next append load the window again.
func (p *Partition) distrustWindow() {
	if d := p.dedup.Load(); d != nil {
		d.outdated.Store(true)
	}
}

// leadership returns the first of the leader epochs in which this node leads, and the present one.
func (p *Partition) leadership() (since, epoch kafka.LeaderEpoch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.mu.role.leads() || p.mu.source != nil {
		return kafka.NoLeaderEpoch, kafka.NoLeaderEpoch
	}
	return p.mu.leadsSince, p.mu.leaderEpoch
}

// Deduplicates reports whether any partition of this node may need LoadWindow.
func (m *Manager) Deduplicates() bool { return m.node.windows.used.Load() }

// LoadWindow begins to load the partition's window if it needs one. It returns a channel that is
// closed when an append would no longer wait for that, at most 2 s later; nil if none would now.
func (p *Partition) LoadWindow() <-chan struct{} {
	c := p.Config()
	if !c.Deduplicates() {
		return nil
	}
	since, epoch := p.leadership()
	if since == kafka.NoLeaderEpoch {
		return nil
	}
	d := p.deduplication()
	w := d.current.Load()
	if w == nil || w.leadsSince != since || w.settings != c.Dedup || d.outdated.Load() {
		if w = d.open(c, epoch); w == nil {
			return nil
		}
	}
	select {
	case <-w.ready:
		return nil
	default:
		return w.ready
	}
}

// AwaitWindow is like LoadWindow, but waits.
func (p *Partition) AwaitWindow() {
	if ready := p.LoadWindow(); ready != nil {
		<-ready
	}
}

func (d *deduplication) open(c *config.Topic, epoch kafka.LeaderEpoch) *window {
	l, err := d.p.disk.Log()
	if err != nil {
		return nil // the append reports it
	}
	d.slot.Take()
	defer d.slot.Free()
	if !d.enter(epoch) {
		return nil
	}
	return d.validWindow(c, l)
}

// enter drops the state of an earlier leadership, and reports whether this node has led since
// epoch. The caller holds the slot, as for all of the following methods but load and review.
func (d *deduplication) enter(epoch kafka.LeaderEpoch) bool {
	since, _ := d.p.leadership()
	if since != d.leadsSince {
		d.closeWindow()
		d.leadsSince, d.producers = since, dedup.Producers{}
	}
	return since != kafka.NoLeaderEpoch && since <= epoch
}

func (d *deduplication) closeWindow() {
	if w := d.current.Swap(nil); w != nil {
		w.cancel()
		w.Close()
	}
}

// validWindow returns the partition's window, which may be a new one that has yet to be loaded.
func (d *deduplication) validWindow(c *config.Topic, l store.Reader) *window {
	p, generation := d.p, l.Generation()
	w, outdated := d.current.Load(), d.outdated.Swap(false)
	if w != nil && !outdated && w.settings == c.Dedup && w.generation == generation {
		return w
	}
	d.closeWindow()
	now, end := p.node.clock.Now(), p.disk.LogEnd()
	from := max(p.lastStable(p.HighWatermark()), p.LocalStart(), end-kafka.Offset(c.Dedup.Records))
	w = &window{
		Window:   dedup.NewWindow(c.Dedup.Header, c.Dedup.Records, min(from, end), &p.node.windows.budget),
		settings: c.Dedup, leadsSince: d.leadsSince, generation: generation,
		used: now, shown: windowView{offsets: -1, marks: [2]mark{{now, end}, {now, end}}},
	}
	var ctx context.Context
	ctx, w.cancel = context.WithCancel(p.node.background.ctx)
	w.ready = make(chan struct{})
	d.current.Store(w)
	d.reviewLater()
	if ctx.Err() != nil || p.LogStart() >= end {
		close(w.ready)
		return w
	}
	p.node.background.done.Go(func() { d.load(ctx, w) })
	return w
}

// windowFor returns the window for an append, with all IDs up to the log's end.
func (d *deduplication) windowFor(c *config.Topic, l store.Reader) *dedup.Window {
	w := d.validWindow(c, l)
	d.catchUp(w, l)
	w.used = d.p.node.clock.Now()
	d.observe(w, true)
	return w.Window
}

// catchUp replays the log to its end. If that fails or takes too long, the window starts over
// there: without the markers in between, its IDs cannot be trusted.
func (d *deduplication) catchUp(w *window, l store.Reader) {
	p, end := d.p, d.p.disk.LogEnd()
	if w.End() >= end {
		return
	}
	deadline := p.node.clock.Now().Add(windowWait)
	if from := max(p.LocalStart(), end-kafka.Offset(w.settings.Records)); from > w.End() {
		w.Restart(min(from, end))
	}
	var buf []byte
	for w.End() < end {
		var next kafka.Offset
		var err error
		if buf, next, err = l.ReadCopy(buf[:0], w.End(), windowReadBytes, end, true); err == nil {
			err = replay(p.node.codecs, w.Window, buf)
		}
		if err == nil && next < end && p.node.clock.Now().After(deadline) {
			err = errors.New("reading the log takes too long")
		}
		if err != nil {
			w.failure = err
			w.Restart(end)
			return
		}
		w.Skip(next)
	}
}

func replay(codecs *record.Codecs, w *dedup.Window, batches []byte) error {
	for b, err := range record.Batches(batches) {
		if err == nil {
			err = w.Replay(codecs, b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// load fills a new window, without holding the slot while it reads the older records.
func (d *deduplication) load(ctx context.Context, w *window) {
	p := d.p
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer p.node.clock.AfterFunc(windowLoadMax, cancel).Stop()
	patience := p.node.clock.AfterFunc(windowWait, func() { close(w.ready) })
	defer func() {
		if patience.Stop() {
			close(w.ready)
		}
	}()
	l, err := p.disk.Log()
	var older dedup.Older
	const stepFirst, stepMax = 1 << 10, 1 << 14 // in offsets
	for step, first := kafka.Offset(stepFirst), true; l != nil; first = false {
		d.slot.Take()
		more := d.current.Load() == w
		switch {
		case !more:
		case first:
			d.catchUp(w, l)
		case err == nil:
			more, w.failure = w.Extend(&older), nil
		default:
			more, w.failure = !errors.Is(err, kafka.ErrCorruptMessage), err
		}
		from, to := w.Floor(p.LogStart()), w.Start()
		d.observe(w, false)
		d.slot.Free()
		if !more || from >= to || err != nil && !clock.Sleep(ctx, p.node.clock, windowWait/8) {
			return
		}
		older.Reset(w.settings.Header, max(from, to-step), to)
		err = p.readOlder(ctx, &older)
		step = min(2*step, stepMax)
	}
}

// readOlder collects the IDs of a range of decided records. It waits for downloads.
func (p *Partition) readOlder(ctx context.Context, older *dedup.Older) error {
	wake := make(chan struct{}, 1)
	for from := older.From; from < older.To; {
		select {
		case p.node.windows.readers <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		res, err := p.Fetch(FetchRequest{From: from, MaxBytes: windowReadBytes, MinOneBatch: true, Wake: wake,
			Isolation: ReadCommitted, LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch})
		if err == nil {
			err = p.collectOlder(older, &res)
		}
		<-p.node.windows.readers
		switch {
		case err != nil:
			return err
		case res.Pending:
			if !pace.SleepOrWake(ctx, p.node.clock, remotePoll, wake) {
				return errors.New("the bucket has not delivered the records")
			}
		case res.Next <= from:
			return errors.New("the records are not committed yet")
		default:
			from = res.Next
		}
	}
	return nil
}

// collectOlder keeps no buffer for the next read, since all partitions of a node may be waiting for
// their turn.
func (p *Partition) collectOlder(older *dedup.Older, res *FetchResult) error {
	defer res.Records.Release()
	buf, err := res.Records.AppendTo(nil)
	if err != nil {
		return err
	}
	aborted := record.NewAbortFilter(res.Aborted)
	for b, err := range record.Batches(buf) {
		if err == nil && b.BaseOffset() < older.To && !aborted.Aborts(b) {
			err = older.Read(p.node.codecs, b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// note records the outcome of a new batch.
func (d *deduplication) note(b record.Batch, o dedup.Outcome) {
	d.dropped.Add(int64(o.Dropped.Count))
	if b.HasProducerID() && (o.Dropped.Count > 0 || d.producers.Len() > 0) {
		d.producers.Note(b, o, d.p.node.clock.Now())
		d.reviewLater()
	}
}

func (d *deduplication) reviewLater() {
	if !d.reviewing {
		d.reviewing = true
		d.p.node.clock.AfterFunc(windowReview, d.review)
	}
}

// review frees what is no longer needed.
func (d *deduplication) review() {
	d.slot.Take()
	defer d.slot.Free()
	d.enter(kafka.NoLeaderEpoch)
	idleSince := d.p.node.clock.Now().Add(-windowIdle)
	d.producers.Forget(idleSince)
	if w := d.current.Load(); w != nil && (w.used.Before(idleSince) || !d.p.Config().Deduplicates()) {
		d.closeWindow()
	} else if w != nil {
		if l, err := d.p.disk.Log(); err == nil { // before a marker leaves the local files
			d.catchUp(w, l)
		}
		d.observe(w, false)
	}
	if d.reviewing = false; d.current.Load() != nil || d.producers.Len() > 0 {
		d.reviewLater()
	}
}
