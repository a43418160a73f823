package store

import (
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
)

// Early deletion is the last resort of a disk that is short of space: records that are older than
// disk.full.retention.ms go, on all replicas. The disk that lacks the space makes the plan, because
// only it knows what it has, and which starts would free its segments. Each partition's Deleter
// says whether producers depend on this disk. Only a leader deletes, so a follower asks it.
//
// Suppose that this disk lacks 300 MB, and has 900 MB of clicks, which it follows, and 100 MB of
// orders, which it leads. The topic orders is spared. If clicks needs this replica, its leader is
// asked how far it would go, and then to delete. If it does not, nothing is deleted.

const (
	// A topic is spared if the largest one that could be shortened is over sparedBelow times as
	// large. Its records would buy little time, and probably it is not what fills the disk.
	sparedBelow = 4

	// shortenInterval is the pause between two early deletions, because readers may keep deleted
	// files open for a while.
	shortenInterval = 10 * time.Second
	// shortenStagger is the time between the first early deletions of different nodes. Each frees
	// space on the others too, so the later ones may have nothing left to do.
	shortenStagger = 2 * spaceInterval
	// urgentFor is how long a disk that has become full tries at each check. The nodes learn of
	// each other's disks with a delay.
	urgentFor = 5 * spaceInterval
	// askAfter is how long a node runs before its followers ask for deletions. After a restart of
	// the cluster, the replicas with room need a moment to be in sync again.
	askAfter = 15 * time.Second
)

// earlyPace says when a short disk tries to delete early. Its times count from the store's start.
type earlyPace struct {
	next        time.Duration
	urgentUntil time.Duration
	full        bool // at the last check
}

// due is called at each check. A disk that becomes full does not wait, because producers are about
// to be refused. If it has deleted before, that space has evidently come back and is used up.
func (e *earlyPace) due(now time.Duration, full bool) bool {
	if full && !e.full {
		e.urgentUntil = now + urgentFor
	}
	e.full = full
	return now >= e.next || now < e.urgentUntil
}

func (e *earlyPace) tried(now time.Duration, deleted bool) {
	e.next = max(e.next, now+headRetry)
	if deleted {
		e.next = now + shortenInterval
		e.urgentUntil = 0
	}
}

// deleteEarly deletes records that are older than floor milliseconds, unless harmless work is about
// to free enough, or all deletions together would not help. With asks, it includes the partitions
// that this node follows. It reports whether any records were deleted.
func (s *Store) deleteEarly(floor int64, asks bool, awaited map[*Partition]awaitedRelief) (deleted bool) {
	if s.space.Shortfall() <= 0 {
		return false
	}
	led, _ := s.largestFirst((*Partition).leads)
	_ = inParallel(led, func(p *Partition) error { // expired records go first
		p.retain()
		return nil
	})
	coming, busy := s.comingRelief(awaited)
	wanted := s.space.Shortfall() - coming
	if wanted <= 0 {
		return false
	}
	mayPay := func(p *Partition) bool { return !busy[p] && (asks || p.leads()) && p.needed() }
	var plans []shortening
	var gain int64
	room := s.safeRoom()
	for _, p := range s.payers(floor, mayPay) {
		if gain >= wanted || s.stopping() {
			break
		}
		plan, err := p.planEarly(floor, max(wanted-gain, rewriteBytesMin), room+gain)
		if p.warnShortening(err); plan.bytes >= rewriteBytesMin {
			plans = append(plans, plan)
			gain += plan.bytes
		}
	}
	if gain < s.space.WorthDeleting(wanted) {
		return false
	}
	for _, plan := range plans {
		if plan.deleteOrAsk() {
			deleted = true
		}
	}
	return deleted
}

// payers returns the partitions that may pay and whose topics are not spared, the largest first.
// The topic that sets the measure need not be among them: a small topic does not pay in its place.
func (s *Store) payers(floor int64, mayPay func(*Partition) bool) []*Partition {
	all, topicBytes := s.largestFirst(func(p *Partition) bool { return p.tier.Load().Empty() })
	if !slices.ContainsFunc(all, mayPay) { // no log is opened in vain
		return nil
	}
	first := slices.IndexFunc(all, func(p *Partition) bool {
		old, err := p.oldBelow(floor, p.LogEnd())
		return err != nil || old > p.LogStart() // an error must not put smaller topics in its place
	})
	if first < 0 {
		return nil
	}
	largest := topicBytes[all[first].id.Topic]
	return slices.DeleteFunc(all[first:], func(p *Partition) bool {
		return topicBytes[p.id.Topic]*sparedBelow < largest || !mayPay(p)
	})
}

// oldBelow returns the offset, at most limit, below which all records are older than floor
// milliseconds.
func (p *Partition) oldBelow(floor int64, limit kafka.Offset) (kafka.Offset, error) {
	l, err := p.opened()
	if err != nil {
		return 0, err
	}
	return l.ExactRetentionStart(wall.Confirmed(p.s.o.Clock), floor, -1, limit)
}

func (p *Partition) planEarly(floor, wanted, room int64) (shortening, error) {
	limit, err := p.oldBelow(floor, kafka.Offset(p.highWatermark.Load()))
	if err != nil || limit <= p.LogStart() {
		return shortening{}, err
	}
	if p.leads() {
		limit = p.permit(p.early(limit))
	} else {
		limit = p.ask(Request{Below: limit, DryRun: true})
	}
	l, err := p.opened()
	if err != nil {
		return shortening{}, err
	}
	return p.planShortening(l, limit, wanted, room)
}

// deleteOrAsk reports whether the leader has deleted the records of an early deletion's plan.
func (plan shortening) deleteOrAsk() bool {
	p := plan.p
	if p.leads() {
		d := p.early(plan.start)
		d.Unsaved = p.unsavedAfterRoll(plan.start, p.s.DiskFull())
		return plan.carryOut(d, false)
	}
	if p.ask(Request{Below: plan.start}) < plan.start {
		return false
	}
	p.s.o.Logger.Warn("the disk is nearly full, and producers need it; the leader has deleted old records",
		"partition", p.name(), "endOffset", int64(plan.start), "bytes", plan.bytes)
	return true
}

// DeleteFor answers the Request of a follower whose disk is full. It returns the offset, at most
// r.Below, below which the records are deleted, or would be. This node's own setting and clock must
// allow that too.
func (p *Partition) DeleteFor(follower kafka.BrokerID, r Request) (kafka.Offset, error) {
	start, floor := p.LogStart(), p.s.o.Live.Load().DiskFullRetentionMillis
	if r.Below <= start || floor < 0 || !p.leads() || !p.mayShorten() || !p.tier.Load().Empty() {
		return min(r.Below, start), nil
	}
	old, err := p.oldBelow(floor, min(r.Below, kafka.Offset(p.highWatermark.Load())))
	if err != nil {
		return 0, storageError(err)
	}
	d := p.early(min(old, r.Below))
	d.For = follower
	permitted := p.permit(d)
	if r.DryRun {
		return permitted, nil
	}
	if permitted == r.Below { // a part might free nothing on the follower
		d.Unsaved = p.unsavedAfterRoll(r.Below, true)
		l := p.log.Load()
		before, _ := l.SplitSize(start)
		below, _ := l.SplitSize(r.Below)
		shortening{p, r.Below, max(0, below-before)}.carryOut(d, false)
	}
	return min(r.Below, p.LogStart()), nil
}

// unsavedAfterRoll is like unsavedFrom, but first lets the backup have the active segment.
func (p *Partition) unsavedAfterRoll(start kafka.Offset, full bool) kafka.Offset {
	if !p.topic().Undoable {
		return NoHold
	}
	if l := p.log.Load(); l.IsActive(start - 1) { // only closed segments are uploaded
		p.warnShortening(p.roll(l))
	}
	return p.unsavedFrom(start, full)
}
