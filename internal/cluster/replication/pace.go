package replication

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"chronik/internal/storage/wal"
)

// Copying a log to a replica competes for the disk with the syncs of the write-ahead log, for which
// producers wait. No fixed rate suits all disks. So the automatic rates are multiplied by a factor,
// the pace, which adapts to the duration of these syncs.
//
// Suppose that syncs take 2 ms without copies. If they take 3 ms or more, 50% longer, the pace is
// halved. Below that, it changes by small steps each second, towards a target: 2.4 ms for the
// copies of a reassignment. This is TCP's additive increase and multiplicative decrease with a
// delay target, as in LEDBAT (RFC 6817). The sending and the receiving node both adapt, each for
// its own disk.
//
// A disk may be a hundred times as fast as the normal rate. So until a copy first slows syncs, its
// pace doubles each second, like TCP's slow start: 32 MiB/s become 1 GiB/s in 5 s. The pace that
// has slowed them is remembered, and approached slowly the next time, because a disk with a limit
// on its bandwidth gives no warning below that limit.

const (
	paceInterval = time.Second
	paceStep     = 1.0 / 16 // the largest step after the slow start; above a pace of 1, a fraction of the pace
	paceMax      = 1024     // beyond any disk and network
	// From nearBelow to nearAbove times the pace that has last slowed syncs, it rises by at most
	// nearSteps at a time.
	nearBelow, nearAbove, nearSteps = 0.8, 1.1, 1.0 / 8
	// While steps are rare or impossible, the slow start resumes this long after slow syncs.
	restartAfter = 10 * time.Second
	// delayMin is the smallest increase in the duration of syncs that halves the pace. Less would
	// not be noticed, because requests take longer than that anyway.
	delayMin = 500 * time.Microsecond

	// The counters of syncs are read once per paceInterval. A reading is evaluated only once it
	// covers readingSyncs syncs, or readingBusy of time spent in syncs.
	readingSyncs = 32
	readingBusy  = time.Second / 2
	// recentReadings is the number of readings that determine the present duration of syncs, and
	// quietReadings the number that determine the duration without copies.
	recentReadings = 4
	quietReadings  = 12

	// The duration of syncs without copies must be measured again during a long copy, because the
	// load changes. So copies pause for pauseReadings at the start of a minute, unless the last
	// such measurement is younger than quietValid. All nodes pause at the same time, because they
	// may share a disk. The first reading of a pause does not count.
	pauseReadings = 5
	quietValid    = 30 * time.Second
)

// copies holds the rate control for one kind of copy: to lagging replicas, or to replicas that a
// reassignment adds. The normal rate is max(least, share * traffic), where traffic is the rate of
// the bytes that producers wait for.
type copies struct {
	least   int64 // the lowest rate before the pace is applied, in bytes per second
	share   float64
	senders int64   // a node may receive at this multiple of the rate at which it may send
	slowest float64 // the lowest pace
	idle    float64 // the value that the pace approaches while there are no copies
	// target is the slowdown of syncs at which the pace stays constant, as a fraction of the
	// slowdown that halves the pace.
	target float64

	harmful float64       // the pace that has last slowed syncs; 0 during the slow start
	bits    atomic.Uint64 // the pace, as the bits of a float64
	waited  atomic.Bool   // a copy has waited for the rate since the last reading
}

// laggingCopies returns the rate control for replicas that have fallen out of sync. Their
// partitions need them, so these copies begin fast and may delay syncs more.
func laggingCopies(least int64) copies {
	return copies{least: least, share: 2, senders: 1, slowest: 0.25, idle: 1, target: 1}
}

// addedCopies returns the rate control for replicas that reassignments add. These copies may make
// syncs a fifth slower, which raises the producers' p99 latency by about twice as much.
func addedCopies(least int64) copies {
	return copies{least: least, share: 0.25, senders: 2, slowest: 0.5, idle: 0.5, target: 0.4}
}

func (c *copies) pace() float64 { return math.Float64frombits(c.bits.Load()) }

func (c *copies) setPace(pace float64) {
	c.bits.Store(math.Float64bits(min(max(pace, c.slowest), paceMax)))
}

// rate applies the pace to the normal rate, of which 0 means no limit. Above a pace of 1 it adds
// multiples of least, so that a pace learned beside little traffic does not multiply a later burst.
func (c *copies) rate(normal float64) float64 {
	pace := c.pace()
	return min(pace, 1)*normal + max(pace-1, 0)*min(float64(c.least), normal)
}

// step changes the pace by a number of steps, which may be a fraction or negative.
func (c *copies) step(steps float64) {
	pace := c.pace()
	if c.harmful > 0 && pace > max(nearBelow*c.harmful, 1) {
		steps = min(steps, nearSteps)
	}
	c.setPace(pace + steps*paceStep*max(pace, 1))
	if c.pace() > nearAbove*c.harmful { // the delay had another cause, or the disk has more to spare now
		c.harmful = 0
	}
}

// rest moves the pace towards its idle value while nothing is copied.
func (c *copies) rest() {
	lower := max(c.pace()/2, min(c.pace(), 1)-paceStep)
	c.setPace(min(max(c.idle, lower), c.pace()+paceStep))
	c.harmful = 0
}

// reading holds the counters at one point in time.
type reading struct {
	at     time.Time
	syncs  wal.Syncs
	copied int64 // bytes of copies, sent and received
	hot    int64 // bytes that producers wait for
}

// pacer sets the pace, the factor on the automatic rates at which replicas are copied. Except for
// pause, its fields belong to one goroutine.
type pacer struct {
	pause atomic.Int32 // number of readings until paused copies continue

	kinds    []*copies
	last     reading
	judged   wal.Syncs // the counters a second ago; the slow start judges only newer syncs
	slow     bool      // they were slow the last time
	recent   average   // the recent duration of syncs, in seconds
	since    int       // number of readings that recent includes
	quiet    []float64 // the last measured durations of syncs without copies
	shortest float64   // the shortest duration of syncs beside copies; stands in while quiet is empty
	strained time.Time // when syncs were last slow beside copies
	measured time.Time // time of the last reading without copies, or of the last pause
}

func newPacer(now time.Time, kinds ...*copies) *pacer {
	for _, c := range kinds {
		c.setPace(1)
	}
	return &pacer{kinds: kinds, measured: now, shortest: math.Inf(1)}
}

// read evaluates the changes since the last reading.
func (p *pacer) read(now reading) {
	syncs := since(p.last.syncs, now.syncs)
	copying, hot := now.copied > p.last.copied, now.hot > p.last.hot
	few := syncs.Count < readingSyncs && syncs.Seconds < readingBusy.Seconds()
	if copying && hot && p.pause.Load() == 0 && now.syncs != p.judged {
		p.slowStart(now.at, typical(since(p.judged, now.syncs)), few || len(p.quiet) == 0)
	}
	p.judged = now.syncs
	switch pause := p.pause.Load(); {
	case pause > 0:
		if pause < pauseReadings && syncs.Count > 0 && (hot || !copying) {
			p.addQuiet(typical(syncs))
		}
		p.pause.Add(-1)
		p.measured = now.at
	case copying && hot && now.at.Second() < 2 && now.at.Sub(p.measured) > quietValid: // the pause may begin in the first two seconds of a minute, in case a tick is late
		p.pause.Store(pauseReadings)
	case few:
		return // too few syncs so far; wait for the next reading
	case !copying:
		p.addQuiet(typical(syncs))
		p.measured = now.at
		p.forget()
		for _, c := range p.kinds {
			c.rest()
		}
	case !hot: // no producer waits for these syncs, so copies have no limit
		p.forget()
	case len(p.quiet) > 0:
		p.adjust(typical(syncs))
	}
	p.last = now
}

func since(before, now wal.Syncs) wal.Syncs {
	return wal.Syncs{Count: now.Count - before.Count, Seconds: now.Seconds - before.Seconds, Squares: now.Squares - before.Squares}
}

func (p *pacer) forget() { p.recent, p.since = average{}, 0 }

func (p *pacer) addQuiet(took float64) {
	if len(p.quiet) == quietReadings {
		p.quiet = slices.Delete(p.quiet, 0, 1)
	}
	p.quiet = append(p.quiet, took)
}

// quietValue returns the average duration of syncs without copies. Outliers are capped near the
// median. Otherwise one long sync, or a few seconds of bulk writes, would raise the baseline and
// hide the delay that copies cause.
func (p *pacer) quietValue() float64 {
	sorted := slices.Sorted(slices.Values(p.quiet))
	median, sum := sorted[(len(sorted)-1)/2], 0.0
	for _, took := range sorted {
		sum += min(took, median+tolerance(median))
	}
	return sum / float64(len(sorted))
}

// slowStart doubles the pace of copies that have waited for it, as long as syncs are hardly slower.
// It judges each second, however few its syncs, because three more doublings would swamp the disk.
// One slow second may be chance, so only the second in a row ends it. alone means that adjust
// cannot take over soon.
func (p *pacer) slowStart(now time.Time, took float64, alone bool) {
	p.shortest = min(p.shortest, took)
	quiet := p.shortest // a node that starts with an empty disk has never been without copies
	if len(p.quiet) > 0 {
		quiet = p.quietValue()
	}
	strain := (took - quiet) / tolerance(quiet)
	harms := strain >= 1 && p.slow
	p.slow = strain >= 1
	if harms {
		p.strained = now
	}
	for _, c := range p.kinds {
		switch pace := c.pace(); {
		case alone && c.harmful > 0 && now.Sub(p.strained) >= restartAfter:
			c.harmful = 0
		case c.harmful > 0:
		case harms:
			c.harmful = pace
			c.setPace(max(pace/2, min(pace, c.idle)))
		case strain < c.target/2 && c.waited.Swap(false):
			c.setPace(2 * pace)
		}
	}
}

// adjust changes the pace according to the delay of recent syncs.
func (p *pacer) adjust(took float64) {
	quiet := p.quietValue()
	p.recent.add(min(took, quiet+2*tolerance(quiet)), recentReadings)
	if p.since++; p.since < recentReadings-1 {
		return // too few readings to judge
	}
	strain := (p.recent.value() - quiet) / tolerance(quiet)
	for _, c := range p.kinds {
		switch waited := c.waited.Swap(false); {
		case strain >= 1:
			c.harmful = c.pace()
			c.setPace(c.harmful / 2)
			p.forget()
		case waited || strain > c.target: // if syncs are slowed less than the target allows, speed up only if the rate has delayed a copy
			c.step(1 - max(strain, 0)/c.target)
		}
	}
}

// tolerance returns how many seconds longer than quiet, their duration without copies, syncs may
// take before the pace is halved.
func tolerance(quiet float64) float64 { return max(quiet/2, delayMin.Seconds()) }

// average is a moving average over a number of readings, in which older readings count less.
type average struct{ sum, weight float64 }

func (a *average) add(value, readings float64) {
	keep := 1 - 1/readings
	a.sum, a.weight = keep*a.sum+value, keep*a.weight+1
}

// value returns 0 without readings.
func (a *average) value() float64 { return a.sum / max(a.weight, 1) }

// typical returns the average duration of syncs, weighted by duration, in seconds. That is the
// length of the sync that a record is likely to wait for. For 100 syncs of 1 ms and one of 100 ms,
// the plain average is 2 ms. But half of all records arrive during the long sync, and the result is
// about 50 ms.
func typical(s wal.Syncs) float64 {
	if s.Seconds <= 0 {
		return 0
	}
	return s.Squares / s.Seconds
}

// keepPace adapts the rates at which replicas are copied, until the streams are closed.
func (s *Streams) keepPace() {
	tick := s.clock.NewTicker(paceInterval)
	defer tick.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-tick.C():
			s.checkSpace()
			// Traffic is also measured while nothing is copied. Otherwise the next copy would take
			// the records of the last hours for present traffic, and begin throttled.
			s.traffic.rate(s.clock.Now(), s.hot.Load())
			s.pacer.read(reading{s.clock.Now(), s.o.Syncs(), s.stats.limitedBytes.Load() + s.stats.copiesReceived.Load(), s.hot.Load()})
		}
	}
}
