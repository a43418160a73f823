package replica

import (
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
)

// A manifest may list an object that the bucket has lost, for example to a lifecycle rule. So just
// before a replica deletes tiered records, it asks the store for their objects. If one is not
// found, it keeps the records from there on, and the leader uploads them again (package tier).
//
// Suppose that the object with the offsets 500 to 699 is lost. Local retention then stops at 500.
// Once the manifest lists a new object, the replica waits for a probation and asks again, because
// whatever has taken the first may take this one too. Only then does it delete its copy.
//
// The hold ends when the records expire or are deleted. A disk that is short of space ignores it.

// StoredFor is how long Remote.Stored may go by an answer of the store.
const StoredFor = 15 * time.Second

const (
	// probation is how long a replacement must exist before the local copy may go.
	probation = 2 * StoredFor
	// lossReportedAfter keeps a loss out of the health while the leader mends it, and while this
	// node's metadata may just be behind a deletion.
	lossReportedAfter = 20 * time.Second
)

// LostObject is the error for an object that the current manifest lists, and the bucket lacks.
type LostObject struct {
	Key        string
	Start, End kafka.Offset
}

func (e *LostObject) Error() string {
	return fmt.Sprintf("the bucket has lost the object %s, with the offsets %d to %d", e.Key, e.Start, e.End-1)
}

// objectHold is a deletion that waits for the object with an offset. It is immutable.
type objectHold struct {
	at       kafka.Offset
	retry    time.Time
	since    time.Time   // when the object was first not found; zero if it never was
	lost     *LostObject // nil while the last answer was not "not found"
	replaced time.Time   // when the probation began; zero if none is running
}

// stored returns how far the start of the files may be raised towards to, given that objects may be
// lost. It does not wait for the bucket: checkHold repeats the deletion.
func (p *Partition) stored(to kafka.Offset) kafka.Offset {
	remote := p.RemoteLog()
	if remote.Tier.Empty() || p.node.remote == nil {
		return to
	}
	from, end := max(p.disk.LogStart(), remote.Tier.Start), min(to, remote.Tier.End)
	if end <= from {
		return to
	}
	old := p.currentHold()
	below, err := p.node.remote.Stored(remote, from, end, old != nil && !old.since.IsZero())
	if old != nil && err == nil && below <= old.at { // this deletion ends before the held records
		return to
	}
	next := nextHold(old, below, err, p.node.clock.Now())
	p.hold.Store(next)
	if next == nil {
		return to
	}
	if next.lost != nil && (old == nil || old.lost == nil || *old.lost != *next.lost) {
		p.node.log.Warn("keeping local segments, because the bucket has lost their object",
			"topic", p.topic, "partition", p.id.Partition, "object", next.lost.Key, "from", int64(next.at))
	}
	return min(below, next.at)
}

// nextHold returns the hold after a result of Remote.Stored, or nil. old may be nil.
func nextHold(old *objectHold, below kafka.Offset, err error, now time.Time) *objectHold {
	h := objectHold{at: below}
	if old != nil && !old.since.IsZero() {
		h = *old
	}
	lost, isLost := errors.AsType[*LostObject](err)
	if below > h.at { // the lost object is replaced
		h.lost = nil
		if h.replaced.IsZero() {
			h.replaced = now
		}
		if h.retry = h.replaced.Add(probation); now.Sub(h.replaced).Abs() < probation {
			return &h
		}
		h = objectHold{at: below}
	}
	switch {
	case err == nil:
		return nil
	case !isLost:
		h.retry = now
		return &h
	case h.since.IsZero():
		h.since = now
	}
	h.at, h.lost, h.replaced = below, lost, time.Time{}
	h.retry = now.Add(releaseRetry)
	return &h
}

// currentHold returns the hold, unless its records have left the disk or the log.
func (p *Partition) currentHold() *objectHold {
	h, tier := p.hold.Load(), p.tier.Load()
	if h == nil || tier.Empty() || h.at < max(p.disk.LogStart(), tier.Start) || h.at >= tier.End {
		return nil
	}
	return h
}

// checkHold repeats a deletion once its hold has ended. It asks the store itself, so that the hold
// also ends if nobody wants the deletion any more.
func (p *Partition) checkHold(now time.Time) {
	h := p.hold.Load()
	if h == nil || now.Before(h.retry) {
		return
	}
	if p.currentHold() == nil {
		p.hold.CompareAndSwap(h, nil)
	} else if p.stored(h.at+1) <= h.at {
		return
	}
	p.node.background.add(p, jobLogStart)
	p.disk.RetainSoon()
}

// AwaitsReplacement reports whether this replica keeps records because their object is lost.
func (p *Partition) AwaitsReplacement() bool {
	h := p.currentHold()
	return h != nil && h.lost != nil
}

// lostObject describes a loss that has lasted, or returns "".
func (p *Partition) lostObject() string {
	h := p.currentHold()
	if h == nil || h.lost == nil || p.node.clock.Now().Sub(h.since) < lossReportedAfter {
		return ""
	}
	return fmt.Sprintf("%v; broker %d keeps its records from offset %d on until the leader has uploaded them again",
		h.lost, p.node.broker, h.at)
}
