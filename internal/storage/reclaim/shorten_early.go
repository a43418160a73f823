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
// choose.go says which topics pay.

const (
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
	full, tight bool // at the last check
}

// due is called at each check. A disk that becomes full or tight does not wait, because producers
// are about to be refused. If it has deleted before, that space has evidently come back and is used
// up.
func (e *earlyPace) due(now time.Duration, full, tight bool) bool {
	if full && !e.full || tight && !e.tight {
		e.urgentUntil = now + urgentFor
	}
	e.full, e.tight = full, tight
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
	led := rl.largestFirst(func(p Partition) bool { return p.Role().Leads })
	rl.host.InParallel(led, rl.retention.retain) // expired records go first
	coming, busy := rl.comingRelief(awaited)
	s := shortage{
		missing: rl.space.Shortfall() - coming, least: rl.space.Least(), room: rl.safeRoom(),
		full: rl.space.Full(), tight: rl.space.Tight(),
	}
	if s.missing <= 0 {
		return false
	}
	readers := map[kafka.TopicPartition]*oldReader{}
	for _, p := range rl.host.Partitions() {
		if p.LogEnd() == p.LogStart() {
			continue
		}
		bytes, err := p.Bytes()
		if err != nil { // an unreadable log frees nothing
			continue
		}
		readers[p.ID()] = &oldReader{rl: rl, p: p, floor: floor}
		s.logs = append(s.logs, logFacts{
			id: p.ID(), start: p.LogStart(), bytes: bytes, records: readers[p.ID()],
			deletable: mayShorten(p), tiered: p.Config().RemoteStorage, inBucket: !p.State().tier.Load().Empty(),
			busy: busy[p], needed: (asks || p.Role().Leads) && needed(p),
		})
	}
	cuts := choose(&s)
	for _, l := range s.logs {
		rl.warnShortening(readers[l.id].p, readers[l.id].failed)
	}
	cuts = slices.DeleteFunc(cuts, func(c cut) bool { return readers[c.log.id].failed != nil })
	if total(cuts) < s.enough() || rl.stopping() {
		return false
	}
	for _, c := range cuts {
		if rl.deleteOrAsk(shortening{readers[c.log.id].p, c.start, c.bytes}) {
			deleted = true
		}
	}
	return deleted
}

// oldReader reads the oldRecords of a partition. After a failure, its answers are void.
type oldReader struct {
	rl     *Relief
	p      Partition
	floor  int64
	failed error
}

// exist is true after an error, which must not put smaller topics in this one's place.
func (r *oldReader) exist() bool { return r.below(r.p.LogEnd()) > r.p.LogStart() || r.failed != nil }

func (r *oldReader) end() kafka.Offset { return r.below(r.p.HighWatermark()) }

func (r *oldReader) below(limit kafka.Offset) kafka.Offset {
	if r.rl.stopping() {
		return 0
	}
	old, err := r.rl.oldBelow(r.p, r.floor, limit)
	if err != nil {
		r.failed = err
		return 0
	}
	return old
}

func (r *oldReader) permitted() kafka.Offset {
	switch end := r.end(); {
	case end <= r.p.LogStart():
		return 0
	case r.p.Role().Leads:
		return permit(r.p, r.rl.early(end))
	default:
		return ask(r.p, Request{Below: end, DryRun: true})
	}
}

// layout follows end, which has opened the log.
func (r *oldReader) layout() layout { return layoutOf(r.p.IfOpen(), &r.failed) }

// oldBelow returns the offset, at most limit, below which all records are older than floor
// milliseconds.
func (rl *Relief) oldBelow(p Partition, floor int64, limit kafka.Offset) (kafka.Offset, error) {
	l, err := p.Open()
	if err != nil {
		return 0, err
	}
	return l.ExactRetentionStart(wall.Confirmed(rl.o.Clock), floor, -1, limit)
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
	stays := !mayShorten(p) || !p.State().tier.Load().Empty() || rl.uploading(p)
	if r.Below <= start || floor < 0 || !p.Role().Leads || stays {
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
