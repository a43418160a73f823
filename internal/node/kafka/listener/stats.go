package listener

import (
	"net/netip"
	"sync/atomic"
	"time"

	"chronik/internal/base/wire"
	"chronik/internal/node/kafka/kafkaapi"
)

// Stats is a snapshot of the counters.
type Stats struct {
	ConnectionsOpen     int64
	ConnectionsAccepted int64
	ConnectionsRefused  int64 // closed at once because of a limit
	ConnectionsIdle     int64 // closed because they were idle
	ConnectionsStalled  int64 // closed because the client did not read its responses, or sent a request too slowly
	ConnectionsRevoked  int64 // closed because the user, the key of the token or the authority of the certificate was removed
	BytesIn             int64
	BytesOut            int64
	BytesSendfile       int64      // the part of BytesOut sent with sendfile
	RequestBytesHeld    int64      // reserved for frames in flight
	DecodedBytesHeld    int64      // reserved for decoded requests
	ResponseBytesHeld   int64      // reserved for responses
	Refused             int64      // invalid requests
	TLSFailures         int64      // failed handshakes
	Throttled           [4]int64   // requests after which the client had to pause, by quota.Resource
	APIs                []APIStats // by key; only keys with requests
	Errors              []ErrorStats
	Logins              []LoginStats
	Listeners           map[string]int64 // open connections by ListenerOptions.KafkaName
}

// LoginStats counts authentications with SASL.
type LoginStats struct {
	Listener  string // the listener's address
	Mechanism string // empty for clients that failed before they named a mechanism
	Succeeded int64
	Failed    int64
}

// APIStats counts the requests of one API key.
type APIStats struct {
	Key         int16
	Name        string
	Requests    int64 // requests that got a response
	Unsupported int64 // refused because the API key or version is not supported
	// Latency counts requests by the time from reading the frame to writing the response: bucket i
	// counts latencies of at most LatencyBounds[i] that do not belong to a lower bucket; the last
	// bucket has no bound.
	Latency    [len(LatencyBounds) + 1]int64
	LatencySum float64 // seconds
}

// LatencyBounds are the upper bounds of the latency buckets, in seconds.
var LatencyBounds = [...]float64{
	0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10,
}

// maxKeys is the number of API keys with their own counters, plus one for all other keys.
const maxKeys = 129

// counters are the counters of a Server.
type counters struct {
	accepted, refusedConnections atomic.Int64
	idle, stalled, revoked       atomic.Int64
	refused, tlsFailures         atomic.Int64
	sendfile                     atomic.Int64
	closedIn, closedOut          atomic.Int64 // bytes of closed connections
	throttled                    [4]atomic.Int64
	apis                         [maxKeys]apiCounters
}

type apiCounters struct {
	errors      errorCounts
	unsupported atomic.Int64
	nanos       atomic.Int64
	latency     [len(LatencyBounds) + 1]atomic.Int64
}

func (c *counters) api(key int16) *apiCounters {
	if key < 0 || key >= maxKeys-1 {
		return &c.apis[maxKeys-1]
	}
	return &c.apis[key]
}

// count adds one request whose response has been written.
func (c *counters) count(key int16, began, now time.Time) {
	a := c.api(key)
	elapsed := now.Sub(began)
	seconds := elapsed.Seconds()
	i := 0
	for i < len(LatencyBounds) && seconds > LatencyBounds[i] {
		i++
	}
	a.latency[i].Add(1)
	a.nanos.Add(int64(elapsed))
}

// Stats returns the current counters.
func (s *Server) Stats() Stats {
	c := &s.counters
	s.mu.Lock()
	st := Stats{
		ConnectionsOpen: int64(len(s.mu.connections)),
		BytesIn:         c.closedIn.Load(),
		BytesOut:        c.closedOut.Load(),
		Listeners:       map[string]int64{},
	}
	for _, l := range s.listeners {
		st.Listeners[l.KafkaName] = 0
	}
	for _, conn := range s.mu.connections {
		st.Listeners[conn.listener.KafkaName]++
		st.BytesIn += conn.reader.BytesRead()
		st.BytesOut += conn.written.Load()
	}
	s.mu.Unlock()
	st.ConnectionsAccepted = c.accepted.Load()
	st.ConnectionsRefused = c.refusedConnections.Load()
	st.ConnectionsIdle = c.idle.Load()
	st.ConnectionsStalled = c.stalled.Load()
	st.ConnectionsRevoked = c.revoked.Load()
	st.BytesSendfile = c.sendfile.Load()
	st.RequestBytesHeld = s.frames.Used()
	st.DecodedBytesHeld = s.decoded.used()
	st.ResponseBytesHeld = s.responses.Used()
	for _, l := range s.lanes[kafkaapi.ClientLane:] {
		st.ResponseBytesHeld += l.answers.Used()
	}
	st.Refused = c.refused.Load()
	st.TLSFailures = c.tlsFailures.Load()
	for i := range c.throttled {
		st.Throttled[i] = c.throttled[i].Load()
	}
	for _, l := range s.listeners {
		st.Logins = append(st.Logins, l.logins.stats(l.Name)...)
	}
	for key := range c.apis {
		a := c.apis[key].snapshot(int16(key))
		if a.Requests+a.Unsupported > 0 {
			st.APIs = append(st.APIs, a)
		}
		st.Errors = append(st.Errors, c.apis[key].errors.stats(a.Key, a.Name)...)
	}
	return st
}

// Bytes returns the sum of Stats.BytesIn and Stats.BytesOut.
func (s *Server) Bytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	sum := s.counters.closedIn.Load() + s.counters.closedOut.Load()
	for _, c := range s.mu.connections {
		sum += c.reader.BytesRead() + c.written.Load()
	}
	return sum
}

// Client is the connections with one client ID from one address.
type Client struct {
	ID   string
	Host netip.Addr
}

func (c *connection) client() Client {
	client := Client{Host: c.api.Remote}
	if id := c.shownID.Load(); id != nil {
		client.ID = *id
	}
	return client
}

// BytesByClient returns the bytes that the open connections have received and sent so far.
func (s *Server) BytesByClient() map[Client]int64 {
	bytes := map[Client]int64{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.mu.connections {
		bytes[c.client()] += c.reader.BytesRead() + c.written.Load()
	}
	return bytes
}

// Latency returns [APIStats.Latency] of one API key. Unlike Stats, it visits no connections.
func (s *Server) Latency(key int16) []int64 {
	buckets := s.counters.api(key).snapshot(key).Latency
	return buckets[:]
}

func (a *apiCounters) snapshot(key int16) APIStats {
	st := APIStats{Key: key, Name: wire.KeyName(key), Unsupported: a.unsupported.Load(), LatencySum: float64(a.nanos.Load()) / 1e9}
	if key == maxKeys-1 {
		st.Name = "unknown"
	}
	for i := range a.latency {
		st.Latency[i] = a.latency[i].Load()
		st.Requests += st.Latency[i]
	}
	return st
}
