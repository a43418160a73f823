package listener

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/node/kafka/kafkaapi"
)

// No client may take the response after a panic for a success.
func TestInternalErrorOfEachAPI(t *testing.T) {
	for _, k := range kafkaapi.Table() {
		for version := k.MinVersion; version <= k.MaxVersion; version++ {
			response := (&inflight{key: k.Key, version: version}).internalError()
			if !response.Close {
				t.Errorf("%s v%d: the connection stays open", k.Name(), version)
			}
			if m := response.Message; m != nil && !slices.Contains(kafkaapi.AppendErrorCodes(nil, m), kafka.ErrUnknownServerError.Code) {
				t.Errorf("%s v%d: %+v", k.Name(), version, m)
			}
		}
	}
	for acks, answered := range map[int16]bool{0: false, -1: true} {
		it := &inflight{}
		it.request.Body = &kmsg.ProduceRequest{Version: 9, Acks: acks, Topics: []kmsg.ProduceRequestTopic{
			{Topic: "t", Partitions: make([]kmsg.ProduceRequestTopicPartition, 1)},
		}}
		if m := it.internalError().Message; (m != nil) != answered {
			t.Errorf("acks=%d: %+v", acks, m)
		}
	}
}
