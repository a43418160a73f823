package peer

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
)

// dataPair returns both ends of a data connection.
func (nw network) dataPair(t *testing.T, change func(*Options)) (dialled, accepted *Conn) {
	t.Helper()
	a, b := nw.pair(t, change)
	got, release := make(chan *Conn), make(chan struct{})
	b.OnData(func(c *Conn) { got <- c; <-release })
	dialled, err := a.DialData(testkit.Context(t, time.Minute), 2, Hot)
	if err != nil {
		t.Fatal(err)
	}
	accepted = <-got
	t.Cleanup(func() { close(release); _ = dialled.Close() })
	if dialled.Peer().Broker != 2 || accepted.Peer().Broker != 1 || accepted.Kind() != Hot {
		t.Fatalf("connected %v with %v, %s", dialled.Peer(), accepted.Peer(), accepted.Kind())
	}
	return dialled, accepted
}

func TestFramesBothWays(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		a, b := nw.dataPair(t, nil)
		sizes := []int{0, 1, 100, readBufferSize - headerSize, readBufferSize - headerSize + 1, 1 << 20, 9 << 20, 5}
		content := func(i, size int) []byte { return bytes.Repeat([]byte{byte(i + 1)}, size) }
		exchange := func(from, to *Conn) {
			failed := make(chan error, 1)
			go func() {
				for i, size := range sizes {
					from.EndFrame(append(from.BeginFrame(byte(i)), content(i, size)...))
					from.CancelFrame(append(from.BeginFrame(99), "never seen"...))
					if i%3 == 2 {
						if err := from.Flush(); err != nil {
							failed <- err
							return
						}
					}
				}
				failed <- from.Flush()
			}()
			for i, size := range sizes {
				f, err := to.ReadFrame()
				if err != nil || int(f.Type) != i || !bytes.Equal(f.Body, content(i, size)) {
					t.Fatalf("frame %d: type %d, %d bytes, %v", i, f.Type, len(f.Body), err)
				}
			}
			if err := <-failed; err != nil {
				t.Fatal(err)
			}
			if from.Buffered() != 0 {
				t.Errorf("%d bytes buffered after Flush", from.Buffered())
			}
		}
		exchange(a, b)
		exchange(b, a)
		_ = a.Close()
		if _, err := b.ReadFrame(); err != io.EOF && !errors.Is(err, io.EOF) {
			t.Errorf("read after an orderly end: %v", err)
		}
		if _, err := a.ReadFrame(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("read from a closed connection: %v", err)
		}
	})
}

// countingConn counts writes.
type countingConn struct {
	net.Conn
	writes int
}

func (c *countingConn) Write(b []byte) (int, error) { c.writes++; return len(b), nil }

// counted returns a data connection that only counts its writes.
func counted(t *testing.T) (*Conn, *countingConn) {
	n, err := New(Options{Self: identity(1, 1, "c", "")})
	if err != nil {
		t.Fatal(err)
	}
	socket := &countingConn{}
	return newConn(n, socket, Hot, identity(2, 1, "c", "")), socket
}

func TestManyFramesAreOneWrite(t *testing.T) {
	c, socket := counted(t)
	for range 500 {
		c.EndFrame(append(c.BeginFrame(1), make([]byte, 100)...))
	}
	if err := c.Flush(); err != nil || socket.writes != 1 {
		t.Errorf("500 frames took %d writes, %v", socket.writes, err)
	}
	if err := c.Flush(); err != nil || socket.writes != 1 {
		t.Error("Flush without frames wrote")
	}
}

func TestBrokenFrames(t *testing.T) {
	good := beginFrame(nil, 7)
	good = append(good, "some bytes of a record batch"...)
	endFrame(good, 0)
	if typ, body, err := newFrameReader(bytes.NewReader(good), 100, func() {}).next(); err != nil || typ != 7 || len(body) != 28 {
		t.Fatalf("frame read as type %d, %q, %v", typ, body, err)
	}
	for bit := range len(good) * 8 {
		broken := bytes.Clone(good)
		broken[bit/8] ^= 1 << (bit % 8)
		if _, _, err := newFrameReader(bytes.NewReader(broken), 100, func() {}).next(); err == nil {
			t.Fatalf("flipped bit %d not detected", bit)
		}
	}
	for cut := range len(good) {
		_, _, err := newFrameReader(bytes.NewReader(good[:cut]), 100, func() {}).next()
		if want := io.ErrUnexpectedEOF; cut > 0 && err != want || cut == 0 && err != io.EOF {
			t.Fatalf("frame truncated to %d bytes: %v", cut, err)
		}
	}
	if _, _, err := newFrameReader(bytes.NewReader(good), 27, func() {}).next(); err == nil {
		t.Error("frame above the limit accepted")
	}
}

func TestOversizedFrames(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		a, _ := nw.dataPair(t, func(o *Options) { o.Limits.DataFrame = 1000 })
		a.EndFrame(append(a.BeginFrame(1), make([]byte, 1001)...))
		if err := a.Flush(); err == nil {
			t.Error("frame above the limit sent")
		}
	})
}

func TestStalledPeerDoesNotBlockTheWriter(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		// Keep the other limits: after a delay of half of Silence the sweeper closes nothing for a
		// while.
		a, _ := nw.dataPair(t, func(o *Options) { o.Limits.WriteStall = 100 * time.Millisecond })
		for { // until the buffers of the sockets are full
			a.EndFrame(append(a.BeginFrame(1), make([]byte, 4<<20)...))
			if err := a.Flush(); err != nil {
				if !errors.Is(err, errStalled) {
					t.Errorf("write failed with %v", err)
				}
				return
			}
		}
	})
}

func BenchmarkRoundTrip(b *testing.B) {
	for _, size := range []int{100, 64 << 10} {
		b.Run(map[int]string{100: "100B", 64 << 10: "64KiB"}[size], func(b *testing.B) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				b.Fatal(err)
			}
			x, _ := New(Options{Self: identity(1, 1, "c", "")})
			y, _ := New(Options{Self: identity(2, 1, "c", l.Addr().String()), Listener: l})
			y.OnData(func(c *Conn) {
				for {
					if _, err := c.ReadFrame(); err != nil {
						return
					}
					c.EndFrame(append(c.BeginFrame(2), "ack"...))
					_ = c.Flush()
				}
			})
			x.SetPeer(2, l.Addr().String())
			x.start(b.Context())
			y.start(b.Context())
			c, err := x.DialData(b.Context(), 2, Hot)
			if err != nil {
				b.Fatal(err)
			}
			body := make([]byte, size)
			b.ResetTimer()
			for b.Loop() {
				c.EndFrame(append(c.BeginFrame(1), body...))
				_ = c.Flush()
				if _, err := c.ReadFrame(); err != nil {
					b.Fatal(err)
				}
			}
			b.StopTimer()
			_ = x.stop()
			_ = y.stop()
		})
	}
}
