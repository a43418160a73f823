package listener

import (
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"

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
	f.Fuzz(func(t *testing.T, b []byte) { sendAndClose(t, b, empty, func(*Options) {}) })
}

// sendAndClose sends bytes to a new server, closes the connection, and checks that nothing of it is
// left.
func sendAndClose(t *testing.T, b []byte, f fake, change func(*Options)) {
	synctest.Test(t, func(t *testing.T) {
		network := newPipes()
		s := start(t, f, func(o *Options) {
			change(o)
			o.Listen = func(string, string) (net.Listener, error) { return network, nil }
		})
		conn := network.dial()
		go func() { _, _ = io.Copy(io.Discard, conn) }()
		_, _ = conn.Write(b)
		_ = conn.Close()
		synctest.Wait()
		if st := s.Stats(); st.ConnectionsOpen != 0 || st.RequestBytesHeld != 0 || st.DecodedBytesHeld != 0 || st.ResponseBytesHeld != 0 {
			t.Errorf("resources not released: %+v", st)
		}
	})
}
