package kafkaapi

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
)

// checkTag is chronik's own tagged field for a dry run of DeleteTopics, which Kafka lacks. It has
// the IDs of the topics. The request's list of topics stays empty, so an earlier release that
// ignores the tag deletes nothing.
const checkTag = 10_001

// CheckDeletions returns a dry-run request. Its response has the result that deleting each topic
// would have. An earlier release responds with no topics.
func CheckDeletions(ids []kafka.TopicID) *kmsg.DeleteTopicsRequest {
	var value []byte
	for _, id := range ids {
		value = append(value, id[:]...)
	}
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.UnknownTags.Set(checkTag, value)
	return req
}

// checkedDeletions returns the topics of CheckDeletions; nil for another request.
func checkedDeletions(req *kmsg.DeleteTopicsRequest) (topics []deletion) {
	req.UnknownTags.Each(func(tag uint32, value []byte) {
		for id := range slices.Chunk(value, len(kafka.TopicID{})) {
			if tag == checkTag && len(id) == len(kafka.TopicID{}) {
				topics = append(topics, deletion{id: kafka.TopicID(id)})
			}
		}
	})
	return topics
}

func (h *Handlers) checkDeletions(ctx context.Context, topics []deletion) {
	h.refreshDeletions(ctx, topics)
	for i := range topics {
		if d := &topics[i]; d.valid {
			d.err = h.clientError("delete topic "+*d.name, RefusedDeletion(h.Store.Image(), d.id))
		}
	}
}

// RefusedDeletion returns why the controller would not delete a topic, or nil.
func RefusedDeletion(img *metadata.Image, id kafka.TopicID) error {
	if followed := img.Follows(); followed != "" {
		return kafka.ErrPolicyViolation.With("this cluster follows cluster %s: delete the topic there", followed)
	}
	_, err := decide.State{Image: img}.Decide(decide.DeleteTopic{ID: id})
	return err
}
