package undo

import (
	"testing"

	"chronik/internal/base/kafka"
	"chronik/test/golden"
)

func TestFormats(t *testing.T) {
	golden.Encoding(t, "groups", surveyRPC.Response, &topicGroups{Name: "orders", ID: kafka.TopicID{1}, Shards: []int32{2},
		Groups: []savedGroup{{ID: []byte("billing"), Offsets: []savedOffset{{Partition: 3, Offset: 4, Metadata: []byte("m"), State: []byte{5}}}}}})
	golden.Encoding(t, "closing", surveyRPC.Request, &topicGroups{Close: &closing{1, 2, []kafka.ProducerID{3}}, Open: []kafka.ProducerID{4}})
}
