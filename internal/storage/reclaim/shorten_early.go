package reclaim

import (
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/storage/space"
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
	shortenStagger = 2 * space.CheckInterval
	// urgentFor is how long a disk that has become full tries at each check. The nodes learn of
	// each other's disks with a delay.
	urgentFor = 5 * space.CheckInterval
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
	e.next = max(e.next, now+retryInterval)
	if deleted {
		e.next = now + shortenInterval
		e.urgentUntil = 0
	}
}

// deleteEarly deletes records that are older than floor milliseconds, unless harmless work is about
// to free enough, or all deletions together would not help. With asks, it includes the partitions
// that this node follows. It reports whether any records were deleted.
func (rl *Relief) deleteEarly(floor int64, asks bool, awaited map[Partition]awaitedRelief) (deleted bool) {
	if rl.space.Shortfall() <= 0 {
		return false
	}
	led, _ := rl.largestFirst(func(p Partition) bool { return p.Role().Leads })
	rl.host.InParallel(led, rl.retention.retain) // expired records go first
	coming, busy := rl.comingRelief(awaited)
	wanted := rl.space.Shortfall() - coming
	if wanted <= 0 {
		return false
	}
	mayPay := func(p Partition) bool { return !busy[p] && (asks || p.Role().Leads) && needed(p) }
	var plans []shortening
	var gain int64
	room := rl.safeRoom()
	for _, p := range rl.payers(floor, mayPay) {
		if gain >= wanted || rl.stopping() {
			break
		}
		plan, err := rl.planEarly(p, floor, max(wanted-gain, rewriteBytesMin), room+gain)
		if rl.warnShortening(p, err); plan.bytes >= rewriteBytesMin {
			plans = append(plans, plan)
			gain += plan.bytes
		}
	}
	if gain < rl.space.WorthDeleting(wanted) {
		return false
	}
	for _, plan := range plans {
		if rl.deleteOrAsk(plan) {
			deleted = true
		}
	}
	return deleted
}

// payers returns the partitions that may pay and whose topics are not spared, the largest first.
// The topic that sets the measure need not be among them: a small topic does not pay in its place.
func (rl *Relief) payers(floor int64, mayPay func(Partition) bool) []Partition {
	all, topicBytes := rl.largestFirst(func(p Partition) bool { return p.State().tier.Load().Empty() })
	if !slices.ContainsFunc(all, mayPay) { // no log is opened in vain
		return nil
	}
	first := slices.IndexFunc(all, func(p Partition) bool {
		old, err := rl.oldBelow(p, floor, p.LogEnd())
		return err != nil || old > p.LogStart() // an error must not put smaller topics in its place
	})
	if first < 0 {
		return nil
	}
	largest := topicBytes[all[first].ID().Topic]
	return slices.DeleteFunc(all[first:], func(p Partition) bool {
		return topicBytes[p.ID().Topic]*sparedBelow < largest || !mayPay(p)
	})
}

// oldBelow returns the offset, at most limit, below which all records are older than floor
// milliseconds.
func (rl *Relief) oldBelow(p Partition, floor int64, limit kafka.Offset) (kafka.Offset, error) {
	l, err := p.Open()
	if err != nil {
		return 0, err
	}
	return l.ExactRetentionStart(wall.Confirmed(rl.o.Clock), floor, -1, limit)
}

func (rl *Relief) planEarly(p Partition, floor, wanted, room int64) (shortening, error) {
	limit, err := rl.oldBelow(p, floor, p.HighWatermark())
	if err != nil || limit <= p.LogStart() {
		return shortening{}, err
	}
	if p.Role().Leads {
		limit = permit(p, rl.early(limit))
	} else {
		limit = ask(p, Request{Below: limit, DryRun: true})
	}
	l, err := p.Open()
	if err != nil {
		return shortening{}, err
	}
	return rl.planShortening(p, l, limit, wanted, room)
}

// deleteOrAsk reports whether the leader has deleted the records of an early deletion's plan.
func (rl *Relief) deleteOrAsk(plan shortening) bool {
	p := plan.p
	if p.Role().Leads {
		d := rl.early(plan.start)
		d.Unsaved = rl.unsavedAfterRoll(p, plan.start, rl.space.Full())
		return rl.carryOut(plan, d, false)
	}
	if ask(p, Request{Below: plan.start}) < plan.start {
		return false
	}
	rl.o.Logger.Warn("the disk is nearly full, and producers need it; the leader has deleted old records",
		"partition", p.Name(), "endOffset", int64(plan.start), "bytes", plan.bytes)
	return true
}

// DeleteFor answers the Request of a follower whose disk is full. It returns the offset, at most
// r.Below, below which the records are deleted, or would be. This node's own setting and clock must
// allow that too.
func (rl *Relief) DeleteFor(p Partition, follower kafka.BrokerID, r Request) (kafka.Offset, error) {
	start, floor := p.LogStart(), rl.o.Live.Load().DiskFullRetentionMillis
	if r.Below <= start || floor < 0 || !p.Role().Leads || !mayShorten(p) || !p.State().tier.Load().Empty() {
		return min(r.Below, start), nil
	}
	old, err := rl.oldBelow(p, floor, min(r.Below, p.HighWatermark()))
	if err != nil {
		return 0, err
	}
	d := rl.early(min(old, r.Below))
	d.For = follower
	permitted := permit(p, d)
	if r.DryRun {
		return permitted, nil
	}
	if permitted == r.Below { // a part might free nothing on the follower
		d.Unsaved = rl.unsavedAfterRoll(p, r.Below, true)
		l := p.IfOpen()
		before, _ := l.SplitSize(start)
		below, _ := l.SplitSize(r.Below)
		rl.carryOut(shortening{p, r.Below, max(0, below-before)}, d, false)
	}
	return min(r.Below, p.LogStart()), nil
}

// unsavedAfterRoll is like unsavedFrom, but first lets the backup have the active segment.
func (rl *Relief) unsavedAfterRoll(p Partition, start kafka.Offset, full bool) kafka.Offset {
	if !p.Config().Undoable {
		return NoHold
	}
	if l := p.IfOpen(); l.IsActive(start - 1) { // only closed segments are uploaded
		rl.warnShortening(p, p.Roll(l))
	}
	return rl.unsavedFrom(p, start, full)
}
