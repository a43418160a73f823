//go:build integration

package decide

import (
	"errors"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// TestHeartbeatsOfTenThousandPartitions: a heartbeat that changes nothing costs almost nothing,
// however many partitions there are.
func TestHeartbeatsOfTenThousandPartitions(t *testing.T) {
	s := State{Image: metadata.Empty(), Limits: Limits{PartitionsPerRequest: 10_000, Partitions: 200_000}}
	run := func(command any) {
		t.Helper()
		d, err := s.Decide(command)
		if err != nil {
			t.Fatal(err)
		}
		s.Image, _ = s.Image.Apply(s.Image.Offset()+1, &pb.Entry{Records: d.Records})
	}
	for id := range kafka.BrokerID(3) {
		run(metadata.RegisterBroker{ID: id + 1, Incarnation: [16]byte{1}, Directory: [16]byte{byte(id + 1)}})
		run(fence(id+1, Clear))
	}
	d, err := s.Decide(CreateTopics{Topics: []metadata.CreateTopic{{Name: "many", ID: topicID(1), Partitions: 10_000, ReplicationFactor: 3}}})
	if err != nil {
		t.Fatal(err)
	}
	s.Image, _ = s.Image.Apply(s.Image.Offset()+1, &pb.Entry{Records: d.Records})
	v := NewLiveness(LivenessOptions{})
	now := time.Unix(0, 0)
	v.Elected(now, s.Image, kafka.NoLeader, time.Time{})
	timed := func(what string, f func()) {
		began := time.Now()
		f()
		t.Logf("%s: %v", what, time.Since(began))
	}
	hb := metadata.Heartbeat{Broker: 1, Epoch: s.Image.Broker(1).Epoch, Incarnation: [16]byte{1}, Ready: true, Applied: s.Image.Offset()}
	if n := testing.AllocsPerRun(100, func() { _, _ = v.Heartbeat(now, s.Image, hb) }); n > 2 {
		t.Errorf("a heartbeat costs %v allocations", n)
	}
	timed("fence", func() { run(fence(1, Set)) })
	timed("unfence", func() { run(fence(1, Clear)) })
	timed("shutdown without effect", func() { run(BrokerState{ID: 1, Epoch: AnyEpoch, ShuttingDown: Set}) })
	d, err = s.Decide(BalanceLeaders{Settled: []kafka.BrokerID{1, 2, 3}, Max: balanceMax})
	if err != nil || len(d.Records) != 0 {
		t.Fatalf("broker 1 is in no in-sync set and cannot lead: %d records, %v", len(d.Records), err)
	}
	if p := s.Image.Topic("many").Partitions.At(0); p.Leader == 1 || p.Leader == kafka.NoLeader {
		t.Fatalf("%+v", p)
	}
	if _, err := v.Heartbeat(now, s.Image, metadata.Heartbeat{Broker: 7}); !errors.Is(err, kafka.ErrBrokerIDNotRegistered) {
		t.Fatal(err)
	}
}
