package listener

import (
	"io"
	"math/rand/v2"
	"net"
	"testing"

	"chronik/internal/testing/testkit"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// FuzzConnection sends bytes on a new connection and closes it. The server must release all memory
// afterwards.
func FuzzConnection(f *testing.F) {
	r := rand.New(rand.NewPCG(21, 22))
	for key := range int16(128) {
		if _, version, ok := (fake)(nil).Lookup(key); ok {
			req := kmsg.RequestForKey(key)
			req.SetVersion(version)
			frame := formatter.AppendRequest(nil, req, 1)
			f.Add(append(frame, frame...))
			frame = append([]byte(nil), frame...)
			frame[4+r.IntN(len(frame)-4)] ^= 0xff
			f.Add(frame)
		}
	}
	for _, frame := range invalidFrames() {
		f.Add(frame)
	}
	network := newPipes()
	s := start(f, empty, func(o *Options) {
		o.Listen = func(string, string) (net.Listener, error) { return network, nil }
	})
	f.Fuzz(func(t *testing.T, b []byte) {
		conn := network.dial()
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, _ = io.Copy(io.Discard, conn)
		}()
		_, _ = conn.Write(b)
		_ = conn.Close()
		<-done
		testkit.Eventually(t, "all memory is released", func() bool {
			st := s.Stats()
			return st.ConnectionsOpen == 0 && st.RequestBytesHeld == 0 && st.DecodedBytesHeld == 0 && st.ResponseBytesHeld == 0
		})
	})
}
