package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// The defaults of librdkafka.
const (
	requestTimeout = 30 * time.Second
	socketTimeout  = 60 * time.Second
	retryBackoff   = 100 * time.Millisecond
)

// loyalClient stays with a broker for as long as librdkafka can. It waits a minute for a response,
// looks for a leader or coordinator only after an error, and then asks the broker that answered
// last. It tries any other broker only when that one names it, or closes the connection.
type loyalClient struct {
	*caller
	run    *liveness
	name   string
	rng    *rand.Rand
	home   int // the node that answered last, or any other after its connection has ended
	routes map[destination]int

	// For the report of a stall.
	doing, lastError atomic.Pointer[string]
}

func (l *liveness) newLoyalClient(name string) *loyalClient {
	process, id := l.clientMachine()
	c := &loyalClient{
		caller: newCaller(l.cluster, process, id), run: l, name: name,
		rng: rand.New(rand.NewPCG(l.rng.Uint64(), 0)), routes: map[destination]int{},
	}
	c.doing.Store(new("nothing"))
	c.lastError.Store(new("none"))
	l.loyal = append(l.loyal, c)
	return c
}

// destination is a partition, for its leader, or a coordinatorKey.
type destination interface {
	// find asks a node where the destination is.
	find(c *loyalClient, node int) (int32, error)
}

func (p partition) find(c *loyalClient, node int) (int32, error) {
	req := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: &p.topic}}}
	resp, err := c.ask(node, req)
	if err != nil {
		return 0, err
	}
	for _, t := range resp.(*kmsg.MetadataResponse).Topics {
		for _, row := range t.Partitions {
			if row.Partition == p.number && row.Leader > 0 {
				return row.Leader, nil
			}
		}
	}
	return 0, kerr.LeaderNotAvailable
}

type coordinatorKey struct {
	kind int8
	key  string
}

func groupCoordinator(group string) destination { return coordinatorKey{0, group} }
func txnCoordinator(id string) destination      { return coordinatorKey{1, id} }

func (k coordinatorKey) String() string { return "coordinator of " + k.key }

func (k coordinatorKey) find(c *loyalClient, node int) (int32, error) {
	answer, err := c.ask(node, &kmsg.FindCoordinatorRequest{Version: 2, CoordinatorType: k.kind, CoordinatorKey: k.key})
	if err != nil {
		return 0, err
	}
	resp := answer.(*kmsg.FindCoordinatorResponse)
	return resp.NodeID, kerr.ErrorForCode(resp.ErrorCode)
}

func (c *loyalClient) ask(node int, req kmsg.Request) (kmsg.Response, error) {
	c.doing.Store(new(fmt.Sprintf("%s to n%d at %.3f", kmsg.NameForKey(req.Key()), node, time.Since(c.trace.began).Seconds())))
	resp, err := c.call(node, req, socketTimeout)
	if err == nil {
		c.home = node
	} else if c.home == node {
		c.home = oneOf(c.rng, except(c.nodes, c.nodes[node-1])...).id // as after reconnect.backoff.ms
	}
	return resp, err
}

// locate makes one attempt to learn the route to a destination, unless it is known.
func (c *loyalClient) locate(to destination) error {
	if c.routes[to] != 0 {
		return nil
	}
	if c.home == 0 {
		c.home = 1 + c.rng.IntN(len(c.nodes))
	}
	node, err := to.find(c, c.home)
	if err == nil {
		c.routes[to] = int(node)
	}
	return err
}

// sendOnce does not retry. code returns the error code of a response.
func sendOnce[R kmsg.Response](c *loyalClient, to destination, req kmsg.Request, code func(R) int16) (resp R, err error) {
	if err := c.locate(to); err != nil {
		return resp, err
	}
	answer, err := c.ask(c.routes[to], req)
	if err == nil {
		resp = answer.(R)
		err = kerr.ErrorForCode(code(resp))
	}
	if err != nil && !mustWait(err) {
		delete(c.routes, to)
	}
	return resp, err
}

// mustWait reports whether clients repeat a request at the same broker after this error.
func mustWait(err error) bool {
	return errors.Is(err, kerr.ConcurrentTransactions) || errors.Is(err, kerr.CoordinatorLoadInProgress) ||
		errors.Is(err, kerr.NotEnoughReplicas) || errors.Is(err, kerr.NotEnoughReplicasAfterAppend)
}

// retry repeats try until it succeeds, fails with an error that a client would pass on to its
// application, or the run is lost.
func (c *loyalClient) retry(try func() error) error {
	for {
		err := try()
		if err == nil || c.run.lost.Err() != nil {
			return err
		}
		text := fmt.Sprintf("%s: %v", *c.doing.Load(), err)
		if refusal, ok := errors.AsType[*kerr.Error](err); ok {
			text = fmt.Sprintf("%s: %s", *c.doing.Load(), refusal.Message)
			if !refusal.Retriable && !mustWait(err) {
				return errors.New(text)
			}
		}
		c.lastError.Store(&text)
		c.trace.note("client %s: %s", c.name, text)
		time.Sleep(between(c.rng, retryBackoff, 3*retryBackoff))
	}
}

// persist is sendOnce with retries.
func persist[R kmsg.Response](c *loyalClient, to destination, req kmsg.Request, code func(R) int16) (resp R, err error) {
	err = c.retry(func() error {
		resp, err = sendOnce(c, to, req, code)
		return err
	})
	return resp, err
}

// producerIdentity is what InitProducerId has returned.
type producerIdentity struct {
	id            int64
	epoch         int16
	transactional bool
}

var noProducer = producerIdentity{id: -1, epoch: -1}

func (p producerIdentity) batch(sequence int32, value string) []byte {
	b := record.NewBuilder()
	if p != noProducer {
		b.ProducerID, b.ProducerEpoch = kafka.ProducerID(p.id), kafka.ProducerEpoch(p.epoch)
		b.BaseSequence = sequence
		b.Transactional = p.transactional
	}
	b.Add(time.Now().UnixMilli(), nil, []byte(value))
	return b.Build()
}

// identify gets a producer ID, unless p has one.
func (c *loyalClient) identify(p *producerIdentity, to destination, txnID *string) error {
	if *p != noProducer {
		return nil
	}
	req := &kmsg.InitProducerIDRequest{Version: 4, TransactionalID: txnID, TransactionTimeoutMillis: 60000, ProducerID: -1, ProducerEpoch: -1}
	resp, err := persist(c, to, req, func(r *kmsg.InitProducerIDResponse) int16 { return r.ErrorCode })
	if err == nil {
		*p = producerIdentity{resp.ProducerID, resp.ProducerEpoch, txnID != nil}
	}
	return err
}

func produceRequest(p partition, acks int16, batch []byte) *kmsg.ProduceRequest {
	rows := []kmsg.ProduceRequestTopicPartition{{Partition: p.number, Records: batch}}
	return &kmsg.ProduceRequest{
		Version: 10, Acks: acks, TimeoutMillis: int32(requestTimeout.Milliseconds()),
		Topics: []kmsg.ProduceRequestTopic{{Topic: p.topic, Partitions: rows}},
	}
}

func produceCode(r *kmsg.ProduceResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }

// store repeats a request with one batch until it is acknowledged, and returns the batch's offset.
func (c *loyalClient) store(req *kmsg.ProduceRequest) (int64, error) {
	t := req.Topics[0]
	resp, err := persist(c, partition{t.Topic, t.Partitions[0].Partition}, req, produceCode)
	if err != nil {
		return 0, err
	}
	return resp.Topics[0].Partitions[0].BaseOffset, nil
}
