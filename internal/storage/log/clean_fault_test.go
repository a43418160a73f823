package log

import (
	"errors"
	"fmt"
	"maps"
	"syscall"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/testing/vfstest"
)

// TestCleanWithFaults makes each modifying file system call of a compaction fail once, with EIO or
// ENOSPC, writes also after some bytes. Reads stay correct. Either the log continues and can be
// compacted, or it rejects changes until it is reopened, which restores it.
func TestCleanWithFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, op := range []vfstest.Operation{vfstest.OpCreate, vfstest.OpWrite, vfstest.OpSync, vfstest.OpSyncDir, vfstest.OpRename, vfstest.OpRemove, vfstest.OpRead, vfstest.OpOpen, vfstest.OpStat} {
			for _, failure := range []error{syscall.EIO, syscall.ENOSPC} {
				for at, failed := 0, true; failed; at++ {
					failed = cleanAndFail(t, op, at, failure)
					if t.Failed() {
						t.Fatalf("%v %d failed with %v", op, at, failure)
					}
					if at > 200 {
						t.Fatalf("%v: the number of calls is unbounded", op)
					}
				}
			}
		}
	})
}

func cleanAndFail(t *testing.T, op vfstest.Operation, at int, failure error) (failed bool) {
	t.Helper()
	mem := vfstest.NewMem(0)
	fault := vfstest.NewFault(mem, clock.System{})
	l, o := small(t, fault)
	mustClean(t, l, cleanAll(l, 5000))
	more(t, l)
	want := fold(t, l)
	options := cleanAll(l, 9000)
	hit := false
	fault.Add(vfstest.Rule{Op: op, After: at, Times: 1, Err: failure, Short: 7, Hook: func(vfstest.Operation, string) { hit = true }})
	_, err := l.Clean(options)
	fault.Clear()
	what := fmt.Sprintf("%v %d: %v", op, at, err)
	waits := op == vfstest.OpRename && failure == syscall.ENOSPC // once the swap is durable, the renames are retried
	if hit && err == nil && !waits && op&(vfstest.OpRemove|vfstest.OpOpen|vfstest.OpRead|vfstest.OpStat) == 0 {
		t.Errorf("%s: the error was not returned", what)
	}
	if err != nil && !errors.Is(err, failure) {
		t.Errorf("%s: another error was returned", what)
	}
	if got := fold(t, l); !maps.Equal(got, want) {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
	if l.usable(false) == nil {
		again := fault.Calls(vfstest.OpAny)
		if _, err := l.Clean(cleanAll(l, 10_000)); err != nil {
			t.Errorf("%s: then %v (%d)", what, err, again)
		}
		if got := fold(t, l); !maps.Equal(got, want) {
			t.Errorf("%s: after another compaction: %v, want %v", what, got, want)
		}
	} else if !errors.Is(err, ErrFailed) {
		t.Errorf("%s: unexpected state of the log: %v", what, l.usable(false))
	}
	_ = l.Close()
	for _, fs := range []*vfstest.Mem{mem.Clone(), mem.Clone().PowerLoss(nil)} {
		o.FS, o.Checkpoint, o.Unclean = fs, &options.Durable, true
		checkCompacted(t, o, want, what)
	}
	return hit
}

// TestSwapWaitsForSpace checks that a compacted segment is swapped in once the directory has space
// for names again.
func TestSwapWaitsForSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fault := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		l, _ := small(t, fault)
		want := fold(t, l)
		fault.Add(vfstest.Rule{Path: cleanedSuffix, Op: vfstest.OpRename, Times: 2, Err: syscall.ENOSPC})
		mustClean(t, l, cleanAll(l, 5000))
		if got := fold(t, l); !maps.Equal(got, want) {
			t.Errorf("%v, want %v", got, want)
		}
		if err := l.usable(false); err != nil {
			t.Error(err)
		}
	})
}
