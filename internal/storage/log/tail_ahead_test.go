package log

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/testing/vfstest"
)

// withAhead runs a test with a log whose appends are synced soon. reserved returns about the space
// that its segment has beyond its end.
func withAhead(t *testing.T, test func(l *tailed, spare *int64, reserved func() int64)) {
	synctest.Test(t, func(t *testing.T) {
		const capacity = 64 << 20
		l := &tailed{t: t, disk: vfstest.NewMem(capacity)}
		l.faults = vfstest.NewFault(l.disk, clock.System{})
		spare := int64(capacity)
		o := options(l.faults, Config{TailAfter: 2})
		o.SyncsSoon = func(int) bool { return true }
		o.Files = NewFiles(l.faults, 8, nil)
		o.Files.CanSpare = func(bytes int64) bool { return bytes <= spare }
		l.Log = openFresh(t, o)
		test(l, &spare, func() int64 {
			synctest.Wait()
			free, _ := l.disk.Free("data")
			return (capacity - free - int64(len(l.want))) / (64 << 10) * (64 << 10)
		})
		if err := l.Close(); err != nil || o.Files.ahead.Load() != 0 {
			t.Errorf("%d closed segments have space ahead; %v", o.Files.ahead.Load(), err)
		}
	})
}

func TestSpaceAheadLastsWhileAppendsDo(t *testing.T) {
	withAhead(t, func(l *tailed, _ *int64, reserved func() int64) {
		for range 3 {
			if p := l.add(5, 1000); p.InMemory || !l.written() {
				t.Fatal("an append that is synced soon is not in the file")
			}
			if time.Sleep(aheadFor / 2); reserved() < aheadBytes/2 {
				t.Fatalf("%d bytes are reserved between two bursts", reserved())
			}
		}
		if time.Sleep(aheadFor); reserved() != 0 {
			t.Errorf("an idle segment keeps %d bytes", reserved())
		}
		l.checkReads()
		l.add(1, 1000) // Close ends this reservation
	})
}

func TestSpaceAheadGivesWay(t *testing.T) {
	withAhead(t, func(l *tailed, spare *int64, reserved func() int64) {
		if l.add(1, 1000); reserved() == 0 {
			t.Fatal("nothing is reserved")
		}
		*spare = aheadBytes - 1
		time.Sleep(tailDelay)
		if l.add(1, 1000); reserved() != 0 {
			t.Errorf("%d bytes are reserved on a disk that cannot spare them", reserved())
		}
	})
}

func TestAppendNeedsNoSpaceAhead(t *testing.T) {
	withAhead(t, func(l *tailed, spare *int64, reserved func() int64) {
		*spare = 0
		l.add(1, 1000) // creates the files
		*spare = aheadBytes
		l.faults.Add(vfstest.Rule{Path: "*.log", Op: vfstest.OpWrite, Times: 1, Err: syscall.ENOSPC})
		if l.add(3, 1000); reserved() != 0 || !l.written() {
			t.Errorf("%d bytes are reserved after the call has failed", reserved())
		}
	})
}
