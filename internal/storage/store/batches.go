package store

import (
	"context"
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
)

// Batches visits all batches in the data directory of a stopped node, in offset order within each
// partition. The batch is valid until visit returns. An error from visit ends the iteration.
func Batches(ctx context.Context, fsys vfs.FS, dir string, visit func(id kafka.TopicPartition, b record.Batch) error) error {
	var damage error
	in, err := inspect(fsys, dir, func(p Problem) { damage = fmt.Errorf("%v", p) })
	if err != nil {
		return err
	}
	defer in.close()
	err = in.partitions(func(pl *plan, l *log.Log) error {
		_, err := eachBatch(ctx, l, func(_ kafka.Offset, b record.Batch) error { return visit(pl.id, b) })
		return err
	})
	if err == nil {
		err = damage
	}
	return err
}

// eachBatch visits the batches of a log and returns the end of the last one. visit gets the end of
// the previous batch, too, which is below the batch if compaction left a gap.
func eachBatch(ctx context.Context, l *log.Log, visit func(end kafka.Offset, b record.Batch) error) (end kafka.Offset, err error) {
	var buf []byte
	end = l.LogStart()
	for from, next := end, end; from < l.LogEnd(); from = next {
		if err = ctx.Err(); err != nil {
			return end, err
		}
		if buf, next, err = l.ReadCopy(buf[:0], from, 1<<20, l.LogEnd(), true); err != nil {
			return end, fmt.Errorf("cannot read offset %d: %w", from, err)
		}
		for rest := buf; len(rest) > 0; {
			var b record.Batch
			if b, rest, err = record.Next(rest); err != nil {
				return end, fmt.Errorf("no batch at offset %d: %w", end, err)
			}
			if err = visit(end, b); err != nil {
				return end, err
			}
			end = b.NextOffset()
		}
		if next <= from {
			break
		}
	}
	return end, nil
}
