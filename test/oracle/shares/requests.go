package shares

import (
	"encoding/base64"
	"fmt"
	"net"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/record"
)

// The types of acknowledgements.
const (
	gap int8 = iota
	accept
	release
	reject
	renew
)

// ack acknowledges the offsets from first to last.
type ack struct {
	first, last int64
	types       []int8
}

func offsets(first, last int64, types ...int8) ack { return ack{first, last, types} }

// session is a share session with its connection. Its fields are those of the next requests.
type session struct {
	*side
	conn             net.Conn
	joined           *member
	group, id, topic string
	partition, epoch int32
	renewing         bool
	step             int // tells equal requests apart
}

func (s *side) session(group, id, topic string) *session {
	return &session{side: s, conn: s.Dial(), group: group, id: id, topic: topic}
}

// another returns a session of another member for the same partition.
func (c *session) another(id string) *session { return c.session(c.group, id, c.topic) }

// at sets the epoch of the next request.
func (c *session) at(epoch int32) *session {
	c.epoch = epoch
	return c
}

// end closes the session and its connection, and leaves the group.
func (c *session) end(acks ...ack) {
	c.at(-1).acknowledge(acks...)
	_ = c.conn.Close() // until then, Apache Kafka's leader ignores a reset of the offsets
	if c.joined != nil {
		c.joined.leave()
	}
}

type option func(*kmsg.ShareFetchRequest)

// briefly is for a fetch that expects no records.
func briefly(r *kmsg.ShareFetchRequest) { r.MaxWaitMillis = 300 }

// strictly selects the mode record_limit.
func strictly(r *kmsg.ShareFetchRequest) { r.ShareAcquireMode = 1 }

// unchanged names no partition, which leaves those of the session.
func unchanged(r *kmsg.ShareFetchRequest) { r.Topics = nil }

func nothing(r *kmsg.ShareFetchRequest) {
	r.MaxWaitMillis, r.MinBytes, r.MaxBytes, r.MaxRecords, r.BatchSize = 0, 0, 0, 0, 0
}

func atMost(records int32) option {
	return func(r *kmsg.ShareFetchRequest) { r.MaxRecords, r.BatchSize = records, records }
}

func with(acks ...ack) option {
	return func(r *kmsg.ShareFetchRequest) {
		p := &r.Topics[0].Partitions[0]
		for _, a := range acks {
			p.AcknowledgementBatches = append(p.AcknowledgementBatches,
				kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{FirstOffset: a.first, LastOffset: a.last, AcknowledgeTypes: a.types})
		}
	}
}

func (c *session) fetch(options ...option) { c.startFetch(options...)() }

// startFetch sends a ShareFetch. The returned function waits for the response.
func (c *session) startFetch(options ...option) func() {
	req := &kmsg.ShareFetchRequest{GroupID: &c.group, MemberID: &c.id, ShareSessionEpoch: c.epoch, IsRenewAck: c.renewing,
		MaxWaitMillis: 4000, MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: 500, BatchSize: 500,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: c.Topics[c.topic], Partitions: []kmsg.ShareFetchRequestTopicPartition{{Partition: c.partition}}}}}
	for _, o := range options {
		o(req)
	}
	wait := c.StartOn(c.conn, c.version, req)
	return func() {
		resp, ok := wait().(*kmsg.ShareFetchResponse)
		if !ok {
			c.T.Fatalf("%s: %+v", c.Name, c.Last())
		}
		c.answered(req, resp.ErrorCode, fmt.Sprint(req.MaxRecords, " records"))
		for _, topic := range rows(c.Last().Body, "Topics") {
			for _, p := range rows(topic, "Partitions") {
				c.summarize(p.(map[string]any))
			}
		}
	}
}

func (c *session) acknowledge(acks ...ack) {
	req := &kmsg.ShareAcknowledgeRequest{GroupID: &c.group, MemberID: &c.id, ShareSessionEpoch: c.epoch, IsRenewAck: c.renewing}
	p := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: c.partition}
	for _, a := range acks {
		p.AcknowledgementBatches = append(p.AcknowledgementBatches,
			kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{FirstOffset: a.first, LastOffset: a.last, AcknowledgeTypes: a.types})
	}
	if len(acks) > 0 {
		req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: c.Topics[c.topic], Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{p}}}
	}
	resp, ok := c.StartOn(c.conn, c.version, req)().(*kmsg.ShareAcknowledgeResponse)
	if !ok {
		c.T.Fatalf("%s: %+v", c.Name, c.Last())
	}
	c.answered(req, resp.ErrorCode, fmt.Sprint(acks))
}

// answered raises the epoch as Java's client does.
func (c *session) answered(req kmsg.Request, code int16, detail string) {
	c.step++
	c.label(req, "%q %q step %d, %s-%d: %s", c.group, c.id, c.step, c.topic, c.partition, detail)
	switch code {
	case kerr.ShareSessionNotFound.Code, kerr.InvalidShareSessionEpoch.Code, kerr.ShareSessionLimitReached.Code:
	default:
		c.epoch++
	}
}

func rows(object any, field string) []any {
	list, _ := object.(map[string]any)[field].([]any)
	return list
}

// summarize replaces a partition's batches, which contain times, by their offsets, and its
// acquired ranges by the offsets of each delivery count: the servers may cut ranges differently.
func (c *session) summarize(partition map[string]any) {
	counts, end := map[int]any{}, 0
	for _, row := range rows(partition, "AcquiredRecords") {
		r := row.(map[string]any)
		for o := int(r["FirstOffset"].(float64)); o <= int(r["LastOffset"].(float64)); o++ {
			if counts[o] != nil {
				c.T.Errorf("%s: offset %d is acquired twice: %+v", c.Name, o, c.Last())
			}
			counts[o], end = r["DeliveryCount"], max(end, o+1)
		}
	}
	var acquired, batches []string
	for first, o := 0, 1; o <= end; o++ {
		if counts[o] != counts[first] {
			if counts[first] != nil {
				acquired = append(acquired, fmt.Sprintf("%d-%d #%v", first, o-1, counts[first]))
			}
			first = o
		}
	}
	partition["AcquiredRecords"] = acquired

	text, ok := partition["Records"].(string)
	if !ok {
		return
	}
	rest, _ := base64.StdEncoding.DecodeString(text) // encoding/json wrote it
	for len(rest) > 0 {
		b, after, err := record.Next(rest)
		if err != nil || !b.VerifyCRC() {
			batches = append(batches, "incomplete")
			break
		}
		batches, rest = append(batches, fmt.Sprintf("%d-%d", b.BaseOffset(), b.LastOffset())), after
	}
	partition["Records"] = fmt.Sprint(batches)
}
