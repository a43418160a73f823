//go:build integration

package chaos

import (
	"encoding/binary"
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

// network is between the nodes: each node advertises the address of a proxy. The dialling node is
// known from the first message of a connection (internal/cluster/peer/format-peer.md).
type network struct {
	t      *testing.T
	advert map[int]string // the proxy's address by node
	target map[int]string // the node's own address

	mu struct {
		sync.Mutex
		listeners map[int]net.Listener
		links     map[[2]int]link // from, to
		conns     map[net.Conn][2]int
	}
}

// link is the state of one direction. A cut link keeps what is sent until it is restored, as TCP
// does.
type link struct {
	cut   bool
	delay time.Duration
}

func newNetwork(t *testing.T) *network {
	n := &network{t: t, advert: map[int]string{}, target: map[int]string{}}
	n.mu.listeners, n.mu.links, n.mu.conns = map[int]net.Listener{}, map[[2]int]link{}, map[net.Conn][2]int{}
	t.Cleanup(func() {
		for id := range n.advert {
			n.down(id)
		}
		n.reset(func(_, _ int) bool { return true })
	})
	return n
}

// up accepts connections to a node, down refuses them, as the kernel does for a process that does
// not run.
func (n *network) up(id int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.listeners[id] != nil {
		return
	}
	l, err := net.Listen("tcp", n.advert[id])
	if err != nil {
		n.t.Fatal(err)
	}
	n.mu.listeners[id] = l
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go n.connect(conn, id)
		}
	}()
}

func (n *network) down(id int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l := n.mu.listeners[id]; l != nil {
		_ = l.Close()
		delete(n.mu.listeners, id)
	}
}

// set changes links in both directions, or only from a to b.
func (n *network) set(a, b int, oneWay bool, l link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.links[[2]int{a, b}] = l
	if !oneWay {
		n.mu.links[[2]int{b, a}] = l
	}
}

// heal restores all links.
func (n *network) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.mu.links)
}

// reset closes the connections between nodes that match.
func (n *network) reset(match func(from, to int) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for conn, ends := range n.mu.conns {
		if match(ends[0], ends[1]) {
			_ = conn.Close()
		}
	}
}

func (n *network) link(from, to int) link {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.links[[2]int{from, to}]
}

// helloBytes is the length of the dialling node's message up to and including its broker ID.
const helloBytes = 12 + 7 + 4

func (n *network) connect(client net.Conn, to int) {
	defer func() { _ = client.Close() }()
	hello := make([]byte, helloBytes)
	if _, err := io.ReadFull(client, hello); err != nil {
		return
	}
	from := int(binary.LittleEndian.Uint32(hello[helloBytes-4:]))
	server, err := net.Dial("tcp", n.target[to])
	if err != nil {
		return
	}
	defer func() { _ = server.Close() }()
	n.mu.Lock()
	n.mu.conns[client], n.mu.conns[server] = [2]int{from, to}, [2]int{from, to}
	n.mu.Unlock()
	defer func() {
		n.mu.Lock()
		delete(n.mu.conns, client)
		delete(n.mu.conns, server)
		n.mu.Unlock()
	}()
	var both sync.WaitGroup
	both.Go(func() { n.forward(server, client, from, to, hello) })
	both.Go(func() { n.forward(client, server, to, from, nil) })
	both.Wait()
}

// chunk is data in the network.
type chunk struct {
	data []byte
	due  time.Time
}

// forward copies from src to dst, first the given data. It also delays the end of the connection.
func (n *network) forward(dst, src net.Conn, from, to int, first []byte) {
	chunks := make(chan chunk, 256)
	go func() {
		defer close(chunks)
		if first != nil {
			chunks <- chunk{data: first}
		}
		for {
			buf := make([]byte, 64<<10)
			size, err := src.Read(buf)
			if size > 0 {
				chunks <- chunk{buf[:size], time.Now().Add(n.link(from, to).delay)}
			}
			if err != nil {
				return
			}
		}
	}()
	pass := func() {
		for n.link(from, to).cut {
			time.Sleep(10 * time.Millisecond)
		}
	}
	var err error
	for c := range chunks {
		time.Sleep(time.Until(c.due))
		if pass(); err == nil {
			_, err = dst.Write(c.data)
		}
		if err != nil {
			_ = src.Close()
		}
	}
	pass()
	_ = dst.Close()
}
