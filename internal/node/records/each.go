package records

import (
	"context"
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/api"
)

// Each calls visit for the records that a range has now, one partition after the other, until visit
// returns false. A record is valid during the call. Each fails if it cannot deliver all records; it
// waits for elections first.
func (r *Reader) Each(ctx context.Context, g *Range, visit func(partition int32, v *record.View) bool) error {
	parts, err := r.resolve(ctx, g, true)
	if err != nil {
		return err
	}
	for _, p := range parts {
		if p.err != nil {
			return fmt.Errorf("partition %d: %w", p.Partition, p.err)
		}
	}
	r.patience = lasting
	s, more := &scanner{Reader: r}, true
	for _, p := range parts {
		// Records that retention deletes before the first one is read are skipped. Later deletions
		// would leave a hole, and are an error.
		begun := false
		err := s.forward(ctx, p, func(v *record.View) bool {
			if !begun {
				begun, p.deleted = true, 0
			}
			more = p.deleted == 0 && visit(p.Partition, v)
			return more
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

// Describe returns the JSON form of a record.
func (r *Reader) Describe(ctx context.Context, partition int32, v *record.View) api.Record {
	out, _ := r.describe(ctx, partition, v)
	return out
}

// AbsentError says why a partition has no record at an offset.
type AbsentError struct{ reason string }

func (e *AbsentError) Error() string { return e.reason }

// One calls visit with the record at an offset. If there is none, the error is an *AbsentError.
func (r *Reader) One(ctx context.Context, partition int32, offset kafka.Offset, visit func(*record.View)) error {
	g := &Range{Since: NoTime, Until: NoTime, Spans: []Span{{partition, offset, offset + 1}}}
	parts, err := r.resolve(ctx, g, true)
	if err != nil {
		return err
	}
	p, found := parts[0], false
	if p.err == nil {
		p.err = (&scanner{Reader: r}).forward(ctx, p, func(v *record.View) bool {
			visit(v)
			found = true
			return true
		})
	}
	why := "it was compacted, is a transaction marker, or belongs to an aborted transaction"
	switch {
	case p.err != nil:
		return fmt.Errorf("partition %d: %w", partition, p.err)
	case found:
		return nil
	case offset < p.start:
		why = fmt.Sprintf("it was deleted; the partition starts at offset %d", p.start)
	case offset >= p.end && r.Uncommitted:
		why = fmt.Sprintf("the partition ends before offset %d", p.end)
	case offset >= p.end:
		why = fmt.Sprintf("the committed records end before offset %d", p.end)
	case r.Uncommitted:
		why = "it was compacted, or is a transaction marker"
	}
	return &AbsentError{fmt.Sprintf("%s-%d has no record at offset %d: %s", r.topic.Name, partition, offset, why)}
}
