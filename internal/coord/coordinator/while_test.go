package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
)

func TestWhileEndsWithItsCondition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		end := time.Now().Add(time.Minute)
		ctx, cancel := While(t.Context(), clock.System{}, func() bool { return time.Now().Before(end) })
		defer cancel()
		<-ctx.Done()
		if late := time.Since(end); late < 0 || late > recheckInterval {
			t.Errorf("the context ended %v after its condition", late)
		}
	})
}
