package reclaim

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/wall"
	"chronik/internal/storage/log"
	"chronik/internal/storage/space"
)

// DeleteRecords can leave the log's start inside a segment, whose deleted records would then stay
// for as long as its last one. So the Eraser rewrites that segment (log.Log.EraseHead).
//
// Two rules keep that rare. The rewrite waits for EraseDelay, in which a fast partition deletes the
// whole segment anyway. And a busy follower leaves records that are past retention in their
// segment. It takes its start from the leader, whose segments seldom end where its own do, so it
// would otherwise write most of its log twice. It cannot tell retention from DeleteRecords.
//
// Neither rule applies on a disk that is short of space (freeHeads).

const (
	// EraseDelay is how long removed records may wait for ordinary writes to displace them. A
	// removal can just miss one such wait, so it takes up to twice as long.
	EraseDelay = 30 * time.Minute
	// eraseHeadsAfter is the delay of the first pass, so that it does not slow the node's start.
	eraseHeadsAfter = 5 * time.Minute
	// busyRate is the rate of appends, in bytes per second, from which a follower is busy.
	busyRate = 16 << 10
	// rewriteBytesMin is the least gain for which a segment is closed and rewritten early. It is
	// small, because thousands of small partitions can fill a disk too.
	rewriteBytesMin = 64 << 10
	// A rewrite for the sake of space must free at least 1/headShareMin of what it copies.
	headShareMin = 16
)

// Eraser rewrites first segments without their deleted records.
type Eraser struct {
	*node
	compactor *Compactor // rewrites share its limits

	started atomic.Bool  // a log's start has risen since the last call of freeHeads
	stuck   atomic.Int64 // partly deleted segments that there is no room to rewrite
	headers lists.Shared // their headHeaders, by Partition

	scrubbed lists.Shared // when locateDamage last scrubbed a log in vain, by its name
}

// StartRaised is called when the start of any log has risen.
func (e *Eraser) StartRaised() { e.started.Store(true) }

// Stuck returns the number of partly deleted segments that there is no room to rewrite.
func (e *Eraser) Stuck() int { return int(e.stuck.Load()) }

// head is what the last pass knew about the start of a log.
type head struct {
	start   kafka.Offset
	erased  bool  // nothing below start is left to erase
	written int64 // Partition.written
}

// Run erases until the node stops.
func (e *Eraser) Run() {
	heads := map[Partition]head{}
	for _, p := range e.host.Partitions() {
		if start := p.LogStart(); start > 0 {
			heads[p] = head{start: start}
		}
	}
	waited := eraseHeadsAfter
	for e.pause(waited); !e.stopping() && e.host.Failed() == nil; e.pause(waited) {
		heads = e.eraseHeads(heads, waited)
		waited = EraseDelay
	}
}

// eraseHeads erases the records that were already deleted at the last pass.
func (e *Eraser) eraseHeads(last map[Partition]head, waited time.Duration) map[Partition]head {
	heads := map[Partition]head{}
	var due []Partition
	for _, p := range e.host.Partitions() {
		h := last[p]
		start := deletedBelow(p)
		if start == 0 || e.stopping() {
			continue
		}
		written := p.Written()
		if h.start > 0 && !h.erased {
			copies := p.Role().Copies
			busy := copies && written-h.written >= busyRate*int64(waited/time.Second)
			rewrite, err := e.prepareHead(p, min(h.start, start), busy)
			h.erased = e.headDone(p, err) && !rewrite && !busy
			if rewrite && err == nil {
				due = append(due, p)
			}
		}
		heads[p] = head{start: start, erased: h.erased && h.start == start, written: written}
	}
	if len(due) == 0 || e.checkpointPastRolls(due) != nil { // Checkpoint reports its errors
		return heads
	}
	for _, p := range due {
		h := heads[p]
		h.erased = e.headDone(p, e.rewriteHead(p))
		heads[p] = h
	}
	return heads
}

// freeHeads rewrites the first segments that have enough deleted records. seen and the result have
// the log starts that need no further look.
func (e *Eraser) freeHeads(seen map[Partition]kafka.Offset) map[Partition]kafka.Offset {
	done, kept := map[Partition]kafka.Offset{}, map[Partition]int64{}
	var due []Partition
	for _, p := range e.host.Partitions() {
		start := p.LogStart()
		if start == 0 || e.stopping() {
			continue
		}
		if seen[p] != start {
			if head, worth := e.headWorthFreeing(p); worth {
				kept[p] = head.Kept
				due = append(due, p)
				continue
			}
		}
		done[p] = start
	}
	// The smallest go first, because each rewrite makes room for the next.
	slices.SortStableFunc(due, func(a, b Partition) int { return cmp.Compare(kept[a], kept[b]) })
	stuck := len(due)
	if len(due) > 0 {
		e.space.Yield()
	}
	if len(due) > 0 && e.roomToRewrite(kept[due[0]]) == nil {
		stuck = e.rewriteHeads(due, done)
	}
	e.stuck.Store(int64(stuck))
	return done
}

// worthRewriting reports whether a short disk rewrites the segment at a log's start.
func worthRewriting(s log.Split) bool { return s.Deleted >= max(rewriteBytesMin, s.Kept/headShareMin) }

// headWorthFreeing reports whether the first segment has enough deleted bytes for a rewrite.
func (e *Eraser) headWorthFreeing(p Partition) (head log.Split, worth bool) {
	if p.IfOpen() == nil && !p.MayHaveBelow(p.LogStart()) {
		return head, false
	}
	l, err := p.Open()
	if err != nil { // it is reported already
		return head, false
	}
	if head, err = l.SplitAt(l.LogStart()); err != nil || (head.Whole == 0 && !worthRewriting(head)) {
		return head, false
	}
	worth, err = e.headDue(p, l, p.LogStart(), false) // an earlier rewrite has left only headers
	head.Kept += e.headersOfHead(p, l)
	return head, worth && err == nil
}

// headHeaders is what a refused rewrite has learned about the first segment, which ends at end: the
// bytes that stay of its deleted batches. They matter if each producer has written only a few.
type headHeaders struct {
	end   kafka.Offset
	bytes int64
}

// headersOfHead returns headHeaders.bytes if known, so that no retry reads the segment in vain.
func (e *Eraser) headersOfHead(p Partition, l *log.Log) int64 {
	end, _ := l.HeadEnd()
	known, _ := e.headers.Load(p)
	if h, ok := known.(headHeaders); ok && h.end == end {
		return h.bytes
	}
	return 0
}

// rewriteHeads notes the finished partitions in done, and returns how many had no room.
func (e *Eraser) rewriteHeads(due []Partition, done map[Partition]kafka.Offset) (stuck int) {
	finished := func(p Partition, err error) bool {
		if lacksSpace(err) {
			stuck++
			return false
		}
		return e.headDone(p, err)
	}
	due = slices.DeleteFunc(due, func(p Partition) bool {
		rewrite, err := e.prepareHead(p, p.LogStart(), false)
		return !finished(p, err) || !rewrite
	})
	if len(due) == 0 || e.checkpointPastRolls(due) != nil { // Checkpoint reports its errors
		return stuck + len(due)
	}
	for _, p := range due {
		start := p.LogStart()
		if finished(p, e.rewriteHead(p)) {
			done[p] = start
		}
	}
	return stuck
}

func (e *Eraser) checkpointPastRolls(list []Partition) error {
	for range checkpointsPastRoll {
		for _, p := range list {
			p.MarkDirty()
		}
		if err := e.host.Checkpoint(); err != nil {
			return err
		}
	}
	return nil
}

// deletedBelow returns the offset below which records are deleted, not just moved to the bucket.
func deletedBelow(p Partition) kafka.Offset {
	if tier := p.State().tier.Load(); !tier.Empty() {
		return min(p.LogStart(), tier.Start)
	}
	return p.LogStart()
}

// prepareHead reports whether the first segment has deleted records below an offset. If so, it
// closes the segment.
func (e *Eraser) prepareHead(p Partition, below kafka.Offset, busy bool) (rewrite bool, err error) {
	if p.Config().KeepsAll || p.Usable() != nil {
		return false, ErrStopped
	}
	if p.IfOpen() == nil && !p.MayHaveBelow(below) {
		return false, nil
	}
	l, err := p.Open()
	if err != nil { // it is reported already
		return false, ErrStopped
	}
	if err := makeSound(p, l); err != nil {
		return false, err
	}
	if rewrite, err = e.headDue(p, l, below, busy); err != nil || !rewrite {
		return false, err
	}
	if _, active := l.HeadEnd(); active {
		return true, p.Roll(l)
	}
	return true, nil
}

// headDone handles the result of a step. It returns false if the next pass has to try again.
func (e *Eraser) headDone(p Partition, err error) bool {
	switch {
	case err == nil, errors.Is(err, ErrStopped), errors.Is(err, log.ErrClosed), errors.Is(err, log.ErrOvertaken), gone(p):
	case errors.Is(err, errDamagedLog): // it is reported already
	case errors.Is(err, log.ErrFailed):
		e.host.Fail(err)
	default:
		e.host.FailIfSync(err)
		e.locateDamage(p, err)
		e.o.Logger.Warn("cannot erase deleted records from a segment; retrying", "partition", p.Name(), "retryAfter", EraseDelay, "error", err)
	}
	return err == nil
}

// headDue reports whether the log has records below an offset. For a busy follower, only those
// count that retention would have kept.
func (e *Eraser) headDue(p Partition, l *log.Log, below kafka.Offset, busy bool) (bool, error) {
	since := int64(math.MinInt64)
	if !busy {
		return l.HeadHas(below, since)
	}
	c := p.Config()
	if c.CleanupPolicy.Delete && c.RetentionMillis >= 0 {
		since = wall.Confirmed(e.o.Clock).UnixMilli() - c.RetentionMillis
	}
	if c.CleanupPolicy.Delete && c.RetentionBytes >= 0 {
		if _, rest := l.SplitSize(below); rest >= c.RetentionBytes {
			return false, nil
		}
	}
	return l.HeadHas(below, since)
}

// rewriteHead follows prepareHead, which has opened the log.
func (e *Eraser) rewriteHead(p Partition) error {
	throttle := func(bytes int64) error { return e.compactor.paceWhile(p, bytes, func() bool { return true }) }
	return e.rewriteHeadWith(p, throttle)
}

func (e *Eraser) rewriteHeadWith(p Partition, throttle func(bytes int64) error) error {
	l := p.IfOpen()
	if freed, err := l.DropBelowLogStart(); err != nil || freed > 0 { // a truncation may have left only deleted records
		return cmp.Or(err, log.ErrOvertaken) // the next pass looks at the new head
	}
	if e.stopping() {
		return ErrStopped
	}
	head, err := l.SplitAt(l.LogStart())
	if err == nil {
		err = e.roomToRewrite(head.Kept + e.headersOfHead(p, l))
	}
	if err != nil {
		return err
	}
	loan := e.space.Loan()
	defer loan(0)
	r, err := l.EraseHead(&log.CleanOptions{
		CleanLimits: e.compactor.cleanLimits(p), IOBytes: e.o.Live.Load().CleanerIOBytes,
		Pace: throttle, Room: e.roomToRewrite, Copied: loan, Found: p.NoteDamage,
	})
	if refusal := new(space.Refusal); errors.As(err, &refusal) {
		end, _ := l.HeadEnd()
		e.headers.Swap(p, headHeaders{end, max(refusal.Bytes-head.Kept, 0)})
	} else if err == nil {
		e.headers.Swap(p, nil)
	}
	if err == nil && r.RecordsBefore > 0 {
		e.o.Logger.Info("erased deleted records from a segment", "partition", p.Name(), "below", int64(r.To),
			"records", r.RecordsBefore, "bytesBefore", r.BytesBefore, "bytesAfter", r.BytesAfter)
	}
	return err
}
