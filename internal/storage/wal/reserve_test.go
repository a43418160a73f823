package wal

import (
	"bytes"
	"context"
	"log/slog"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/storage/space"
	"chronik/internal/testing/vfstest"
)

// openOnGreedyDisk opens a log on a disk on which another program takes each free byte at once.
func openOnGreedyDisk(mem *vfstest.Mem) (*Log, error) {
	fs := vfstest.NewFault(mem, clock.System{})
	fs.Add(vfstest.Rule{Hook: func(vfstest.Operation, string) { mem.SetCapacity(mem.Used()) }})
	disk := space.New(space.Options{FS: fs, Dir: "data", Logger: slog.New(slog.DiscardHandler)})
	return Open(Options{FS: fs, Dir: "data/wal", Space: disk})
}

func numbered(lsn LSN) []byte { return bytes.Repeat([]byte{byte(lsn)}, 30_001) }

// A log goes on without a free byte, also after a restart. A crash at any step of its moves to
// reserve files loses no durable record, and repeats none.
func TestReserveUnderCrashes(t *testing.T) {
	const records = 12 // more than one reserve file has room for
	for step, crashed := int64(0), true; crashed; step++ {
		for seed := range uint64(4) {
			synctest.Test(t, func(t *testing.T) {
				mem, rng := diskWithReserve(t), rand.New(rand.NewPCG(seed, uint64(step)))
				l, err := openOnGreedyDisk(mem)
				if err != nil {
					t.Fatal(err)
				}
				mem.KillAfter(step, rng)
				durable := appendUpTo(t, l, records)
				_ = l.Close()
				crashed = durable < records
				if seed == 0 {
					mem = mem.Kill()
				} else {
					mem = mem.PowerLoss(rng)
				}
				if l, err = openOnGreedyDisk(mem); err != nil {
					t.Fatalf("step %d, seed %d: %v", step, seed, err)
				}
				defer l.Close()
				last := LSN(0)
				err = l.Replay(0, func(r Record) error {
					if last++; r.LSN != last || !bytes.Equal(r.Data, numbered(last)) {
						t.Errorf("step %d, seed %d: record %d is in the place of %d", step, seed, r.LSN, last)
					}
					return nil
				})
				if err != nil || last < durable || appendUpTo(t, l, last+1) != last+1 {
					t.Fatalf("step %d, seed %d: %d of %d records are left, and the log ends at %d: %v", step, seed, last, durable, l.Durable(), err)
				}
			})
		}
	}
}

func diskWithReserve(t *testing.T) *vfstest.Mem {
	mem := vfstest.NewMem(8 << 20)
	if err := mem.MkdirAll("data"); err != nil {
		t.Fatal(err)
	}
	space.New(space.Options{FS: mem, Dir: "data"}).KeepReserve(nil)
	for _, dir := range []string{"data", "/"} {
		if err := mem.SyncDir(dir); err != nil {
			t.Fatal(err)
		}
	}
	return mem
}

// appendUpTo returns the last record that has become durable.
func appendUpTo(t *testing.T, l *Log, last LSN) LSN {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for l.Next() <= last {
		if _, err := l.Append(ctx, numbered(l.Next())); err != nil {
			if ctx.Err() != nil {
				t.Errorf("record %d waits for space", l.Durable())
				l.Abort(err)
			}
			break
		}
	}
	return l.Durable() - 1
}

// unsynced is a referenced file that needs no sync.
type unsynced struct{}

func (unsynced) Sync() error      { return nil }
func (unsynced) BeginSync() int64 { return 0 }

// When the disk fills up, more bytes wait than the reserve files have room for, and one body is
// larger than such a file. The record behind them gets through, and a crash loses no durable one.
func TestReserveTakesBacklogUnderCrashes(t *testing.T) {
	const records = 100
	for step, crashed := int64(0), true; crashed && !t.Failed(); step++ {
		synctest.Test(t, func(t *testing.T) {
			mem, rng := diskWithReserve(t), rand.New(rand.NewPCG(1, uint64(step)))
			l, err := openOnGreedyDisk(mem)
			if err != nil {
				t.Fatal(err)
			}
			mem.KillAfter(step, rng)
			stuck := time.AfterFunc(time.Minute, func() {
				t.Errorf("step %d: record %d waits for space", step, l.Durable())
				l.Abort(context.DeadlineExceeded)
			})
			for i := range records - 1 {
				e := Entry{Head: []byte{byte(i + 1)}, Body: numbered(0), Reference: unsynced{}, AwaitCommit: true}
				e.Stream = &Stream{OnDurable: func(int64) {}}
				if i == 1 {
					e.Body = make([]byte, 255<<10)
				}
				_, _ = l.Submit(&e) // it fails after the crash
			}
			_, err = l.Append(t.Context(), []byte{records})
			stuck.Stop()
			crashed = err != nil
			durable := l.Durable() - 1
			_ = l.Close()
			if l, err = openOnGreedyDisk(mem.PowerLoss(rng)); err != nil {
				t.Fatalf("step %d: %v", step, err)
			}
			defer l.Close()
			last := LSN(0)
			err = l.Replay(0, func(r Record) error {
				if last++; r.LSN != last || r.Data[0] != byte(last) {
					t.Errorf("step %d: record %d is in the place of %d", step, r.Data[0], last)
				}
				return nil
			})
			if err != nil || last < durable {
				t.Errorf("step %d: %d of %d records are left: %v", step, last, durable, err)
			}
		})
	}
}
