//go:build integration

package peer

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"runtime"
	"testing"

	"chronik/internal/testing/testkit"
)

func init() {
	sockets = &network{Listen: net.Listen, Dial: new(net.Dialer).DialContext, stretch: testkit.Stretch}
}

func TestClaimedLengthsAllocateNothing(t *testing.T) {
	header := make([]byte, headerSize)
	binary.LittleEndian.PutUint32(header[4:], 100<<20)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range 20 {
		r := newFrameReader(bytes.NewReader(header), 128<<20, func() {})
		if _, _, err := r.next(); err != io.ErrUnexpectedEOF {
			t.Fatalf("got %v", err)
		}
	}
	runtime.ReadMemStats(&after)
	if used := (after.TotalAlloc - before.TotalAlloc) / 20; used > 1200<<10 {
		t.Errorf("%d bytes allocated for a claimed length of 100 MiB", used)
	}
}

func TestFramesAllocateNothing(t *testing.T) {
	c, _ := counted(t)
	allocated := testing.AllocsPerRun(100, func() {
		c.EndFrame(append(c.BeginFrame(1), "ack"...))
		_ = c.Flush()
	})
	if allocated > 0 {
		t.Errorf("%.0f allocations per frame", allocated)
	}
}
