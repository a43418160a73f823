package link

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
)

const (
	// passPause is the least time between two passes of the fetcher over all partitions.
	passPause = 50 * time.Millisecond
	// idlePause is the time between two passes while all partitions are being fetched.
	idlePause = time.Minute
	// backoffMax is the longest time until a partition is tried again.
	backoffMax = 5 * time.Second
	// changesMax limits the concurrent changes of logs or of the metadata.
	changesMax = 32
	// reportsMax limits the reports in one command.
	reportsMax = 1000
)

// fetcher assigns the partitions of one link that this node leads to sessions. A session gives a
// partition back after any error, and the fetcher compares it with the source again.
type fetcher struct {
	s       *Service
	r       *running
	wake    chan struct{}
	limiter pace.Limiter
	working sync.WaitGroup // sessions and trims
	// adopted is the last image that adopt has applied completely. Only run uses it.
	adopted *metadata.Image

	mu struct {
		sync.Mutex
		partitions map[kafka.TopicPartition]*partition
		sessions   map[kafka.BrokerID]*session
		rate       pace.Rate // this node's share
		trims      int
		bytes      int64 // appended
	}
}

func newFetcher(s *Service, r *running, img *metadata.Image) *fetcher {
	f := &fetcher{s: s, r: r, wake: make(chan struct{}, 1), adopted: img}
	f.mu.partitions, f.mu.sessions = map[kafka.TopicPartition]*partition{}, map[kafka.BrokerID]*session{}
	return f
}

func (f *fetcher) now() time.Time { return f.s.o.Clock.Now() }

func (f *fetcher) run(ctx context.Context, source *Source) {
	defer f.working.Wait() // sessions give their partitions back when they end
	for ctx.Err() == nil {
		pause := idlePause
		complete := f.adopt(f.s.o.Store.Image())
		due, waiting := f.schedule(ctx)
		if len(due) > 0 {
			f.s.note(ctx, f.r, "fetch", f.prepare(ctx, source, due))
		}
		f.s.note(ctx, f.r, "report to the controller", f.report(ctx))
		if !complete || waiting || len(due) > 0 {
			pause = 4 * passPause
		}
		if clock.Sleep(ctx, f.s.o.Clock, passPause) {
			pace.SleepOrWake(ctx, f.s.o.Clock, pause, f.wake)
		}
	}
}

// adopt makes the partitions match the image. The result is false if a replica has not applied the
// image yet.
func (f *fetcher) adopt(img *metadata.Image) (complete bool) {
	complete = true
	led, leaders := map[kafka.TopicPartition]*partition{}, map[kafka.BrokerID]bool{}
	f.mu.Lock()
	before := f.mu.partitions // only this goroutine replaces the map, and nobody changes it
	f.mu.Unlock()
	for topic, linked := range img.LinkedTopics(f.r.link.Name) {
		if !linked.State.Fetches() {
			continue
		}
		for m := range topic.Partitions.All() {
			if leaders[m.Leader] = true; m.Leader != f.s.o.NodeID {
				continue
			}
			id := topic.TopicPartition(m.Index)
			state := img.LinkedPartition(id)
			if p := before[id]; p != nil && p.epoch == m.LeaderEpoch && p.state == state {
				led[id] = p
			} else if local := f.s.leading(id, m.LeaderEpoch); local != nil {
				led[id] = &partition{
					Partition: local, name: Name{topic.Name, m.Index}, epoch: m.LeaderEpoch, topic: linked, state: state, fresh: f.adopted.Partition(id) == nil,
					sourceStart: kafka.NoOffset, sourceStable: kafka.NoOffset, sourceEnd: kafka.NoOffset, beginAt: kafka.NoOffset,
				}
			} else {
				complete = false
			}
		}
	}
	if complete {
		f.adopted = img
	}
	delete(leaders, kafka.NoLeader)
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, old := range before {
		if p := led[id]; p != old {
			if f.releaseLocked(old); p != nil {
				p.synced, p.converted, p.fresh = old.synced, old.converted, old.fresh
			}
		}
	}
	f.mu.partitions = led
	f.mu.rate = pace.Rate{PerSecond: float64(f.r.link.BytesPerSecond) / float64(max(1, len(leaders))), Credit: 100 * time.Millisecond}
	return complete
}

// leading returns a partition if this node leads it in the epoch, and otherwise nil.
func (s *Service) leading(id kafka.TopicPartition, epoch kafka.LeaderEpoch) *replica.Partition {
	p, err := s.o.Replicas.Partition(id)
	if err != nil {
		return nil
	}
	if _, current, led := p.Leader(); !led || current != epoch {
		return nil
	}
	return p
}

// schedule starts the trims that are due, and returns the partitions that can be assigned to a
// session now. waiting is true if there will be more to do later.
func (f *fetcher) schedule(ctx context.Context) (due []*partition, waiting bool) {
	now := f.now()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.mu.partitions {
		switch {
		case p.report != nil, p.busy, now.Before(p.retryAt):
			waiting = true
		case p.state.Order == metadata.OrderDiscard:
			if p.feed().Discard(p.state.Stop.From) == nil {
				p.report = &metadata.LinkReport{Discard: true}
			}
			waiting = true
		case p.state.Stopped():
		case p.beginAt != kafka.NoOffset:
			f.startTrimLocked(ctx, p, p.beginAt)
			waiting = true
		case p.fetchState != nil:
			if to := min(p.trimTo, p.fetchState.end); to > 0 && to > p.LogStart() {
				f.startTrimLocked(ctx, p, to)
				waiting = true
			}
		case p.HighWatermark() < p.LogEnd(): // the log must not run ahead of its replicas
			p.waits, waiting = "the in-sync replicas do not have all copied records yet", true
		default:
			due = append(due, p)
		}
	}
	return due, waiting
}

// startTrimLocked moves a log's start to an offset in the background, unless changesMax trims are
// running.
func (f *fetcher) startTrimLocked(ctx context.Context, p *partition, start kafka.Offset) {
	if f.mu.trims >= changesMax {
		return
	}
	f.mu.trims++
	p.busy = true
	skips := p.beginAt != kafka.NoOffset
	f.working.Go(func() {
		var report *metadata.LinkReport
		var err error
		if skips {
			report, err = p.skip(start)
		}
		if report == nil && err == nil {
			err = p.raiseStart(ctx, start)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		f.mu.trims--
		if p.busy = false; skips {
			p.beginAt = kafka.NoOffset
		}
		if err != nil {
			f.failLocked(p, err)
		} else if report != nil {
			f.reportLocked(p, report)
		}
		chans.Signal(f.wake)
	})
}

// raiseStart deletes the records below an offset.
func (p *partition) raiseStart(ctx context.Context, start kafka.Offset) error {
	ctx, cancel := context.WithTimeout(ctx, requestMax)
	defer cancel()
	if err := p.feed().Await(ctx, start, time.Time{}); err != nil {
		return err
	}
	return p.feed().DeleteTiered(ctx, start)
}

// report sends the partitions' reports to the controller.
func (f *fetcher) report(ctx context.Context) error {
	var reporting []*partition
	f.mu.Lock()
	for _, p := range f.mu.partitions {
		if p.report != nil {
			reporting = append(reporting, p)
		}
	}
	f.mu.Unlock()
	for chunk := range slices.Chunk(reporting, reportsMax) {
		cmd := metadata.ChangeLink{Link: f.r.link.Name, Reason: "reported by the leader"}
		for _, p := range chunk { // no session has these partitions, so the reports do not change
			r := *p.report
			if r.Partition, r.LeaderEpoch = p.ID(), p.epoch; r.Stop != nil {
				r.Stop = p.advise(*r.Stop)
			}
			cmd.Reports = append(cmd.Reports, r)
		}
		if err := f.s.Change(ctx, cmd, false); err != nil {
			return err
		}
		for i, r := range cmd.Reports {
			if r.Stop != nil {
				f.s.o.Logger.Error("a linked partition has stopped", "link", cmd.Link, "partition", chunk[i].name.String(), "reason", r.Stop.Text)
			} else if r.Skip != nil {
				f.s.o.Logger.Warn("skipping offsets that the source has deleted", "link", cmd.Link, "partition", chunk[i].name.String(),
					"from", int64(r.Skip.From), "to", int64(r.Skip.To))
			}
		}
		f.mu.Lock()
		for _, p := range chunk {
			p.report, p.retryAt = nil, f.now().Add(retryPause) // usually the new state replaces p
		}
		f.mu.Unlock()
	}
	return nil
}

// releaseLocked removes a partition from its session.
func (f *fetcher) releaseLocked(p *partition) {
	if t := p.fetchState; t != nil {
		p.synced, p.fetchState = p.syncedLocked(), nil
		t.session.removeLocked(t)
		chans.Signal(f.wake)
	}
}

// failLocked makes a partition try again later.
func (f *fetcher) failLocked(p *partition, err error) {
	f.releaseLocked(p)
	if !errors.Is(err, context.Canceled) {
		p.waits = err.Error()
	}
	p.retryAt = f.now().Add(pace.Backoff(passPause, backoffMax, min(p.fails, 16)))
	p.fails++
}

// reportLocked stops fetching a partition until the controller has processed the report.
func (f *fetcher) reportLocked(p *partition, r *metadata.LinkReport) {
	f.releaseLocked(p)
	if p.report = r; r.Stop != nil {
		p.waits = r.Stop.Text
	}
}
