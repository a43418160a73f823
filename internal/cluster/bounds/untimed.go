package bounds

import (
	"context"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
)

// A record without a timestamp has no age, so a span is as old as the first record that has one. In
// a topic whose producers send none, the search for it would read the whole backlog for each
// scrape. A Finder therefore remembers the ranges that it has searched in vain. If a group stands
// at 100 and one request gets as far as 5,000, the next one continues there, also for a group at
// 3,000.

const (
	// searchBytes limits what one request reads in search of timestamps.
	searchBytes = 32 << 20
	// untimedMax limits the ranges that are remembered for a partition.
	untimedMax = 8
)

// passUntimed returns the offset of the first batch of records in s that has a timestamp, or s.To.
// ok is false if the limits end the search. It leaves the bucket after tallyMax bytes, because an
// age is not worth the download of a backlog.
func (c *counter) passUntimed(ctx context.Context, r Replica, s Span) (next kafka.Offset, ok bool) {
	next = s.From
	defer func() { c.f.noteUntimed(Span{s.ID, s.From, next}) }()
	for before, found := c.searched, false; !found; {
		next = c.f.afterUntimed(s.ID, next)
		if c.searched-before >= tallyMax {
			next = max(next, r.LocalStart())
		}
		if next >= s.To {
			return s.To, true
		}
		if c.searched >= searchBytes || ctx.Err() != nil {
			return next, false
		}
		res, err := r.Fetch(c.request(next, tallyStep, replica.ReadUncommitted))
		if err != nil {
			return next, false
		}
		c.buf, err = res.Records.AppendTo(c.buf[:0])
		res.Records.Release()
		c.searched += len(c.buf)
		if err != nil {
			return next, false
		}
		if res.Pending {
			c.awaitDownload(ctx)
			continue
		}
		from := next
		if next, found = firstTimed(c.buf, next); !found {
			next = max(next, res.Next)
		}
		if !found && next == from {
			return next, false
		}
	}
	return min(next, s.To), true
}

// firstTimed returns the offset, from an offset on, of the first batch of records with a timestamp.
// If there is none, it returns the end of the batches.
func firstTimed(batches []byte, from kafka.Offset) (next kafka.Offset, found bool) {
	for len(batches) >= record.HeaderSize {
		b := record.Batch(batches)
		if b.MaxTimestamp() >= 0 && !b.Control() && b.Count() > 0 {
			return max(from, b.BaseOffset()), true
		}
		from = max(from, b.NextOffset())
		batches = batches[min(max(b.Size(), record.HeaderSize), len(batches)):]
	}
	return from, false
}

// afterUntimed returns the end of the searched range that has an offset, or else that offset.
func (f *Finder) afterUntimed(id kafka.TopicPartition, at kafka.Offset) kafka.Offset {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.mu.untimed[id] {
		if s.From <= at && at < s.To {
			return s.To
		}
	}
	return at
}

// noteUntimed remembers a searched range, merged with those that it touches.
func (f *Finder) noteUntimed(s Span) {
	if s.From >= s.To {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.untimed == nil || len(f.mu.untimed) >= talliesMax {
		f.mu.untimed = map[kafka.TopicPartition][]Span{}
	}
	var apart []Span
	for _, other := range f.mu.untimed[s.ID] {
		if other.To < s.From || s.To < other.From {
			apart = append(apart, other)
			continue
		}
		s.From = min(s.From, other.From)
		s.To = max(s.To, other.To)
	}
	if len(apart) == untimedMax {
		apart = slices.Delete(apart, 0, 1)
	}
	f.mu.untimed[s.ID] = append(apart, s)
}
