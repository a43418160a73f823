package consume

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestReaderIsFastOnlyWhileItKeepsUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l lap
		for _, step := range []struct {
			after   time.Duration
			printed int64
			fast    bool
		}{
			{0, 0, false}, {time.Second, lapRecords - 1, false}, {time.Second, lapRecords, true},
			{lapMax, lapRecords + 1, false}, {time.Hour, 2 * lapRecords, false}, {time.Second, 3 * lapRecords, true},
		} {
			time.Sleep(step.after)
			if fast := l.isFast(step.printed); fast != step.fast {
				t.Errorf("after %d records, the reader is fast: %v", step.printed, fast)
			}
		}
	})
}
