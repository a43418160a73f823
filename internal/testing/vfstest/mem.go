package vfstest

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"chronik/internal/base/vfs"
)

// ErrKilled is returned by every call after the simulated process of a [Mem] was killed.
var ErrKilled = errors.New("simulated process was killed")

// Mem is one process's view of an in-memory file system that can crash. [Mem.Kill] and
// [Mem.PowerLoss] end the process and return the view of the next process. The old view and its
// open files return ErrKilled, so goroutines that outlive the crash cannot change what the next
// process reads.
//
// Writes go to the page cache, in pages of 4 KiB. Sync and Datasync write a file's dirty pages and
// size to the disk, SyncDir the entries of a directory. The model is as hostile as POSIX allows:
// syncing a file does not make its name durable, each unsynced page and name survives or not
// independently, and a page that was not synced may have any content that it had since the last
// sync. A rename is atomic, and changes of one name reach the disk in order.
type Mem struct {
	disk *disk
	// Guarded by disk.mu.
	dead       bool
	died       chan struct{}
	operations int64 // mutating calls so far
	killAt     int64 // the mutating call during which the process dies; 0 for none
	killRand   *rand.Rand
}

var _ vfs.FS = (*Mem)(nil)

// NewMem returns an empty file system for capacity bytes of file content; 0 means unlimited.
func NewMem(capacity int64) *Mem {
	d := &disk{capacity: capacity}
	d.root = d.newNode(true)
	return d.newProcess()
}

// disk is the machine: the durable state and the page cache over it.
type disk struct {
	direct atomic.Int64 // see WrittenDirectly

	mu       sync.Mutex
	capacity int64 // bytes, 0 for unlimited
	used     int64 // allocated pages, as processes see them
	lastID   int
	boots    int
	root     *node
	pending  []nameChange // not yet durable, oldest first
	process  *Mem
	locks    map[*node]bool
}

func (d *disk) newProcess() *Mem {
	d.locks = map[*node]bool{}
	d.process = &Mem{disk: d, died: make(chan struct{})}
	return d.process
}

// enter starts a call that changes nothing. Unless it returns an error, the caller must unlock
// disk.mu.
func (m *Mem) enter(op, name string) error {
	m.disk.mu.Lock()
	if m.dead {
		m.disk.mu.Unlock()
		return &fs.PathError{Op: op, Path: name, Err: ErrKilled}
	}
	return nil
}

// mutate runs a call that changes something. do gets the share of the work to complete: less than 1
// if the process dies during the call.
func (m *Mem) mutate(op, name string, do func(share float64) error) error {
	if err := m.enter(op, name); err != nil {
		return err
	}
	defer m.disk.mu.Unlock()
	m.operations++
	share := 1.0
	dying := m.killAt != 0 && m.operations >= m.killAt
	if dying {
		share = m.killRand.Float64()
	}
	err := do(share)
	if dying {
		m.dieLocked()
		err = ErrKilled
	}
	if err == nil {
		return nil
	}
	if errors.As(err, new(*fs.PathError)) {
		return err
	}
	return &fs.PathError{Op: op, Path: name, Err: err}
}

// whole adapts a call that either happens completely or not at all.
func whole(do func() error) func(float64) error {
	return func(share float64) error {
		if share < 0.5 {
			return nil
		}
		return do()
	}
}

func (m *Mem) Open(name string) (vfs.File, error) { return m.open(name, false) }

func (m *Mem) OpenReadWrite(name string) (vfs.File, error) { return m.open(name, true) }

func (m *Mem) open(name string, writable bool) (vfs.File, error) {
	if err := m.enter("open", name); err != nil {
		return nil, err
	}
	defer m.disk.mu.Unlock()
	n, err := m.disk.find(name)
	if err == nil && n.dir {
		err = syscall.EISDIR
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return m.newFileLocked(n, name, writable), nil
}

func (m *Mem) Create(name string) (vfs.File, error) {
	var f vfs.File
	err := m.mutate("open", name, whole(func() error {
		n, err := m.disk.create(name)
		if err == nil {
			f = m.newFileLocked(n, name, true)
		}
		return err
	}))
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (m *Mem) Remove(name string) error {
	return m.mutate("remove", name, whole(func() error { return m.disk.remove(name) }))
}

// RemoveAll removes one entry after another, like os.RemoveAll: a crash may come between any two.
func (m *Mem) RemoveAll(name string) error {
	info, err := m.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.Dir {
		names, err := m.ReadDir(name)
		if err != nil {
			return err
		}
		for _, child := range names {
			if err := m.RemoveAll(path.Join(name, child)); err != nil {
				return err
			}
		}
	}
	if err := m.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (m *Mem) Rename(oldName, newName string) error {
	return m.rename(oldName, newName, true)
}

func (m *Mem) RenameNew(oldName, newName string) error {
	return m.rename(oldName, newName, false)
}

func (m *Mem) rename(oldName, newName string, replace bool) error {
	err := m.mutate("rename", oldName, whole(func() error { return m.disk.rename(oldName, newName, replace) }))
	if named, ok := errors.AsType[*fs.PathError](err); ok {
		return &os.LinkError{Op: "rename", Old: oldName, New: newName, Err: named.Err}
	}
	return err
}

func (m *Mem) Mkdir(name string) error {
	return m.mutate("mkdir", name, whole(func() error { return m.disk.mkdir(name) }))
}

func (m *Mem) MkdirAll(name string) error {
	return m.mutate("mkdir", name, whole(func() error { return m.disk.mkdirAll(name) }))
}

func (m *Mem) ReadDir(name string) ([]string, error) {
	if err := m.enter("open", name); err != nil {
		return nil, err
	}
	defer m.disk.mu.Unlock()
	n, err := m.disk.findDir(name)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return slices.Sorted(maps.Keys(n.entries)), nil
}

func (m *Mem) Stat(name string) (vfs.Info, error) {
	if err := m.enter("stat", name); err != nil {
		return vfs.Info{}, err
	}
	defer m.disk.mu.Unlock()
	n, err := m.disk.find(name)
	if err != nil {
		return vfs.Info{}, &fs.PathError{Op: "stat", Path: name, Err: err}
	}
	return vfs.Info{Name: path.Base(name), Size: n.size, Dir: n.dir, Modified: n.modified}, nil
}

func (m *Mem) SyncDir(name string) error {
	return m.mutate("fsync", name, whole(func() error {
		n, err := m.disk.findDir(name)
		if err == nil {
			m.disk.syncNames(n)
		}
		return err
	}))
}

func (m *Mem) Lock(name string) (io.Closer, error) {
	var l *memLock
	err := m.mutate("lock", name, whole(func() error {
		n, err := m.disk.find(name)
		if errors.Is(err, fs.ErrNotExist) {
			n, err = m.disk.create(name)
		}
		if err != nil {
			return err
		}
		if m.disk.locks[n] {
			return vfs.ErrLocked
		}
		m.disk.locks[n] = true
		l = &memLock{m: m, n: n}
		return nil
	}))
	if err != nil {
		return nil, err
	}
	return l, nil
}

type memLock struct {
	m *Mem
	n *node
}

func (l *memLock) Close() error {
	l.m.disk.mu.Lock()
	defer l.m.disk.mu.Unlock()
	if !l.m.dead {
		delete(l.m.disk.locks, l.n)
	}
	return nil
}

func (m *Mem) Free(name string) (int64, error) { return m.statfs(name, m.disk.free) }

func (m *Mem) Capacity(name string) (int64, error) { return m.statfs(name, m.disk.size) }

// statfs returns a property of the disk.
func (m *Mem) statfs(name string, count func() int64) (int64, error) {
	if err := m.enter("statfs", name); err != nil {
		return 0, err
	}
	defer m.disk.mu.Unlock()
	if _, err := m.disk.find(name); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: name, Err: err}
	}
	return count(), nil
}
