package clock

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"
)

func TestSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Slot
		var order []int
		var all sync.WaitGroup
		s.Take()
		for i := range 10 {
			all.Go(func() {
				time.Sleep(time.Duration(i) * time.Millisecond)
				s.Take()
				order = append(order, i)
				time.Sleep(time.Second) // the time goes on while others wait
				s.Free()
			})
		}
		time.Sleep(time.Second)
		s.Free()
		all.Wait()
		for i, got := range order {
			if got != i {
				t.Fatalf("order %v", order)
			}
		}
		s.Take()
		s.Free()
	})
}

func TestSlotWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Slot
		s.Take()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		later := make(chan error, 1)
		time.AfterFunc(time.Millisecond, func() { later <- s.TakeOrEnd(t.Context()) })
		if err := s.TakeOrEnd(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v", err)
		}
		s.Free() // to the goroutine that still waits
		if err := <-later; err != nil {
			t.Fatal(err)
		}
		s.Free()
		if err := s.TakeOrEnd(ctx); err != nil { // it does not wait
			t.Fatal(err)
		}
	})
}

// TestSlotRace gives up waiting at the moment at which the slot becomes free: it must not be lost.
func TestSlotRace(t *testing.T) {
	var s Slot
	for range 2000 {
		s.Take()
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			if s.TakeOrEnd(ctx) == nil {
				s.Free()
			}
		}()
		go cancel()
		s.Free()
		<-done
	}
	s.Take()
	s.Free()
}

func TestSlotIsSmall(t *testing.T) {
	if size := unsafe.Sizeof(Slot{}); size > 24 {
		t.Errorf("a slot takes %d bytes; a node has several for each partition", size)
	}
}
