package store

import (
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

// ErrWALGone is ErrWALNeeded for a member of a cluster that has lost its whole WAL disk. If the
// other nodes are intact, it should copy its partitions from them instead.
var ErrWALGone = fmt.Errorf("%w", ErrWALNeeded)

// ResetWAL gives a stopped node whose WAL or checkpoint is lost or damaged an empty WAL in its data
// directory. It reports whether the node had stopped cleanly, in which case nothing is lost.
// Otherwise it needs acceptLoss, and each log keeps what its files and the intact records of the
// WAL have (wal_salvage.go). All logs are then listed as unsynced, so that a cluster does not count
// them as complete, and Store.WALWasReset is true. member says that the node has peers. An
// interrupted call can be repeated.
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
	m, err := l.mark(dir)
	if err != nil {
		return false, err
	}
	remains, err := l.remains(id, c.from, m.end, broken)
	if err != nil {
		return false, err
	}
	clean = separate && c.clean && m.stopped && m.end == c.from
	var records []wal.Record
	switch {
	case clean:
	case !acceptLoss && member && separate && remains == "":
		return false, ErrWALGone
	case !acceptLoss:
		return false, ErrWALNeeded
	case remains != "":
		if records, err = wal.Salvage(fsys, remains, c.from); err != nil {
			return false, err
		}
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

// WALWasReset reports whether ResetWAL may have lost records since the last ForgetWALReset. Each
// log may then end at another moment, so that they disagree about transactions.
func (s *Store) WALWasReset() (bool, error) {
	_, err := s.o.FS.Stat(path.Join(s.o.Dir, walResetName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// ForgetWALReset is called once the transactions from before the reset have ended.
func (s *Store) ForgetWALReset() error {
	if err := s.o.FS.Remove(path.Join(s.o.Dir, walResetName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return s.o.FS.SyncDir(s.o.Dir)
}

// remains returns the directory with the files that the node's WAL still has, or "". It refuses a
// WAL that is intact from from to end, unless the checkpoint is broken.
func (l layout) remains(id Identity, from, end wal.LSN, broken bool) (string, error) {
	dir, lost := l.find(id)
	if lost != nil {
		// If the owner file is damaged, equal stamps still prove whose WAL this is.
		_, damaged := l.owner(id.wal.dir)
		data, _ := l.mark(l.data)
		other, _ := l.mark(id.wal.dir)
		if damaged == nil || data.stamp == 0 || data.stamp != other.stamp {
			return "", nil
		}
		return id.wal.dir, nil
	}
	in, err := wal.Inspect(l.fs, dir, from, nil)
	corrupt := errors.As(err, new(*wal.CorruptionError))
	switch {
	case err != nil && !corrupt && !errors.Is(err, fs.ErrNotExist):
		return "", err
	case len(in.Files) == 0:
		return "", nil
	case broken, corrupt, in.Lost, in.Next == 1, in.Next < end:
		return dir, nil
	}
	return "", fmt.Errorf("%s has an intact WAL of this node, so there is nothing to reset. "+
		"Only if the start is refused because that WAL is older, move all its files away first", dir)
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
