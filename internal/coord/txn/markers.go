package txn

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/base/service"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/coordinator"
)

// Markers describes the control records that end a transaction, one in each of its partitions.
type Markers struct {
	ID       string
	Producer kafka.Producer
	Commit   bool
	Decision record.Decision // the commit's position in __transaction_state; zero unless backups need it (decided.go)
	Version  Version
	Topics   []Topic
	// Coordinator is the partition of __transaction_state, and Epoch its leader epoch. Partitions
	// reject markers of earlier coordinators.
	Coordinator int32
	Epoch       kafka.LeaderEpoch

	from *Machine
}

// abandoned reports whether the machine that sent the markers has been unloaded. Such markers are
// not retried, and their responses are ignored: the next machine sends its own.
//
// A partition cannot tell apart two markers with the same producer ID and epoch. If the next
// machine completed transaction 1 on a response meant for its predecessor, its own marker could
// arrive after the records of transaction 2, and commit or abort them in this partition alone.
func (m *Markers) abandoned() bool { return m.from != nil && m.from.unloaded.Load() }

func (m *Markers) message() kmsg.WriteTxnMarkersRequestMarker {
	row := kmsg.NewWriteTxnMarkersRequestMarker()
	row.ProducerID, row.ProducerEpoch = int64(m.Producer.ID), int16(m.Producer.Epoch)
	row.Committed, row.CoordinatorEpoch = m.Commit, int32(m.Epoch)
	if m.Version >= V2 {
		row.TransactionVersion = int8(m.Version)
	}
	setDecision(&row.UnknownTags, m.Decision)
	for _, t := range m.Topics {
		topic := kmsg.NewWriteTxnMarkersRequestMarkerTopic()
		topic.Topic, topic.Partitions = t.Name, t.Partitions
		row.Topics = append(row.Topics, topic)
	}
	return row
}

// sendMarkers sends the markers once the outcome is committed.
func (m *Machine) sendMarkers(tx *coordinator.Tx, t *transaction) {
	if t.assertDecided() != nil {
		return
	}
	markers := Markers{
		ID: t.id, Producer: t.producer, Commit: t.status == PrepareCommit, Decision: t.decision,
		Version: t.version, Topics: cloneTopics(t.topics), Epoch: tx.Epoch, from: m,
	}
	if !m.holds(tx, markers) {
		tx.OnCommit(func() { m.send(markers) })
	}
}

// sender sends the markers of decided transactions to the leaders of their partitions until all are
// written. Once a broker has requestsMax requests in flight, further markers are combined into the
// next request.
type sender struct {
	node    kafka.BrokerID
	store   metadata.Store
	clock   clock.Clock
	logger  *slog.Logger
	write   func(ctx context.Context, to kafka.BrokerID, req *kmsg.WriteTxnMarkersRequest) (*kmsg.WriteTxnMarkersResponse, error)
	marked  func(*Markers, []Topic)
	running *service.Group

	mu struct {
		sync.Mutex
		to map[lane]*destination
	}
}

// lane separates a broker's retried markers from its new ones. A retried marker's partition may
// lack replicas for a long time, and would delay all other markers in the same request.
type lane struct {
	broker kafka.BrokerID
	again  bool
}

// destination is a broker with markers to send.
type destination struct {
	waiting  []*delivery
	requests int
}

// delivery has the markers of one transaction for partitions with the same leader.
type delivery struct {
	Markers
	tries int
}

const (
	requestsMax  = 4 // requests in flight to one broker in each lane
	writeTimeout = 10 * time.Second
	retryMin     = 20 * time.Millisecond
	retryMax     = time.Second
)

// send sends markers to the leaders of their partitions. It does not block.
func (s *sender) send(m Markers) { s.route(&delivery{Markers: m}, false) }

// route queues markers by leader. Partitions without a leader are retried. Unknown partitions are
// looked up again after catching up with the metadata, in a call with sure set; partitions that are
// still unknown then were deleted and need no marker.
func (s *sender) route(d *delivery, sure bool) {
	if !s.current(d) {
		return
	}
	image := s.store.Image()
	led := map[kafka.BrokerID][]Topic{}
	var later, gone []Topic
	for _, t := range d.Topics {
		topic := image.Topic(t.Name)
		for _, index := range t.Partitions {
			one := Topic{t.Name, []int32{index}}
			switch {
			case topic == nil || topic.Partitions.At(index) == nil:
				gone = append(gone, one)
			case topic.Partitions.At(index).Leader == kafka.NoLeader:
				later = append(later, one)
			default:
				leader := topic.Partitions.At(index).Leader
				led[leader] = append(led[leader], one)
			}
		}
	}
	for leader, topics := range led {
		s.queue(leader, d.of(topics))
	}
	switch {
	case len(gone) == 0:
	case sure:
		s.marked(&d.Markers, gone)
	default: // this node's metadata may be outdated
		s.running.Go(func(ctx context.Context) {
			if err := s.store.Barrier(ctx); err == nil {
				s.route(d.of(gone), true)
				return
			}
			s.again(d.of(gone))
		})
	}
	if len(later) > 0 {
		s.again(d.of(later))
	}
}

func (d *delivery) of(topics []Topic) *delivery {
	part := *d
	part.Topics = topics
	return &part
}

// current reports whether this node still coordinates the transaction in the same leader epoch.
// Otherwise the new coordinator sends the markers.
func (s *sender) current(d *delivery) bool {
	topic := s.store.Image().Topic(kafka.TransactionStateTopic)
	if topic == nil || d.abandoned() {
		return false
	}
	p := topic.Partitions.At(d.Coordinator)
	return p != nil && p.Leader == s.node && p.LeaderEpoch == d.Epoch
}

// again schedules a retry.
func (s *sender) again(d *delivery) {
	wait := pace.Backoff(retryMin, retryMax, d.tries)
	d.tries++
	if d.tries == 10 {
		s.logger.Warn("transaction markers delayed", "transactional.id", d.ID, "topic", d.Topics[0].Name, "partition", d.Topics[0].Partitions[0])
	}
	s.clock.AfterFunc(wait, func() { s.running.Go(func(context.Context) { s.route(d, false) }) })
}

func (s *sender) queue(to kafka.BrokerID, d *delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	in := lane{to, d.tries > 0}
	at := s.mu.to[in]
	if at == nil {
		at = &destination{}
		s.mu.to[in] = at
	}
	at.waiting = append(at.waiting, d)
	if at.requests < requestsMax && s.running.Go(func(ctx context.Context) { s.serve(ctx, to, at) }) {
		at.requests++
	}
}

// serve sends the queued markers for a broker until there are none.
func (s *sender) serve(ctx context.Context, to kafka.BrokerID, at *destination) {
	for {
		s.mu.Lock()
		batch := slices.DeleteFunc(at.waiting, (*delivery).abandoned)
		at.waiting = nil
		if len(batch) == 0 || ctx.Err() != nil {
			at.requests--
			s.mu.Unlock()
			return
		}
		s.mu.Unlock()
		s.deliver(ctx, to, batch)
	}
}

func (s *sender) deliver(ctx context.Context, to kafka.BrokerID, batch []*delivery) {
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	req.Version = markersVersion
	req.Markers = lists.Map(batch, (*delivery).message)
	ctx, cancel := coordinator.While(ctx, s.clock, func() bool { return s.leadsAny(to, req) })
	timer := s.clock.AfterFunc(writeTimeout, cancel)
	resp, err := s.write(ctx, to, req)
	timer.Stop()
	cancel()
	if err == nil && len(resp.Markers) != len(batch) {
		err = errors.New("the response and the request have different numbers of transaction markers")
	}
	for i, d := range batch {
		if err != nil {
			s.logger.Debug("transaction markers not written", "broker", to, "transactional.id", d.ID, "error", err)
			s.again(d)
			continue
		}
		s.answered(d, resp.Markers[i].Topics)
	}
}

// leadsAny reports whether a broker still leads one of the partitions of a request.
func (s *sender) leadsAny(broker kafka.BrokerID, req *kmsg.WriteTxnMarkersRequest) bool {
	image := s.store.Image()
	for _, m := range req.Markers {
		for _, t := range m.Topics {
			topic := image.Topic(t.Topic)
			leads := func(index int32) bool {
				p := topic.Partitions.At(index)
				return p != nil && p.Leader == broker
			}
			if topic != nil && slices.ContainsFunc(t.Partitions, leads) {
				return true
			}
		}
	}
	return false
}

// answered handles a broker's response to the markers of a delivery, partition by partition.
func (s *sender) answered(d *delivery, topics []kmsg.WriteTxnMarkersResponseMarkerTopic) {
	var written, failed []Topic
	var last int16
	for _, t := range topics {
		for _, p := range t.Partitions {
			one := Topic{t.Topic, []int32{p.Partition}}
			switch p.ErrorCode {
			case 0, kafka.ErrInvalidProducerEpoch.Code: // a later epoch in the log means that the marker was written
				written = append(written, one)
			case kafka.ErrTransactionCoordinatorFenced.Code:
				return // a newer coordinator sends the markers
			default:
				failed, last = append(failed, one), p.ErrorCode
			}
		}
	}
	if len(written) > 0 {
		s.marked(&d.Markers, written)
	}
	if len(failed) > 0 {
		s.logger.Debug("transaction markers not written", "transactional.id", d.ID, "partitions", len(failed), "error", kafka.ByCode(last))
		s.again(d.of(failed))
	}
}

// Writer writes transaction markers into partitions that this node leads (WriteTxnMarkers).
type Writer struct {
	Store    metadata.Store
	Replicas *replica.Manager
	Clock    clock.Clock
	// Offsets ends a transaction in a partition of __consumer_offsets through its group
	// coordinator. The returned function waits for the commit.
	Offsets func(partition int32, p kafka.Producer, m record.EndTransaction, v2 bool) (wait func(context.Context) error)
}

const (
	// writeWait is the timeout for the commit of a marker.
	writeWait = 5 * time.Second
	// shareWait is how long the response waits for the request's other markers once one is
	// committed. The sender retries those that are still uncommitted then.
	shareWait = 500 * time.Millisecond
)

// pending is a marker that was appended and is not committed.
type pending struct {
	code *int16 // the marker's error code in the response
	wait func(context.Context) error
}

// Write appends all markers and waits for their commit. The response has the order of the request.
func (w *Writer) Write(ctx context.Context, req *kmsg.WriteTxnMarkersRequest) *kmsg.WriteTxnMarkersResponse {
	return w.write(ctx, req, nil)
}

// write is Write for a coordinator, whose markers wait while their partition is in doubt.
func (w *Writer) write(ctx context.Context, req *kmsg.WriteTxnMarkersRequest, d *Doubts) *kmsg.WriteTxnMarkersResponse {
	resp := req.ResponseKind().(*kmsg.WriteTxnMarkersResponse)
	deadline := w.Clock.Now().Add(writeWait)
	var waits []pending
	resp.Markers = make([]kmsg.WriteTxnMarkersResponseMarker, len(req.Markers))
	for i := range req.Markers {
		m, out := &req.Markers[i], &resp.Markers[i]
		out.ProducerID = m.ProducerID
		out.Topics = make([]kmsg.WriteTxnMarkersResponseMarkerTopic, len(m.Topics))
		for j, t := range m.Topics {
			out.Topics[j].Topic = t.Topic
			out.Topics[j].Partitions = make([]kmsg.WriteTxnMarkersResponseMarkerTopicPartition, len(t.Partitions))
			for k, index := range t.Partitions {
				answer := &out.Topics[j].Partitions[k]
				answer.Partition = index
				wait, err := w.append(m, t.Topic, index, deadline, d)
				if err != nil {
					answer.ErrorCode = kafka.CodeOf(err)
				} else if wait != nil {
					waits = append(waits, pending{&answer.ErrorCode, wait})
				}
			}
		}
	}
	w.await(ctx, waits, deadline)
	return resp
}

// await waits for the commits until the deadline. Once a marker has its result, await waits at most
// shareWait for the other markers.
func (w *Writer) await(ctx context.Context, waits []pending, deadline time.Time) {
	for open := waits; len(open) > 0; {
		within, cancel := context.WithCancel(ctx)
		timer := w.Clock.AfterFunc(shareWait, cancel)
		open = slices.DeleteFunc(open, func(p pending) bool {
			err := p.wait(within)
			waits := errors.Is(err, context.Canceled)
			if waits {
				err = kafka.ErrRequestTimedOut
			}
			*p.code = kafka.CodeOf(err)
			return !waits
		})
		timer.Stop()
		cancel()
		if len(open) < len(waits) || ctx.Err() != nil || !w.Clock.Now().Before(deadline) {
			return
		}
	}
}

// append appends one marker. wait is nil if the marker was written before.
func (w *Writer) append(
	m *kmsg.WriteTxnMarkersRequestMarker, name string, index int32, deadline time.Time, doubts *Doubts,
) (wait func(context.Context) error, err error) {
	topic := w.Store.Image().Topic(name)
	if topic == nil || topic.Partitions.At(index) == nil {
		return nil, kafka.ErrUnknownTopicOrPartition
	}
	if err := doubts.Check(topic.TopicPartition(index)); err != nil {
		return nil, err
	}
	producer := kafka.Producer{ID: kafka.ProducerID(m.ProducerID), Epoch: kafka.ProducerEpoch(m.ProducerEpoch)}
	end := record.EndTransaction{Type: record.ControlAbort, CoordinatorEpoch: m.CoordinatorEpoch}
	if m.Committed {
		end.Type, end.Decision = record.ControlCommit, DecisionIn(&m.UnknownTags)
	}
	v2 := Version(m.TransactionVersion) >= V2
	if name == kafka.OffsetsTopic {
		return w.Offsets(index, producer, end, v2), nil
	}
	p, err := w.Replicas.Partition(topic.TopicPartition(index))
	if err != nil {
		return nil, err
	}
	origin := record.FromCoordinator
	if v2 {
		origin = record.FromTransactionCoordinator
	}
	at, err := p.Append(replica.AppendRequest{
		Batches: record.AppendEndTransaction(nil, producer.ID, producer.Epoch, end, wall.Now(w.Clock).UnixMilli()),
		Acks:    replica.AcksAll, Origin: origin, LeaderEpoch: kafka.NoLeaderEpoch,
	})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error { return p.Wait(ctx, replica.AcksAll, at, deadline) }, nil
}
