package kafkaapi

import (
	"context"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/records/stretch"
)

// listOffsets (key 2).
//
//	2   isolation level
//	4   leader epochs (KIP-320)
//	5   OFFSET_NOT_AVAILABLE after an election (KIP-207); before, LEADER_NOT_AVAILABLE
//	6   flexible
//	7   -3, the record with the largest timestamp (KIP-734)
//	8   -4, the earliest offset in the broker's files (KIP-405)
//	9   -5, the latest offset in the bucket (KIP-1005)
//	10  a timeout, for searches in the bucket (KIP-1075)
//	11  -6, the earliest offset that is not in the bucket yet (KIP-1023)
func (h *Handlers) listOffsets(ctx context.Context, r *Request, req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
	l := listOffsets{h: h, access: &r.access, req: req, duplicate: duplicatePartitions(req)}
	var starts, searches, scans []func(context.Context)
	for i := range req.Topics {
		in := &req.Topics[i]
		out := kmsg.ListOffsetsResponseTopic{Topic: in.Topic, Partitions: make([]kmsg.ListOffsetsResponseTopicPartition, 0, len(in.Partitions))}
		for j := range in.Partitions {
			p := &in.Partitions[j]
			if l.answered(in.Topic, p.Partition) {
				continue
			}
			out.Partitions = append(out.Partitions, kmsg.ListOffsetsResponseTopicPartition{})
			answer := &out.Partitions[len(out.Partitions)-1]
			answerLater := func(ctx context.Context) { *answer = l.partition(ctx, in.Topic, p) }
			switch q, asks := stretch.QuestionIn(p); {
			case asks:
				*answer = l.partition(ctx, in.Topic, p)
				scans = append(scans, func(ctx context.Context) { l.addStretches(ctx, in.Topic, q, answer) })
			case p.Timestamp == replica.TimestampLatest:
				*answer = l.partition(ctx, in.Topic, p)
			case p.Timestamp < 0:
				starts = append(starts, answerLater)
			default:
				searches = append(searches, answerLater)
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
	l.together(ctx, starts, startsMillis)
	l.together(ctx, searches, l.searchMillis())
	l.scan(ctx, scans, r.Worked)
	if _, previews := tagged(&req.UnknownTags, heldTag); previews {
		h.addForesight(r, resp)
	}
}

// scan answers the questions of an export. That reads records but sends none, so the only quota
// that can limit it is that of processing time, to which worked belongs unless it is nil.
func (l *listOffsets) scan(ctx context.Context, scans []func(context.Context), worked *time.Duration) {
	if len(scans) == 0 {
		return
	}
	began := l.h.Clock.Now()
	ctx, cancel := context.WithTimeout(ctx, stretch.CallTime)
	defer cancel()
	concurrently(len(scans), func(i int) { scans[i](ctx) })
	if worked != nil {
		*worked += l.h.Clock.Now().Sub(began)
	}
}

// addStretches answers an export's question about a partition. That reads records, so it needs the
// permission to read them.
func (l *listOffsets) addStretches(
	ctx context.Context, topic string, q stretch.Question, out *kmsg.ListOffsetsResponseTopicPartition,
) {
	if out.ErrorCode != 0 || l.h.Stretches == nil || !l.access.may(acl.Read, acl.Topic, topic) {
		return
	}
	p, err := l.h.partition(topic, out.Partition)
	var a stretch.Answer
	if err == nil {
		partitions := 1
		if t := l.h.Store.Image().Topic(topic); t != nil {
			partitions = t.Partitions.Len()
		}
		a, err = l.h.Stretches.Find(ctx, p, partitions, q)
	}
	if out.ErrorCode = kafka.CodeOf(err); err == nil {
		a.AddTo(out)
	}
}

// debuggingReplica is the replica ID with which tools ask any replica about its own log.
const debuggingReplica = -2

// heldTag is the number of an empty tagged field that chronik adds to ListOffsets. It caps the
// result at the first record that a share group protects from deletion; see [BelowHolds].
const heldTag = 10_000

// BelowHolds makes a ListOffsets request return no offset beyond the first record that a share
// group protects from retention or compaction. An earlier release protects no records, and ignores
// this.
func BelowHolds(req *kmsg.ListOffsetsRequest) { req.UnknownTags.Set(heldTag, nil) }

// startsMillis limits the time that a request may spend on special offsets, such as the earliest.
// The offsets are known at once, but their leader epochs may be in the bucket; after the limit, the
// epochs are omitted.
const startsMillis = 3000

// searchMillis returns the timeout for all of a request's searches by timestamp.
func (l *listOffsets) searchMillis() int32 {
	timeout := int32(min(l.h.Config.Load().RemoteListOffsetsTimeout.Milliseconds(), math.MaxInt32))
	if l.req.Version >= 10 && l.req.TimeoutMillis > 0 {
		timeout = l.req.TimeoutMillis
	}
	return timeout
}

// together runs the functions in answers concurrently, with a common timeout. Each computes the
// result for one partition, and may wait for the bucket.
func (l *listOffsets) together(ctx context.Context, answers []func(context.Context), millis int32) {
	if len(answers) == 0 {
		return
	}
	ctx, cancel := l.h.within(ctx, millis)
	defer cancel()
	concurrently(len(answers), func(i int) { answers[i](ctx) })
}

// listOffsets is the state of one request.
type listOffsets struct {
	h         *Handlers
	access    *access
	req       *kmsg.ListOffsetsRequest
	duplicate map[topicIndex]int // occurrences of each partition; nil if there is only one partition
	barrier   barrierOnce
}

// answered reports whether a partition that the request names more than once is in the response
// already. The first call for such a partition notes that it now is.
func (l *listOffsets) answered(topic string, partition int32) bool {
	k := topicIndex{topic, partition}
	if n := l.duplicate[k]; n > 1 {
		l.duplicate[k] = -1
	} else if n < 0 {
		return true
	}
	return false
}

type topicIndex struct {
	topic     string
	partition int32
}

func duplicatePartitions(req *kmsg.ListOffsetsRequest) map[topicIndex]int {
	n := 0
	for i := range req.Topics {
		n += len(req.Topics[i].Partitions)
	}
	if n < 2 {
		return nil
	}
	seen := make(map[topicIndex]int, n)
	for i := range req.Topics {
		for j := range req.Topics[i].Partitions {
			seen[topicIndex{req.Topics[i].Topic, req.Topics[i].Partitions[j].Partition}]++
		}
	}
	return seen
}

func (l *listOffsets) partition(ctx context.Context, topic string, in *kmsg.ListOffsetsRequestTopicPartition) kmsg.ListOffsetsResponseTopicPartition {
	out := kmsg.ListOffsetsResponseTopicPartition{Partition: in.Partition, Timestamp: -1, Offset: -1, LeaderEpoch: -1}
	found, err := l.find(ctx, topic, in)
	if err != nil {
		out.ErrorCode = kafka.CodeOf(err)
		switch {
		case out.ErrorCode == kafka.ErrOffsetNotAvailable.Code && l.req.Version < 5:
			out.ErrorCode = kafka.ErrLeaderNotAvailable.Code
		case out.ErrorCode == kafka.ErrUnknownServerError.Code || out.ErrorCode == kafka.ErrKafkaStorageError.Code:
			l.h.Logger.Error("offset lookup failed", "topic", topic, "partition", in.Partition, "timestamp", in.Timestamp, "error", err)
		}
		return out
	}
	out.Timestamp, out.Offset, out.LeaderEpoch = found.Timestamp, int64(found.Offset), int32(found.LeaderEpoch)
	return out
}

func (l *listOffsets) find(ctx context.Context, topic string, in *kmsg.ListOffsetsRequestTopicPartition) (kafka.TimestampOffset, error) {
	if err := l.access.check(acl.Describe, acl.Topic, topic); err != nil {
		return kafka.TimestampOffset{}, err
	}
	if l.duplicate[topicIndex{topic, in.Partition}] < 0 {
		return kafka.TimestampOffset{}, kafka.ErrInvalidRequest
	}
	if l.req.Version < timestampVersion(in.Timestamp) {
		return kafka.TimestampOffset{}, kafka.ErrUnsupportedVersion
	}
	isolation := replica.ReadUncommitted
	switch {
	case l.req.ReplicaID == debuggingReplica:
		isolation = replica.ReadOwnLog
	case l.req.ReplicaID != -1: // not a consumer
		isolation = replica.ReadToEnd
	case l.req.Version >= 2 && l.req.IsolationLevel == 1:
		isolation = replica.ReadCommitted
	}
	epoch := kafka.NoLeaderEpoch
	if l.req.Version >= 4 {
		epoch = kafka.LeaderEpoch(in.CurrentLeaderEpoch)
	}
	var found kafka.TimestampOffset
	err := l.h.onPartition(ctx, &l.barrier, topic, in.Partition, func(p *replica.Partition) (err error) {
		found, err = p.OffsetForTimestamp(ctx, in.Timestamp, isolation, epoch)
		if _, held := tagged(&l.req.UnknownTags, heldTag); held && err == nil && l.h.Retention != nil {
			found.Offset = l.h.Retention.Foresee(ctx, p.ID(), found.Offset)
		}
		return err
	})
	return found, err
}

// timestampVersion returns the first version that supports the timestamp. Negative timestamps are
// special offsets.
func timestampVersion(timestamp int64) int16 {
	switch timestamp {
	case replica.TimestampLatest, replica.TimestampEarliest:
		return 1
	case replica.TimestampMax:
		return 7
	case replica.TimestampEarliestLocal:
		return 8
	case replica.TimestampLatestTiered:
		return 9
	case replica.TimestampEarliestPendingUpload:
		return 11
	}
	if timestamp < 0 {
		return math.MaxInt16
	}
	return 1
}

// offsetForLeaderEpoch (key 23) returns the end offset of a leader epoch. Consumers and replicas
// use it to find where their log diverges from the leader's (KIP-101, KIP-320).
//
//	2   the client's own leader epoch
//	3   replica ID
//	4   flexible
func (h *Handlers) offsetForLeaderEpoch(ctx context.Context, r *Request,
	req *kmsg.OffsetForLeaderEpochRequest, resp *kmsg.OffsetForLeaderEpochResponse) {
	var barrier barrierOnce
	replica := r.access.mayCluster(acl.ClusterAction)
	ctx, cancel := h.within(ctx, epochMillis)
	defer cancel()
	for i := range req.Topics {
		in := &req.Topics[i]
		out := kmsg.OffsetForLeaderEpochResponseTopic{Topic: in.Topic}
		if !replica && !r.access.may(acl.Describe, acl.Topic, in.Topic) {
			for j := range in.Partitions {
				out.Partitions = append(out.Partitions, kmsg.OffsetForLeaderEpochResponseTopicPartition{
					Partition: in.Partitions[j].Partition, LeaderEpoch: -1, EndOffset: -1, ErrorCode: kafka.ErrTopicAuthorizationFailed.Code})
			}
			resp.Topics = append(resp.Topics, out)
			continue
		}
		out.Partitions = make([]kmsg.OffsetForLeaderEpochResponseTopicPartition, len(in.Partitions))
		concurrently(len(in.Partitions), func(j int) { out.Partitions[j] = h.epochEnd(ctx, &barrier, in.Topic, &in.Partitions[j]) })
		resp.Topics = append(resp.Topics, out)
	}
}

// epochMillis limits the time for all partitions of an OffsetForLeaderEpoch request.
const epochMillis = 10_000

func (h *Handlers) epochEnd(ctx context.Context, barrier *barrierOnce, topic string,
	in *kmsg.OffsetForLeaderEpochRequestTopicPartition) kmsg.OffsetForLeaderEpochResponseTopicPartition {
	out := kmsg.OffsetForLeaderEpochResponseTopicPartition{Partition: in.Partition, LeaderEpoch: -1, EndOffset: -1}
	var end kafka.EpochOffset
	err := h.onPartition(ctx, barrier, topic, in.Partition, func(p *replica.Partition) (err error) {
		end, err = p.EndOffsetForEpochSoon(ctx, kafka.LeaderEpoch(in.LeaderEpoch), kafka.LeaderEpoch(in.CurrentLeaderEpoch))
		return err
	})
	if err != nil {
		out.ErrorCode = kafka.CodeOf(err)
		return out
	}
	out.LeaderEpoch, out.EndOffset = int32(end.Epoch), int64(end.Offset)
	return out
}
