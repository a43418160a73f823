package listener

import (
	"bytes"
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/wire"
	"chronik/internal/node/kafka/kafkaapi"
)

// pipes is a listener for in-memory connections.
type pipes struct {
	conns chan net.Conn
	once  sync.Once
	done  chan struct{}
}

func newPipes() *pipes { return &pipes{conns: make(chan net.Conn), done: make(chan struct{})} }

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error   { p.once.Do(func() { close(p.done) }); return nil }
func (p *pipes) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 9092} }

func (p *pipes) dial() net.Conn {
	near, far := net.Pipe()
	p.conns <- far
	return near
}

// The server works without sockets and on simulated time. No goroutine blocks in a system call,
// which would stop the simulated clock.
func TestSimulation(t *testing.T) {
	f, content := segment(t, 100_000)
	synctest.Test(t, func(t *testing.T) {
		network := newPipes()
		s := start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			if r.Key == 1 {
				return func(context.Context) kafkaapi.Response {
					return kafkaapi.Response{Payload: &wire.Payload{Parts: []wire.Part{{File: f, Off: 10, Len: 90_000}}}}
				}
			}
			return empty(ctx, r)
		}, func(o *Options) {
			o.Listen = func(string, string) (net.Listener, error) { return network, nil }
		})
		c := newClient(t, network.dial())
		_ = c.SetDeadline(time.Time{})
		c.ask(1, heartbeat("g"))
		c.ask(2, produce(9, "t", make([]byte, 1<<20)))
		fetch := heartbeat("g")
		frame := formatter.AppendRequest(nil, fetch, 3)
		frame[5], frame[7] = 1, 4 // Fetch version 4, with an invalid body
		go func() { _, _ = c.Write(frame) }()
		c.closed()

		c = newClient(t, network.dial())
		_ = c.SetDeadline(time.Time{})
		c.send(4, minimalFetch())
		if _, body := c.receive(); !bytes.Equal(body, content[10:90_010]) {
			t.Errorf("the response (%d bytes) differs from the file", len(body))
		}
		began := time.Now()
		c.closed() // after the idle time
		if waited := time.Since(began); waited < 10*time.Minute || waited > 11*time.Minute {
			t.Errorf("an idle connection was closed after %v", waited)
		}
		s.stop()
	})
}
