package store

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"syscall"
	"time"

	"chronik/internal/base/vfs"
)

// Open files outlive their directory. After rm -r or a lazy unmount, writes and fsyncs still
// succeed, but the next start will not find their records. So the store checks that the paths of
// its directories still lead to the files that it has locked, and that the WAL has its files.

const vanishedInterval = time.Second

// vanishedError says that a directory or a needed WAL file is no longer at its path.
type vanishedError struct {
	what     string
	proof    error
	onlyWAL  bool
	nextStep string
}

func (e *vanishedError) Error() string {
	return fmt.Sprintf("the %s was deleted, moved or unmounted while the node was running (%v): "+
		"put it back or mount its disk, and start the node again. %s", e.what, e.proof, e.nextStep)
}

func (s *Store) vanishedLoop() {
	for s.pause(vanishedInterval); !s.stopping(); s.pause(vanishedInterval) {
		if gone := s.vanished(); gone != nil {
			s.fail(gone)
			return
		}
	}
}

// vanished returns nil unless something is proven to be gone.
func (s *Store) vanished() *vanishedError {
	if what, proof := s.absentData(); proof != nil {
		return &vanishedError{what: what, proof: proof, nextStep: "If it is lost for good, see \"Replace a disk\" in docs/operate/disks.md"}
	}
	if what, proof := s.absentWAL(); proof != nil {
		return &vanishedError{what: what, proof: proof, onlyWAL: true, nextStep: s.layout.ifLost()}
	}
	return nil
}

func (s *Store) absentData() (what string, proof error) {
	if proof := absent(s.o.FS, path.Join(s.o.Dir, lockName), s.lock); proof != nil {
		return "data directory " + s.o.Dir, proof
	}
	dir := path.Join(s.o.Dir, partitionsDir)
	return "segment directory " + dir, absent(s.o.FS, dir, nil)
}

func (s *Store) absentWAL() (what string, proof error) {
	fsys := s.o.FS
	dir := s.layout.wanted
	if dir == s.layout.inside {
		proof = absent(fsys, dir, nil)
	} else {
		fsys = s.o.WALFS
		proof = absent(fsys, path.Join(dir, walLockName), s.walLock)
	}
	if proof != nil {
		return "WAL directory " + dir, proof
	}
	for _, name := range s.wal.NeededFiles() {
		// Ask again, because a checkpoint may just have released and removed the file.
		if proof := absent(fsys, name, nil); proof != nil && slices.Contains(s.wal.NeededFiles(), name) {
			return "WAL file " + name, proof
		}
	}
	return "", nil
}

// absent returns the proof that a name is missing, or that it is no longer the locked file: an
// unmount can uncover an old copy. Other errors prove nothing. lock may be nil.
func absent(fsys vfs.FS, name string, lock io.Closer) error {
	if _, err := fsys.Stat(name); vfs.IsAny(err, fs.ErrNotExist, syscall.ENOTDIR) {
		return err
	}
	if vfs.LockReplaced(lock) && provenReplaced(fsys, name, lock) {
		return fmt.Errorf("%s is another file now", name)
	}
	return nil
}

// provenReplaced checks a name whose inode number differs from that of the locked file. That alone
// proves nothing: FUSE, CIFS and overlay file systems can renumber a file. The name leads to
// another file if it can be locked, and does not show what is then written to the locked one.
func provenReplaced(fsys vfs.FS, name string, lock io.Closer) bool {
	held, ok := lock.(interface {
		io.WriterAt
		Sync() error
	})
	if !ok {
		return false
	}
	second, err := fsys.Lock(name) // also keeps a concurrent check from overwriting the mark
	if err != nil {
		return false
	}
	defer func() { _ = second.Close() }()
	mark := []byte(rand.Text())
	if _, err := held.WriteAt(mark, 0); err != nil || held.Sync() != nil {
		return false
	}
	found, err := vfs.ReadFile(fsys, name)
	return err == nil && !bytes.HasPrefix(found, mark)
}

// causeOf returns the vanished directory that explains a fatal error, or else the error with its
// next step, if one is known. A busy node can miss a file before vanishedLoop's next check.
func (s *Store) causeOf(err error) error {
	if s.running.Load() && errors.Is(err, fs.ErrNotExist) {
		if gone := s.vanished(); gone != nil {
			return gone
		}
		return fmt.Errorf("%w. Files were deleted while the node was running. Start it again: "+
			"it reports the records that are missing, and in a cluster copies them from other replicas", err)
	}
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w. Give the node's user read and write access to all its files, and start it again", err)
	}
	return err
}

// reportFatal calls Options.Fatal, which ends the process. If the WAL has vanished, the newest
// acknowledged records may be only in memory, so it writes a checkpoint first.
func (s *Store) reportFatal(err error) {
	if gone, ok := errors.AsType[*vanishedError](err); !ok || !gone.onlyWAL {
		s.o.Fatal(err)
		return
	}
	s.o.Logger.Error("refusing writes, and syncing the segments before the node stops", "error", err)
	go func() { // the caller may hold syncSlot
		s.syncSlot <- struct{}{}
		syncErr := s.checkpoint(0)
		<-s.syncSlot
		s.o.Fatal(errors.Join(err, syncErr))
	}()
}
