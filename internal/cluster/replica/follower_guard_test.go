package replica

import (
	"errors"
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/storage/log"
)

// withFiveRecords returns a cluster in which broker 1 leads, and all have five committed records.
func withFiveRecords(t *testing.T) *testCluster {
	c := newTestCluster(t, 1)
	c.settle()
	c.appendAll(5)
	c.settle()
	return c
}

func TestDamagedLeaderOrdersNoTruncation(t *testing.T) {
	c := withFiveRecords(t)
	leader := c.node(1)
	request := FollowRequest{Follower: 2, BrokerEpoch: c.node(2).epoch, LogEnd: 7}
	if d := leader.p.Follow(request); d.Action != FollowTruncate {
		t.Fatalf("an intact leader: %+v", d)
	}
	leader.disk.damage = []log.Damage{{First: 0, End: 5}}
	if d := leader.p.Follow(request); d.Action != FollowRefuse {
		t.Fatalf("a damaged leader: %+v", d)
	}
}

func TestEligibleReplicaIsNotReset(t *testing.T) {
	c := withFiveRecords(t)
	r := c.node(2)
	c.change("shrunk", func(p *metadata.Partition) { p.ISR, p.ELR = []kafka.BrokerID{1}, []kafka.BrokerID{2} })
	r.deliver()
	if err := r.p.ResetFollower(t.Context(), 0, log.ResetState{}); !errors.Is(err, kafka.ErrInvalidRequest) || r.disk.LogEnd() != 5 {
		t.Fatalf("%v, the log ends at %d", err, r.disk.LogEnd())
	}
}

// A follower that has just started knows no high watermark.
func TestRecordsAreKeptAfterAnElectionWithALoss(t *testing.T) {
	for reason, want := range map[string]int{"elected": 0, "elected (" + metadata.LossNote: 1} {
		for name, drop := range map[string]func(*Partition) error{
			"truncate": func(p *Partition) error { return p.TruncateFollower(t.Context(), 1, kafka.EpochOffset{Offset: 3}) },
			"reset":    func(p *Partition) error { return p.ResetFollower(t.Context(), 1, log.ResetState{Offset: 9}) },
		} {
			c := withFiveRecords(t)
			c.unclean = true
			r := c.node(2)
			c.change(reason, func(p *metadata.Partition) { p.Leader, p.LeaderEpoch, p.ISR = 3, 1, []kafka.BrokerID{3} })
			r.deliver()
			r.p.mu.progress.highWatermark = 0
			if err := drop(r.p); err != nil || len(r.disk.kept) != want || want > 0 && (r.disk.kept[0].First > 3 || r.disk.kept[0].End != 5) {
				t.Errorf("%s, %s: kept %+v, %v", reason, name, r.disk.kept, err)
			}
		}
	}
}

func atLevel(image *metadata.Image, level compat.Level, records ...*pb.Record) *metadata.Image {
	raised := &pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(level)}}}
	image, _ = image.Apply(image.Offset()+1, &pb.Entry{Records: append([]*pb.Record{raised}, records...)})
	return image
}

// The ELR says that nothing was committed without its members.
func TestLeaderCommitsOnceTheELRIsCleared(t *testing.T) {
	c := withFiveRecords(t)
	leader := c.node(1)
	c.image = atLevel(c.image, compat.ConfirmedISR.Level)
	c.away(2)
	c.away(3)
	c.change("fenced", func(p *metadata.Partition) { p.ISR, p.ELR = []kafka.BrokerID{1}, []kafka.BrokerID{2} })
	leader.deliver()
	leader.append()
	leader.disk.sync()
	if got := leader.p.HighWatermark(); got != 5 {
		t.Fatalf("the high watermark is %d, although broker 2 is eligible", got)
	}
	leader.jobs()
	leader.deliver()
	if got := leader.p.HighWatermark(); got != leader.disk.LogEnd() || c.meta.HasELR() {
		t.Fatalf("the high watermark is %d: %+v", got, c.meta)
	}
}

// markedPartition returns a partition for which broker 1 was elected without broker 2, after the
// given ISR.
func markedPartition(elected kafka.EpochOffset, isr ...int32) *metadata.Partition {
	topic := kafka.TopicID{1}
	report := metadata.LogReport{Broker: 1, BrokerEpoch: kafka.BrokerEpoch(metadata.Empty().Offset() + 1), End: elected}
	return atLevel(metadata.Empty(), compat.Suspects.Level,
		&pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: metadata.BrokerMessage(&metadata.Broker{ID: 1})}},
		&pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: &pb.TopicCreated{
			Name: "orders", Id: topic[:], Partitions: []*pb.Partition{{Replicas: []int32{1, 2}, Isr: isr, LeaderEpoch: 8}},
		}}},
		&pb.Record{Kind: &pb.Record_LogReported{LogReported: &pb.LogReported{TopicId: topic[:], Report: metadata.LogReportMessage(report)}}},
		&pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: &pb.PartitionChanged{
			TopicId: topic[:], Isr: &pb.BrokerList{Ids: []int32{1}}, LeaderPlusOne: new(int32(2)), NextLeaderEpoch: true, MayLose: true,
		}}},
	).Partition(kafka.TopicPartition{Topic: topic})
}

func TestOnlyRecordsAfterTheElectedLogAreKept(t *testing.T) {
	r := withFiveRecords(t).node(2)
	r.disk.history = []kafka.EpochOffset{{Epoch: 1, Offset: 0}, {Epoch: 3, Offset: 2}}
	for elected, want := range map[kafka.EpochOffset]kafka.Offset{
		{Epoch: 3, Offset: 5}:                   5, // the same log
		{Epoch: 3, Offset: 9}:                   5,
		{Epoch: 4, Offset: 3}:                   5, // the leader of epoch 4 lacked the others
		{Epoch: 3, Offset: 4}:                   4,
		{Epoch: 2, Offset: 9}:                   0, // the logs diverge before epoch 3
		{Epoch: 1, Offset: 1}:                   1,
		{Epoch: 1, Offset: 9}:                   2,
		{Epoch: kafka.NoLeaderEpoch, Offset: 9}: 0,
	} {
		if got := lostFrom(r.disk, r.disk, markedPartition(elected, 1, 2), 2); got != want {
			t.Errorf("after the election of a log that ends at %v, records may be lost from offset %d, want %d", elected, got, want)
		}
	}
}

// A compacted log that continues in the leader's is reset if it has missed tombstones.
func TestResetWithinTheLogKeepsNothing(t *testing.T) {
	c := withFiveRecords(t)
	c.unclean = true
	r := c.node(2)
	c.change("elected ("+metadata.LossNote, func(p *metadata.Partition) { p.Leader, p.LeaderEpoch, p.ISR = 3, 1, []kafka.BrokerID{3} })
	r.deliver()
	if err := r.p.ResetFollower(t.Context(), 1, log.ResetState{}); err != nil || len(r.disk.kept) > 0 {
		t.Errorf("kept %+v, %v", r.disk.kept, err)
	}
}

// Broker 1 has a record of epoch 5 where a later leader has committed one of an earlier epoch.
func TestRecordsOfEarlierEpochsAreKept(t *testing.T) {
	elected := kafka.EpochOffset{Epoch: 5, Offset: 5}
	follower := func() *testReplica {
		c := withFiveRecords(t)
		c.unclean = true
		return c.node(2)
	}
	r := follower()
	r.p.mu.progress.highWatermark = 0
	r.p.mu.meta = markedPartition(elected, 1, 2) // its log is an older copy
	if _, err := r.p.applyRemoval(t.Context(), removal{reason: byDivergence, to: 4}); err != nil || len(r.disk.kept) != 1 ||
		r.disk.kept[0].First != 4 {
		t.Errorf("a truncation has kept %+v, %v", r.disk.kept, err)
	}

	r = follower()
	if err := r.p.node.keepLost(r.p.id, r.disk, "orders", markedPartition(elected, 2)); err != nil || len(r.disk.kept) != 1 || r.disk.kept[0].First > 4 {
		t.Errorf("a removal after an unclean election has kept %+v, %v", r.disk.kept, err)
	}
}
