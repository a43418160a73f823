package vfstest

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"math/bits"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
)

// Operation is a set of file system calls.
type Operation uint32

const (
	OpOpen Operation = 1 << iota
	OpCreate
	OpRead
	OpWrite // WriteAt and Allocate
	OpTruncate
	OpSync // Sync, Datasync and WriteBack of a file
	OpSyncDir
	OpRename
	OpRemove // Remove and RemoveAll
	OpMkdir
	OpReadDir
	OpStat
	OpLock
	OpFree
	OpCapacity
	OpDropCache

	OpAny Operation = 1<<iota - 1
)

// Rule changes the result of some calls. Fields with zero values have no effect.
type Rule struct {
	// Path selects the names that contain it. If Path has a * or ?, it selects the names whose last
	// element matches it (path.Match). A rename is selected by either name.
	Path string
	Op   Operation
	// The first After matching calls pass. Then the rule applies to Times calls, or to all if Times
	// is 0.
	After, Times int

	// Delay is the time to wait, on the clock, before the call.
	Delay time.Duration
	// Hang makes the call wait until the rule is removed.
	Hang bool
	// Hook runs before the call, without a lock.
	Hook func(op Operation, name string)
	// Err is returned instead of making the call. A failed sync of a Mem's file also marks its
	// dirty pages clean, as Linux does.
	Err error
	// Short is the number of bytes written before a write fails with Err.
	Short int
}

// Fault wraps a file system and injects faults by rules; the first rule that matches a call
// applies. Reads through OSFile (sendfile) bypass it, so OSFile returns nil while a rule matches
// reads of the file.
type Fault struct {
	under vfs.FS
	clock clock.Clock
	mu    struct {
		sync.Mutex
		rules []*armedRule
		calls [bits.UintSize]int64
	}
}

var _ vfs.FS = (*Fault)(nil)

type armedRule struct {
	Rule
	picked  int
	removed chan struct{} // nil without Hang
}

// release lets the calls continue that hang.
func (r *armedRule) release() {
	if r.Hang {
		close(r.removed)
	}
}

// NewFault wraps under, without rules.
func NewFault(under vfs.FS, c clock.Clock) *Fault { return &Fault{under: under, clock: c} }

// Add appends a rule; remove removes it.
func (f *Fault) Add(r Rule) (remove func()) {
	r.Op = cmp.Or(r.Op, OpAny)
	armed := &armedRule{Rule: r}
	if r.Hang {
		armed.removed = make(chan struct{})
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.rules = append(f.mu.rules, armed)
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		if i := slices.Index(f.mu.rules, armed); i >= 0 {
			f.mu.rules = slices.Delete(f.mu.rules, i, i+1)
			armed.release()
		}
	}
}

// Clear removes all rules.
func (f *Fault) Clear() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.mu.rules {
		r.release()
	}
	f.mu.rules = nil
}

// Calls returns the number of calls of the given operations, failed ones included.
func (f *Fault) Calls(ops Operation) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := int64(0)
	for i, c := range f.mu.calls {
		if ops&(1<<i) != 0 {
			n += c
		}
	}
	return n
}

func (r *armedRule) picks(op Operation, names []string) bool {
	if r.Op&op == 0 {
		return false
	}
	for _, name := range names {
		if strings.ContainsAny(r.Path, "*?") {
			if ok, _ := path.Match(r.Path, path.Base(name)); ok {
				return true
			}
		} else if strings.Contains(name, r.Path) {
			return true
		}
	}
	return false
}

// before applies the rule for a call: it waits, runs the hook and returns the error.
func (f *Fault) before(op Operation, names ...string) (short int, err error) {
	r := f.rule(op, names)
	if r.Delay > 0 {
		<-f.clock.NewTimer(r.Delay).C()
	}
	if r.Hang {
		<-r.removed
	}
	if r.Hook != nil {
		r.Hook(op, names[0])
	}
	if r.Err != nil {
		return r.Short, &fs.PathError{Op: op.String(), Path: names[0], Err: r.Err}
	}
	return 0, nil
}

// rule counts a call and returns its rule; the zero value if none applies.
func (f *Fault) rule(op Operation, names []string) armedRule {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.calls[bits.TrailingZeros32(uint32(op))]++
	for _, r := range f.mu.rules {
		if !r.picks(op, names) {
			continue
		}
		r.picked++
		if r.picked > r.After && (r.Times == 0 || r.picked <= r.After+r.Times) {
			return *r
		}
	}
	return armedRule{}
}

// armed reports whether any rule matches a call.
func (f *Fault) armed(op Operation, name string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.ContainsFunc(f.mu.rules, func(r *armedRule) bool { return r.picks(op, []string{name}) })
}

var operationNames = [...]string{"open", "create", "read", "write", "truncate", "fsync", "fsync directory", "rename",
	"remove", "mkdir", "readdir", "stat", "lock", "statfs for free space", "statfs for capacity", "fadvise"}

func (o Operation) String() string { return operationNames[bits.TrailingZeros32(uint32(o))] }

func (f *Fault) Open(name string) (vfs.File, error) { return f.open(OpOpen, name, f.under.Open) }

func (f *Fault) OpenReadWrite(name string) (vfs.File, error) {
	return f.open(OpOpen, name, f.under.OpenReadWrite)
}

func (f *Fault) Create(name string) (vfs.File, error) { return f.open(OpCreate, name, f.under.Create) }

func (f *Fault) open(op Operation, name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	file, err := query(f, op, name, open)
	if err != nil {
		return nil, err
	}
	return &faultFile{File: file, fault: f}, nil
}

func (f *Fault) Remove(name string) error {
	return f.name(OpRemove, name, f.under.Remove)
}

func (f *Fault) RemoveAll(name string) error {
	return f.name(OpRemove, name, f.under.RemoveAll)
}

func (f *Fault) Mkdir(name string) error {
	return f.name(OpMkdir, name, f.under.Mkdir)
}

func (f *Fault) MkdirAll(name string) error {
	return f.name(OpMkdir, name, f.under.MkdirAll)
}

func (f *Fault) SyncDir(name string) error {
	return f.name(OpSyncDir, name, f.under.SyncDir)
}

func (f *Fault) name(op Operation, name string, do func(string) error) error {
	if _, err := f.before(op, name); err != nil {
		return err
	}
	return do(name)
}

func (f *Fault) Rename(oldName, newName string) error {
	return f.rename(oldName, newName, f.under.Rename)
}

func (f *Fault) RenameNew(oldName, newName string) error {
	return f.rename(oldName, newName, f.under.RenameNew)
}

func (f *Fault) rename(oldName, newName string, do func(oldName, newName string) error) error {
	if _, err := f.before(OpRename, oldName, newName); err != nil {
		return &os.LinkError{Op: "rename", Old: oldName, New: newName, Err: errors.Unwrap(err)} // like os.Rename
	}
	return do(oldName, newName)
}

// query makes a call with a result, unless a rule fails it.
func query[T any](f *Fault, op Operation, name string, do func(string) (T, error)) (none T, _ error) {
	if _, err := f.before(op, name); err != nil {
		return none, err
	}
	return do(name)
}

func (f *Fault) ReadDir(name string) ([]string, error) {
	return query(f, OpReadDir, name, f.under.ReadDir)
}

func (f *Fault) Stat(name string) (vfs.Info, error) { return query(f, OpStat, name, f.under.Stat) }

func (f *Fault) Lock(name string) (io.Closer, error) { return query(f, OpLock, name, f.under.Lock) }

func (f *Fault) Free(name string) (int64, error) { return query(f, OpFree, name, f.under.Free) }

func (f *Fault) Capacity(name string) (int64, error) {
	return query(f, OpCapacity, name, f.under.Capacity)
}

func (f *Fault) Boot() string { return f.under.Boot() }

func (f *Fault) Now() time.Time { return f.under.Now() }

type faultFile struct {
	vfs.File
	fault *Fault
}

func (f *faultFile) ReadAt(b []byte, offset int64) (int, error) {
	if _, err := f.fault.before(OpRead, f.Name()); err != nil {
		return 0, err
	}
	return f.File.ReadAt(b, offset)
}

func (f *faultFile) WriteAt(b []byte, offset int64) (int, error) {
	short, err := f.fault.before(OpWrite, f.Name())
	if err == nil {
		return f.File.WriteAt(b, offset)
	}
	n := 0
	if short > 0 {
		var underErr error
		if n, underErr = f.File.WriteAt(b[:min(short, len(b))], offset); underErr != nil {
			return n, underErr
		}
	}
	return n, err
}

func (f *faultFile) WriteDirect(pieces [][]byte, offset int64) error {
	short, err := f.fault.before(OpWrite, f.Name())
	if err == nil {
		return f.File.WriteDirect(pieces, offset)
	}
	_, under := f.File.WriteAt(make([]byte, min(short, vfs.SizeOf(pieces))), offset) // any content may remain
	return errors.Join(err, under)
}

func (f *faultFile) Truncate(size int64) error {
	if _, err := f.fault.before(OpTruncate, f.Name()); err != nil {
		return err
	}
	return f.File.Truncate(size)
}

func (f *faultFile) Allocate(offset, length int64) error {
	if _, err := f.fault.before(OpWrite, f.Name()); err != nil {
		return err
	}
	return f.File.Allocate(offset, length)
}

func (f *faultFile) Sync() error { return f.sync(f.File.Sync) }

func (f *faultFile) Datasync() error { return f.sync(f.File.Datasync) }

func (f *faultFile) sync(do func() error) error {
	_, err := f.fault.before(OpSync, f.Name())
	if err == nil {
		return do()
	}
	if under, ok := f.File.(interface{ failSync() }); ok {
		under.failSync()
	}
	return err
}

func (f *faultFile) WriteBack(offset, length int64) error {
	return f.sync(func() error { return f.File.WriteBack(offset, length) })
}

func (f *faultFile) DropCache(offset, length int64) error {
	if _, err := f.fault.before(OpDropCache, f.Name()); err != nil {
		return err
	}
	return f.File.DropCache(offset, length)
}

func (f *faultFile) OSFile() *os.File {
	if f.fault.armed(OpRead, f.Name()) {
		return nil
	}
	return f.File.OSFile()
}
