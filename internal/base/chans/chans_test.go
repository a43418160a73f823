package chans

import (
	"context"
	"errors"
	"testing"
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
