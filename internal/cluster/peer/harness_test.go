package peer

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// events collects what Watch receives.
type events struct {
	mu   sync.Mutex
	list []Event
	wake chan struct{}
}

func watch(n *Node) *events {
	e := &events{wake: make(chan struct{}, 1)}
	n.Watch(func(event Event) {
		e.mu.Lock()
		e.list = append(e.list, event)
		e.mu.Unlock()
		select {
		case e.wake <- struct{}{}:
		default:
		}
	})
	return e
}

// await waits for an event that wanted accepts, and drops the earlier ones.
func (e *events) await(t testing.TB, what string, wanted func(Event) bool) Event {
	t.Helper()
	late := testkit.Context(t, time.Minute).Done()
	for {
		e.mu.Lock()
		for i, event := range e.list {
			if wanted(event) {
				e.list = e.list[i+1:]
				e.mu.Unlock()
				return event
			}
		}
		e.mu.Unlock()
		select {
		case <-e.wake:
		case <-late:
			t.Fatalf("missing event: %s; got %+v", what, e.list)
		}
	}
}

func isUp(e Event) bool      { return e.Kind == Up }
func isRefused(e Event) bool { return e.Kind == Down && e.Refused }

func identity(broker kafka.BrokerID, incarnation byte, cluster, address string) Identity {
	return Identity{Broker: broker, Directory: [16]byte{1, byte(broker)}, Incarnation: [16]byte{2, byte(broker), incarnation}, ClusterID: cluster, Address: address}
}

// network connects nodes on 127.0.0.1.
type network struct {
	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
	// stretch prolongs a timeout that a busy machine would miss.
	stretch func(time.Duration) time.Duration
	// simulated means that time is fake, and that there is no sendfile.
	simulated bool
}

// sockets is the machine's network; nil without the build tag integration.
var sockets *network

// onEachNetwork runs a test on fake time and, with the tag integration, also on sockets.
func onEachNetwork(t *testing.T, test func(*testing.T, network)) {
	t.Run("simulated", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			p := simnet.Loopback()
			test(t, network{p.Listen, p.Dial, func(d time.Duration) time.Duration { return d }, true})
		})
	})
	if sockets != nil {
		t.Run("sockets", func(t *testing.T) { test(t, *sockets) })
	}
}

func (nw network) listen(t testing.TB, address string) net.Listener {
	t.Helper()
	l, err := nw.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// newNode returns a node of cluster "c", not started.
func (nw network) newNode(t testing.TB, broker kafka.BrokerID, change func(*Options)) *Node {
	t.Helper()
	l := nw.listen(t, "127.0.0.1:0")
	opts := Options{Self: identity(broker, 1, "c", l.Addr().String()), Listener: l, Dial: nw.Dial}
	if change != nil {
		change(&opts)
	}
	n, err := New(opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.stop() })
	return n
}

// pair returns two connected nodes.
func (nw network) pair(t *testing.T, change func(*Options)) (a, b *Node) {
	t.Helper()
	a, b = nw.newNode(t, 1, change), nw.newNode(t, 2, change)
	connect(t, a, b)
	return a, b
}

func connect(t testing.TB, a, b *Node) {
	t.Helper()
	ea, eb := watch(a), watch(b)
	a.SetPeer(b.Self().Broker, b.Self().Address)
	a.start(t.Context())
	b.start(t.Context())
	b.SetPeer(a.Self().Broker, a.Self().Address)
	ea.await(t, "a connected to b", isUp)
	eb.await(t, "b connected to a", isUp)
}

func toID(n int) kafka.BrokerID { return kafka.BrokerID(n) }

func (n *Node) peerCount() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.mu.peers)
}
