//go:build integration

package start

import (
	"runtime"
	"testing"
	"time"
)

func TestAfterCollection(t *testing.T) {
	signal := make(chan struct{}, 1)
	afterCollection(signal)
	for range 3 {
		for collected := false; !collected; {
			runtime.GC()
			select {
			case <-signal:
				collected = true
			case <-time.After(10 * time.Millisecond):
			}
		}
	}
}
