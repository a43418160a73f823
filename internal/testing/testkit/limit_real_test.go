//go:build integration

package testkit

import (
	"testing"
	"time"
)

func TestLimitInRealTime(t *testing.T) {
	if s := slowness(); s < 1 || s > Slowest {
		t.Errorf("slowness %v", s)
	}
	if d := Stretch(time.Second); d < time.Second || d > Slowest*time.Second {
		t.Errorf("a second is stretched to %v", d)
	}
	short := NewLimit(10 * time.Millisecond)
	for !short.Over() {
		time.Sleep(time.Millisecond)
	}
}
