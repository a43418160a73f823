package replication

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/rebalance"
)

// Replicas that are not in sync are copied alongside the producers' writes. The leader limits the
// copying per replica, so that neither producers nor the other replicas of a connection wait. The
// metadata determine which limits apply: see [rebalance.ThrottleOf]. A replica that the high
// watermark waits for has no limit.

// creditMax limits bursts: a copy may catch up on at most this much time of unused rate.
const creditMax = 50 * time.Millisecond

// growth exempts the bytes that producers write during a copy from the automatic limits.
//
// Suppose that a replica is 1 GiB behind, the limit is 8 MiB/s, and producers write 10 MiB/s to the
// partition. If all bytes counted, the replica would fall further behind forever. So each byte that
// the log grows by earns a free byte. The replica gets 18 MiB/s, and catches up after 128 s.
type growth struct {
	end   kafka.Offset // end of the written records at the last frame; 0 before the first
	bytes int64        // bytes that producers wrote since the first frame, and that are not copied yet
	// While copies are paused, the log's growth is added to the field owed instead of the field
	// bytes. After the pause it moves to bytes gradually, so that it is not copied in one burst.
	paused bool
	owed   int64
}

// After a pause, one owed byte is released for every owedShare newly written bytes.
const owedShare = 4

// charge returns how many of a frame's bytes count against the automatic rate limits; the rest is
// exempt as new writes.
func (g *growth) charge(bytes int64, end kafka.Offset, perOffset float64) int64 {
	if g.end > 0 && end > g.end {
		if written := int64(float64(end-g.end) * perOffset); g.paused {
			g.owed += written
		} else {
			paid := min(g.owed, written/owedShare)
			g.bytes, g.owed = g.bytes+written+paid, g.owed-paid
		}
	}
	g.end, g.paused = end, false
	free := min(g.bytes, bytes)
	g.bytes -= free
	return bytes - free
}

const (
	// throttleRecheck is the longest that a throttled replica waits before its limits are checked
	// again.
	throttleRecheck = time.Second
	// copyBytes is the largest frame for a throttled replica. It is above wal.reference.min.bytes,
	// so that the follower logs the records by reference. Otherwise they would be written in its
	// group commits, too, for which producers wait.
	copyBytes = 512 << 10
	// throttleFrames is the minimum number of frames per second for a replica that is copied at its
	// limit. At low rates, frames are made smaller to achieve it.
	throttleFrames = 16
)

// limit is a rate in bytes per second, and the limiter shared by the replicas to which it applies.
// If rate is rebalance.Automatic, copies determines the rate.
type limit struct {
	limiter *pace.Limiter
	rate    int64
	copies  *copies
}

// delay returns how long the next frame must wait, given the bytes sent so far. A rate of 0 means
// no limit.
func (l *limit) delay(now time.Time, rate float64) time.Duration {
	return min(l.limiter.Delay(now, pace.Rate{PerSecond: rate, Credit: creditMax}), throttleRecheck)
}

// budgets holds a node's limiters for one direction.
type budgets struct {
	catchUp pace.Limiter // the automatic limit for replicas that lag
	moves   pace.Limiter // the limit for replicas that reassignments add
	leader  pace.Limiter // leader.replication.throttled.rate

	mu        sync.Mutex
	followers map[kafka.BrokerID]*followerBudget
}

// followerBudget is this leader's share of the rate at which a broker receives.
type followerBudget struct {
	limiter pace.Limiter
	senders int
	counted time.Time
}

// follower returns the limiter for a broker and the number of leaders that share its rate.
func (b *budgets) follower(now time.Time, img *metadata.Image, id kafka.BrokerID) (*pace.Limiter, int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f := b.followers[id]
	if f == nil {
		f = &followerBudget{}
		if b.followers == nil {
			b.followers = map[kafka.BrokerID]*followerBudget{}
		}
		b.followers[id] = f
	}
	if f.senders == 0 || now.Sub(f.counted) >= throttleRecheck {
		f.senders, f.counted = rebalance.Senders(img, id), now
	}
	return &f.limiter, f.senders
}

// limitsOf returns the limits for a replica according to the image, appended to limits.
func (s *Streams) limitsOf(limits []limit, b *budgets, img *metadata.Image, kind peer.Kind, id kafka.TopicPartition, follower kafka.BrokerID) []limit {
	t := rebalance.Throttle{Moves: rebalance.Unlimited, Leader: rebalance.Unlimited, Follower: rebalance.Unlimited}
	if img != nil {
		topic, p := img.TopicByID(id.Topic), img.Partition(id)
		if topic == nil || p == nil || slices.Contains(p.ISR, follower) {
			return limits
		}
		t = rebalance.ThrottleOf(img, s.o.Config.Load(), topic, p, follower)
	}
	switch {
	case t.ByKafkaSettings(): // an operator's throttle replaces the automatic ones
	case t.Added:
		limits = append(limits, limit{&b.moves, t.Moves, &s.added})
	case kind.CatchesUp():
		limits = append(limits, limit{&b.catchUp, rebalance.Automatic, &s.lagging})
	}
	if t.Leader != rebalance.Unlimited {
		limits = append(limits, limit{limiter: &b.leader, rate: t.Leader})
	}
	if t.Follower != rebalance.Unlimited {
		limiter, senders := b.follower(s.clock.Now(), img, follower)
		limits = append(limits, limit{limiter: limiter, rate: t.Follower / int64(senders)})
	}
	return limits
}

// check returns how long a limit delays the next frame. normal is the limit's rate before the pacer
// slows it; 0 if nothing is limited at present.
func (s *Streams) check(now time.Time, l *limit) (wait time.Duration, normal float64) {
	if l.rate != rebalance.Automatic {
		normal = float64(max(1, l.rate))
		return l.delay(now, normal), normal
	}
	if hot := s.traffic.rate(now, s.hot.Load()); hot > 0 && !s.hurries(now, l) {
		normal = max(float64(l.copies.least), l.copies.share*hot)
	}
	if wait = l.delay(now, l.copies.rate(normal)); wait > 0 {
		l.copies.waited.Store(true)
	}
	return wait, normal
}

// hurryFor is how long the effect of a call of Hurry lasts.
const hurryFor = 2 * time.Second

// Hurry lifts the automatic limit for lagging replicas, on all nodes, for hurryFor. A node that
// wants to stop calls it while partitions still depend on it. Producers are slowed meanwhile, which
// is better than being refused for lack of in-sync replicas once the node has stopped.
func (s *Streams) Hurry() {
	s.hurry()
	for b := range s.image().Brokers() {
		s.o.Peers.Notify(b.ID, peer.Hurry, nil) // a dropped notification is harmless: Hurry is called repeatedly
	}
}

func (s *Streams) hurry() { s.hurryUntil.Store(new(s.clock.Now().Add(hurryFor))) }

func (s *Streams) hurries(now time.Time, l *limit) bool {
	until := s.hurryUntil.Load()
	return until != nil && l.copies == &s.lagging && now.Before(*until)
}

// paused reports whether copies under this limit must pause, so that the pacer can measure syncs
// without them.
func (s *Streams) paused(l *limit, normal float64) bool {
	return l.rate == rebalance.Automatic && normal > 0 && s.pacer.pause.Load() > 0
}

// isAwaited reports whether producers may be waiting for a frame that begins at base, so that it
// counts as their traffic. A copy sends its first frames over the hot connection, too. Counting
// those would make it throttle itself.
func isAwaited(base, highWatermark kafka.Offset) bool { return base >= highWatermark }

// traffic measures the rate of a counter of bytes.
type traffic struct {
	mu    sync.Mutex
	at    time.Time
	count int64
	last  float64
}

const (
	// trafficWindow is the time over which the rate is measured.
	trafficWindow = time.Second / 2
	// trafficPause is the time without bytes after which producer traffic counts as ended, which
	// lifts the automatic limits. A shorter gap may only be a stall, which faster copies would make
	// worse.
	trafficPause = 2 * time.Second
)

func (t *traffic) rate(now time.Time, count int64) float64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if passed := now.Sub(t.at); passed >= trafficWindow && count > t.count || passed >= trafficPause {
		t.last = float64(count-t.count) / passed.Seconds()
		t.at, t.count = now, count
	} else if t.last == 0 && count > t.count { // the traffic has just started
		t.last = float64(count-t.count) / trafficWindow.Seconds()
	}
	return t.last
}

// allow returns how many of the given bytes a replica may get now; 0 if it has to wait.
func (o *outbound) allow(f *flow, bytes int) int {
	img := o.s.image()
	if at := offsetOf(img); f.limitsAt != at {
		f.limits, f.limitsAt = o.s.limitsOf(f.limits[:0], &o.s.sent, img, o.kind, f.request.id, o.follower), at
	}
	if len(f.limits) == 0 {
		return bytes
	}
	now, wait := o.s.clock.Now(), time.Duration(0)
	for i := range f.limits {
		due, normal := o.s.check(now, &f.limits[i])
		if o.s.paused(&f.limits[i], normal) {
			due, f.growth.paused = throttleRecheck, true
		}
		if wait = max(wait, due); normal > 0 {
			bytes = min(bytes, copyBytes, max(int(normal/throttleFrames), firstBytes))
		}
	}
	if wait == 0 || f.session.InSync() {
		return bytes
	}
	o.hold(f, wait)
	return 0
}

// spend charges a frame to the replica's limits. It returns how many of the bytes are exempt as new
// writes (see growth). These count as producer traffic: producers wait for this node's disk, even
// if no other replica is in sync.
func (f *flow) spend(bytes int64, logEnd kafka.Offset) (fresh int64) {
	charged := f.growth.charge(bytes, logEnd, f.perOffset)
	for i := range f.limits {
		if l := &f.limits[i]; l.rate == rebalance.Automatic {
			l.limiter.Spend(float64(charged))
		} else {
			l.limiter.Spend(float64(bytes))
		}
	}
	return bytes - charged
}

// charge counts a frame against the replica's limits, and as producer traffic as far as it is that.
func (o *outbound) charge(f *flow, bytes int64, logEnd kafka.Offset, awaited bool) {
	hot := f.spend(bytes, logEnd)
	switch {
	case len(f.limits) > 0:
		o.s.stats.limitedBytes.Add(bytes)
	case awaited:
		hot = bytes
	}
	o.hot += o.s.produced(f.request.id, hot)
}

// diskSpace is what keepPace has last seen of the disks.
type diskSpace struct {
	anyFull atomic.Bool // the disk of some node is nearly full
	refuses atomic.Bool // this node refuses producers
}

func (s *Streams) checkSpace() {
	full := false
	if img := s.image(); img != nil {
		for b := range img.Brokers() {
			full = full || b.DiskFull()
		}
	}
	s.space.anyFull.Store(full)
	s.space.refuses.Store(s.o.RefusesProducers != nil && s.o.RefusesProducers())
}

// produced returns how many of a partition's new bytes count as the traffic of producers.
//
// Full disks refuse producers, but still take committed offsets and transaction markers. Those must
// not throttle the moves for which the producers wait, neither here nor on a node that has room.
func (s *Streams) produced(id kafka.TopicPartition, bytes int64) int64 {
	if s.space.refuses.Load() {
		return 0
	}
	if s.space.anyFull.Load() {
		if topic := s.image().TopicByID(id.Topic); topic != nil && topic.Internal {
			return 0
		}
	}
	return bytes
}

// hold stops sending to a replica until its limits allow more.
func (o *outbound) hold(f *flow, wait time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if f.state != flowStreaming || o.mu.closed {
		return
	}
	f.starved = true // an ack ends the wait early, because the replica may be in sync by then
	if !f.held {
		f.held = true
		o.mu.held = append(o.mu.held, f)
	}
	if o.mu.heldTimer == nil {
		o.mu.heldTimer = o.s.clock.AfterFunc(wait, o.release)
	}
}

// release lets held replicas try again. Replicas that still exceed a limit are held again.
func (o *outbound) release() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.heldTimer = nil
	for _, f := range o.mu.held {
		f.held = false
		if f.starved && f.state == flowStreaming {
			f.starved = false
			o.queueLocked(f)
		}
	}
	clear(o.mu.held)
	o.mu.held = o.mu.held[:0]
}

// receivedLate throttles the reader of a catch-up connection after a frame. Several leaders may
// copy to this node without knowing of each other, so the receiver applies the automatic limits,
// too.
func (in *inbound) receivedLate(f *following, r arrival) {
	s, last := in.s, f.last
	f.last = r
	if last.base < r.base {
		f.perOffset = float64(last.bytes) / float64(r.base-last.base)
	}
	charged := f.growth.charge(r.bytes, r.highWatermark, f.perOffset)
	s.stats.copiesReceived.Add(r.bytes)
	self := kafka.BrokerID(-1)
	if s.o.Peers != nil {
		self = s.o.Peers.Self().Broker
	}
	limits := s.limitsOf(nil, &s.received, s.image(), in.kind, f.id, self)
	now := s.clock.Now()
	for i := range limits {
		if limits[i].rate != rebalance.Automatic {
			continue
		}
		limits[i].limiter.Spend(float64(charged / limits[i].copies.senders))
		wait, normal := s.check(now, &limits[i])
		clock.Sleep(s.ctx, s.clock, wait)
		for range throttleRecheck / pauseRecheck {
			if !s.paused(&limits[i], normal) || in.anyInSync(self) {
				break
			}
			clock.Sleep(s.ctx, s.clock, pauseRecheck)
		}
	}
}

// pauseRecheck is the interval at which a paused reader checks whether it may continue.
const pauseRecheck = 50 * time.Millisecond

// anyInSync reports whether this node is in the in-sync set of any partition on the connection, so
// that producers wait for it. After a burst, even in-sync replicas use the catch-up connection.
func (in *inbound) anyInSync(self kafka.BrokerID) bool {
	img := in.s.image()
	if img == nil {
		return false
	}
	in.src.mu.Lock()
	defer in.src.mu.Unlock()
	for id := range in.partitions {
		if p := img.Partition(id); p != nil && slices.Contains(p.ISR, self) {
			return true
		}
	}
	return false
}

func (s *Streams) image() *metadata.Image {
	if s.o.Image == nil {
		return nil
	}
	return s.o.Image()
}

func offsetOf(img *metadata.Image) metadata.Offset {
	if img == nil {
		return 0
	}
	return img.Offset()
}
