package store

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"path"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// Dump writes the contents of the data directory of a stopped node as text: identity, WAL
// operations since the checkpoint, and each partition's state with its batches up to the synced
// end. It changes nothing.
func Dump(ctx context.Context, fsys vfs.FS, dir string, out io.Writer) error {
	w := bufio.NewWriter(out)
	in, err := inspect(fsys, dir, func(p Problem) { fmt.Fprintln(w, "problem:", p) })
	if err != nil {
		return err
	}
	defer in.close()
	if err := in.dumpNode(w); err != nil {
		return err
	}
	err = in.partitions(func(pl *plan, l *log.Log) error {
		c := pl.synced
		fmt.Fprintf(w, "partition %s: log start %d, synced end %d (segment %d, byte %d), generation %d, leader epochs %v%s\n",
			pl.id, c.LogStart, c.EndOffset, c.Segment, c.Position, c.Generation, l.Epochs(), compactedTo(l))
		return dumpBatches(ctx, w, l)
	})
	if err != nil {
		return err
	}
	return w.Flush()
}

// compactedTo describes the compacted range of a log; "" if there is none.
func compactedTo(l *log.Log) string {
	if l.FirstDirty() <= l.LogStart() {
		return ""
	}
	return fmt.Sprintf(", compacted up to offset %d, deletions removed below offset %d", l.FirstDirty(), l.DeletesRemovedBelow())
}

func (in *inspection) dumpNode(w io.Writer) error {
	if b, err := vfs.ReadFile(in.fs, path.Join(in.dir, IdentityName)); err == nil {
		if id, err := decodeIdentity(b); err == nil {
			fmt.Fprintf(w, "node %d, directory %x, cluster %q\n", id.NodeID, id.Directory, id.ClusterID)
		}
	}
	c := in.checkpoint
	fmt.Fprintf(w, "checkpoint: replay from WAL record %d, clean %v, %d partitions\n", c.from, c.clean, len(c.partitions))
	return in.wal(walDir, c.from, func(rec wal.Record) error {
		op, _, err := decodeOperation(rec)
		if err != nil {
			return err
		}
		fmt.Fprintf(w, "wal %d: %s\n", rec.LSN, op.describe(rec.ByReference))
		return nil
	})
}

func (o *operation) describe(byReference bool) string {
	s := fmt.Sprintf("%s %s", opNames[o.kind], o.id)
	switch o.kind {
	case opAppend, opAppendCompacted:
		where := "inline"
		if byReference {
			where = "by reference"
		}
		if o.kind == opAppendCompacted {
			where += fmt.Sprintf(", leader epochs %v", o.epochs)
		}
		return fmt.Sprintf("%s offsets %d-%d generation %d, %d bytes %s, segment %d byte %d, crc %08x",
			s, o.first, o.end-1, o.generation, o.length, where, o.segment, o.position, o.crc)
	case opTruncate, opReset:
		return fmt.Sprintf("%s to offset %d, generation %d", s, o.offset, o.generation)
	case opEpoch:
		return fmt.Sprintf("%s epoch %d at offset %d, generation %d", s, o.epoch, o.offset, o.generation)
	case opLogStart:
		return fmt.Sprintf("%s to offset %d", s, o.base.LogStart)
	}
	return s
}

func horizonOf(b record.Batch) string {
	if h, ok := b.DeleteHorizon(); ok {
		return fmt.Sprintf(", delete horizon %d", h)
	}
	return ""
}

func dumpBatches(ctx context.Context, w io.Writer, l *log.Log) error {
	gap := func(from, to kafka.Offset) {
		if from < to {
			fmt.Fprintf(w, "  gap: nothing is left of offsets %d-%d\n", from, to-1)
		}
	}
	end, err := eachBatch(ctx, l, func(end kafka.Offset, b record.Batch) error {
		gap(end, b.BaseOffset())
		fmt.Fprintf(w, "  offsets %d-%d epoch %d %d bytes, %d records, codec %s, max timestamp %d, "+
			"producer %d/%d sequence %d, transactional %v, control %v, crc ok %v%s\n",
			b.BaseOffset(), b.LastOffset(), b.LeaderEpoch(), b.Size(), b.Count(), b.Codec(), b.MaxTimestamp(), b.ProducerID(),
			b.ProducerEpoch(), b.BaseSequence(), b.Transactional(), b.Control(), b.VerifyCRC(), horizonOf(b))
		return nil
	})
	if err != nil && ctx.Err() == nil {
		fmt.Fprintf(w, "  problem: %v\n", err)
		return nil
	}
	gap(end, l.LogEnd())
	return err
}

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
