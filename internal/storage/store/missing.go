package store

import (
	"errors"
	"fmt"
	"io/fs"
	"path"

	"chronik/internal/base/vfs"
	"chronik/internal/storage/wal"
)

// A missing file is damage if other files prove that it existed: recreating it would hide
// acknowledged records.

// missing returns an error that names a missing file and the proof that it existed.
func missing(name, proof string) error {
	return fmt.Errorf("%s is missing, but %s exists: "+
		"in a cluster, start this node on an empty data directory, and the other nodes replicate everything to it; "+
		"a single node needs its whole data directory from a backup", name, proof)
}

// anyOf returns the first of the named files and directories that exists in dir; directories count
// only if they are not empty. It returns "" if there is none.
func anyOf(fsys vfs.FS, dir string, names ...string) (string, error) {
	for _, name := range names {
		name = path.Join(dir, name)
		info, err := fsys.Stat(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return "", err
		}
		if !info.Dir {
			return name, nil
		}
		in, err := fsys.ReadDir(name)
		if err != nil {
			return "", err
		}
		if len(in) > 0 {
			return path.Join(name, in[0]), nil
		}
	}
	return "", nil
}

// openCheckpoint reads the checkpoint. A new directory gets a checkpoint before its WAL is created,
// so that a missing checkpoint always means damage.
func (s *Store) openCheckpoint() (*checkpoint, error) {
	// The last process may have been killed between renaming the checkpoint and syncing the
	// directory. Sync now: otherwise the WAL could reuse files on the strength of a checkpoint that
	// a power loss then reverts.
	if err := s.o.FS.SyncDir(s.o.Dir); err != nil {
		return nil, fmt.Errorf("sync data directory: %w", err)
	}
	c, err := readCheckpoint(s.o.FS, s.o.Dir)
	if !errors.Is(err, fs.ErrNotExist) {
		return c, err
	}
	name := path.Join(s.o.Dir, checkpointName)
	if s.identity.ClusterID != "" {
		return nil, missing(name, path.Join(s.o.Dir, IdentityName)+", which names a cluster,")
	}
	found, err := anyOf(s.o.FS, s.o.Dir, walDir, partitionsDir)
	if err != nil {
		return nil, err
	}
	if found != "" {
		return nil, missing(name, found)
	}
	c = &checkpoint{from: 1}
	return c, vfs.ReplaceFile(s.o.FS, path.Join(s.o.Dir, checkpointName), c.encode())
}

// checkWAL rejects an empty WAL if partitions have files: a leader logs its epoch before the first
// record.
func (s *Store) checkWAL() error {
	if s.wal.Next() > 1 || s.identity.ClusterID == "" {
		return nil
	}
	dir := path.Join(s.o.Dir, walDir)
	in, err := wal.Inspect(s.o.FS, dir, 0, nil)
	if err != nil {
		return err
	}
	for _, f := range in.Files {
		if f.Number > 0 || f.Damaged {
			return nil
		}
	}
	found, err := anyOf(s.o.FS, s.o.Dir, partitionsDir)
	if err != nil || found == "" {
		return err
	}
	return missing(dir, found)
}
