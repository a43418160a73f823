package fate

import (
	"cmp"
	"iter"
	"time"
)

const (
	// Patience is the time that a healthy cluster has for a deletion that is due.
	Patience = 15 * time.Second
	// briefly is how long a limit must be harmless if nobody has lowered it, and no regular check
	// comes in between: one that is inherited, or that a new policy brings into force.
	briefly = 10 * time.Second
	// overhead is the most that the log stores for a record, apart from its value.
	overhead = 128
)

// firstCheck returns the time from which limits may delete that nobody has lowered.
func (l *Ledger) firstCheck(now time.Time) time.Time {
	return now.Add(min(briefly, l.began.Add(l.checkInterval).Sub(now)))
}

func (r *record) allow(why string) { r.mayGo = cmp.Or(r.mayGo, why) }

func (r *record) demand(by time.Time, why string) {
	if r.goneBy.IsZero() {
		r.goneBy = by
		r.mustGo = why
	}
}

func (r *record) demandForGood(why string) {
	if !r.final {
		r.goneBy = time.Now()
		r.mustGo = why
		r.final = true
	}
}

func (r *record) release() {
	if !r.final {
		r.goneBy = time.Time{}
	}
}

// below returns the acknowledged records below an offset.
func (g *Log) below(offset int64) iter.Seq[*record] {
	return func(yield func(*record) bool) {
		for i := range g.records {
			if r := &g.records[i]; r.acked && r.offset < offset && !yield(r) {
				return
			}
		}
	}
}

func (g *Log) review() {
	for _, s := range g.applying {
		g.allowBy(s)
	}
	g.demandDue()
}

// allowBy notes the records that settings allow to delete now. A share group's hold stops retention
// by time and compaction, but not retention by size or a short disk.
func (g *Log) allowBy(s applied) {
	byTime := s.Delete && !time.Now().Before(s.timeFrom)
	bySize := s.Delete && !time.Now().Before(s.sizeFrom)
	early := s.Delete && !s.Compact && !g.Tiered && g.stopsProducers()
	later := map[string]bool{} // keys
	var after int64            // the most bytes that the log may have from a record on
	for i := len(g.records) - 1; i >= 0; i-- {
		r := &g.records[i]
		free := r.acked && r.offset < g.held
		after += r.bytes + overhead
		switch {
		case byTime && free && olderThan(r, s.Retention):
			r.allow("it is older than retention.ms")
		case bySize && s.RetentionBytes != Unlimited && after >= s.RetentionBytes:
			r.allow("it is beyond retention.bytes")
		}
		if s.Compact && free && later[r.key] {
			r.replaced = true
		}
		if early && olderThan(r, g.ledger.space.EarlyAge) {
			r.early = true
		}
		later[r.key] = true
	}
}

func olderThan(r *record, limit time.Duration) bool {
	return limit != Unlimited && time.Since(r.timestamp) > limit
}

// demandDue sets the deadlines. A regular check deletes only whole segments, and the ledger does
// not know where they end. So it demands only records that a segment's worth of others follows,
// all of which are beyond the limit too.
func (g *Log) demandDue() {
	var atOnce, regularly int64
	if g.confirmed {
		count := g.beyond(g.newest().Settings)
		if count < len(g.records) {
			for rest := g.SegmentBytes; count > 0 && rest > 0; count-- {
				rest -= g.ackedBytes(count - 1)
			}
		}
		atOnce, regularly = g.dueBelow, g.offsetAfter(count)
	}
	soon := time.Now().Add(Patience + g.TableLag)
	for i := range g.records {
		switch r := &g.records[i]; {
		case r.acked && r.offset < atOnce:
			r.demand(soon, "a limit was lowered, or a preview has said so")
		case r.acked && r.offset < regularly:
			r.demand(soon.Add(g.ledger.checkInterval), "its segment is beyond the retention")
		default:
			r.release()
		}
	}
}

// beyond returns the number of records at the start of the log that certainly exceed a limit.
func (g *Log) beyond(s Settings) int {
	if !s.Delete {
		return 0
	}
	byTime := 0
	for ; byTime < len(g.records); byTime++ {
		r := &g.records[byTime]
		mayBeHeld := r.offset >= g.held || !r.acked
		if !r.final && (mayBeHeld || !olderThan(r, s.Retention)) {
			break
		}
	}
	if s.RetentionBytes == Unlimited || g.compacted {
		return byTime
	}
	bySize := len(g.records)
	for kept := int64(0); bySize > 0 && kept <= s.RetentionBytes; bySize-- {
		kept += g.ackedBytes(bySize - 1)
	}
	return max(byTime, bySize)
}

func (g *Log) ackedBytes(number int) int64 {
	if r := &g.records[number]; r.acked {
		return r.bytes
	}
	return 0
}

// offsetAfter returns the offset after the last acknowledged one of the first records.
func (g *Log) offsetAfter(count int) int64 {
	for i := count - 1; i >= 0; i-- {
		if g.records[i].acked {
			return g.records[i].offset + 1
		}
	}
	return 0
}
