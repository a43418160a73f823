package sim

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/sim/simnet"
)

// caller is a client process that sends single Kafka requests without retries.
type caller struct {
	*cluster
	process   *simnet.Process
	formatter *kmsg.RequestFormatter
	conns     map[int]net.Conn // by node
	last      int32            // correlation ID
}

func newCaller(c *cluster, process *simnet.Process, clientID string) *caller {
	return &caller{cluster: c, process: process, formatter: kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)), conns: map[int]net.Conn{}}
}

// call sends a request to a node and returns the response. After an error the outcome of the
// request is unknown.
func (c *caller) call(node int, req kmsg.Request, limit time.Duration) (kmsg.Response, error) {
	deadline := time.Now().Add(limit)
	s, err := c.send(node, req, deadline)
	if err != nil {
		return nil, err
	}
	return c.receive(s, deadline)
}

// sentRequest is a request whose response has not been read.
type sentRequest struct {
	node        int
	conn        net.Conn
	correlation int32
	req         kmsg.Request
}

// send writes a request. The responses of a node must be received in the order of the requests.
func (c *caller) send(node int, req kmsg.Request, deadline time.Time) (sentRequest, error) {
	conn := c.conns[node]
	if conn == nil {
		ctx, cancel := context.WithDeadline(context.Background(), deadline)
		defer cancel()
		var err error
		if conn, err = c.process.Dial(ctx, "tcp", fmt.Sprintf("%s:%d", c.nodeIP(node), kafkaPort)); err != nil {
			return sentRequest{}, err
		}
		c.conns[node] = conn
	}
	c.last++
	s := sentRequest{node, conn, c.last, req}
	err := conn.SetDeadline(deadline)
	if err == nil {
		_, err = conn.Write(c.formatter.AppendRequest(nil, req, s.correlation))
	}
	if err != nil {
		c.hangUp(s)
	}
	return s, err
}

func (c *caller) receive(s sentRequest, deadline time.Time) (kmsg.Response, error) {
	resp, err := s.read(deadline)
	if err != nil {
		c.hangUp(s)
	}
	return resp, err
}

// hangUp closes the connection of a request, which fails the later requests on it.
func (c *caller) hangUp(s sentRequest) {
	if c.conns[s.node] == s.conn {
		_ = s.conn.Close()
		delete(c.conns, s.node)
	}
}

func (s sentRequest) read(deadline time.Time) (kmsg.Response, error) {
	if err := s.conn.SetDeadline(deadline); err != nil {
		return nil, err
	}
	var head [8]byte
	if _, err := io.ReadFull(s.conn, head[:]); err != nil {
		return nil, err
	}
	body := make([]byte, binary.BigEndian.Uint32(head[:])-4)
	if _, err := io.ReadFull(s.conn, body); err != nil {
		return nil, err
	}
	if got := int32(binary.BigEndian.Uint32(head[4:])); got != s.correlation {
		return nil, fmt.Errorf("got the response to request %[2]d, want %[1]d", s.correlation, got)
	}
	resp := s.req.ResponseKind()
	if resp.IsFlexible() { // the header's tags, always empty
		body = body[1:]
	}
	return resp, resp.ReadFrom(body)
}

// callLimit is the timeout of requests that do not wait for other clients.
const callLimit = 2 * time.Second

// coordinator requests a group's coordinator from a node.
func (c *caller) coordinator(node int, group string) (int, error) {
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorKeys = 4, []string{group}
	resp, err := c.call(node, req, 6*time.Second)
	if err != nil {
		return 0, err
	}
	rows := resp.(*kmsg.FindCoordinatorResponse).Coordinators
	if len(rows) != 1 {
		return 0, fmt.Errorf("FindCoordinator for one group returned %d rows", len(rows))
	}
	return int(rows[0].NodeID), kerr.ErrorForCode(rows[0].ErrorCode)
}

func (c *caller) leaderOf(node int, p int32) (leader int, id [16]byte, err error) {
	return c.leaderIn(node, partition{topic, p})
}

func (c *caller) leaderIn(node int, p partition) (leader int, id [16]byte, err error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = 12
	one := kmsg.NewMetadataRequestTopic()
	one.Topic = kmsg.StringPtr(p.topic)
	req.Topics = append(req.Topics, one)
	resp, err := c.call(node, req, 5*time.Second)
	if err != nil {
		return -1, id, err
	}
	t := resp.(*kmsg.MetadataResponse).Topics[0]
	if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
		return -1, id, err
	}
	for _, row := range t.Partitions {
		if row.Partition == p.number {
			return int(row.Leader), t.TopicID, kerr.ErrorForCode(row.ErrorCode)
		}
	}
	return -1, id, fmt.Errorf("unknown partition %s", p)
}

// produce sends a batch with acks=all and returns its offset. The leader has until the timeout.
func (c *caller) produce(leader int, id [16]byte, p int32, batch []byte, timeout time.Duration) (int64, error) {
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = 13, -1, int32(timeout.Milliseconds())
	t := kmsg.NewProduceRequestTopic()
	t.TopicID = id
	row := kmsg.NewProduceRequestTopicPartition()
	row.Partition, row.Records = p, batch
	t.Partitions = append(t.Partitions, row)
	req.Topics = append(req.Topics, t)
	resp, err := c.call(leader, req, timeout+time.Second)
	if err != nil {
		return 0, err
	}
	got := resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	return got.BaseOffset, kerr.ErrorForCode(got.ErrorCode)
}

// initProducer asks a node for the ID of an idempotent producer.
func (c *caller) initProducer(node int) (p producerIdentity, ok bool) {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version = 4
	resp, err := c.call(node, req, callLimit)
	if err != nil {
		return noProducer, false
	}
	r := resp.(*kmsg.InitProducerIDResponse)
	return producerIdentity{id: r.ProducerID, epoch: r.ProducerEpoch}, r.ErrorCode == 0
}

func (c *caller) close() {
	for id := 1; id <= len(c.nodes); id++ {
		if conn := c.conns[id]; conn != nil {
			_ = conn.Close()
		}
	}
	clear(c.conns)
}

// exchangeHTTP sends one request on a new connection.
func exchangeHTTP(process *simnet.Process, address, method, path, body string, limit time.Duration, header http.Header) (status int, text []byte, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	conn, err := process.Dial(ctx, "tcp", address)
	if err != nil {
		return 0, nil, err
	}
	defer conn.Close()
	req, err := http.NewRequest(method, "http://"+address+path, strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	req.Header = header
	if err := errors.Join(conn.SetDeadline(time.Now().Add(limit)), req.Write(conn)); err != nil {
		return 0, nil, err
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	text, err = io.ReadAll(resp.Body)
	return resp.StatusCode, text, err
}

// repeater is an idempotent producer with one batch in flight. It repeats the batch until it is
// acknowledged, also to a cluster that has replaced the first one.
type repeater struct {
	*workload
	id    int
	pid   int64
	epoch int16
	sent  [][]*sent // by partition; the numbers are the sequence numbers
}

func newRepeater(w *workload, id int) *repeater {
	return &repeater{workload: w, id: id, pid: -1, sent: make([][]*sent, w.plan.partitions)}
}

func (w *repeater) run(_ int, rng *rand.Rand) {
	process, name := w.clientMachine()
	c := newCaller(w.cluster, process, name)
	defer c.close()
	for w.pid < 0 && w.ctx.Err() == nil {
		w.register(c, 1+rng.IntN(len(w.nodes)))
		w.sleep(50 * time.Millisecond)
	}
	for w.ctx.Err() == nil {
		p := rng.IntN(len(w.sent))
		s := &sent{
			value:    fmt.Sprintf("r%d-%d-%d|", w.id, p, len(w.sent[p])) + strings.Repeat("x", rng.IntN(300)),
			producer: w.id, number: len(w.sent[p]), at: time.Now(),
		}
		w.sent[p] = append(w.sent[p], s)
		for !s.acked && w.ctx.Err() == nil {
			offset, err := w.send(c, rng, p, s)
			if err != nil {
				w.trace.note("repeater %d: record %d of partition %d: %v", w.id, s.number, p, err)
				w.sleep(between(rng, 10*time.Millisecond, 200*time.Millisecond))
				continue
			}
			s.acked, s.ackedAt, s.offset = true, time.Now(), offset
			w.acked.Add(1)
		}
		w.sleep(between(rng, time.Millisecond, 60*time.Millisecond))
	}
}

// register asks a node for a producer ID, and reports whether the producer has one.
func (w *repeater) register(c *caller, node int) bool {
	if p, ok := c.initProducer(node); ok {
		w.pid, w.epoch = p.id, p.epoch
	}
	return w.pid >= 0
}

// send sends a record once to the partition's leader, according to a random node.
func (w *repeater) send(c *caller, rng *rand.Rand, p int, s *sent) (offset int64, err error) {
	leader, id, err := c.leaderOf(1+rng.IntN(len(c.nodes)), int32(p))
	if err != nil {
		return 0, err
	}
	if leader < 0 {
		return 0, errors.New("no leader")
	}
	b := record.NewBuilder()
	b.ProducerID, b.ProducerEpoch, b.BaseSequence = kafka.ProducerID(w.pid), kafka.ProducerEpoch(w.epoch), int32(s.number)
	b.Add(time.Now().UnixMilli(), nil, []byte(s.value))
	return c.produce(leader, id, int32(p), b.Build(), 2*time.Second)
}

// check compares the producer's records with the logs of the cluster that has replaced the first
// one. Then the producer repeats its last batch there, as after a lost response, and sends the next
// batch.
func (w *repeater) check(by *cluster, logs [][]string, shown time.Time) {
	process, name := by.clientMachine()
	c := newCaller(by, process, name)
	defer c.close()
	rng := rand.New(rand.NewPCG(w.plan.seed, uint64(w.id)))
	for p, all := range w.sent {
		last := -1
		for offset, value := range logs[p] {
			if !strings.HasPrefix(value, fmt.Sprintf("r%d-", w.id)) {
				continue
			}
			if last++; last >= len(all) || all[last].value != value {
				w.fail("invariant 9: offset %d of partition %d has %.20q after the promotion, want record %d of producer %d", offset, p, value, last, w.id)
				return
			}
			if s := all[last]; s.acked && s.offset != int64(offset) {
				w.fail("invariant 2: record %d of producer %d moved from offset %d of partition %d to %d", last, w.id, s.offset, p, offset)
			}
		}
		if i := slices.IndexFunc(all, func(s *sent) bool { return s.number > last && s.acked && s.ackedAt.Before(shown) }); i >= 0 {
			w.fail("invariant 1: record %d of producer %d was acknowledged at %v, "+
				"but partition %d has only %d after the promotion; the second cluster had everything up to %v",
				i, w.id, all[i].ackedAt.Format(time.StampMilli), p, last+1, shown.Format(time.StampMilli))
		}
		if last < 0 || last < len(all)-4 { // a client with five batches in flight repeats no earlier batch
			continue
		}
		for _, s := range []*sent{all[last], {value: fmt.Sprintf("r%d-%d-next", w.id, p), number: last + 1}} {
			offset, err := w.insist(c, rng, p, s)
			switch want := int64(slices.Index(logs[p], s.value)); {
			case err != nil:
				w.fail("invariant 9: producer %d cannot continue with record %d of partition %d after the promotion: %v", w.id, s.number, p, err)
			case want >= 0 && offset != want:
				w.fail("invariant 9: record %d of producer %d is at offset %d of partition %d, and was stored again at %d", s.number, w.id, want, p, offset)
			}
		}
	}
}

// insist resends a record until it is acknowledged or rejected as out of order, for up to 30
// seconds.
func (w *repeater) insist(c *caller, rng *rand.Rand, p int, s *sent) (offset int64, err error) {
	for began := time.Now(); time.Since(began) < 30*time.Second; time.Sleep(100 * time.Millisecond) {
		if offset, err = w.send(c, rng, p, s); err == nil || errors.Is(err, kerr.OutOfOrderSequenceNumber) {
			break
		}
	}
	return offset, err
}
