package store

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// Problem is damage found in a file.
type Problem struct {
	File     string
	Position int64 // position in the file, in bytes
	Detail   string
}

func (p Problem) String() string {
	return fmt.Sprintf("%s at byte %d: %s", p.File, p.Position, p.Detail)
}

// Summary describes what Verify has read.
type Summary struct {
	Clean      bool // the last process shut down cleanly
	WALFiles   int
	WALRecords int64 // number of WAL records that the next start will replay
	Partitions int
	Bytes      int64 // total size of the segments
}

// Verify reads the data directory of a stopped node and reports damage. It changes nothing. Bytes
// after the last checkpoint are checked against the WAL, as the next start would do. walPath is
// needed only for a WAL directory that is not where the node last used it.
//
// It also reports the gaps in the offsets of the topics for which dense returns true, unless their
// log has a record of a compaction. dense may be nil.
func Verify(ctx context.Context, fsys vfs.FS, dir, walPath string, dense func(kafka.TopicID) bool, report func(Problem)) (Summary, error) {
	in, err := inspect(fsys, dir, walPath, report)
	if err != nil {
		return Summary{}, err
	}
	defer in.close()
	in.dense = dense
	err = in.partitions(func(pl *plan, l *log.Log) error {
		in.summary.Partitions++
		in.summary.Bytes += l.Size()
		return l.Verify(ctx, func(c *log.Corruption) { report(Problem{c.File, c.Position, c.Reason}) })
	})
	return in.summary, err
}

// metadataDir is the directory of the controller's WAL.
const metadataDir = "metadata"

// inspection reads the data directory of a stopped node.
type inspection struct {
	fs      vfs.FS
	dir     string
	lock    io.Closer
	report  func(Problem)
	survey  survey
	files   *log.Files
	summary Summary
	dense   func(kafka.TopicID) bool // see Verify; may be nil

	checkpoint *checkpoint
	walDir     string
	wals       map[string]wal.Inspection // by directory
}

// inspect reads the small files and the WAL, and checks the bytes to which the WAL refers.
func inspect(fsys vfs.FS, dir, walPath string, report func(Problem)) (_ *inspection, err error) {
	if _, err := fsys.Stat(path.Join(dir, IdentityName)); err != nil {
		return nil, fmt.Errorf("%s is not a chronik data directory: %w", dir, err)
	}
	in := &inspection{fs: fsys, dir: dir, report: report, wals: map[string]wal.Inspection{}}
	if in.lock, err = fsys.Lock(path.Join(dir, lockName)); err != nil {
		return nil, fmt.Errorf("data directory %s is in use; stop the node first: %w", dir, err)
	}
	defer func() {
		if err != nil {
			in.close()
		}
	}()
	var id Identity
	if b, err := vfs.ReadFile(fsys, path.Join(dir, IdentityName)); err != nil {
		return nil, err
	} else if id, err = decodeIdentity(b); err != nil {
		report(Problem{path.Join(dir, IdentityName), 0, err.Error()})
	}
	c, err := readCheckpoint(fsys, dir)
	if err != nil {
		if errors.As(err, new(*fs.PathError)) && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		report(Problem{path.Join(dir, checkpointName), 0, err.Error()})
		c = &checkpoint{}
	}
	if c.damaged {
		report(Problem{path.Join(dir, checkpointName), 0, oneCopyDamaged})
	}
	if _, err := readBypass(fsys, dir); err != nil {
		report(Problem{path.Join(dir, bypassName), 0, err.Error()})
	}
	in.checkpoint, in.survey = c, newSurvey(c)
	in.files = log.NewFiles(fsys, 64, nil)
	if err := in.surveyWAL(id, walPath); err != nil {
		return nil, err
	}
	in.summary.WALRecords = in.survey.records
	in.summary.Clean = c.clean && in.survey.records == 0
	metadata := path.Join(dir, metadataDir)
	if err := in.wal(metadata, 0, nil); err != nil {
		return nil, err
	}
	in.summary.WALFiles = len(in.wals[in.walDir].Files) + len(in.wals[metadata].Files)
	quiet := in.report
	in.report = func(p Problem) { // the first pass has already reported damage in the WAL itself
		if path.Ext(p.File) != ".wal" {
			quiet(p)
		}
	}
	err = in.wal(in.walDir, c.from, in.checkReference)
	in.report = quiet
	return in, err
}

// surveyWAL finds the store's WAL with the checks of a start, and reads it. Without the right WAL,
// the partitions are inspected up to the checkpoint.
func (in *inspection) surveyWAL(id Identity, walPath string) error {
	l, err := newLayout(in.fs, in.dir, walPath)
	if err != nil {
		return err
	}
	dir, data, err := l.locate(id)
	if err != nil {
		in.report(Problem{File: id.wal.dir, Detail: err.Error()})
		return nil
	}
	if walPath != "" && dir != l.wanted {
		return fmt.Errorf("the WAL of %s is in %s, not in %s", in.dir, dir, walPath)
	}
	in.walDir = dir
	needed := !in.checkpoint.clean && in.checkpoint.from > 1
	if needed && absent(in.fs, dir, nil) != nil {
		in.report(Problem{File: dir, Detail: "the WAL directory is missing, and the node did not stop cleanly. " + l.ifLost()})
	}
	if err := in.wal(dir, in.checkpoint.from, in.survey.add); err != nil {
		return err
	}
	if err := l.checkEnd(dir, max(in.wals[dir].Next, in.checkpoint.from), data); err != nil {
		in.report(Problem{File: dir, Detail: err.Error()})
	}
	return nil
}

// wal reads one of the two write-ahead logs from an LSN on. It reports damage instead of returning
// it. After a clean shutdown no record is needed, so all existing records are read.
func (in *inspection) wal(dir string, from wal.LSN, fn func(wal.Record) error) error {
	if _, err := in.fs.Stat(dir); dir == "" || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if fn != nil {
		if err := in.checkpoint.replayCarried(fn); err != nil {
			return err
		}
	}
	start := from
	if in.checkpoint.clean {
		start = 0
	}
	found, err := wal.Inspect(in.fs, dir, start, func(rec wal.Record) error {
		if rec.LSN < from || fn == nil {
			return nil
		}
		return fn(rec)
	})
	in.wals[dir] = found
	if damage, ok := errors.AsType[*wal.CorruptionError](err); ok {
		in.report(Problem{damage.File, damage.Offset, damage.Detail})
		return nil
	}
	return err
}

// checkReference checks the bytes to which a WAL record refers, in their segment.
func (in *inspection) checkReference(rec wal.Record) error {
	op, _, err := decodeOperation(rec)
	if err != nil || !rec.ByReference {
		return err
	}
	pl := in.survey.plans[op.id]
	if pl == nil || pl.deleted || rec.LSN < pl.created || op.generation != pl.generation || op.end <= pl.synced.EndOffset {
		return nil
	}
	if !in.survey.confirmed(pl, rec.LSN) {
		return nil
	}
	name := path.Join(in.dir, partitionsDir, op.id.String(), fmt.Sprintf("%020d.log", int64(op.segment)))
	f, err := in.fs.Open(name)
	if err != nil {
		in.report(Problem{name, op.position, fmt.Sprintf("cannot read %d bytes of WAL record %d: %v", op.length, rec.LSN, err)})
		return nil
	}
	defer f.Close()
	b := make([]byte, op.length)
	if n, _ := f.ReadAt(b, op.position); n < len(b) || crc32c.Sum(b) != op.crc {
		in.report(Problem{name, op.position, fmt.Sprintf("wrong CRC of %d bytes of WAL record %d (offset %d)", op.length, rec.LSN, op.first)})
	}
	return nil
}

// partitions opens each partition's log at its last synced state.
func (in *inspection) partitions(visit func(*plan, *log.Log) error) error {
	ids := make([]*plan, 0, len(in.survey.plans))
	for id, pl := range in.survey.plans {
		if !pl.deleted {
			pl.id = id
			ids = append(ids, pl)
		}
	}
	slices.SortFunc(ids, func(a, b *plan) int { return a.id.Compare(b.id) })
	for _, pl := range ids {
		o := log.Options{
			FS: in.fs, Dir: path.Join(in.dir, partitionsDir, pl.id.String()), Partition: pl.id, Files: in.files,
			Checkpoint: &pl.synced, ReadOnly: true, Unclean: !in.summary.Clean,
		}
		if in.dense != nil && in.dense(pl.id.Topic) {
			o.Config.Gaps = log.GapsAreHoles
		}
		l, err := log.Open(o)
		if damage, ok := errors.AsType[*log.Corruption](err); ok {
			in.report(Problem{damage.File, damage.Position, damage.Reason})
			continue
		}
		if err != nil {
			return err
		}
		err = visit(pl, l)
		_ = l.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

func (in *inspection) close() {
	if in.files != nil {
		_ = in.files.Close()
	}
	_ = in.lock.Close()
}

// Dump writes the contents of the data directory of a stopped node as text: identity, WAL
// operations since the checkpoint, and each partition's state with its batches up to the synced
// end. It changes nothing. walPath is as for Verify.
func Dump(ctx context.Context, fsys vfs.FS, dir, walPath string, out io.Writer) error {
	w := bufio.NewWriter(out)
	in, err := inspect(fsys, dir, walPath, func(p Problem) { fmt.Fprintln(w, "problem:", p) })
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
	if id, err := readIdentity(in.fs, in.dir); err == nil {
		fmt.Fprintf(w, "node %d, directory %x, cluster %q\n", id.NodeID, id.Directory, id.ClusterID)
	}
	c := in.checkpoint
	fmt.Fprintf(w, "checkpoint: replay from WAL record %d, clean %v, %d partitions\n", c.from, c.clean, len(c.partitions))
	return in.wal(in.walDir, c.from, func(rec wal.Record) error {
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
	in, err := inspect(fsys, dir, "", func(p Problem) { damage = fmt.Errorf("%v", p) })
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
		for b, err := range record.Batches(buf) {
			if err != nil {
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
