package kafkaapi

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/dedup"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/kafka/intake"
)

// produce (key 0). Version 3 is the first with record batches; see table.go for the versions
// before.
//
//	3   transactional ID
//	5   log start offset
//	7   zstd
//	8   errors of single records (KIP-467)
//	9   flexible
//	10  leader hints (KIP-951)
//	11, 12  errors and rules of transactions (KIP-890)
//	13  topic IDs (KIP-516)
//
// The handler appends on the read side, which keeps the order of the connection's requests, and
// awaits the acknowledgement on the write side. Partitions that this node may not know yet are
// appended there, too; see produce_deferred.go. On an overloaded node, appends wait for their turn;
// see produce_intake.go.
func (h *Handlers) produce(ctx context.Context, r *Request) Reply {
	p, _ := r.produce.(*produce)
	if p == nil {
		p = &produce{}
		p.replyFunc = p.reply
		r.produce = p
	}
	p.start(ctx, h, r)
	if p.req.UnknownTags.Len() > 0 {
		p.takeCheck()
	}
	bulk := p.copyNamesOfBulk()
	if p.checks || r.Conn != nil && r.Conn.deferredProduces.Load() > 0 || p.loadWindows() {
		p.queued = true
	} else {
		p.appendAll()
	}
	if p.countDeferred(); !p.deferred() {
		p.noteOutcomes()
		r.Pending = p
		if bulk {
			p.dropRecords()
		}
	}
	return p.replyFunc
}

// produce is the state of one Produce request. It is reused with its Request.
type produce struct {
	h        *Handlers
	r        *Request
	req      *kmsg.ProduceRequest
	resp     kmsg.ProduceResponse
	received time.Time
	deadline time.Time
	waits    []produceWait
	stale    []partitionIndex // partitions whose error may be due to stale metadata
	begins   []partitionIndex // partitions in which a transaction begins; its coordinator is asked first
	unsure   []partitionIndex // partitions whose batch has an unknown schema, which may just have been registered
	caughtUp bool             // this node has caught up with the schema registry since the request arrived
	steps    int64            // work that schema validation has done for this request, which is limited
	queued   bool             // nothing appended yet: an earlier request of the connection comes first
	checks   bool             // the request is a dry run that appends nothing; see CheckAppend
	keyless  answerSet        // see produce_keyless.go
	failed   bool
	retries  bool // the node remembers a refusal for one of the batches; see produce_order.go
	noRoom   bool // the budget for producers has refused a batch
	relayed  bool // the acknowledgement waits for a topic that replicates through the bucket
	wait     produceProgress
	hold     replica.Hold // used by the appends in progress
	turn     produceTurn

	// These fields avoid allocations: space for the usual request with one partition, and a cached
	// method value.
	oneTopic     [1]kmsg.ProduceResponseTopic
	onePartition [1]kmsg.ProduceResponseTopicPartition
	oneWait      [1]produceWait
	replyFunc    Reply
}

func (p *produce) start(ctx context.Context, h *Handlers, r *Request) {
	p.h, p.r, p.req = h, r, r.Body.(*kmsg.ProduceRequest)
	p.resp = kmsg.ProduceResponse{Version: p.req.Version}
	if p.received = r.Received; p.received.IsZero() {
		p.received = h.Clock.Now()
	}
	timeout := max(time.Duration(p.req.TimeoutMillis)*time.Millisecond, minWait)
	p.deadline = p.received.Add(timeout)
	p.startIntake(ctx, timeout)
	p.waits, p.stale, p.begins, p.queued, p.failed = p.oneWait[:0], nil, nil, false, false
	p.noRoom, p.retries, p.keyless = false, false, nil
	p.wait, p.unsure, p.caughtUp, p.steps, p.checks, p.relayed = produceProgress{}, nil, false, 0, false, false
}

// clear drops all references to request buffers and partitions.
func (p *produce) clear() { *p = produce{replyFunc: p.replyFunc, hold: p.hold} }

// produceWait is an append that awaits its acknowledgement.
type produceWait struct {
	answer    *kmsg.ProduceResponseTopicPartition
	partition *replica.Partition
	appended  replica.Appended
	acks      replica.Acks
	err       error // the result of this append, once produce.Waits has awaited it
}

func (p *produce) appendAll() {
	p.resp.Topics = p.oneTopic[:]
	if n := len(p.req.Topics); n != 1 {
		p.resp.Topics = make([]kmsg.ProduceResponseTopic, n)
	}
	var hold *replica.Hold
	if n := len(p.req.Topics); n > 1 || n == 1 && len(p.req.Topics[0].Partitions) > 1 {
		hold = &p.hold
		defer hold.Release()
	}
	defer p.turn.Release()
	refused := p.refusal()
	image := p.h.Store.Image()
	for i := range p.req.Topics {
		t, out := &p.req.Topics[i], &p.resp.Topics[i]
		*out = kmsg.ProduceResponseTopic{Topic: t.Topic, TopicID: t.TopicID, Partitions: p.onePartition[:]}
		if n := len(t.Partitions); n != 1 || len(p.req.Topics) != 1 {
			out.Partitions = make([]kmsg.ProduceResponseTopicPartition, n)
			p.waits = slices.Grow(p.waits, n)
		}
		topic, unknown := p.topic(image, t)
		if refused != nil {
			unknown = refused
		}
		for j := range t.Partitions {
			in, answer := &t.Partitions[j], &out.Partitions[j]
			*answer = kmsg.ProduceResponseTopicPartition{Partition: in.Partition, BaseOffset: -1, LogAppendTime: -1, LogStartOffset: -1}
			answer.CurrentLeader.Default()
			err := unknown
			if err == nil {
				err = p.append(topic, in, answer, hold)
			}
			switch {
			case err == nil:
			case err == errBegins:
				p.begins = append(p.begins, partitionIndex{i, j})
			case err == errUnsure:
				p.unsure = append(p.unsure, partitionIndex{i, j})
			default:
				if p.fail(answer, err); p.maybeStale(topic, answer) {
					p.stale = append(p.stale, partitionIndex{i, j})
				}
			}
		}
	}
}

// refusal returns an error that applies to the whole request.
func (p *produce) refusal() error {
	var first record.Batch // the first transactional batch
	for i := range p.req.Topics {
		for j := range p.req.Topics[i].Partitions {
			b := record.Batch(p.req.Topics[i].Partitions[j].Records)
			switch {
			case !transactional(b):
			case first == nil:
				first = b
			case producerOf(b) != producerOf(first):
				return kafka.ErrInvalidProducerIDMapping.With("transactional batches of %v and %v in one request", producerOf(first), producerOf(b))
			}
		}
	}
	if first == nil {
		return nil
	}
	if p.req.TransactionID == nil {
		return kafka.ErrTransactionalIDAuthorizationFailed.With("transactional batch without a transactional ID")
	}
	return p.r.access.check(acl.Write, acl.TransactionalID, *p.req.TransactionID)
}

// topic returns a topic that the client may write to.
func (p *produce) topic(image *metadata.Image, t *kmsg.ProduceRequestTopic) (*metadata.Topic, error) {
	if p.req.Version >= 13 {
		if topic := image.TopicByID(t.TopicID); topic != nil {
			if err := p.r.access.checkByID(acl.Write, topic.Name); err != nil {
				return nil, err
			}
			return topic, nil
		}
		return nil, kafka.ErrUnknownTopicID
	}
	if err := p.r.access.check(acl.Write, acl.Topic, t.Topic); err != nil {
		return nil, err
	}
	if topic := image.Topic(t.Topic); topic != nil {
		return topic, nil
	}
	return nil, kafka.ErrUnknownTopicOrPartition
}

// adminClientID is the client ID of Kafka's own tools, which may write to internal topics.
const adminClientID = "__admin_client"

// append appends to one partition. Errors of the partition itself are already in answer.
func (p *produce) append(topic *metadata.Topic, in *kmsg.ProduceRequestTopicPartition, answer *kmsg.ProduceResponseTopicPartition, hold *replica.Hold) error {
	switch {
	case topic.Partitions.At(in.Partition) == nil:
		return kafka.ErrUnknownTopicOrPartition
	case p.req.Acks < -1 || p.req.Acks > 1:
		return kafka.ErrInvalidRequiredAcks.With("invalid acks=%d; it must be -1 (all), 1 or 0", p.req.Acks)
	case topic.HoldsSchemas():
		return kafka.ErrInvalidTopic.With("topic %s belongs to the built-in schema registry; "+
			"to let clients write to it, set %s=false on the topic", topic.Name, metadata.SchemasKey)
	case topic.Internal && p.r.ClientID != adminClientID:
		return kafka.ErrInvalidTopic.With("topic %s is internal; clients cannot write to it", topic.Name)
	}
	partition, err := p.h.Replicas.Partition(kafka.TopicPartition{Topic: topic.ID, Partition: in.Partition})
	if err != nil {
		return err
	}
	if p.r.OverQuota != nil {
		return p.r.OverQuota
	}
	order := p.order(topic, in)
	if err := p.admitProducer(partition, in.Records, order); err != nil {
		p.noRoom = true
		return err
	}
	acks := replica.Acks(p.req.Acks)
	if transactional(in.Records) && !p.checks {
		if err := p.begin(partition, in.Records); err != nil {
			return err
		}
		acks = replica.AcksAll // EndTxn relies on the batch being committed
	}
	followers := acks == replica.AcksAll && !partition.Config().ViaBucket // the bucket's delay is no load
	batch := intake.Batch{Partition: partition, Bytes: len(in.Records), Followers: followers}
	batch.Early = partition.Config().Sync == config.SyncInterval
	batch.Idempotent = idempotent(in.Records)
	if err := p.awaitTurn(batch); err != nil {
		return err
	}
	appended, err := p.appendValid(partition, replica.AppendRequest{
		Batches:      in.Records,
		Acks:         acks,
		Origin:       record.FromClient,
		Version:      p.req.Version,
		Client:       p.r.ClientID,
		LeaderEpoch:  kafka.NoLeaderEpoch,
		Order:        order,
		Hold:         hold,
		ValidateOnly: p.checks,
		Verbatim:     p.hasTag(dedup.VerbatimTag),
	})
	if err != nil {
		if err != errUnsure {
			p.refused(partition, in, answer, err)
			p.countRejected(topic, len(in.Records), err)
			p.noteKeyless(topic, answer, err)
		}
		return err
	}
	if p.checks {
		return nil
	}
	p.turn.Appended(batch, appended.LeaderEpoch, appended.EndOffset)
	p.place(answer, &appended)
	p.count(topic, &appended, len(in.Records), acks == replica.AcksAll && partition.Config().ViaBucket)
	if p.req.Acks != 0 {
		p.waits = append(p.waits, produceWait{answer: answer, partition: partition, appended: appended, acks: acks})
	}
	return nil
}

// place adds the offsets of an append to the answer.
func (p *produce) place(answer *kmsg.ProduceResponseTopicPartition, a *replica.Appended) {
	answer.BaseOffset, answer.LogAppendTime = int64(a.BaseOffset), a.AppendTime
	answer.LogStartOffset = int64(a.LogStart)
	p.reportDuplicates(answer, a.Dropped)
}

// withoutLogStart lists the errors for which Kafka does not return the log start offset.
var withoutLogStart = []int16{
	kafka.ErrNotLeaderOrFollower.Code, kafka.ErrUnknownTopicOrPartition.Code, kafka.ErrMessageTooLarge.Code,
	kafka.ErrRecordListTooLarge.Code, kafka.ErrCorruptMessage.Code, kafka.ErrKafkaStorageError.Code,
}

// refused adds details of a failed append to the answer.
func (p *produce) refused(partition *replica.Partition, in *kmsg.ProduceRequestTopicPartition, answer *kmsg.ProduceResponseTopicPartition, err error) {
	switch code := kafka.CodeOf(err); {
	case slices.Contains(withoutLogStart, code), record.CheckForm(in.Records, p.req.Version) != nil:
	// A producer compares the log start offset with its acknowledged offsets, to tell whether
	// retention has deleted its state.
	default:
		answer.LogStartOffset = int64(partition.LogStart())
	}
	if invalid, ok := errors.AsType[*record.ValidationError](err); ok {
		for _, e := range invalid.Records {
			r := kmsg.NewProduceResponseTopicPartitionErrorRecord()
			r.RelativeOffset, r.ErrorMessage = e.Index, &e.Message
			answer.ErrorRecords = append(answer.ErrorRecords, r)
		}
	}
	if kafka.CodeOf(err) == kafka.ErrUnknownServerError.Code { // the store logs its own errors
		p.h.Logger.Error("append failed", "topic", partition.Topic(), "partition", answer.Partition, "client", p.r.ClientID, "error", err)
	}
}

func (p *produce) fail(answer *kmsg.ProduceResponseTopicPartition, err error) {
	p.failed = true
	answer.ErrorCode = kafka.CodeOf(err)
	answer.ErrorMessage = kafka.Message(err)
}

// reply awaits the acknowledgements.
func (p *produce) reply(ctx context.Context) Response {
	if p.deferred() {
		p.appendDeferred(ctx)
	}
	if p.req.Acks == 0 { // no response; after an error, closing the connection makes the client refresh its metadata
		p.countErrors()
		if p.failed {
			p.h.NoteErrors(p.r, &p.resp)
		}
		return Response{Close: p.failed, ErrorCodes: AppendErrorCodes(nil, &p.resp)}
	}
	for i := range p.waits {
		w := &p.waits[i]
		err := w.err
		if i >= p.wait.next {
			err = w.partition.Wait(ctx, w.acks, w.appended, p.deadline)
		}
		if err != nil {
			if ctx.Err() != nil {
				return Response{Close: true}
			}
			p.fail(w.answer, err) // the response keeps its offsets, because the records were appended
		}
	}
	if p.relayed {
		p.noteDelay()
	}
	if p.failed {
		p.countErrors()
		p.addLeaderHints()
	}
	return Response{Message: &p.resp}
}

// addLeaderHints adds the current leaders of partitions that other brokers lead (KIP-951).
func (p *produce) addLeaderHints() {
	if p.req.Version < 10 {
		return
	}
	for i := range p.resp.Topics {
		for j := range p.resp.Topics[i].Partitions {
			if answer := &p.resp.Topics[i].Partitions[j]; answer.ErrorCode == kafka.ErrNotLeaderOrFollower.Code {
				p.hint(p.topicName(i), answer)
			}
		}
	}
}

func (p *produce) hint(topic string, answer *kmsg.ProduceResponseTopicPartition) {
	hint, ok := p.h.leaderHint(p.r.Conn, topic, answer.Partition)
	if !ok {
		return
	}
	answer.CurrentLeader.LeaderID, answer.CurrentLeader.LeaderEpoch = int32(hint.node.id), int32(hint.epoch)
	for i := range p.resp.Brokers {
		if p.resp.Brokers[i].NodeID == int32(hint.node.id) {
			return
		}
	}
	b := kmsg.NewProduceResponseBroker()
	b.NodeID, b.Host, b.Port, b.Rack = int32(hint.node.id), hint.node.host, hint.node.port, hint.node.rack
	p.resp.Brokers = append(p.resp.Brokers, b)
}
