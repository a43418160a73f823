package chans

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestSignalsMerge(t *testing.T) {
	c := make(chan struct{}, 1)
	Signal(c)
	Signal(c)
	if len(c) != 1 {
		t.Errorf("%d signals wait, want 1", len(c))
	}
}

func TestSemaphore(t *testing.T) {
	s := make(Semaphore, 1)
	ctx, cancel := context.WithCancel(t.Context())
	if err := s.Acquire(ctx); err != nil {
		t.Fatal(err)
	}
	cancel()
	if err := s.Acquire(ctx); !errors.Is(err, context.Canceled) || s.TryAcquire() {
		t.Errorf("a full semaphore gave a slot; Acquire returned %v", err)
	}
	if s.Release(); !s.TryAcquire() {
		t.Error("a released slot is not free")
	}
}

// With sync.OnceValues, the second caller would stop fake time, and the load would never end.
func TestOnceValuesOnFakeTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		loads := 0
		get := OnceValues(func() (int, error) {
			time.Sleep(time.Second)
			loads++
			return loads, context.Canceled
		})
		var callers sync.WaitGroup
		for range 3 {
			callers.Go(func() {
				if n, err := get(); n != 1 || !errors.Is(err, context.Canceled) {
					t.Errorf("got %d and %v, want the results of the first load", n, err)
				}
			})
		}
		callers.Wait()
	})
}
