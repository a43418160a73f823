//go:build integration

package wire

import (
	"encoding/binary"
	"math/rand/v2"
	"net"
	"runtime"
	"runtime/debug"
	"testing"
)

func socket(t *testing.T) (near, far net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	if far, err = net.Dial("tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if near, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = near.Close(); _ = far.Close() })
	return near, far
}

// On a socket the reader reads ahead, with system calls of its own.
func TestFrameReaderOnSocket(t *testing.T)         { testFrameReader(t, socket) }
func TestIncompleteFrameOnSocket(t *testing.T)     { testIncompleteFrame(t, socket) }
func TestCancelWaitForMemoryOnSocket(t *testing.T) { testCancelWaitForMemory(t, socket) }

// Producers with many partitions send frames of tens of megabytes, whose sizes vary.
func TestLargeFramesReuseMemory(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	near, far := socket(t)
	const most = 24 << 20
	sizes := []int{20 << 20, most, 13 << 20, 22 << 20, 17 << 20}
	stream := make([]byte, 4+most)
	go func() {
		for _, size := range sizes {
			binary.BigEndian.PutUint32(stream, uint32(size))
			if _, err := far.Write(stream[:4+size]); err != nil {
				return
			}
		}
	}()
	reader := NewFrameReader(near, NewFrames(256<<20), most)
	defer reader.Close()
	var first, last runtime.MemStats
	for i := range sizes {
		var f Frame
		if err := reader.Next(&f, nil); err != nil {
			t.Fatal(err)
		}
		if f.Release(); i == 0 {
			runtime.ReadMemStats(&first)
		}
	}
	runtime.ReadMemStats(&last)
	if n := last.TotalAlloc - first.TotalAlloc; n > 1<<20 {
		t.Errorf("the frames after the first allocated %d bytes", n)
	}
}

func TestCheckAllocatesNothing(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	limits := DefaultGuardLimits()
	body := randomRequest(r, 0, 9).AppendTo(nil)
	if n := testing.AllocsPerRun(100, func() { _, _ = Check(0, 9, body, &limits) }); n != 0 {
		t.Fatalf("%v allocations, want none", n)
	}
}

// Invalid counts and lengths are refused without allocating memory for them.
func TestInvalidCountsNeedNoMemory(t *testing.T) {
	limits := DefaultGuardLimits()
	for _, tt := range invalidCounts() {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range 100 {
			_, _ = Check(tt.key, tt.version, tt.body, &limits)
		}
		runtime.ReadMemStats(&after)
		if n := (after.TotalAlloc - before.TotalAlloc) / 100; n > 1<<10 {
			t.Errorf("%s: Check allocates %d bytes", tt.name, n)
		}
	}
}
