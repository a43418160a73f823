package bounds

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
	"chronik/internal/testing/peertest"
	"chronik/test/lib/golden"
)

func encode[T any](t *testing.T, c peer.Codec[T], v T) []byte {
	t.Helper()
	b, err := c.Encode(v)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestFormats(t *testing.T) {
	here, unknown := kafka.TopicPartition{Topic: kafka.TopicID{1, 2, 15: 3}, Partition: 258}, kafka.TopicPartition{Topic: kafka.TopicID{4}, Partition: 1}
	want := Bounds{Start: 5, End: 1 << 40}
	e := &peertest.Endpoint{}
	New(Options{Peers: e, Local: func(id kafka.TopicPartition) (Bounds, bool) { return want, id == here }})
	ids := []kafka.TopicPartition{unknown, here}
	request := golden.Check(t, "request", encode(t, boundsRPC.Request, ids))
	response, err := e.Receive(t.Context(), 1, peer.PartitionBounds, request)
	if err != nil {
		t.Fatal(err)
	}
	found := map[kafka.TopicPartition]Bounds{}
	if _, err := boundsRPC.Response.Decode(response[1:]); err == nil {
		t.Error("a part of a response is accepted")
	}
	decoded, err := boundsRPC.Response.Decode(golden.Check(t, "response", response))
	if err != nil {
		t.Fatal(err)
	}
	addKnown(decoded[1:], ids, found)
	if addKnown(decoded, ids, found); !maps.Equal(found, map[kafka.TopicPartition]Bounds{here: want}) {
		t.Errorf("found %v", found)
	}
	if _, err := e.Receive(t.Context(), 1, peer.PartitionBounds, request[1:]); !errors.Is(err, kafka.ErrInvalidRequest) {
		t.Error("a part of a request is accepted")
	}
}

func TestFormatsOfTransactions(t *testing.T) {
	golden.JSON[Transactions](t, "open transactions")
	r := &fakeReplica{}
	r.finish(1, true)
	r.finish(1, true)
	e := &peertest.Endpoint{}
	New(Options{Peers: e, Replica: func(kafka.TopicPartition) (Replica, error) { return r, nil }})
	id := kafka.TopicPartition{Topic: kafka.TopicID{1, 2, 15: 3}, Partition: 258}
	request := golden.Check(t, "request for skipped offsets", encode(t, skippedRPC.Request, []Span{{id, 0, 2}, {id, 1, 2}}))
	response, err := e.Receive(t.Context(), 1, peer.SkippedOffsets, request)
	if err != nil {
		t.Fatal(err)
	}
	golden.Check(t, "skipped offsets", response)
	if _, err := e.Receive(t.Context(), 1, peer.SkippedOffsets, request[1:]); !errors.Is(err, kafka.ErrInvalidRequest) {
		t.Error("a part of a request is accepted")
	}
}

func TestFormatsOfEpochEnds(t *testing.T) {
	id := kafka.TopicPartition{Topic: kafka.TopicID{1, 2, 15: 3}, Partition: 258}
	e := &peertest.Endpoint{}
	New(Options{Peers: e, EpochEnd: func(_ context.Context, q EpochQuery) (kafka.Offset, error) {
		switch {
		case q.Current != 7:
			return 0, kafka.ErrFencedLeaderEpoch
		case q.Earlier == 3:
			return 1 << 40, nil
		}
		return kafka.NoOffset, nil
	}})
	queries := []EpochQuery{{id, 3, 7}, {id, 3, 6}, {id, 9, 7}}
	request := golden.Check(t, "request for epoch ends", encode(t, epochEndsRPC.Request, queries))
	response, err := e.Receive(t.Context(), 1, 88, request)
	if err != nil {
		t.Fatal(err)
	}
	ends, err := epochEndsRPC.Response.Decode(golden.Check(t, "epoch ends", response))
	if want := []kafka.Offset{1 << 40, kafka.NoOffset, math.MaxInt64}; err != nil || !slices.Equal(ends, want) {
		t.Errorf("got %v, %v; want %v", ends, err, want)
	}
}

func TestFormatsOfLogBounds(t *testing.T) {
	led := kafka.TopicPartition{Topic: kafka.TopicID{1, 2, 15: 3}, Partition: 258}
	e := &peertest.Endpoint{}
	New(Options{Peers: e, Led: func(id kafka.TopicPartition) (Bounds, bool) { return Bounds{5, 1 << 40}, id == led }})
	ids := []kafka.TopicPartition{{Topic: kafka.TopicID{4}, Partition: 1}, led}
	request := golden.Check(t, "request", encode(t, logBoundsRPC.Request, ids))
	response, err := e.Receive(t.Context(), 1, 42, request)
	if err != nil {
		t.Fatal(err)
	}
	golden.Check(t, "response", response)
}
