package retention

import (
	"context"
	"hash/maphash"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/base/record"
	"chronik/internal/node/admin"
)

// Offsets do not show what compaction removes: of 100 records with 100 keys, none. So a count reads
// the keys of small logs. For a large log, or without the permission READ, it reports all records
// that compaction may visit, as an upper limit.

const (
	keysBytesMax = 32 << 20 // how much a count reads from one leader
	recordBytes  = 32       // what a record costs of keysBytesMax, besides its key and value
)

// removable counts the records that compaction would remove from a partition.
type removable struct {
	now  int64
	held int64 // once share groups have finished the records that replace them
}

// compactsMore reports whether a change can make compaction remove records that it would keep now.
func (c Change) compactsMore() bool {
	return len(c.Before.compactionLosses(c.After)) > 0 || len(c.Hastenings()) > 0
}

// removesValues is like compactsMore for the records of a partition that are not tombstones.
func (c Change) removesValues(p *partition) bool {
	return c.After.has("compact") && (!c.Before.has("compact") || c.Before.lowers(c.After, minLagKey) || c.Before.lowers(c.After, dirtyRatioKey) ||
		c.Before.lowers(c.After, maxLagKey) && p.overdue)
}

func (c Change) removesTombstones() bool {
	return c.After.has("compact") && c.Before.lowers(c.After, tombstonesKey)
}

// measureCompaction sets what compaction would remove from each partition.
func (l *leader) measureCompaction(ctx context.Context, now time.Time) {
	affected := false
	for topic := range l.indexes {
		affected = affected || l.changes[topic].compactsMore()
	}
	if !affected {
		return
	}
	l.listYounger(ctx, now, maxLagKey, func(p *partition, o int64) { p.overdue = o > p.start })
	l.listYounger(ctx, now, minLagKey, func(p *partition, o int64) { p.compactable = min(o, p.held) })
	budget := int64(keysBytesMax)
	for name, p := range l.partitions {
		c := l.changes[name.Topic]
		if p.err != nil || !c.removesValues(p) && !c.removesTombstones() {
			continue
		}
		if counted, ok := l.readKeys(ctx, name, p, &budget); ok {
			p.removable = counted
		} else {
			p.removable = removable{now: p.compactable - p.start, held: p.end - p.held}
		}
	}
}

// readKeys counts the removable records of a partition. ok is false if it cannot read them all.
func (l *leader) readKeys(ctx context.Context, name admin.Partition, p *partition, budget *int64) (counted removable, ok bool) {
	c := l.changes[name.Topic]
	values, tombstones := c.removesValues(p), c.removesTombstones()
	seed, seen := maphash.MakeSeed(), map[uint64]bool{}
	count := func(offset int64) {
		if offset < p.compactable {
			counted.now++
		} else if offset >= p.held {
			counted.held++
		}
	}
	visit := func(r *record.Record) bool {
		if *budget <= 0 {
			return false
		}
		*budget -= int64(recordBytes + len(r.Key) + len(r.Value))
		key := maphash.Bytes(seed, r.Key)
		if values && (r.Key == nil || seen[key]) { // compaction removes a record without a key, too
			count(int64(r.Offset))
		}
		if r.Key != nil {
			seen[key] = true
		}
		if tombstones && r.Key != nil && r.Value == nil {
			count(int64(r.Offset))
		}
		return true
	}
	for next := p.start; next < p.end; {
		if *budget <= 0 || p.bytes > keysBytesMax {
			return counted, false
		}
		if next, ok = l.fetch(ctx, name, next, visit); !ok {
			return counted, false
		}
	}
	return counted, true
}

// fetch visits the records at an offset, and returns the offset after them. ok is false if there
// are none.
func (l *leader) fetch(ctx context.Context, name admin.Partition, from int64, visit func(*record.Record) bool) (next int64, ok bool) {
	const size = 1 << 20
	at := rangeread.Position{Topic: name.Topic, Partition: name.Index, Offset: kafka.Offset(from), MaxBytes: size}
	results, err := rangeread.Request{From: []rangeread.Position{at}, Uncommitted: true, MaxBytes: size}.Send(ctx, l.client.Request)
	if err != nil || results[0].Err != nil {
		return from, false
	}
	next, err = l.client.EachRecord(&results[0], from, visit)
	return next, err == nil && next > from
}
