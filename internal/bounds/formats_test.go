package bounds

import (
	"maps"
	"testing"

	"chronik/internal/kafka"
	"chronik/test/golden"
)

func TestFormats(t *testing.T) {
	here, unknown := kafka.TopicPartition{Topic: kafka.TopicID{1, 2, 15: 3}, Partition: 258}, kafka.TopicPartition{Topic: kafka.TopicID{4}, Partition: 1}
	want := Bounds{Start: 5, End: 1 << 40}
	f := New(Options{Local: func(id kafka.TopicPartition) (Bounds, bool) { return want, id == here }})
	ids := []kafka.TopicPartition{unknown, here}
	request := golden.Check(t, "request", encodeRequest(ids))
	response, err := f.Handle(request)
	if err != nil {
		t.Fatal(err)
	}
	found := map[kafka.TopicPartition]Bounds{}
	decodeResponse(response[1:], ids, found)
	if decodeResponse(golden.Check(t, "response", response), ids, found); !maps.Equal(found, map[kafka.TopicPartition]Bounds{here: want}) {
		t.Errorf("found %v", found)
	}
	if _, err := f.Handle(request[1:]); err == nil {
		t.Error("a part of a request is accepted")
	}
}
