package stretch

import (
	"cmp"
	"context"
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/node/records/export"
)

// tag is the number of a partition's tagged field in ListOffsets. It has a Question in the request
// and an Answer in the response, as JSON.
const tag = 10_000

// Question asks which offsets in [From, To) have records with timestamps in a range.
type Question struct {
	Topic     string       `json:"-"`
	Partition int32        `json:"-"`
	From      kafka.Offset `json:"from"`
	To        kafka.Offset `json:"to"`
	Times     export.Times `json:"times"`
}

// Answer covers the offsets from Question.From to Next, which may be none if the leader is busy or
// waits for the bucket.
type Answer struct {
	// Stretches are in the order of their offsets. They may have other records, too. They include
	// what the leader cannot read, so that the client's own fetch reports the cause.
	Stretches []Stretch    `json:"stretches"`
	Next      kafka.Offset `json:"next"`
	Unaided   bool         `json:"unaided"` // the client must look through the offsets from Next on by itself
	// Damaged ends the export of the partition: the offsets from Next on cannot be read, and the
	// records before them are past the horizon.
	Damaged bool  `json:"damaged,omitzero"`
	Err     error `json:"-"`
}

// Stretch is the offsets [From, To) of a partition.
type Stretch struct {
	From  kafka.Offset `json:"from"`
	To    kafka.Offset `json:"to"`
	Bytes int          `json:"bytes"` // the size of its batches; 0 if unknown
}

// Ask sends questions about different partitions with call, and returns an answer for each.
func Ask(
	ctx context.Context, call func(context.Context, kmsg.Request) (kmsg.Response, error), questions []Question,
) []Answer {
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = -1
	asked, topics := map[Question]int{}, map[string]int{}
	for i, q := range questions {
		if _, ok := topics[q.Topic]; !ok {
			topics[q.Topic] = len(req.Topics)
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: q.Topic})
		}
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = q.Partition, -1 // the end offset, which costs any broker little
		put(&p.UnknownTags, q)
		t := &req.Topics[topics[q.Topic]]
		t.Partitions = append(t.Partitions, p)
		asked[Question{Topic: q.Topic, Partition: q.Partition}] = i
	}
	response, err := call(ctx, req)
	answers := make([]Answer, len(questions))
	for i, q := range questions {
		answers[i] = Answer{Next: q.From, Err: cmp.Or(err, rangeread.ErrNoAnswer)}
	}
	resp, _ := response.(*kmsg.ListOffsetsResponse)
	if resp == nil { // otherwise some leaders may have answered, despite an error
		return answers
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if i, ok := asked[Question{Topic: t.Topic, Partition: p.Partition}]; ok {
				a := &answers[i]
				if a.Err = kerr.ErrorForCode(p.ErrorCode); a.Err == nil && !get(&p.UnknownTags, a) {
					*a = Answer{Next: questions[i].From, Unaided: true}
				}
			}
		}
	}
	return answers
}

// QuestionIn returns the question that a request has for a partition, if any.
func QuestionIn(p *kmsg.ListOffsetsRequestTopicPartition) (Question, bool) {
	if p.UnknownTags.Len() == 0 { // so that other requests allocate nothing
		return Question{}, false
	}
	var q Question
	ok := get(&p.UnknownTags, &q)
	return q, ok
}

// AddTo adds the answer to a partition of the response.
func (a Answer) AddTo(p *kmsg.ListOffsetsResponseTopicPartition) { put(&p.UnknownTags, a) }

func put(tags *kmsg.Tags, message any) {
	text, err := json.Marshal(message)
	if err != nil {
		panic(err) // cannot happen: the messages have only numbers and flags
	}
	tags.Set(tag, text)
}

func get(tags *kmsg.Tags, message any) (ok bool) {
	tags.Each(func(number uint32, text []byte) {
		if number == tag {
			ok = json.Unmarshal(text, message) == nil
		}
	})
	return ok
}
