package fate

import (
	"cmp"
	"fmt"
	"time"
)

// Space are the cluster's settings for disks that run out of space.
type Space struct {
	LeastFree int64         // disk.free.min.bytes
	EarlyAge  time.Duration // disk.full.retention.ms
}

const (
	// In multiples of LeastFree, a disk is short of space below shortAt, and a rewrite may leave
	// rewriteAt free.
	shortAt, rewriteAt = 4, 3
	// fullUntil is the most free space of a disk that counts as full, once it has been below 2.
	fullUntil = 3
	// reaction is how long a node may act on a shortage that has ended.
	reaction = 3 * time.Second
	// rounding is what a node may delete beyond the need, to end at one of the smallest segments.
	rounding = 1 << 20
)

// disk is the history of a node's free space.
type disk struct {
	missing   int64     // at the last measurement
	lastShort time.Time // zero if it has never been
	lastFull  time.Time // likewise
	budget    int64     // the bytes that its shortages justify to delete
	stuck     int64     // the most of a segment that had to go before its rest could be rewritten
}

// RequestSpace notes a change of the settings before it is sent.
func (l *Ledger) RequestSpace(s Space) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.space.LeastFree = max(l.space.LeastFree, s.LeastFree)
	if age := ifLower(s.EarlyAge, l.space.EarlyAge); age != Unlimited {
		l.space.EarlyAge = age
	}
}

// ConfirmSpace notes that all running nodes have the settings.
func (l *Ledger) ConfirmSpace(s Space) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range l.logs {
		g.review()
	}
	l.space = s
}

// Measure notes a node's free space. releasable are the bytes that it can free without a loss,
// because the bucket can take them. Early deletion is the last resort, and so only for the rest.
func (l *Ledger) Measure(node int, free, releasable int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.disks[node] == nil {
		l.disks[node] = &disk{}
	}
	d := l.disks[node]
	missing := max(0, shortAt*l.space.LeastFree-free-releasable)
	if missing > 0 {
		if d.missing == 0 {
			d.budget += rounding
		}
		d.budget += 2 * max(0, missing-d.missing)
		d.lastShort = time.Now()
		if free < fullUntil*l.space.LeastFree {
			d.lastFull = d.lastShort
		}
		room := max(0, free-rewriteAt*l.space.LeastFree)
		for _, g := range l.logs {
			d.stuck = max(d.stuck, min(g.SegmentBytes, g.bytesFrom(0))-room)
		}
	}
	d.missing = missing
}

// SeenAway notes that a replica is outside the ISR, or that its node does not serve.
func (g *Log) SeenAway(node int) {
	g.ledger.mu.Lock()
	defer g.ledger.mu.Unlock()
	g.lastAway[node] = time.Now()
}

func recent(t time.Time) bool { return !t.IsZero() && time.Since(t) <= reaction }

// stopsProducers reports whether the disks justify an early deletion: all replicas are short of
// space, or one is full, and too few of the others can take records.
func (g *Log) stopsProducers() bool {
	var short, full, roomy, writing int
	for _, node := range g.Replicas {
		d, inSync := cmp.Or(g.ledger.disks[node], &disk{}), !recent(g.lastAway[node])
		if recent(d.lastShort) {
			short++
		} else {
			roomy++
		}
		if recent(d.lastFull) {
			full++
		} else if inSync {
			writing++
		}
	}
	return (short > 0 && roomy == 0) || (full > 0 && writing < max(g.MinInsync, 1))
}

// take notes that a record was deleted early, and fails if no replica's disk has needed that much.
func (g *Log) take(r *record) error {
	if r.taken {
		return nil
	}
	r.taken = true
	g.taken += r.bytes
	var needed int64
	for _, node := range g.Replicas {
		if d := g.ledger.disks[node]; d != nil {
			needed = max(needed, d.budget+d.stuck)
		}
	}
	if g.taken > needed {
		return fmt.Errorf("over %d bytes were deleted early, more than any disk has needed", needed)
	}
	return nil
}

// TakenBelow returns the offset after the last record that was deleted to free a disk, or 0.
func (g *Log) TakenBelow() (offset int64) {
	defer g.lock()()
	for i := range g.records {
		if r := &g.records[i]; r.taken {
			offset = r.offset + 1
		}
	}
	return offset
}

// BytesFrom returns the most bytes that a replica needs for the records from an offset on.
func (g *Log) BytesFrom(offset int64) int64 {
	defer g.lock()()
	return g.bytesFrom(offset)
}

func (g *Log) bytesFrom(offset int64) (bytes int64) {
	for i := range g.records {
		if r := &g.records[i]; !r.acked || r.offset >= offset {
			bytes += r.bytes + overhead
		}
	}
	return bytes
}
