package clock

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, step := range []struct {
			d, took time.Duration
			alive   bool
		}{
			{-time.Second, 0, true},
			{time.Second, time.Second, true},
			{time.Hour, 59 * time.Second, false},
			{0, 0, false},
		} {
			began := time.Now()
			if alive := Sleep(ctx, System{}, step.d); alive != step.alive || time.Since(began) != step.took {
				t.Errorf("Sleep(%v) = %t after %v", step.d, alive, time.Since(began))
			}
		}
	})
}
