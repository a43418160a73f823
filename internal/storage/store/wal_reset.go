package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"

	"chronik/internal/base/vfs"
	"chronik/internal/storage/wal"
)

// ErrWALNeeded is returned by ResetWAL if records may be lost, and that was not accepted.
var ErrWALNeeded = errors.New("the node is not known to have stopped cleanly, so its WAL may have had acknowledged records that its segments lack")

// ResetWAL gives a stopped node whose WAL or checkpoint is lost or damaged an empty WAL in its data
// directory. It reports whether the node had stopped cleanly, in which case nothing is lost.
// Otherwise it needs acceptLoss, and each log keeps what its files and the intact records of the
// WAL have (wal_salvage.go). All logs are then listed as unsynced, so that a cluster does not count
// them as complete. member says that the node has peers. An interrupted call can be repeated.
func ResetWAL(ctx context.Context, fsys vfs.FS, dir string, acceptLoss, member bool) (clean bool, err error) {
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
	from := max(c.from, m.end) + 1
	if n := len(records); n > 0 { // a checkpoint leaves out the partitions created after its LSN
		from = max(from, records[n-1].LSN+1)
	}
	if !clean {
		if err := l.salvageAll(ctx, c, records, broken, member); err != nil {
			return false, err
		}
		// Before the WAL goes, or a repeated call would end each log at its first gap.
		rebuilt := checkpoint{from: from, partitions: c.partitions, carries: c.carries}
		if err := rebuilt.write(fsys, dir); err != nil {
			return false, err
		}
	}
	// Even with wal.dir, an unfinished move may have left files.
	if err := wal.Remove(fsys, l.inside); err != nil {
		return false, err
	}
	if !clean {
		if err := l.beginAt(ctx, from); err != nil {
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

// beginAt writes a WAL that begins at from.
func (l layout) beginAt(ctx context.Context, from wal.LSN) error {
	w, err := wal.Open(wal.Options{FS: l.fs, Dir: l.inside, Clean: from})
	if err != nil {
		return err
	}
	// The next start must see an unclean stop, for which the WAL needs a record.
	_, err = w.Append(ctx, noOperation.encode(nil))
	return errors.Join(err, w.Close())
}
