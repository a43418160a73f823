package store

import (
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// A parent of the data directory may be on a file system without fsync or without write access.
func TestParentThatCannotBeSynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for err, starts := range map[error]bool{
			syscall.EINVAL: true, syscall.EROFS: true, syscall.EACCES: true, syscall.ENOTSUP: true, syscall.EIO: false, syscall.ENOSPC: false,
		} {
			fault := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
			fault.Add(vfstest.Rule{Path: "mn?", Op: vfstest.OpSyncDir, Err: err})
			s, got := Open(background, Options{FS: fault, Dir: "/mnt/data", NodeID: 1, Config: testConfig()})
			if starts != (got == nil) {
				t.Errorf("%v: %v", err, got)
			}
			if got == nil {
				_ = s.Close()
			}
		}
		fault := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		fault.Add(vfstest.Rule{Path: "dat?", Op: vfstest.OpSyncDir, Err: syscall.EINVAL})
		if _, err := Open(background, Options{FS: fault, Dir: "/mnt/data", NodeID: 1, Config: testConfig()}); err == nil {
			t.Error("accepted a data directory that cannot be synced")
		}
	})
}

// An exhausted quota, or a directory without room for a name, counts as a full disk: appends are
// rejected, a killed node starts, and it recovers when there is space.
func TestErrorsThatMeanNoSpace(t *testing.T) {
	for name, rule := range map[string]vfstest.Rule{
		"quota":           {Path: "data", Op: vfstest.OpWrite | vfstest.OpCreate | vfstest.OpMkdir | vfstest.OpRename, Err: syscall.EDQUOT},
		"rename":          {Path: "data", Op: vfstest.OpRename, Err: syscall.ENOSPC},
		"file size limit": {Path: ".log", Op: vfstest.OpWrite, Err: syscall.EFBIG},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				mem := vfstest.NewMem(0)
				fault := vfstest.NewFault(mem, clock.System{})
				var fatal atomic.Int32
				change := func(o *testOptions) { o.Fatal = func(error) { fatal.Add(1) } }
				s := openStore(t, fault, change)
				p := create(t, s, 1)
				for i := range 5 {
					produce(t, p, 0, 10, fmt.Sprint(i))
				}
				waitDurable(t, p)
				fault.Add(rule)
				if rule.Op&vfstest.OpWrite != 0 {
					if _, err := p.Append(batch(10, "refused"), 0, record.FromClient); !errors.Is(err, kafka.ErrKafkaStorageError) {
						t.Errorf("append: %v", err)
					}
				}
				if rule.Op&vfstest.OpRename != 0 {
					if err := s.Checkpoint(); !vfs.Temporary(err) {
						t.Errorf("checkpoint: %v", err)
					}
				}
				if fatal.Load() != 0 {
					t.Error(s.failed())
				}
				fault = vfstest.NewFault(mem.Kill(), clock.System{})
				_ = s.Close() // fails: the process is dead
				fatal.Store(0)
				rule.Op &^= vfstest.OpWrite | vfstest.OpMkdir // changing existing files needs no space
				if rule.Op != 0 {
					fault.Add(rule)
				}
				s = openStore(t, fault, change)
				fault.Clear()
				defer s.Close()
				p = s.Partition(id(1))
				for limit := testkit.NewLimit(time.Minute); ; time.Sleep(time.Millisecond) {
					if _, err := p.Append(batch(10, "5"), 0, record.FromClient); err == nil {
						break
					} else if limit.Over() {
						t.Fatal(err)
					}
				}
				waitDurable(t, p)
				if got := fmt.Sprint(content(t, p)); got != "[0 1 2 3 4 5]" || fatal.Load() != 0 {
					t.Errorf("%s, %d fatal errors", got, fatal.Load())
				}
			})
		})
	}
}
