package kafkaapi

import (
	"hash/fnv"
	"math"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/contain"
)

// Two libraries keep a stale coordinator when they return after all brokers were down. No error
// code reaches them then, so the node provokes an event on which they look again.
//
// librdkafka 2.16 drops its brokers when it bootstraps again, but keeps one in its cache of group
// coordinators. After AddOffsetsToTxn, it waits for that broker without a timeout, and checks again
// only when one of its connections goes up or down (rd_kafka_coord_req_fsm). So if a producer falls
// silent there, the node closes its connection. Only the group's coordinator can tell it from a
// slow application, by the missing TxnOffsetCommit. Other nodes guess, but only in a restored
// cluster: a slow application then reconnects, and keeps its transaction.
//
// franz-go 1.22 ignores the address in a FindCoordinator response if it knows the node ID. It dials
// the lost node with that ID, and asks again, until its metadata expire after five minutes. An
// unknown ID makes it load the metadata and retry (Client.brokerOrErr). So a restored cluster names
// one, once, if a connection repeats the question without having asked for metadata.
//
// franz-go does not always give its name. If a load balancer without backends resets two
// connections in a row, it opens the third with ApiVersions v0. Clients that are too old to give a
// name also use old versions of FindCoordinator, which tells them apart.

const (
	// hungAfter is the silence after which a librdkafka producer is taken to hang.
	hungAfter = 3 * time.Second
	// unknownNode is the ID that makes franz-go load the metadata.
	unknownNode = math.MaxInt32
	// offsetSendersMax limits the entries of offsetSenders.
	offsetSendersMax = 100_000
)

// AwaitsRestore reports whether this node serves only chronik's commands until it is restored.
func (h *Handlers) AwaitsRestore() bool { return h.Static.AwaitRestore && h.Store.Image().Unrestored() }

// staleness is a connection's evidence that its client has a stale coordinator.
type staleness struct {
	librdkafka atomic.Bool // and it has not started as a new producer on this connection
	franz      atomic.Bool // and it has not asked for metadata on this connection
	lastFound  string      // the transactional ID of the last FindCoordinator; only replies use it

	watch atomic.Pointer[hangWatch] // set if its last request was a watched AddOffsetsToTxn
}

// hangWatch awaits the TxnOffsetCommit that follows an AddOffsetsToTxn, on another connection.
type hangWatch struct{ arrived atomic.Bool }

// begin starts with the evidence that the client's name gives.
func (s *staleness) begin(l library) {
	s.librdkafka.Store(l == librdkafka)
	s.franz.Store(l == franzGo || l == unnamed)
}

// noteRequest updates the evidence. c may be nil.
func (c *Conn) noteRequest(body kmsg.Request) {
	if c == nil {
		return
	}
	s := &c.staleness
	if s.watch.Load() != nil {
		s.watch.Store(nil)
	}
	switch req := body.(type) {
	case *kmsg.FindCoordinatorRequest:
		if c.software.library == unnamed && req.Version < 4 {
			s.franz.Store(false)
		}
	case *kmsg.MetadataRequest:
		s.franz.Store(false)
	case *kmsg.InitProducerIDRequest:
		if req.ProducerID < 0 {
			s.librdkafka.Store(false)
		}
	}
}

// IdleLimit returns the time without a request after which the server closes the connection.
func (c *Conn) IdleLimit(usual time.Duration) time.Duration {
	if w := c.staleness.watch.Load(); w != nil && !w.arrived.Load() {
		return hungAfter
	}
	return usual
}

// offsetSenders are the pairs of a transactional ID and a group that this node has watched. Without
// them, a slow application would lose its connection in every transaction.
type offsetSenders struct {
	contain.Mutex
	byHash map[uint64]*hangWatch
}

func senderHash(transactionalID, group string) uint64 {
	hash := fnv.New64a()
	hash.Write([]byte(transactionalID + "\x00" + group))
	return hash.Sum64()
}

// add returns the watch for a new pair, and nil for a known one.
func (s *offsetSenders) add(transactionalID, group string) *hangWatch {
	hash := senderHash(transactionalID, group)
	s.Lock()
	defer s.Unlock()
	if s.byHash[hash] != nil {
		return nil
	}
	if s.byHash == nil || len(s.byHash) == offsetSendersMax {
		s.byHash = map[uint64]*hangWatch{}
	}
	s.byHash[hash] = &hangWatch{}
	return s.byHash[hash]
}

// noteCommit ends the watch of a producer that has sent TxnOffsetCommit.
func (s *offsetSenders) noteCommit(transactionalID, group string) {
	hash := senderHash(transactionalID, group)
	s.Lock()
	defer s.Unlock()
	if w := s.byHash[hash]; w != nil {
		w.arrived.Store(true)
	}
}

// watchForHang is called before a successful response to req.
func (h *Handlers) watchForHang(c *Conn, req *kmsg.AddOffsetsToTxnRequest) {
	if c == nil || !c.staleness.librdkafka.Load() {
		return
	}
	if h.Store.Image().ClientsMayBeAhead() || h.coordinators(groupCoordinator).leaderOf(req.Group) == h.NodeID {
		c.staleness.watch.Store(h.offsetSenders.add(req.TransactionalID, req.Group))
	}
}

// dialsLostNode reports whether a client that has found the coordinator of a transactional ID
// should get unknownNode instead.
func (h *Handlers) dialsLostNode(c *Conn, transactionalID string) bool {
	return c != nil && h.Store.Image().ClientsMayBeAhead() && c.staleness.asksAgain(transactionalID)
}

// asksAgain returns true the first time that franz-go repeats a FindCoordinator.
func (s *staleness) asksAgain(transactionalID string) bool {
	if s.lastFound != transactionalID {
		s.lastFound = transactionalID
		return false
	}
	return s.franz.Swap(false)
}
