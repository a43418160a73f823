package txn

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/budget"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/service"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/coordinator"
)

// Options configure a Service. All fields except Peers and Doubts are required.
type Options struct {
	NodeID kafka.BrokerID
	Store  metadata.Store
	// Open returns the log of a partition that this node leads in the epoch.
	Open   func(ctx context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) (coordinator.Log, error)
	Config *config.Live
	Clock  clock.Clock
	Logger *slog.Logger
	IDs    *ProducerIDs
	Writer *Writer
	// Peers is nil on a single node.
	Peers peer.Endpoint
	// Doubts is nil unless the node's WAL was reset.
	Doubts *Doubts
}

// Service is the node's transaction coordinator: it runs the shards of __transaction_state that
// this node leads. Methods that return a promise queue an operation and do not block.
type Service struct {
	opts      Options
	placement *coordinator.Placement[*Machine]
	sender    *sender
	budget    *budget.Budget
	timeouts  timeouts
	running   service.Group
}

// NewService returns a service that handles the calls of other nodes, and loads no transactions
// before Run.
func NewService(o Options) *Service {
	s := &Service{opts: o, budget: newBudget(o.Config.Load().Memory)}
	s.sender = &sender{
		node: o.NodeID, store: o.Store, clock: o.Clock, logger: o.Logger, write: s.write, marked: s.marked, running: &s.running,
	}
	s.sender.mu.to = map[lane]*destination{}
	rt := coordinator.New(coordinator.Options[*Machine]{
		Topic: kafka.TransactionStateTopic,
		New: func(partition int32) *Machine {
			send := func(m Markers) { m.Coordinator = partition; s.sender.send(m) }
			m := New(s.limits, s.nextID, send, o.Logger.With("partition", partition))
			m.cluster = s.cluster
			m.budget = s.budget
			m.timeouts = &s.timeouts
			m.retiring = o.Doubts.released(partition)
			m.ancestry = func() ancestry { return o.Store.Image() }
			return m
		},
		Open: coordinator.OpenerOf(o.Store, kafka.TransactionStateTopic, s.open), Clock: o.Clock, Logger: o.Logger,
		BatchBytes: func() int { return min(s.recordMax(), coordinator.BatchBytesMax) },
		BatchMax:   s.recordMax,
	})
	s.placement = &coordinator.Placement[*Machine]{NodeID: o.NodeID, Store: o.Store, Runtime: rt, Create: s.topic}
	if o.Peers != nil {
		addRPC.Handle(o.Peers, s.serveAdd)
		markersRPC.Handle(o.Peers, s.serveMarkers)
		inheritRPC.Handle(o.Peers, s.serveInherit)
		surveyRPC.Handle(o.Peers, s.serveSurvey)
		retireRPC.Handle(o.Peers, s.serveRetire)
	}
	return s
}

// nextID returns a new producer ID. If none is reserved, it returns false and reserves a block in
// the background. Reserving cannot be left to the next InitProducerId, which may never come: a
// producer that has used up its epochs needs a new ID just to end its transaction.
func (s *Service) nextID() (kafka.ProducerID, bool) {
	id, ok := s.opts.IDs.Take()
	if !ok {
		s.running.Go(s.opts.IDs.Refill)
	}
	return id, ok
}

// Run follows the metadata until ctx ends, and then unloads all transactions.
func (s *Service) Run(ctx context.Context) {
	s.running.Go(s.placement.Runtime.Run)
	s.running.Go(func(ctx context.Context) { s.placement.Follow(ctx, func(metadata.Batch) {}) })
	if s.opts.Doubts != nil {
		s.running.Go(s.settle)
	}
	s.running.Run(ctx)
}

// recordOverhead is the size of a batch apart from its only record.
const recordOverhead = 256

func (s *Service) recordMax() int {
	return max(int(s.opts.Config.Load().Topic.MaxMessageBytes), recordMin) - recordOverhead
}

func (s *Service) limits() Limits {
	c := s.opts.Config.Load()
	return Limits{
		Expiration: c.Transactions.IDExpiration, ExpirationScan: c.Transactions.IDExpirationScan,
		MaxTimeout: c.Transactions.MaxTimeout, RecordMaxBytes: s.recordMax(),
	}
}

// Coordinator returns the broker that coordinates a transactional ID, and creates
// __transaction_state if necessary. It blocks.
func (s *Service) Coordinator(ctx context.Context, id string) (kafka.BrokerID, error) {
	return s.placement.Find(ctx, id)
}

// LeaderOf returns the broker that coordinates a transactional ID according to the metadata, or
// NoLeader.
func (s *Service) LeaderOf(id string) kafka.BrokerID { return s.placement.Leader(id) }

// CheckTimeout returns an error if a transaction timeout is not allowed.
func (s *Service) CheckTimeout(millis int32) error {
	if longest := s.opts.Config.Load().Transactions.MaxTimeout; millis <= 0 || time.Duration(millis)*time.Millisecond > longest {
		return kafka.ErrInvalidTransactionTimeout.With("transaction.timeout.ms is %d, must be between 1 and transaction.max.timeout.ms (%d)",
			millis, longest.Milliseconds())
	}
	return nil
}

// Init runs an InitProducerId. It blocks until a producer ID is reserved and the result is
// committed.
func (s *Service) Init(ctx context.Context, r *Init) (kafka.Producer, error) {
	if err := s.CheckTimeout(r.Timeout); err != nil {
		return kafka.Producer{}, err
	}
	if err := s.opts.IDs.Reserve(ctx); err != nil {
		return kafka.Producer{}, err
	}
	return coordinator.DoFor(s.placement, r.ID, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[kafka.Producer]) { m.Init(tx, r, p) }).Wait(ctx)
}

// End queues an EndTxn.
func (s *Service) End(r *End) *coordinator.Promise[kafka.Producer] {
	return coordinator.DoFor(s.placement, r.ID, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[kafka.Producer]) { m.End(tx, r, p) })
}

// Add queues an AddPartitionsToTxn for a transaction that this node coordinates.
func (s *Service) Add(r *Add) *coordinator.Promise[struct{}] {
	return coordinator.DoFor(s.placement, r.ID, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[struct{}]) { m.Add(tx, r, p) })
}

// AddAnywhere runs Add on the node that coordinates the transaction. It blocks.
func (s *Service) AddAnywhere(ctx context.Context, r *Add) error {
	to := s.placement.Leader(r.ID)
	if to == kafka.NoLeader && s.opts.Store.Image().Inherited(r.Producer.ID) {
		// The client found its coordinator in the replaced cluster, so nothing may have created
		// __transaction_state here.
		var err error
		if to, err = s.Coordinator(ctx, r.ID); err != nil {
			return err
		}
	}
	switch {
	case to == kafka.NoLeader:
		return kafka.ErrCoordinatorNotAvailable.With("transactional ID %s has no coordinator", r.ID)
	case to == s.opts.NodeID || s.opts.Peers == nil:
		_, err := s.Add(r).Wait(ctx)
		return err
	}
	ctx, cancel := coordinator.While(ctx, s.opts.Clock, func() bool { return s.placement.Leader(r.ID) == to })
	defer cancel()
	resp, err := addRPC.Call(ctx, s.opts.Peers, to, r.message())
	if err != nil {
		return kafka.ErrCoordinatorNotAvailable.With("coordinator of transactional ID %s (broker %d) did not respond: %v", r.ID, to, err)
	}
	return kafka.ByCode(resp.ErrorCode)
}

// Describe queues a description of a transactional ID.
func (s *Service) Describe(id string) *coordinator.Promise[Description] {
	return coordinator.DoFor(s.placement, id, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[Description]) {
		d, err := m.Describe(id)
		coordinator.Reply(tx, p, d, err)
	})
}

// List queues a request for the transactional IDs that this node coordinates, with a promise for
// each partition.
func (s *Service) List(want func(*Description) bool) []*coordinator.Promise[[]Description] {
	return coordinator.DoAll(s.placement.Runtime, func(m *Machine) []Description { return m.List(want) })
}

// OpenIn returns this node's open transactions that include one of the partitions.
func (s *Service) OpenIn(ctx context.Context, ids []kafka.TopicPartition) (named []bounds.Named) {
	img, wanted := s.opts.Store.Image(), map[kafka.TopicPartition]bool{}
	for _, id := range ids {
		wanted[id] = true
	}
	includes := func(t Topic) bool {
		topic := img.Topic(t.Name)
		return topic != nil &&
			slices.ContainsFunc(t.Partitions, func(p int32) bool { return wanted[topic.TopicPartition(p)] })
	}
	for _, shard := range s.List(func(d *Description) bool { return slices.ContainsFunc(d.Topics, includes) }) {
		found, err := shard.Wait(ctx)
		if err != nil {
			continue // the partition of __transaction_state is loading, or has moved
		}
		for _, d := range found {
			named = append(named, bounds.Named{Producer: d.Producer.ID, ID: d.ID, Started: d.Started, Timeout: d.Timeout})
		}
	}
	return named
}

// marked reports written markers to the machine. If the shard does not serve, the machine sends the
// markers again after loading.
func (s *Service) marked(m *Markers, topics []Topic) {
	s.placement.Runtime.Notify(m.Coordinator, func(machine *Machine, tx *coordinator.Tx) { machine.Marked(tx, m, topics) }, func() {})
}

// write sends markers to a broker and returns its response.
func (s *Service) write(ctx context.Context, to kafka.BrokerID, req *kmsg.WriteTxnMarkersRequest) (*kmsg.WriteTxnMarkersResponse, error) {
	if to == s.opts.NodeID || s.opts.Peers == nil {
		return s.opts.Writer.write(ctx, req, s.opts.Doubts), nil
	}
	resp, err := markersRPC.Call(ctx, s.opts.Peers, to, req)
	if err != nil {
		return nil, fmt.Errorf("WriteTxnMarkers at broker %d: %w", to, err)
	}
	return resp, nil
}

// Calls between nodes use Kafka's messages without a request header. Their versions are part of the
// protocol between nodes.
const (
	addVersion     = 5
	markersVersion = 2
)

var (
	addRPC = peer.RPC[*kmsg.AddPartitionsToTxnRequest, *kmsg.AddPartitionsToTxnResponse]{
		Method: peer.AddPartitionsToTxn, Malformed: kafka.ErrInvalidRequest,
		Request:  peer.Kafka[kmsg.AddPartitionsToTxnRequest](addVersion),
		Response: peer.Kafka[kmsg.AddPartitionsToTxnResponse](addVersion),
	}
	markersRPC = peer.RPC[*kmsg.WriteTxnMarkersRequest, *kmsg.WriteTxnMarkersResponse]{
		Method: peer.WriteTxnMarkers, Malformed: kafka.ErrInvalidRequest,
		Request:  peer.Kafka[kmsg.WriteTxnMarkersRequest](markersVersion),
		Response: peer.Kafka[kmsg.WriteTxnMarkersResponse](markersVersion),
	}
)

func (r *Add) message() *kmsg.AddPartitionsToTxnRequest {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	t := kmsg.NewAddPartitionsToTxnRequestTransaction()
	t.TransactionalID, t.ProducerID, t.ProducerEpoch, t.VerifyOnly = r.ID, int64(r.Producer.ID), int16(r.Producer.Epoch), r.VerifyOnly
	for _, topic := range r.Topics {
		row := kmsg.NewAddPartitionsToTxnRequestTransactionTopic()
		row.Topic, row.Partitions = topic.Name, topic.Partitions
		t.Topics = append(t.Topics, row)
	}
	req.Transactions = []kmsg.AddPartitionsToTxnRequestTransaction{t}
	return req
}

// AddOf returns the request for one transaction of a batched AddPartitionsToTxn. Only brokers send
// such requests: to verify the partitions of a v1 client, or to add the partitions of a v2 client.
func AddOf(t *kmsg.AddPartitionsToTxnRequestTransaction) *Add {
	r := &Add{ID: t.TransactionalID,
		Producer: kafka.Producer{ID: kafka.ProducerID(t.ProducerID), Epoch: kafka.ProducerEpoch(t.ProducerEpoch)}, VerifyOnly: t.VerifyOnly, Version: V2}
	r.Topics = lists.Map(t.Topics, func(topic kmsg.AddPartitionsToTxnRequestTransactionTopic) Topic {
		return Topic{topic.Topic, topic.Partitions}
	})
	return r
}

func (s *Service) serveAdd(
	ctx context.Context, _ peer.Identity, req *kmsg.AddPartitionsToTxnRequest,
) (*kmsg.AddPartitionsToTxnResponse, error) {
	if len(req.Transactions) != 1 {
		return nil, kafka.ErrInvalidRequest
	}
	_, err := s.Add(AddOf(&req.Transactions[0])).Wait(ctx)
	return &kmsg.AddPartitionsToTxnResponse{ErrorCode: kafka.CodeOf(err)}, nil
}

func (s *Service) serveMarkers(
	ctx context.Context, _ peer.Identity, req *kmsg.WriteTxnMarkersRequest,
) (*kmsg.WriteTxnMarkersResponse, error) {
	return s.opts.Writer.write(ctx, req, s.opts.Doubts), nil
}

// recordMin is the smallest max.message.bytes of __transaction_state: Kafka's default.
const recordMin = 1<<20 + 12

// topic returns the command that creates __transaction_state.
func (s *Service) topic() metadata.CreateTopic {
	c, image := s.opts.Config.Load(), s.opts.Store.Image()
	cmd := metadata.CreateTopic{
		Name: kafka.TransactionStateTopic, ID: kafka.NewTopicID(), Internal: true,
		Partitions:        coordinator.PartitionsOf(c.Transactions.Partitions, max(image.BrokerCount(), len(c.ClusterVoters))),
		ReplicationFactor: c.Transactions.ReplicationFactor,
		Config: map[string]string{
			"cleanup.policy":    "compact",
			"compression.type":  "uncompressed",
			"segment.bytes":     fmt.Sprint(c.Transactions.SegmentBytes),
			"max.message.bytes": fmt.Sprint(max(int(c.Topic.MaxMessageBytes), recordMin)),
		},
		Reason: "first use of a transaction coordinator",
	}
	if c.Transactions.MinInsync > 0 {
		cmd.Config[metadata.MinInsyncReplicasKey] = fmt.Sprint(c.Transactions.MinInsync)
	}
	return cmd
}

// ProducerIDs allocates producer IDs from blocks that are reserved in the metadata.
type ProducerIDs struct {
	// Allocate reserves a block of producer IDs.
	Allocate func(context.Context) (first kafka.ProducerID, count int64, err error)
	// Inherited is metadata.Image.Inherited; nil means never. A block from before a restore is
	// dropped, because the restored records may have the same IDs.
	Inherited func(kafka.ProducerID) bool

	mu struct {
		sync.Mutex
		next, end kafka.ProducerID
		low       kafka.ProducerID // from this ID on, Refill replaces the block
		filling   chan struct{}    // closed when Allocate returns; nil if it is not running
	}
}

func (p *ProducerIDs) availableLocked() bool {
	return p.mu.next < p.mu.end && (p.Inherited == nil || !p.Inherited(p.mu.next))
}

// Take returns a new producer ID; false if no block is reserved. See Reserve.
func (p *ProducerIDs) Take() (kafka.ProducerID, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.availableLocked() {
		return kafka.NoProducerID, false
	}
	p.mu.next++
	return p.mu.next - 1, true
}

// Next is like Take, but waits for a block. If no block can be reserved, Next returns
// COORDINATOR_LOAD_IN_PROGRESS, on which clients retry.
func (p *ProducerIDs) Next(ctx context.Context) (kafka.ProducerID, error) {
	for {
		if id, ok := p.Take(); ok {
			return id, nil
		}
		if err := p.Reserve(ctx); err != nil {
			return kafka.NoProducerID, err
		}
	}
}

// Reserve waits until Take can return an ID.
func (p *ProducerIDs) Reserve(ctx context.Context) error {
	for {
		p.mu.Lock()
		if p.availableLocked() {
			p.mu.Unlock()
			return nil
		}
		if wait := p.mu.filling; wait != nil {
			p.mu.Unlock()
			select {
			case <-wait:
				continue
			case <-ctx.Done():
				return kafka.ErrCoordinatorLoadInProgress
			}
		}
		p.mu.filling = make(chan struct{})
		p.mu.Unlock()
		if err := p.fill(ctx); err != nil {
			return kafka.ErrCoordinatorLoadInProgress.With("reserve producer IDs: %v", err)
		}
	}
}

// Refill reserves a block if half of the last one is used, and no reservation is in progress.
func (p *ProducerIDs) Refill(ctx context.Context) {
	p.mu.Lock()
	needed := (!p.availableLocked() || p.mu.next >= p.mu.low) && p.mu.filling == nil
	if needed {
		p.mu.filling = make(chan struct{})
	}
	p.mu.Unlock()
	if needed {
		_ = p.fill(ctx) // the next caller that needs an ID tries again
	}
}

func (p *ProducerIDs) fill(ctx context.Context) error {
	first, count, err := p.Allocate(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.mu.next, p.mu.end = first, first+kafka.ProducerID(count)
		p.mu.low = p.mu.end - kafka.ProducerID(count/2)
	}
	close(p.mu.filling)
	p.mu.filling = nil
	return err
}
