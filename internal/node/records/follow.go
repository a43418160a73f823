package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/node/http/api"
)

const (
	eventBytes = 256 << 10        // maximum size of the records in an event, unless one record is larger
	warnAfter  = 5 * time.Second  // longer than an election
	quietMax   = 15 * time.Second // proxies close connections that stay silent
)

// Follow sends the records of an endless range as they are committed, until ctx ends, send fails or
// an error is fatal. send gets each event with the cursor that continues after it. The first event,
// and one after each quiet period, is empty. If rate is above 0, about as many offsets are read in
// a second, and older ones are skipped.
//
// Follow asks the leaders for the ends of their partitions, less often while nothing arrives.
// Unlike a long-polling Fetch, this holds no state on other nodes, and a failover needs no special
// handling.
func (r *Reader) Follow(
	ctx context.Context, g *Range, rate int64, send func(e *api.RecordsEvent, cursor string) error,
) error {
	f := &follower{scanner: scanner{Reader: r}, g: g, rate: rate, send: send, health: map[int32]*health{}}
	for idle := 0; ; idle++ {
		offsets, err := f.round(ctx)
		if err != nil {
			return err
		}
		pause := pace.Backoff(retryMin, retryMax, min(idle, 8))
		if offsets > 0 {
			if idle, pause = -1, 0; rate > 0 {
				// The pause is at most a second, because a round reads at most rate offsets.
				pause = time.Duration(float64(offsets) / float64(rate) * float64(time.Second))
			}
		}
		if pause > 0 && !clock.Sleep(ctx, r.o.Clock, pause) {
			return ctx.Err()
		}
	}
}

type follower struct {
	scanner
	g      *Range
	rate   int64
	send   func(*api.RecordsEvent, string) error
	event  api.RecordsEvent // the event being built; not sent yet
	bytes  int              // size of the event's records
	sentAt time.Time
	health map[int32]*health
}

// health is what a live stream of records remembers about a partition that it cannot read.
type health struct {
	end     kafka.Offset // the last end offset that was seen
	failing time.Time    // when the partition began to fail; zero if it responds
	warned  bool
}

// round fetches once from each partition that has new records, and returns the number of offsets by
// which the partitions have advanced.
func (f *follower) round(ctx context.Context) (offsets int64, err error) {
	parts, err := f.resolve(ctx, f.g, false)
	if err == nil && f.sentAt.IsZero() {
		err = f.flush()
	}
	if err != nil {
		return 0, err
	}
	f.patience = patience{}  // do not retry: the next round will, and the other partitions need not wait
	f.registry.attempt = nil // the new records may have new schemas
	f.skip(parts)
	for _, p := range parts {
		if from := p.from; p.err == nil && p.from < p.to {
			if err := f.read(ctx, p); err != nil {
				return 0, err
			}
			offsets += int64(p.from - from)
		}
		if ctx.Err() != nil {
			return 0, ctx.Err()
		}
		if fatal(p.err) {
			return 0, p.err
		}
		if errors.Is(p.err, kafka.ErrMessageTooLarge) { // each further round would decompress it again
			return 0, cmp.Or(f.flush(), fmt.Errorf("partition %d: %w", p.Partition, p.err))
		}
		f.watch(p)
	}
	if !f.event.Empty() || f.o.Clock.Now().Sub(f.sentAt) >= quietMax {
		err = f.flush()
	}
	return offsets, err
}

// skip drops all but the newest unread offsets of the partitions, if there are more than the rate
// allows.
func (f *follower) skip(parts []*part) {
	if f.rate == 0 {
		return
	}
	waiting := slices.DeleteFunc(slices.Clone(parts), func(p *part) bool { return p.err != nil || p.from >= p.to })
	slices.SortStableFunc(waiting, func(a, b *part) int { return cmp.Compare(a.to-a.from, b.to-b.from) })
	left := kafka.Offset(f.rate)
	// Divide the rate limit among the partitions. Those with few new records come first, and leave
	// the rest of their share to busy ones.
	for i, p := range waiting {
		keep := min(p.to-p.from, left/kafka.Offset(len(waiting)-i))
		f.event.Skipped += int64(p.to - p.from - keep)
		p.from, p.From, left = p.to-keep, p.to-keep, left-keep
	}
}

// read fetches once from a partition and adds the records to the stream. It returns only errors of
// send; others are stored in p.err.
func (f *follower) read(ctx context.Context, p *part) (err error) {
	defer f.Release()
	p.err = f.copying(ctx, func(mayCopy visitor) error {
		_, failed := f.step(ctx, p, fetchMax, func(v *record.View) bool {
			if !mayCopy(v) {
				return false
			}
			one, size, ok := f.describe(ctx, p.Partition, v)
			if !ok {
				return false
			}
			one.TransactionState = f.state
			f.event.Records, p.From = append(f.event.Records, one), v.Offset+1
			if f.bytes += size; f.bytes >= eventBytes {
				err = f.flush()
				f.Release()
			}
			return err == nil
		})
		return failed
	})
	p.From = p.from
	return err
}

// watch tracks whether a partition can be read, and adds any warnings to the stream's next event.
func (f *follower) watch(p *part) {
	h := f.health[p.Partition]
	if h == nil {
		h = new(health)
		f.health[p.Partition] = h
	}
	warn := func(format string, args ...any) {
		f.event.Warnings = append(f.event.Warnings, fmt.Sprintf("partition %d: ", p.Partition)+fmt.Sprintf(format, args...))
	}
	if p.deleted > 0 {
		warn("%d offsets were deleted before they were read", p.deleted)
	}
	if p.estimated {
		warn("it was unavailable when the stream began, so it starts by its records' timestamps")
	}
	if p.end >= 0 {
		if p.end < h.end && p.end < p.From {
			warn("the end has moved back from offset %d to %d, as after an unclean election", h.end, p.end)
			p.From = p.end
		}
		h.end = p.end
	}
	switch now := f.o.Clock.Now(); {
	case p.err == nil:
		if h.warned {
			warn("%s", api.StreamResumed)
		}
		h.failing, h.warned = time.Time{}, false
	case h.failing.IsZero():
		h.failing = now
	case !h.warned && now.Sub(h.failing) >= warnAfter:
		h.warned = true
		warn("%v; %s", p.err, api.StreamWaits)
	}
}

func (f *follower) flush() error {
	err := f.send(&f.event, f.g.Cursor(f.topic.ID))
	f.event, f.bytes, f.sentAt = api.RecordsEvent{}, 0, f.o.Clock.Now()
	return err
}
