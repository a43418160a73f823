package feed

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

const (
	// passPause is the minimum time between two of the fetcher's scans of all its partitions.
	passPause = 50 * time.Millisecond
	// idlePause is the time between two such scans while every partition is being fetched.
	idlePause = time.Minute
	// backoffMax is the longest time until a partition is tried again.
	backoffMax = 5 * time.Second
	// reportsMax limits the partition reports (metadata.LinkReport) in one command to the
	// controller.
	reportsMax = 1000
)

// Fetcher copies the partitions of one link that this node leads, by assigning them to fetch
// sessions. A session gives a partition back after any error, and the fetcher compares it with the
// source again.
type Fetcher struct {
	s       *target.Cluster
	link    *metadata.Link
	note    func(ctx context.Context, activity string, err error)
	speed   speedometer
	wake    chan struct{}
	limiter pace.Limiter
	working sync.WaitGroup // the goroutines of fetch sessions and of startTrimLocked
	// adopted is the last image that adopt has applied completely. Only run uses it.
	adopted *metadata.Image

	mu struct {
		contain.Mutex
		partitions map[kafka.TopicPartition]*partition
		sessions   map[kafka.BrokerID]*session
		rate       pace.Rate // this node's share of the link's rate limit
		trims      int
		bytes      int64 // bytes appended so far
	}
}

// NewFetcher returns a fetcher for a link of img. note receives the result of each attempt at an
// activity, for the status.
func NewFetcher(s *target.Cluster, l *metadata.Link, img *metadata.Image, note func(ctx context.Context, activity string, err error)) *Fetcher {
	f := &Fetcher{s: s, link: l, note: note, wake: make(chan struct{}, 1), adopted: img}
	f.mu.partitions, f.mu.sessions = map[kafka.TopicPartition]*partition{}, map[kafka.BrokerID]*session{}
	return f
}

func (f *Fetcher) now() time.Time { return f.s.Clock.Now() }

// Wake makes the fetcher look at the metadata again.
func (f *Fetcher) Wake() { chans.Signal(f.wake) }

// Run fetches until ctx ends.
func (f *Fetcher) Run(ctx context.Context, src *source.Client) {
	defer f.working.Wait() // sessions give their partitions back when they end
	contain.Restarting(f.s.Clock, func(ctx context.Context) { f.run(ctx, src) })(ctx)
}

func (f *Fetcher) run(ctx context.Context, src *source.Client) {
	for ctx.Err() == nil {
		pause := idlePause
		complete := f.adopt(f.s.Store.Image())
		due, waiting := f.schedule(ctx)
		if len(due) > 0 {
			f.note(ctx, "fetch", f.prepareContained(ctx, src, due))
		}
		f.note(ctx, "report to the controller", f.report(ctx))
		if !complete || waiting || len(due) > 0 {
			pause = 4 * passPause
		}
		if clock.Sleep(ctx, f.s.Clock, passPause) {
			pace.SleepOrWake(ctx, f.s.Clock, pause, f.wake)
		}
	}
}

// prepareContained calls prepare. After a panic it takes the partitions one by one, so that only
// those that cause it have to wait.
func (f *Fetcher) prepareContained(ctx context.Context, src *source.Client, due []*partition) error {
	err := contain.Do(func() error { return f.prepare(ctx, src, due) })
	if !errors.Is(err, contain.ErrPanic) {
		return err
	}
	if len(due) > 1 {
		for i := range due {
			_ = f.prepareContained(ctx, src, due[i:i+1]) // the partition has the error
		}
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failLocked(due[0], err)
	return err
}

// adopt makes the fetcher's set of partitions match the image. The result is false if a replica has
// not applied the image yet.
func (f *Fetcher) adopt(img *metadata.Image) (complete bool) {
	complete = true
	led, leaders := map[kafka.TopicPartition]*partition{}, map[kafka.BrokerID]bool{}
	f.mu.Lock()
	before := f.mu.partitions // only this goroutine replaces the map, and nobody changes it
	f.mu.Unlock()
	for topic, linked := range img.LinkedTopics(f.link.Name) {
		if !linked.State.Fetches() {
			continue
		}
		for m := range topic.Partitions.All() {
			if leaders[m.Leader] = true; m.Leader != f.s.NodeID {
				continue
			}
			id := topic.TopicPartition(m.Index)
			state := img.LinkedPartition(id)
			if p := before[id]; p != nil && p.epoch == m.LeaderEpoch && p.state == state {
				led[id] = p
			} else if local := f.s.Leading(id, m.LeaderEpoch); local != nil {
				led[id] = &partition{
					Partition: local, name: source.Name{Topic: topic.Name, Index: m.Index}, epoch: m.LeaderEpoch, topic: linked, state: state, fresh: f.adopted.Partition(id) == nil,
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
	f.mu.rate = pace.Rate{PerSecond: float64(f.link.BytesPerSecond) / float64(max(1, len(leaders))), Credit: 100 * time.Millisecond}
	return complete
}

// schedule starts the due deletions below the source's log start (trims), and returns the
// partitions that can be assigned to a session now. waiting is true if there will be more to do
// later.
func (f *Fetcher) schedule(ctx context.Context) (due []*partition, waiting bool) {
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

// startTrimLocked moves a log's start to an offset in the background, unless target.ChangesMax such
// deletions are running.
func (f *Fetcher) startTrimLocked(ctx context.Context, p *partition, start kafka.Offset) {
	if f.mu.trims >= target.ChangesMax {
		return
	}
	f.mu.trims++
	p.busy = true
	skips := p.beginAt != kafka.NoOffset
	f.working.Go(func() {
		var report *metadata.LinkReport
		err := contain.Do(func() (err error) {
			if skips {
				report, err = p.skip(start)
			}
			if report != nil || err != nil {
				return err
			}
			return p.raiseStart(ctx, start)
		})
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
	ctx, cancel := context.WithTimeout(ctx, source.RequestMax)
	defer cancel()
	if err := p.feed().Await(ctx, start, time.Time{}); err != nil {
		return err
	}
	return p.feed().DeleteTiered(ctx, start)
}

// report sends the partitions' reports to the controller.
func (f *Fetcher) report(ctx context.Context) error {
	var reporting []*partition
	f.mu.Lock()
	for _, p := range f.mu.partitions {
		if p.report != nil {
			reporting = append(reporting, p)
		}
	}
	f.mu.Unlock()
	for chunk := range slices.Chunk(reporting, reportsMax) {
		cmd := metadata.ChangeLink{Link: f.link.Name, Reason: "reported by the leader"}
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
				f.s.Logger.Error("a linked partition has stopped", "link", cmd.Link, "partition", chunk[i].name.String(), "reason", r.Stop.Text)
			} else if r.Skip != nil {
				f.s.Logger.Warn("skipping offsets that the source has deleted", "link", cmd.Link, "partition", chunk[i].name.String(),
					"from", int64(r.Skip.From), "to", int64(r.Skip.To))
			}
		}
		retryAt := f.now().Add(target.RetryPause)
		f.mu.Lock()
		for _, p := range chunk {
			p.report, p.retryAt = nil, retryAt // usually the report changes the link state, and a new partition replaces p
		}
		f.mu.Unlock()
	}
	return nil
}

// releaseLocked removes a partition from its session.
func (f *Fetcher) releaseLocked(p *partition) {
	if t := p.fetchState; t != nil {
		p.synced, p.fetchState = p.syncedLocked(), nil
		t.session.removeLocked(t)
		chans.Signal(f.wake)
	}
}

// failLocked makes a partition try again later.
func (f *Fetcher) failLocked(p *partition, err error) {
	f.releaseLocked(p)
	if !errors.Is(err, context.Canceled) {
		p.waits = err.Error()
	}
	p.retryAt = f.now().Add(pace.Backoff(passPause, backoffMax, min(p.fails, 16)))
	p.fails++
}

// reportLocked stops fetching a partition until the controller has processed the report.
func (f *Fetcher) reportLocked(p *partition, r *metadata.LinkReport) {
	f.releaseLocked(p)
	if p.report = r; r.Stop != nil {
		p.waits = r.Stop.Text
	}
}

// Describe adds the fetcher's state of one partition to status. usual is the average bytes per
// offset in other partitions, which estimates the lag of a partition that has fetched nothing yet.
func (f *Fetcher) Describe(id kafka.TopicPartition, status *target.PartitionStatus, usual float64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.mu.partitions[id]
	if p == nil || p.epoch != status.LeaderEpoch {
		return
	}
	status.SourceStart, status.SourceStable, status.SourceEnd = p.sourceStart, p.sourceStable, p.sourceEnd
	status.Fetching = p.fetchState != nil && p.fetchState.last == nil && p.sourceEnd != kafka.NoOffset
	status.LastTimestamp, status.Converted, status.Waits = max(0, p.lastTimestamp), p.converted, p.waits
	if synced := p.syncedLocked(); !synced.IsZero() {
		status.Synced = synced.UnixMilli()
	}
	status.LagBytes = int64(float64(status.Lag()) * p.offsetBytes(usual))
}

// speedSamples is the number of samples, one per poll of the source, over which rates are averaged:
// a minute by default.
const speedSamples = 12

// speedometer keeps recent samples of a fetcher's counters.
type speedometer struct {
	mu      contain.Mutex
	samples []speedSample // oldest first
}

type speedSample struct {
	at            time.Time
	copied, grown float64
}

// Totals returns the bytes appended so far, the speed, and the average bytes per offset.
func (f *Fetcher) Totals() (bytes int64, speed target.Speed, offsetBytes float64) {
	speed = f.speed.read()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.bytes, speed, f.offsetBytesLocked()
}

// Measure samples the speed until ctx ends.
func (f *Fetcher) Measure(ctx context.Context) {
	ends, grown := map[kafka.TopicPartition]kafka.Offset{}, 0.0
	measure := func() speedSample {
		f.mu.Lock()
		defer f.mu.Unlock()
		if len(ends) > len(f.mu.partitions) { // the node leads fewer partitions
			clear(ends)
		}
		usual := f.offsetBytesLocked()
		for id, p := range f.mu.partitions {
			before, known := ends[id]
			if p.sourceEnd == kafka.NoOffset || known && p.sourceEnd == before {
				continue
			}
			if ends[id] = p.sourceEnd; known && p.sourceEnd > before {
				grown += float64(p.sourceEnd-before) * p.offsetBytes(usual)
			}
		}
		return speedSample{f.now(), float64(f.mu.bytes), grown}
	}
	for {
		f.speed.add(measure())
		if !clock.Sleep(ctx, f.s.Clock, f.s.Poll) {
			return
		}
	}
}

func (m *speedometer) add(s speedSample) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.samples = append(m.samples[max(0, len(m.samples)-speedSamples):], s)
}

// read returns the average speed; zero before the second sample.
func (m *speedometer) read() target.Speed {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.samples) == 0 {
		return target.Speed{}
	}
	first, last := m.samples[0], m.samples[len(m.samples)-1]
	span := last.at.Sub(first.at).Seconds()
	if span <= 0 {
		return target.Speed{}
	}
	return target.Speed{Copied: (last.copied - first.copied) / span, Growth: (last.grown - first.grown) / span}
}

// offsetBytesLocked returns the average bytes per offset over all partitions.
func (f *Fetcher) offsetBytesLocked() float64 {
	var bytes, offsets int64
	for _, p := range f.mu.partitions {
		bytes, offsets = bytes+p.bytes, offsets+p.offsets
	}
	return float64(bytes) / float64(max(1, offsets))
}

// offsetBytes returns the partition's average bytes per offset, or usual if it has fetched nothing
// yet.
func (p *partition) offsetBytes(usual float64) float64 {
	if p.offsets == 0 {
		return usual
	}
	return float64(p.bytes) / float64(p.offsets)
}
