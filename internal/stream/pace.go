package stream

import (
	"math"
	"sync/atomic"
	"time"

	"chronik/internal/wal"
)

// Producers wait for syncs of the write-ahead log, and copies delay these. So the automatic rates follow them: if syncs take half as long again as without
// copies, the pace of copies is halved. Otherwise it rises slowly, and the less, the closer syncs are to that. (This is TCP's additive increase and
// multiplicative decrease with a target for the delay, as in LEDBAT, RFC 6817.) The sending and the receiving node both do it, each for its own disk.

const (
	paceInterval = time.Second
	paceStep     = 1.0 / 16 // the largest increase
	// delayMin is the least delay of syncs that counts: requests take longer for other reasons.
	delayMin = 500 * time.Microsecond

	// A reading needs that many syncs, or that much time in which one was running.
	readingSyncs = 32
	readingBusy  = time.Second / 2
	// recentReadings and quietReadings determine the present duration of syncs, and that without copies.
	recentReadings = 4
	quietReadings  = 16

	// Syncs are as without copies after settleReadings at the slowest pace; measureReadings more are a measurement. It is repeated after measureEvery,
	// because the load changes during long copies. If there is none yet, copies begin at normal pace for measureFirst.
	settleReadings  = 3
	measureReadings = 5
	measureEvery    = 600
	measureFirst    = 10
)

// copies are one kind of copies to replicas that are not in sync. Their automatic rate is share times that of the traffic that producers wait for, and at
// least least, both times the pace.
type copies struct {
	least            int64 // bytes per second
	share            float64
	slowest, fastest float64 // bounds of the pace; it begins at 1

	bits   atomic.Uint64 // of the pace
	waited atomic.Bool   // a copy has waited for the rate since the last reading
}

func (c *copies) pace() float64 { return math.Float64frombits(c.bits.Load()) }

func (c *copies) setPace(pace float64) {
	c.bits.Store(math.Float64bits(min(max(pace, c.slowest), c.fastest)))
}

// reading has counters at a time.
type reading struct {
	syncs  wal.Syncs
	copied int64 // bytes of copies, sent and received
	hot    int64 // bytes that producers wait for
}

// pacer sets the pace of copies. Its fields belong to one goroutine.
type pacer struct {
	kinds  []*copies
	last   reading
	recent average // duration of syncs in seconds
	since  int     // readings in recent since the pace was halved
	quiet  average // likewise, without copies or at the slowest pace
	calm   int     // successive readings of that kind
	age    int     // readings since the last measurement
}

func newPacer(kinds ...*copies) *pacer {
	for _, c := range kinds {
		c.setPace(1)
	}
	return &pacer{kinds: kinds, age: measureEvery - measureFirst}
}

// read judges what has happened since the last reading.
func (p *pacer) read(now reading) {
	syncs := wal.Syncs{Count: now.syncs.Count - p.last.syncs.Count, Seconds: now.syncs.Seconds - p.last.syncs.Seconds, Squares: now.syncs.Squares - p.last.syncs.Squares}
	if syncs.Count < readingSyncs && syncs.Seconds < readingBusy.Seconds() {
		return // wait for more
	}
	copying, hot := now.copied > p.last.copied, now.hot > p.last.hot
	p.last = now
	if copying && !hot { // nobody waits for these syncs, and there is no limit
		p.recent, p.since, p.calm = average{}, 0, 0
		return
	}
	took := typical(syncs)
	if quiet := p.quiet.value(); p.quiet.weight > 0 { // otherwise a single long sync would hide for minutes or hours how much copies delay others
		took = min(took, quiet+2*tolerance(quiet))
	}
	p.recent.add(took, recentReadings)
	p.since++
	p.age++
	if p.calm++; copying && !p.slowest() {
		p.calm = 0
	}
	if p.calm > settleReadings {
		p.quiet.add(took, quietReadings)
	}
	measured := p.calm >= settleReadings+measureReadings
	if measured {
		p.age = 0
	}
	switch {
	case !copying:
		for _, c := range p.kinds { // back to the beginning
			c.setPace(c.pace() + min(max(1-c.pace(), -paceStep), paceStep))
		}
	case p.age > measureEvery:
		p.slow(0)
	case p.quiet.weight > 0 && (p.calm == 0 || measured):
		p.adjust()
	}
}

// adjust changes the pace according to the delay of recent syncs.
func (p *pacer) adjust() {
	quiet := p.quiet.value()
	strain := (p.recent.value() - quiet) / tolerance(quiet)
	switch {
	case p.since < recentReadings-1: // too few to judge
	case strain >= 1:
		p.slow(0.5)
		p.recent, p.since = average{}, 0
	default:
		for _, c := range p.kinds {
			if c.waited.Swap(false) { // otherwise it is unknown what a higher rate does
				c.setPace(c.pace() + paceStep*(1-max(strain, 0)))
			}
		}
	}
}

func (p *pacer) slow(factor float64) {
	for _, c := range p.kinds {
		c.setPace(c.pace() * factor)
		c.waited.Store(false)
	}
}

// slowest reports whether all copies have their slowest pace.
func (p *pacer) slowest() bool {
	for _, c := range p.kinds {
		if c.pace() > c.slowest {
			return false
		}
	}
	return true
}

// tolerance returns the delay of syncs from which on copies slow down, in seconds.
func tolerance(quiet float64) float64 { return max(quiet/2, delayMin.Seconds()) }

// average is a moving average over a number of readings: the older, the less they count.
type average struct{ sum, weight float64 }

func (a *average) add(value, readings float64) {
	keep := 1 - 1/readings
	a.sum, a.weight = keep*a.sum+value, keep*a.weight+1
}

// value returns 0 without readings.
func (a *average) value() float64 { return a.sum / max(a.weight, 1) }

// typical returns the average duration of the sync that runs at a random moment, in seconds. Records meet these: the average of all syncs would hide a few
// long ones, although most records wait for them.
func typical(s wal.Syncs) float64 {
	if s.Seconds <= 0 {
		return 0
	}
	return s.Squares / s.Seconds
}

// keepPace adapts the pace of copies until the streams are closed.
func (s *Streams) keepPace() {
	tick := s.clock.NewTicker(paceInterval)
	defer tick.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-tick.C():
			s.pacer.read(reading{s.o.Syncs(), s.stats.limitedBytes.Load() + s.stats.copiesReceived.Load(), s.hot.Load()})
		}
	}
}
