package records

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/records/export"
	"chronik/internal/node/records/stretch"
)

// Each calls visit for the records that a range has now, one partition after the other, until visit
// returns false. A record is valid during the call. Each fails if it cannot deliver all records; it
// waits for elections first.
func (r *Reader) Each(ctx context.Context, g *Range, visit func(partition int32, v *record.View) bool) error {
	// Compare Until with the records. The offset that a leader lists for it can be too early: it
	// may be a transaction marker, which is newer than the records around it.
	untimed := *g
	untimed.Until = NoTime
	parts, err := r.resolve(ctx, &untimed, true)
	if err != nil {
		return err
	}
	g.Since = untimed.Since // it may only have placed the spans that start AtEnd
	for _, p := range parts {
		if p.err != nil {
			return fmt.Errorf("partition %d: %w", p.Partition, p.err)
		}
	}
	r.patience = lasting
	defer r.Release()
	s, more := &scanner{Reader: r}, true
	times := r.timesOf(g)
	for _, p := range parts {
		// Records that retention deletes before the first one is read are skipped. Later deletions
		// would leave a hole, and are an error.
		begun := false
		err := r.copying(ctx, func(mayCopy visitor) error {
			more = true // visit may have ended the last scan only to wait for the turn
			return s.forwardWithin(ctx, p, times, func(v *record.View) bool {
				if !mayCopy(v) {
					return false
				}
				if !begun {
					begun, p.deleted = true, 0
				}
				more = p.deleted == 0 && visit(p.Partition, v)
				r.Release()
				return more
			})
		})
		if err == nil && begun && p.deleted > 0 {
			err = kafka.ErrOffsetOutOfRange.With("the offsets below %d were deleted while they were read", p.start)
		}
		if err != nil {
			return fmt.Errorf("partition %d: %w", p.Partition, err)
		}
		if !more {
			break
		}
	}
	return nil
}

func (r *Reader) timesOf(g *Range) export.Times {
	times := export.AllTimes
	times.ToEnd = r.ToEnd
	if g.Since != NoTime {
		times.Since = g.Since
	}
	if g.Until != NoTime {
		times.Until = g.Until
	}
	return times
}

// forwardWithin is like forward, but visits only the records of a time range. It reads the
// stretches that the leader chooses. If the leader gives no aid, it stops as [export.Times]
// describes.
func (s *scanner) forwardWithin(ctx context.Context, p *part, times export.Times, visit visitor) error {
	ended := false
	within := func(v *record.View) bool {
		ended = times.Has(v.Timestamp) && !visit(v)
		return !ended
	}
	end := p.to
	defer func() { p.to = end }()
	for aided := times.Until != math.MaxInt64; aided && p.from < end; {
		a, err := s.stretches(ctx, p, end, times)
		if err != nil {
			return err
		}
		for _, chosen := range a.Stretches {
			p.from, p.to = chosen.From, chosen.To
			if err := s.forward(ctx, p, within); err != nil || ended {
				return err
			}
		}
		p.from, aided = a.Next, !a.Unaided
		if a.Damaged {
			s.damaged = append(s.damaged, p)
			return nil
		}
	}
	p.to = end
	var past export.Run
	return s.forward(ctx, p, func(v *record.View) bool {
		if past.Ends(times, v.Timestamp) {
			s.stopped = append(s.stopped, p)
			return false
		}
		return within(v)
	})
}

// stretches asks the leader about the offsets from p.from to end. The answer covers some of them,
// or is Unaided or Damaged.
func (r *Reader) stretches(
	ctx context.Context, p *part, end kafka.Offset, times export.Times,
) (a stretch.Answer, err error) {
	q := []stretch.Question{{Topic: r.topic.Name, Partition: p.Partition, From: p.from, To: end, Times: times}}
	err = r.retry(ctx, func() error {
		node := r.topic.Leader(p.Partition)
		call := func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) { return r.call(ctx, node, req) }
		a = stretch.Ask(ctx, call, q)[0]
		if refusal, ok := errors.AsType[*kerr.Error](a.Err); ok {
			return answered(node, refusal.Code)
		}
		if a.Err == nil && a.Next == p.from && !a.Unaided && !a.Damaged {
			return errBucket
		}
		return a.Err
	})
	return a, err
}
