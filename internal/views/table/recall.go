package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/views/table/registry"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// Below compat.ExactColumns, a column does not note which field it holds. Suppose that the column
// event has the record Paid of a union, and that the first value after the upgrade has a version in
// which Cancelled comes first. Nothing in the table tells which of the two owns the column. So the
// leaders look once at the schemas of the last records that are in the table already, and the
// columns note the fields of those.

// recallRecords is the number of records that a leader looks at in each partition.
const recallRecords = 100

// recall returns the columns with notes on the fields that they hold at present.
func (c *coordinator) recall(ctx context.Context, open map[lane][]span, q request) (*schema.Schema, error) {
	q.Recall = true
	answers := c.askAll(ctx, open, q)
	present := schema.Shape{Exact: true, Rewrites: q.Rewrites}
	var problem string
	answered := false
	for _, l := range slices.SortedFunc(maps.Keys(answers), lane.compare) {
		a := answers[l]
		if a.Misses != nil {
			present.Merge(a.Misses)
		}
		for _, p := range a.Partitions {
			problem = cmp.Or(problem, p.Error)
			answered = answered || p.Error == ""
		}
	}
	if !answered { // a single offline partition must not stop the table
		return nil, fmt.Errorf("read the schemas of the table's last rows: %s", problem)
	}
	return q.Schema.Evolve(&present), nil
}

// recallSplits is recall for a table that an older release may have split, when a schema promoted
// an integer. Its columns do not tell that from a union, and its next record may be days away.
func (c *coordinator) recallSplits(ctx context.Context, open map[lane][]span, q request) *schema.Schema {
	if !q.Rewrites || c.recalled {
		return q.Schema
	}
	if len(q.Schema.Splits(nil)) == 0 {
		c.recalled = true
		return q.Schema
	}
	columns, err := c.recall(ctx, open, q)
	if err != nil { // the next cycle tries again
		return q.Schema
	}
	c.recalled = columns == q.Schema // otherwise, once these are committed
	return columns
}

// recall answers with the schemas of the records before the given offsets, the latest first.
func (s *Service) recall(ctx context.Context, q *request) (*answer, error) {
	id, err := parseTopic(q.Topic)
	if err != nil {
		return nil, err
	}
	format, err := q.format(s.decoders)
	if err != nil {
		return nil, err
	}
	reads, cancel := context.WithTimeout(ctx, readMax)
	defer cancel()
	a := &answer{Partitions: slices.Clone(q.Partitions), Misses: new(schema.Shape)}
	var decoders []typed.Decoder
	latest := map[typed.Decoder]int64{} // the timestamp of each one's last record
	for i, p := range q.Partitions {
		at := kafka.TopicPartition{Topic: id, Partition: p.Partition}
		err := s.readBefore(reads, at, p.From, func(r *record.Record) error {
			d, err := s.decoderOf(ctx, format.Source, r)
			if d != nil {
				decoders = append(slices.DeleteFunc(decoders, func(o typed.Decoder) bool { return o == d }), d)
				latest[d] = max(latest[d], r.Timestamp)
			}
			return err
		})
		if err != nil {
			a.Partitions[i].Error = err.Error()
		}
	}
	slices.SortStableFunc(decoders, func(a, b typed.Decoder) int { return cmp.Compare(latest[a], latest[b]) })
	for _, d := range slices.Backward(decoders) {
		a.Misses.Schemas = append(a.Misses.Schemas, d.Columns())
	}
	return a, nil
}

// readBefore calls each for the last records before an offset. Records that cannot be read count as
// expired: they are in the table, and must not stop it.
func (s *Service) readBefore(ctx context.Context, at kafka.TopicPartition, end kafka.Offset,
	each func(*record.Record) error) error {
	start, stable, _, err := s.o.Log.Bounds(at)
	if err != nil {
		return err
	}
	end = min(end, stable)
	var failed error
	for from := max(start, end-recallRecords); from < end && ctx.Err() == nil; {
		next, err := s.o.Log.Read(ctx, at, from, readBytes, func(r *record.Record) error {
			if r.Offset < end {
				failed = each(r)
			}
			return failed
		})
		if err != nil || next <= from {
			break
		}
		from = next
	}
	return failed
}

// decoderOf returns the decoder of an Avro or Protobuf value, and nil for other values.
func (s *Service) decoderOf(ctx context.Context, source typed.Source, r *record.Record) (typed.Decoder, error) {
	found, err := source.Find(r)
	if missing := (*registry.MissingError)(nil); errors.As(err, &missing) {
		ctx, cancel := context.WithTimeout(ctx, loadMax)
		defer cancel()
		if err := s.decoders.Load(ctx, missing.ID); err != nil {
			return nil, fmt.Errorf("schema %v of offset %d: %w", missing.ID, r.Offset, err)
		}
		found, err = source.Find(r)
	}
	if errors.Is(err, typed.ErrNoSchema) {
		return nil, nil
	}
	return found.Decoder, err
}
