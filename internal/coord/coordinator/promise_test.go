package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
)

// The server runs a reply without a goroutine that may block if the operation is done and has
// begun.
func TestBegunKnowsTheAnswerOnceDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPromise[int]()
		p.settled.Store(true) // Fail is interrupted here
		go func() {
			time.Sleep(time.Millisecond)
			p.err = notBegunError{kafka.ErrNotCoordinator}
			close(p.done)
		}()
		if p.Done() && p.Begun() {
			t.Error("an operation has begun that was refused")
		}
	})
}
