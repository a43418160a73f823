package store

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/invariant"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/testing/vfstest"
)

// withRecords runs a test on a partition with two durable records, which no checkpoint has synced.
func withRecords(t *testing.T, test func(*testing.T, *Partition)) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) { o.NoBackground = true })
		defer s.Close()
		p := create(t, s, 1)
		produce(t, p, 0, 10, "a", "b")
		waitDurable(t, p)
		synctest.Wait()
		test(t, p)
	})
}

// A bug has kept a partition from the dirty list. The checkpoint would release its only durable
// records, so it is refused, the store goes on, and the next one succeeds.
func TestCheckpointWithoutASyncIsRefused(t *testing.T) {
	withRecords(t, func(t *testing.T, p *Partition) {
		p.dirty.Store(false)
		p.s.mu.dirty = nil
		before := p.s.checkpoints.Load()
		var err error
		caught := invariant.Catch(func() { err = p.s.Checkpoint() })
		if len(caught) != 1 || !errors.Is(err, invariant.ErrBroken) || p.s.checkpoints.Load() != before {
			t.Fatalf("caught %v, and the checkpoint returns %v", caught, err)
		}
		if err := errors.Join(p.s.failed(), p.s.Checkpoint()); err != nil || p.log.Load().Synced().EndOffset != 2 {
			t.Errorf("the next checkpoint returns %v, at %+v", err, p.log.Load().Synced())
		}
	})
}

func TestAssertionsRefuseToDestroyRecords(t *testing.T) {
	for name, step := range map[string]func(*Partition) error{
		"replay skips records":      func(p *Partition) error { return p.s.writeCheckpoint(p.s.wal.Next() + 1) },
		"files of a live partition": (*Partition).removeFiles,
		"a truncation cuts more": func(p *Partition) error {
			return p.assertTruncates(p.log.Load(), 2, log.Checkpoint{EndOffset: 1})
		},
		"an unknown configuration": func(p *Partition) error {
			return p.s.newPartition(id(2), newState(1)).reclaimable().AssertConfigured()
		},
	} {
		withRecords(t, func(t *testing.T, p *Partition) {
			var err error
			caught := invariant.Catch(func() { err = step(p) })
			if len(caught) != 1 || !errors.Is(err, invariant.ErrBroken) {
				t.Errorf("%s: caught %v, and the step returns %v", name, caught, err)
			}
			if size, err := p.Bytes(); size == 0 || err != nil || p.s.failed() != nil {
				t.Errorf("%s: %d bytes are left: %v, %v", name, size, err, p.s.failed())
			}
		})
	}
}

func TestWrongOffsetsAreReported(t *testing.T) {
	for name, step := range map[string]func(*testing.T, *Partition){
		"durable beyond the end": func(_ *testing.T, p *Partition) { p.advance(3) },
		"an offset is used again": func(t *testing.T, p *Partition) {
			p.logEnd.Store(3)
			produce(t, p, 0, 10, "c")
		},
		"replay starts at released records": func(t *testing.T, p *Partition) {
			if err := errors.Join(p.s.Checkpoint(), p.s.writeCheckpoint(1)); err != nil {
				t.Error(err)
			}
		},
	} {
		withRecords(t, func(t *testing.T, p *Partition) {
			if caught := invariant.Catch(func() { step(t, p) }); len(caught) != 1 {
				t.Errorf("%s: caught %v", name, caught)
			}
		})
	}
}

// Only the type of the error says that a file is from another release.
func TestOtherFormatVersionIsNoDamage(t *testing.T) {
	withRecords(t, func(t *testing.T, p *Partition) {
		for cause, damaged := range map[error]bool{
			&vfs.VersionError{Found: 9, Known: 1}:       false,
			errors.New("garbage: format version 12345"): true,
		} {
			_, err := readSmall(p.s.o.FS, p.s.o.Dir, IdentityName, func([]byte) (int, error) { return 0, cause })
			if errors.Is(err, errDamaged) != damaged || strings.Contains(err.Error(), "start the release") == damaged {
				t.Errorf("%v becomes: %v", cause, err)
			}
		}
	})
}
