package fate

import (
	"fmt"
	"math"
	"time"
)

// A View is a replica of a log, as consumers find it.
type View struct {
	Node  int
	Leads bool
}

// CheckKept fails if a replica that starts at an offset lacks a record that must stay.
func (g *Log) CheckKept(v View, start int64) error {
	defer g.lock()()
	for r := range g.below(start) {
		if err := g.checkMissing(r); err != nil {
			return fmt.Errorf("%s starts at offset %d on n%d: %w", g.Name, start, v.Node, err)
		}
	}
	return nil
}

// checkMissing fails unless a record may be missing. A replica's own disk is no excuse, since its
// start reaches the others when it leads.
func (g *Log) checkMissing(r *record) error {
	switch {
	case r.mayGo != "" || r.replaced:
		return nil
	case r.early:
		return g.take(r)
	}
	age := time.Since(r.timestamp).Round(time.Second)
	return fmt.Errorf("offset %d must stay: no request, setting or needed disk deletes it at the age of %v",
		r.offset, age)
}

// CheckGone fails if a replica that starts at an offset may have a record that must be gone.
func (g *Log) CheckGone(v View, start int64) error {
	defer g.lock()()
	for r := range g.below(math.MaxInt64) {
		// The start does not pass what compaction has removed, so that no consumer is reset.
		if r.offset >= start && !r.replaced && r.overdue() {
			return fmt.Errorf("%s starts at offset %d on n%d: %w", g.Name, start, v.Node, r.survival())
		}
	}
	return nil
}

func (r *record) overdue() bool { return !r.goneBy.IsZero() && !time.Now().Before(r.goneBy) }

func (r *record) survival() error {
	return fmt.Errorf("offset %d must be gone for %v, because %s", r.offset, time.Since(r.goneBy), r.mustGo)
}

// Awaits reports whether a log that starts at an offset has a deadline within a time.
func (g *Log) Awaits(start int64, within time.Duration) bool {
	defer g.lock()()
	for r := range g.below(math.MaxInt64) {
		if r.offset >= start && !r.replaced && !r.goneBy.IsZero() && time.Until(r.goneBy) <= within {
			return true
		}
	}
	return false
}

// CheckRecords compares all that a replica serves with the ledger. numbers has the number of the
// record at each offset.
func (g *Log) CheckRecords(v View, numbers map[int64]int) error {
	defer g.lock()()
	for number := range g.records {
		r := &g.records[number]
		var err error
		switch got, found := numbers[r.offset]; {
		case !r.acked:
		case !found:
			err = g.checkMissing(r)
		case got != number:
			err = fmt.Errorf("offset %d has record %d, but %d was acknowledged there", r.offset, got, number)
		case r.overdue():
			err = r.survival()
		}
		if err != nil {
			return fmt.Errorf("the records of %s on n%d: %w", g.Name, v.Node, err)
		}
	}
	return nil
}

// Entry is an acknowledged record.
type Entry struct {
	Number int
	Offset int64
	Stays  bool // on all replicas
	// Lossy says that compaction or a short disk may have removed it, which wait for nobody.
	Lossy bool
}

// Entries returns the acknowledged records, in the order of their offsets.
func (g *Log) Entries() (all []Entry) {
	defer g.lock()()
	for number := range g.records {
		if r := &g.records[number]; r.acked {
			lossy := r.replaced || r.early
			all = append(all, Entry{Number: number, Offset: r.offset, Stays: r.mayGo == "" && !lossy, Lossy: lossy})
		}
	}
	return all
}

// End returns the offset after the last acknowledged record.
func (g *Log) End() int64 {
	defer g.lock()()
	return g.offsetAfter(len(g.records))
}
