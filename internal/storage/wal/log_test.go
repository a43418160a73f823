package wal

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/testing/vfstest"
)

// TestSyncs: the sums include the running sync.
func TestSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var delay time.Duration
		l := open(t, slowSync{vfstest.NewMem(1 << 30), &delay}, nil)
		if _, err := l.Append(t.Context(), []byte("creates the file")); err != nil {
			t.Fatal(err)
		}
		count := l.Syncs().Count
		delay = 2 * time.Second
		lsn, err := l.Submit(&Entry{Head: []byte("x")})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second / 2)
		if got, want := l.Syncs(), (Syncs{count + 1, 0.5, 0.25}); got != want {
			t.Errorf("after half a second: %+v, want %+v", got, want)
		}
		if err := l.WaitDurable(t.Context(), lsn); err != nil {
			t.Fatal(err)
		}
		if got, want := l.Syncs(), (Syncs{count + 1, 2, 4}); got != want {
			t.Errorf("after two seconds: %+v, want %+v", got, want)
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
}
