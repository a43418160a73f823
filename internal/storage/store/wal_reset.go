package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// ErrWALNeeded is returned by ResetWAL if records may be lost, and that was not accepted.
var ErrWALNeeded = errors.New("the node is not known to have stopped cleanly, so its WAL may have had acknowledged records that its segments lack")

// ResetWAL gives a stopped node whose WAL or checkpoint is lost or damaged an empty WAL in its data
// directory. It reports whether the node had stopped cleanly, in which case nothing is lost.
// Otherwise it needs acceptLoss, and each log ends at the last batch that its files and the intact
// records of the WAL reach without a gap. That is safe only on a single node: a cluster would still
// count these replicas as complete. An interrupted call can be repeated.
func ResetWAL(ctx context.Context, fsys vfs.FS, dir string, acceptLoss bool) (clean bool, err error) {
	lock, err := fsys.Lock(path.Join(dir, lockName))
	if err != nil {
		return false, err
	}
	defer lock.Close()
	l, err := newLayout(fsys, dir, "")
	if err != nil {
		return false, err
	}
	id, err := readIdentity(fsys, dir)
	if err != nil {
		return false, err
	}
	separate := id.wal.dir != "" // otherwise only the WAL itself could prove a clean stop
	c, err := readCheckpoint(fsys, dir)
	broken := errors.Is(err, errDamaged)
	if broken {
		c = &checkpoint{from: 1}
	} else if err != nil {
		return false, err
	}
	records, err := l.remains(id, c.from, broken)
	if err != nil {
		return false, err
	}
	m, err := l.mark(dir)
	if err != nil {
		return false, err
	}
	clean = separate && c.clean && m.stopped && m.end == c.from
	if !clean && !acceptLoss {
		return false, ErrWALNeeded
	}
	if !clean {
		if err := l.salvageAll(ctx, c, records); err != nil {
			return false, err
		}
	}
	// Even with wal.dir, an unfinished move may have left files.
	if err := wal.Remove(fsys, l.inside); err != nil {
		return false, err
	}
	if !clean {
		if err := l.beginAt(ctx, c, max(c.from, m.end)+1); err != nil {
			return false, err
		}
	}
	if !separate {
		return false, nil
	}
	id.wal = walPlace{former: walDir} // the next start removes the mark
	return clean, writeIdentity(fsys, dir, id)
}

// remains returns the intact records that the node's WAL still has. It refuses a WAL that a start
// can use, unless the checkpoint is broken.
func (l layout) remains(id Identity, from wal.LSN, broken bool) ([]wal.Record, error) {
	dir, lost := l.find(id)
	if lost != nil {
		// If the owner file is damaged, equal stamps still prove whose WAL this is.
		_, damaged := l.owner(id.wal.dir)
		data, _ := l.mark(l.data)
		other, _ := l.mark(id.wal.dir)
		if damaged == nil || data.stamp == 0 || data.stamp != other.stamp {
			return nil, nil
		}
		return wal.Salvage(l.fs, id.wal.dir, from)
	}
	in, err := wal.Inspect(l.fs, dir, from, nil)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case broken, in.Lost, in.Next == 1, errors.As(err, new(*wal.CorruptionError)):
		return wal.Salvage(l.fs, dir, from)
	}
	return nil, cmp.Or(err, fmt.Errorf("%s still has a WAL of this node: "+
		"if the node refuses to start with it, move all its files away first", dir))
}

// beginAt writes a WAL that begins at from, and a checkpoint with the partitions of c.
func (l layout) beginAt(ctx context.Context, c *checkpoint, from wal.LSN) error {
	w, err := wal.Open(wal.Options{FS: l.fs, Dir: l.inside, Clean: from})
	if err != nil {
		return err
	}
	// The next start must see an unclean stop, for which the WAL needs a record.
	_, err = w.Append(ctx, noOperation.encode(nil))
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}
	rebuilt := checkpoint{from: from, partitions: c.partitions, held: c.held}
	return rebuilt.write(l.fs, l.data)
}

// salvageAll salvages the partitions of a checkpoint, and adds those that were created after it.
func (l layout) salvageAll(ctx context.Context, c *checkpoint, records []wal.Record) error {
	logged := map[kafka.TopicPartition][]wal.Record{}
	for _, rec := range records {
		switch op, _, err := decodeOperation(rec); {
		case err != nil:
			return err
		case op.kind == opAppend && !rec.ByReference:
			logged[op.id] = append(logged[op.id], rec)
		case op.kind == opTruncate, op.kind == opReset, op.kind == opDelete:
			delete(logged, op.id)
		}
	}
	names, err := l.fs.ReadDir(path.Join(l.data, partitionsDir))
	if err != nil {
		return err
	}
	unknown := maps.Clone(logged)
	for _, name := range names {
		if id, ok := parsePartitionDir(name); ok {
			unknown[id] = nil
		}
	}
	for _, e := range c.partitions {
		delete(unknown, e.id)
	}
	for id := range unknown {
		c.partitions = append(c.partitions, checkpointEntry{id, newState(c.from)})
	}
	files := log.NewFiles(l.fs, 64, nil)
	defer files.Close()
	for i, e := range c.partitions {
		if err := errors.Join(ctx.Err(), l.salvage(files, &c.partitions[i], logged[e.id])); err != nil {
			return err
		}
	}
	return nil
}

// salvage extends a partition's synced state to the last valid batch in its files, and then by the
// logged appends that continue them.
func (l layout) salvage(files *log.Files, e *checkpointEntry, logged []wal.Record) error {
	dir := path.Join(l.data, partitionsDir, e.id.String())
	found, err := log.Open(log.Options{FS: l.fs, Dir: dir, Partition: e.id, Files: files, Unclean: true})
	if err != nil {
		return err
	}
	defer found.Close()
	if found.LogEnd() < e.synced.EndOffset {
		return nil // if synced records are missing, the start reports them as damage
	}
	for _, rec := range logged {
		op, batches, _ := decodeOperation(rec) // it was decoded before
		_, err := found.Replay(batches, op.segment, op.position)
		if err != nil && !errors.Is(err, log.ErrNotAtEnd) { // the files have it, or it follows a gap
			return err
		}
	}
	if err := found.FinishRecovery(); err != nil {
		return err
	}
	synced, err := found.Sync()
	if err != nil {
		return err
	}
	synced.LogStart = max(found.LogStart(), e.synced.LogStart)
	synced.Generation = e.synced.Generation
	e.synced = synced
	if found.Epoch().Epoch > e.epoch.Epoch {
		e.epoch = found.Epoch()
	}
	return nil
}
