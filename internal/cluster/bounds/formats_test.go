package bounds

import (
	"maps"
	"testing"

	"chronik/internal/base/kafka"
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

func TestFormatsOfTransactions(t *testing.T) {
	golden.JSON[Transactions](t, "open transactions")
	r := &fakeReplica{}
	r.finish(1, true)
	r.finish(1, true)
	f := New(Options{Replica: func(kafka.TopicPartition) (Replica, error) { return r, nil }})
	id := kafka.TopicPartition{Topic: kafka.TopicID{1, 2, 15: 3}, Partition: 258}
	request := golden.Check(t, "request for skipped offsets", encodeSpans([]Span{{id, 0, 2}, {id, 1, 2}}))
	response, err := f.HandleSkipped(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}
	golden.Check(t, "skipped offsets", response)
	if _, err := f.HandleSkipped(t.Context(), request[1:]); err == nil {
		t.Error("a part of a request is accepted")
	}
}
