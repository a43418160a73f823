package metadata

import (
	"fmt"
	"testing"

	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/testing/testkit"
)

// Every node has the whole image, so that in a large cluster it takes more memory than the node's
// own partitions.
func TestImageIsSmall(t *testing.T) {
	const partitions = 5000
	grown := func() *Image {
		c := &pb.TopicCreated{Name: "many", Id: make([]byte, 16)}
		for i := range int32(partitions) {
			brokers := []int32{i%3 + 1, (i+1)%3 + 1, (i+2)%3 + 1}
			c.Partitions = append(c.Partitions, &pb.Partition{Replicas: brokers, Isr: []int32{1, 2, 3}, LeaderPlusOne: brokers[0] + 1})
		}
		img, _ := Empty().Apply(1, &pb.Entry{Records: []*pb.Record{{Reason: "created by a client", Kind: &pb.Record_TopicCreated{TopicCreated: c}}}})
		for offset := Offset(2); offset < 2+2*historyLength; offset++ { // as after restarts of brokers
			img, _ = img.Apply(offset, &pb.Entry{TimeMs: int64(offset), Records: []*pb.Record{{Reason: fmt.Sprintf("broker %d registered again", offset),
				Kind: &pb.Record_LeaderEpochsRaised{LeaderEpochsRaised: &pb.LeaderEpochsRaised{Broker: int32(offset)%3 + 1}}}}})
		}
		return img
	}
	check := func(what string, build func(int) any, limit int64) {
		t.Helper()
		if size := testkit.HeapOf(4, build) / partitions; size > limit {
			t.Errorf("%s: %d bytes for each partition, want at most %d", what, size, limit)
		} else {
			t.Logf("%s: %d bytes for each partition", what, size)
		}
	}
	check("after changes", func(int) any { return grown() }, 600)
	snapshot := grown().EncodeSnapshot()
	t.Logf("snapshot: %d bytes for each partition", len(snapshot)/partitions)
	check("from a snapshot", func(int) any {
		img, err := DecodeSnapshot(snapshot)
		if err != nil {
			t.Fatal(err)
		}
		return img
	}, 600)
}

// A bus keeps few events that everybody has read: each keeps a former state of a partition.
func TestBusDropsReadEvents(t *testing.T) {
	img := bigImage(1, 2)
	bus := NewBus(img, 0)
	fast, slow := bus.Subscribe("fast", img.Offset()), bus.Subscribe("slow", img.Offset())
	topic := img.Topic("topic-0")
	publish := func(n int) {
		for range n {
			next, events := bus.Image().Apply(bus.Image().Offset()+1, &pb.Entry{Records: make([]*pb.Record, 0)})
			for range 100 {
				events = append(events, PartitionLeaderChanged{Topic: topic, Partition: topic.Partitions.At(0)})
			}
			bus.Publish(Batch{Image: next, Events: events})
		}
	}
	read := func(c *Cursor) (n int) {
		for {
			batch, ok := c.Poll()
			if !ok {
				return n
			}
			for _, e := range batch.Events {
				if _, gap := e.(SnapshotInstalled); gap {
					t.Fatal("events are missing")
				}
			}
			n++
		}
	}
	publish(200)
	if n := read(fast); n != 200 || bus.mu.events != 20_000 {
		t.Fatalf("%d batches read; %d events are kept, and a cursor needs all 20,000", n, bus.mu.events)
	}
	if n := read(slow); n != 200 || bus.mu.events > eventsKept {
		t.Fatalf("%d batches read; %d events are kept", n, bus.mu.events)
	}
	publish(3)
	if n := read(fast) + read(slow); n != 6 {
		t.Fatalf("%d batches read, want 6", n)
	}
	if c := bus.Subscribe("late", bus.Image().Offset()-2); read(c) != 2 {
		t.Fatal("a new cursor does not receive the last events")
	}
}
