package intake

import (
	"math"
	"time"
)

// The windows of window.go blame the backlog for all delay. That is wrong if each sync takes 5 s
// whatever its size, because a backup shares the disk, or if a follower is far away. A smaller
// backlog would make no sync faster, and only let each of them cover less.
//
// So the gate also measures each replica's base delay, as TCP's BBR does: the time of an append
// with nothing ahead of it. The replica may then have as much work as it is known to finish within
// baseGain times that delay. If the base delay is 0.5 s, and 8 MB have taken 2 s, it gets 24 MB for
// 6 s. That is safe whatever the cause of the 2 s, because twice the bytes take at most twice the
// time. If the base delay is small, the windows allow more, and this allowance has no effect.
// TestGrid shows the price: a disk with slow syncs that then loses bandwidth has more to work off.
//
// A busy replica always has something ahead of an append. So while it holds producers back, the
// gate now and then lets it run empty, and admits one turn alone: a probe.
//
// Other leaders write to the same disks. If each took the others' backlog for a base delay, they
// would all raise theirs without end. So no delay is blamed on a replica while much of their
// traffic may be ahead. What this node receives as a follower stands for that traffic.
const (
	// baseGain keeps a replica busy with data for over 80% of the time: an append waits for the
	// sync in progress, and then for its own.
	baseGain = 12
	// fixedGain comes on top for a delay that is certain. Where each flush is slow, a busy append
	// waits for many: the WAL's, the segments' and those of the file system's journal.
	fixedGain = 8
	// latencyMax limits the backlog that patient clients put in front of all others.
	// It gives way to a base delay above 5 s: a busy append may need several syncs in a row.
	latencyMax = 20 * time.Second
	syncsMax   = 4
	// sharedLatencyMax limits the backlog beside other leaders' traffic, but for the part of the
	// base delay that is certain. Their first appends can pass for a base delay, and long syncs on
	// all nodes cost leases and ISR members.
	sharedLatencyMax = 2 * settleTime
	// growthMax limits the allowance to a multiple of the bytes that have been measured.
	growthMax = 5
	// rateMin is less than any disk or network transfers, in bytes per second.
	rateMin = 300e3
	// baseForMax is the base delay from which the allowance may exceed windowMax, in proportion,
	// once it is confirmed.
	baseForMax = 125 * time.Millisecond
	// allowanceMax is the largest allowance.
	allowanceMax = 8 * windowMax

	// The time between probes is probeSpacing base delays, or probeRounds times what busy appends
	// take, within these limits. It is three times as long for a base delay that is confirmed.
	probeRounds   = 8
	probeSpacing  = 20
	probeEveryMin = 20 * time.Second
	probeEveryMax = 3 * time.Minute
	// probeFrom is the least time of appends that is worth a probe.
	probeFrom = 400 * time.Millisecond
	// lightMax is the backlog behind which a very slow append still counts as alone, if no request
	// has waited lately. That is how the first syncs look when a backup begins.
	lightMax = 4 << 20
	// rateMemory is the time in which a replica's past throughput fades to 1/e.
	rateMemory = time.Minute
	// creditRateMin stands in for that throughput if producers have only just begun.
	creditRateMin = 1e6
	// A replica stalls if its base delay is at least stallDelay, or if an append has taken at
	// least stallTime and much longer than it should.
	stallDelay = 1500 * time.Millisecond
	stallTime  = 3 * settleTime
	// foreignMax is how much of other leaders' traffic may be ahead of a sample of the base delay.
	foreignMax = 512 << 10
	// aloneMax is how much other work a replica may have beside an append that counts as alone:
	// what the small lane admits during a probe.
	aloneMax = windowMin/4 + smallBytes
)

// sample says that a replica has made some bytes durable within a time.
type sample struct {
	bytes float64
	took  time.Duration
}

// within returns how many bytes the sample proves to take no longer than d. fixed is a part of the
// time that does not grow with them.
func (s sample) within(d, fixed time.Duration) float64 {
	return s.bytes * min(max(d-fixed, 0).Seconds()/max(s.took-fixed, time.Millisecond).Seconds(), growthMax)
}

// fixed returns the part of the sample's time that even the slowest transfer does not explain.
func (s sample) fixed() time.Duration {
	return max(s.took-time.Duration(s.bytes/rateMin*float64(time.Second)), 0)
}

// stalled reports whether the sample has taken long, and much longer than the slowest transfer.
func (s sample) stalled() bool { return s.took >= stallTime && s.fixed() > s.took/3 }

// watch takes a sample. It begins with an admission, and ends when the replica has finished as much
// as it had then.
type watch struct {
	since     time.Time // zero while there is no watch
	due, done int64
	age       time.Duration // the longest time that one of the finished appends has taken
	alone     bool          // it began with nothing ahead, and measures the base delay
	crowded   bool          // it is not quite alone
	shared    bool          // much of other leaders' traffic came before it, or with it
}

// load is the backlog of a replica, in bytes.
type load struct {
	all   int64
	heavy int64 // without the small lane, which stays open during a probe
}

func (l load) empty() bool { return l.heavy == 0 && l.all <= aloneMax }

// pace is what the gate has measured of one replica.
type pace struct {
	watch    watch
	proven   sample // the best recent sample
	provenAt time.Time
	busy     sample        // the last sample that was not alone
	running  time.Duration // the time that the watch had taken at the last update

	lone   sample        // the last sample with nothing ahead of it
	loneAt time.Time     // when it was taken, or a probe has failed
	base   time.Duration // the part of lone.took that does not depend on the bytes
	// former is a higher base delay, or a stall, of the recent past. It fades slowly, because a
	// single sync may be lucky, for example between two files of a backup.
	former time.Duration
	before time.Duration // the time of the lone sample before the last

	// rate is the highest recent throughput, in bytes per second. When the base delay rises, the
	// replica is trusted to keep it up, until appends take too long. Without that credit, producers
	// would fall far behind while the allowance grows, with one sample for every two slow syncs.
	rate     float64
	credited bool

	// foreign is other leaders' traffic since the replica was last quick, in faded bytes.
	foreign float64

	// tightest is the shortest time within which a part of the backlog should be acknowledged.
	// Later appends can delay that part, because they may share its sync.
	tightest time.Duration

	probeEnds time.Time     // when the probe is given up; zero while there is none
	probeTime time.Duration // the time for each of its steps: running empty, and the turn

	refusedAt time.Time // when a batch that waited for the replica was last refused
	hold      hold
}

func (p *pace) delay() time.Duration { return max(p.base, p.former) }

// target returns how long appends should take.
func (p *pace) target() time.Duration {
	most := latencyMax
	if p.foreign > foreignMax {
		most = min(most, sharedLatencyMax+baseGain*p.fixed())
	}
	return min(baseGain*p.delay()+fixedGain*p.fixed(), max(most, syncsMax*p.delay()))
}

// fixed returns the part of the base delay that is certainly no transfer of bytes.
func (p *pace) fixed() time.Duration { return min(p.lone.fixed(), p.base) }

// confirmed returns the base delay that the last two lone samples have both shown. A long one
// counts at once, because a second probe would hold producers up for too long.
func (p *pace) confirmed() time.Duration {
	if p.base >= settleTime {
		return p.base
	}
	return min(p.base, p.before)
}

// stalls reports whether the replica is much slower than its backlog explains.
func (p *pace) stalls() bool {
	overdue := p.running >= max(stallTime, p.target()*3/2)
	return p.delay() >= stallDelay || overdue || p.proven.stalled() && p.foreign <= foreignMax
}

func (p *pace) probing() bool { return !p.probeEnds.IsZero() }

// allowance returns the backlog up to which a request is admitted that must be acknowledged within
// a time from now.
func (p *pace) allowance(now time.Time, within time.Duration) int64 {
	if within < p.base { // no backlog is small enough
		return 0
	}
	within = min(within, max(p.tightest, syncsMax*p.delay()), p.target())
	proven := sample{p.proven.bytes, max(p.proven.took, p.running)}
	most := windowMax * max(1, p.confirmed().Seconds()/baseForMax.Seconds())
	bytes := proven.within(within, p.fixed())
	if p.credited && p.running < p.target() {
		bytes = max(bytes, min(p.creditRate()*within.Seconds(), windowMax))
	}
	// With refusals, the order is lost anyway, and requests have little time left. A long queue
	// would turn a drop of the bandwidth into duplicates.
	if now.Sub(p.refusedAt) < refusalMemory {
		most = windowMax / 2
		if p.credited {
			most = windowMax
		}
	}
	return int64(min(bytes, most, allowanceMax))
}

// creditRate returns the throughput that a credited replica is trusted with. Syncs of many seconds
// wait for another program's writes, and a disk that takes those is no slow one.
func (p *pace) creditRate() float64 {
	factor := min(max(2*p.delay().Seconds()/stallTime.Seconds(), 1), 2)
	return max(p.rate, factor*creditRateMin)
}

// admitted is called when a turn has got room. before is the replica's backlog without it.
func (p *pace) admitted(now time.Time, before load, bytes int64) {
	w, all := &p.watch, before.all+bytes
	switch {
	case p.probing() && before.empty() && !w.alone:
		*w = watch{since: now, due: all, alone: true}
		p.probeEnds = now.Add(p.probeTime)
	case w.since.IsZero():
		light := before.all <= lightMax && !p.hold.recent(now)
		*w = watch{since: now, due: all, alone: light || before.empty(), crowded: before.all > windowMin}
	case w.alone && (p.probing() || all <= w.due+aloneMax):
	case w.alone && !p.hold.recent(now):
		w.crowded = true
	case w.alone || w.since.Equal(now):
		w.alone = false
		w.due = all
	}
}

// durable counts bytes that the replica has made durable, age after their admission.
func (p *pace) durable(bytes int64, age time.Duration) {
	p.watch.done += bytes
	p.watch.age = max(p.watch.age, age)
}

// update is called after the calls of durable, with the backlog that is left and the recent
// throughput.
func (p *pace) update(now time.Time, passed time.Duration, backlog int64, rate float64) {
	p.fade(now, passed)
	p.rate = max(p.rate, rate)
	if p.probing() && now.After(p.probeEnds) { // a stuck partition must not stop the others
		p.probeEnds = time.Time{}
		p.loneAt = now
	}
	w := &p.watch
	if w.since.IsZero() {
		return
	}
	if p.running < idlePoll {
		w.shared = p.foreign > foreignMax
	}
	if w.done < w.due && backlog > 0 {
		p.running = now.Sub(w.since)
		return
	}
	if w.done > 0 {
		p.finishWatch(now, passed, backlog)
	}
	p.running = 0
	*w = watch{}
}

// fade forgets what has not been confirmed, and more slowly for a replica that takes long.
func (p *pace) fade(now time.Time, passed time.Duration) {
	left := func(scale time.Duration) float64 {
		return math.Exp(-passed.Seconds() / max(scale, fadeTime).Seconds())
	}
	p.foreign *= left(fadeTime)
	p.rate *= left(rateMemory)
	p.former = time.Duration(float64(p.former) * left(4*p.former))
	if now.Sub(p.provenAt) > 2*p.proven.took {
		p.proven.bytes *= left(4 * p.proven.took)
	}
}

func (p *pace) finishWatch(now time.Time, passed time.Duration, backlog int64) {
	w := &p.watch
	// The ages count, too, or a burst of acknowledgements would pass for bandwidth.
	s := sample{float64(w.done), max(now.Sub(w.since), w.age)}
	slower := s.took > max(p.proven.took*3/2, 3*p.delay())
	if s.took < probeFrom {
		p.foreign = 0
	}
	switch alone := w.countsAsAlone(backlog); {
	case alone && w.shared && s.took > p.lone.took: // it can only show that the base delay has fallen
		p.loneAt = now
		p.probeEnds = time.Time{}
	case alone:
		p.measuredAlone(now, sample{s.bytes, min(now.Sub(w.since), w.age)}, passed)
		p.subtractTransfer(p.proven)
	default:
		p.measuredBusy(now, sample{s.bytes, w.age})
		p.subtractTransfer(s)
	}
	// A small sample may only show that producers have sent little. It counts if the replica has
	// become slower than its base delay explains.
	s.took = max(s.took, p.delay()) // or it was lucky
	better := s.within(p.target(), p.fixed()) >= p.proven.within(p.target(), p.fixed())
	if slower || better || s.bytes >= p.proven.bytes/2 {
		p.proven = s
		p.provenAt = now
	}
	p.proven.took = max(p.proven.took, s.took)
}

// countsAsAlone reports whether a finished watch has measured the base delay. A file system can
// make a sync wait for later writes, so a crowded one counts only if it is slow for its crowd.
func (w *watch) countsAsAlone(backlog int64) bool {
	switch {
	case !w.alone || w.done > w.due+2*windowMin:
		return false
	case w.crowded:
		return w.age >= settleTime || w.age >= probeFrom && backlog <= lightMax
	}
	return true
}

// measuredAlone takes a sample with nothing ahead of it, whose time may be too long by slack. If
// the last one does not explain that time, all of it counts as base delay, until a larger sample
// tells how much of it was transfer.
func (p *pace) measuredAlone(now time.Time, s sample, slack time.Duration) {
	// The end of a backup's file also ends the sync that has waited for it, so a probe that follows
	// is quick. It then proves that the bytes before it were not what took so long.
	transfer := time.Duration(float64(s.took) * p.busy.bytes / s.bytes)
	if p.probing() && !p.watch.shared && p.busy.took >= settleTime && transfer < p.busy.took/3 {
		p.stalled(now, p.busy.took-transfer)
		p.rate = max(p.rate, s.bytes/max(s.took, idlePoll).Seconds())
	}
	s.took = max(s.took-slack, 0)
	explained := p.lone.took.Seconds() * 1.5 * max(1, s.bytes/max(p.lone.bytes, 1))
	p.before = p.lone.took
	p.former = p.delay()
	p.base = min(p.base, s.took)
	p.lone = s
	p.loneAt = now
	p.probeEnds = time.Time{}
	if s.took.Seconds() <= explained {
		return
	}
	p.base = s.took
	p.credited = p.credited || s.fixed() > s.took/4
	if s.fixed() == 0 && s.took >= p.former { // the bandwidth may have dropped since the other samples
		p.proven = s
		p.credited = false
	}
}

// measuredBusy takes any other sample.
func (p *pace) measuredBusy(now time.Time, s sample) {
	surprising := s.took > 2*max(p.target(), settleTime)
	p.busy = s
	p.credited = p.credited && s.took < p.target()
	switch {
	case p.watch.shared:
	case s.took >= settleTime && s.fixed() > s.took/2, s.stalled():
		p.stalled(now, max(s.fixed(), s.took/2))
		return
	}
	p.considerProbe(now, s, surprising)
}

// stalled notes a delay that the backlog cannot have caused. That leaves nothing to probe for.
func (p *pace) stalled(now time.Time, delay time.Duration) {
	p.former = max(p.former, delay)
	p.credited = true
	p.loneAt = now
	p.probeEnds = time.Time{}
}

// subtractTransfer derives the base delay from the lone sample and a larger one, which has waited
// for two syncs. If 1 MB alone takes 1 s, and 5 MB take 5 s, it is 0. If they take 2 s, it is 1 s.
func (p *pace) subtractTransfer(large sample) {
	if large.bytes < 3*p.lone.bytes {
		return
	}
	if large.took < p.base {
		p.former = p.delay()
	}
	base := (float64(p.lone.took)*large.bytes - float64(large.took)*p.lone.bytes) / (large.bytes - 2*p.lone.bytes)
	p.base = min(max(time.Duration(base), p.lone.fixed()), p.lone.took, large.took)
}

// considerProbe begins a probe if producers wait, and the base delay is old or may have risen.
func (p *pace) considerProbe(now time.Time, last sample, surprising bool) {
	if p.watch.shared && p.base < baseForMax { // a probe could not tell anything
		return
	}
	every := max(probeSpacing*p.delay(), probeRounds*last.took, probeEveryMin)
	switch {
	case p.base < baseForMax:
	case p.confirmed() >= p.base/2:
		every *= 3
	case last.bytes >= windowMax*0.9: // only the confirmation is missing for a larger allowance
		every = 0
	}
	due := surprising || now.Sub(p.loneAt) >= min(every, probeEveryMax)
	if due && !p.probing() && p.hold.recent(now) && last.took >= probeFrom {
		p.probeTime = min(2*last.took, latencyMax)
		p.probeEnds = now.Add(p.probeTime)
	}
}
