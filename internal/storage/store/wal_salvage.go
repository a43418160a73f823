package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// ResetWAL replays a WAL with gaps, in which any operation may have been.
//
// Suppose that a bad sector has the append of offsets 100 to 109, and the next intact one begins at
// 110. If the segment has those ten records, nothing is lost. Otherwise they are marked as damaged,
// so that another replica can supply them, and the log continues at 110. If no append follows, the
// log ends at 100, because nothing shows that there were more.
//
// A log that was ever truncated takes no append after a gap. A power loss may have brought back its
// old records 100 to 109, and its leader finds those only while they are at the log's end.

// salvageAll replaces the partitions of a checkpoint by their states after the replay of records,
// and lists them in the file "bypass". broken says that the real checkpoint is lost.
func (l layout) salvageAll(ctx context.Context, c *checkpoint, records []wal.Record, broken, member bool) error {
	r := &recovery{s: &Store{o: Options{Logger: slog.New(slog.DiscardHandler)}}, survey: newSurvey(c)}
	logged := map[kafka.TopicPartition][]wal.Record{}
	add := func(rec wal.Record) error {
		op, _, err := decodeOperation(rec)
		if err != nil {
			return err
		}
		if pl := r.plans[op.id]; op.kind == opAppend && (pl == nil || pl.deleted) { // its creation is lost
			r.plans[op.id] = &plan{partitionState: newState(wal.LSN(op.generation)), generation: op.generation}
		}
		logged[op.id] = append(logged[op.id], rec)
		return r.add(rec)
	}
	if err := c.replayCarried(add); err != nil {
		return err
	}
	for _, rec := range records {
		if err := add(rec); err != nil {
			return err
		}
	}
	names, err := l.fs.ReadDir(path.Join(l.data, partitionsDir))
	if err != nil {
		return err
	}
	for _, name := range names { // only the metadata can tell whether these were deleted
		if id, ok := parsePartitionDir(name); ok && (r.plans[id] == nil || r.plans[id].deleted) {
			r.plans[id] = &plan{partitionState: newState(c.from)}
		}
	}

	files := log.NewFiles(l.fs, 64, nil)
	defer files.Close()
	c.partitions = nil
	unsynced := generations{}
	for id, pl := range r.plans {
		if pl.deleted {
			continue
		}
		unsynced[id] = noGeneration
		dir := path.Join(l.data, partitionsDir, id.String())
		if pl.last.Generation > pl.generation {
			if !slices.Contains(names, id.String()) {
				continue
			}
			return fmt.Errorf("the WAL has lost a truncation of %s, so its files may mix old and new records: "+
				"move that directory aside, and repeat the command", dir)
		}
		if broken && pl.truncated() {
			logged[id] = nil // the files may be newer than the truncation
		}
		o := log.Options{FS: l.fs, Dir: dir, Partition: id, Files: files, Unclean: true}
		pl.log, err = pl.openRemains(o, broken, member)
		if errors.As(err, new(*log.Corruption)) {
			return fmt.Errorf("%w. To give up its files, move %s aside, and repeat the command", err, dir)
		} else if err != nil {
			return err
		}
		if err := errors.Join(r.salvage(pl, logged[id]), pl.log.Close(), ctx.Err()); err != nil {
			return err
		}
		pl.log = nil
		c.partitions = append(c.partitions, checkpointEntry{id, pl.partitionState})
	}
	return l.noteLoss(unsynced)
}

// noteLoss tells the next start that the logs may lack records; see Store.Unsynced and
// Store.WALWasReset.
func (l layout) noteLoss(unsynced generations) error {
	if err := vfs.ReplaceFile(l.fs, path.Join(l.data, walResetName), nil); err != nil {
		return err
	}
	return vfs.ReplaceFile(l.fs, path.Join(l.data, bypassName), unsynced.encode())
}

// openRemains opens a log at its synced state, or at the end of its files if that state is lost or
// outdated. The second way keeps the gaps of compacted ranges, which only the WAL describes. But it
// also continues after a hole, before which a member of a cluster may have truncated records.
func (pl *plan) openRemains(o log.Options, broken, member bool) (*log.Log, error) {
	if broken {
		return log.Open(o)
	}
	if !pl.appends && !pl.truncated() {
		l, err := log.Open(o)
		switch {
		case errors.As(err, new(*log.Corruption)): // it has a hole, at which the replay ends
		case err != nil, !member, l.LogStart() > pl.synced.LogStart: // in the last case, a deletion is lost
			return l, err
		default:
			_ = l.Close() // it has written nothing
		}
	}
	o.Checkpoint = &pl.synced
	return log.Open(o)
}

// salvage replays a partition's records, and then sets its synced state.
func (r *recovery) salvage(pl *plan, logged []wal.Record) error {
	l := pl.log
	if l.LogEnd() < pl.synced.EndOffset {
		return nil // if synced records are missing, the start reports them as damage
	}
	for _, rec := range logged {
		if err := r.salvageRecord(pl, rec); err != nil && !errors.Is(err, log.ErrNotAtEnd) {
			return err
		}
	}
	if err := pl.continueInFiles(); err != nil {
		return err
	}
	if err := l.FinishRecovery(); err != nil {
		return err
	}
	synced, err := l.Sync()
	if err != nil {
		return err
	}
	synced.LogStart = max(l.LogStart(), pl.synced.LogStart)
	synced.Generation = max(pl.synced.Generation, pl.generation)
	pl.synced = synced
	if l.Epoch().Epoch > pl.epoch.Epoch {
		pl.epoch = l.Epoch()
	}
	return nil
}

// salvageRecord applies a record that need not continue the log at its end.
func (r *recovery) salvageRecord(pl *plan, rec wal.Record) error {
	op, batches, _ := decodeOperation(rec) // it was decoded before
	if pl.ended || rec.LSN < pl.created || !pl.needs(&op) {
		return nil
	}
	if op.first > pl.log.LogEnd() {
		if pl.ended = pl.generation != uint64(pl.created); pl.ended { // it was truncated once
			return nil
		}
		if err := pl.continueInFiles(); err != nil {
			return err
		}
		if err := pl.log.ReplayGap(op.segment, op.position, op.first); err != nil {
			return err
		}
	}
	for b, err := range record.Batches(batches) { // the files may end in the middle of the append
		if err == nil && b.BaseOffset() < pl.log.LogEnd() {
			batches = batches[len(b):]
			op.position += int64(len(b))
		}
	}
	return r.applyOperation(pl, rec, &op, batches)
}

// truncated reports whether the WAL has a truncation after the synced state.
func (pl *plan) truncated() bool { return pl.synced.Generation < pl.generation }

// continueInFiles adds the batches that follow in the segments, unless a power loss may have
// brought them back after a truncation.
func (pl *plan) continueInFiles() (err error) {
	if !pl.truncated() {
		_, _, err = pl.log.ReplayUnlogged(log.AnyEpoch, false)
	}
	return err
}
