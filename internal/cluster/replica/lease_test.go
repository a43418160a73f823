package replica

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// Without a valid lease another leader may exist: reads and acks=1 are rejected, but not committed
// appends or the node's own coordinators.
func TestLease(t *testing.T) {
	c := newTestCluster(t, 1)
	c.settle()
	r := c.node(1)
	held := true
	r.node.lease = func() bool { return held }
	r.append()
	a := c.sent[0]
	c.settle()
	held = false
	if _, err := r.p.Fetch(FetchRequest{LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch}); !errors.Is(err, kafka.ErrNotLeaderOrFollower) {
		t.Errorf("fetch: %v", err)
	}
	if _, err := r.p.OffsetForTimestamp(t.Context(), TimestampLatest, ReadUncommitted, kafka.NoLeaderEpoch); !errors.Is(err, kafka.ErrNotLeaderOrFollower) {
		t.Errorf("list offsets: %v", err)
	}
	if err := r.p.Wait(t.Context(), AcksLeader, a, time.Now().Add(time.Minute)); !errors.Is(err, kafka.ErrNotLeaderOrFollower) {
		t.Errorf("acks=1: %v", err)
	}
	if acknowledged(r.p, AcksLeader, a) || !acknowledged(r.p, AcksAll, a) {
		t.Error("Acknowledged disagrees")
	}
	if err := r.p.Wait(t.Context(), AcksAll, a, time.Now().Add(time.Minute)); err != nil {
		t.Errorf("acks=all: %v", err)
	}
	got, err := r.p.Fetch(FetchRequest{LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch, Isolation: ReadToEnd, MaxBytes: 1 << 20})
	if err != nil || got.Records.Len() == 0 {
		t.Errorf("a coordinator reads %d bytes, %v", got.Records.Len(), err)
	}
}

// A leader without a lease may lack the batches that its successor has taken from a producer.
func TestNoSequenceErrorWithoutLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newCompared(t, config.Default().Topic, nil, nil).parts[0]
		send := func(sequence int32) error {
			b := record.NewBuilder()
			b.ProducerID, b.ProducerEpoch, b.BaseSequence = 7, 0, sequence
			b.Add(time.Now().UnixMilli(), nil, []byte("v"))
			_, err := p.Append(AppendRequest{Batches: b.Build(), Acks: AcksAll, Origin: record.FromClient, LeaderEpoch: kafka.NoLeaderEpoch})
			return err
		}
		if err := send(0); err != nil {
			t.Fatal(err)
		}
		for held, want := range map[bool]error{true: kafka.ErrOutOfOrderSequenceNumber, false: kafka.ErrNotLeaderOrFollower} {
			p.node.lease = func() bool { return held }
			if err := send(5); !errors.Is(err, want) {
				t.Errorf("with lease %v: %v, want %v", held, err, want)
			}
		}
	})
}

func TestRefusedRecordsAreNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newCompared(t, config.Default().Topic, nil, nil).parts[0]
		refuse := func(acks Acks) {
			t.Helper()
			b := record.NewBuilder()
			b.Add(time.Now().UnixMilli(), nil, []byte("v"))
			end := p.disk.LogEnd()
			_, err := p.Append(AppendRequest{Batches: b.Build(), Acks: acks, Origin: record.FromClient, LeaderEpoch: kafka.NoLeaderEpoch})
			if !errors.Is(err, kafka.ErrNotLeaderOrFollower) || p.disk.LogEnd() != end {
				t.Errorf("acks=%d: %v, and the log has grown from %d to %d", acks, err, end, p.disk.LogEnd())
			}
		}
		p.node.lease = func() bool { return false }
		refuse(AcksLeader)
		p.node.isStale = func() bool { return true }
		refuse(AcksAll)
		refuse(AcksNone)
		pipelined := Appended{EndOffset: p.disk.LogEnd() + 1, LeaderEpoch: p.mu.leaderEpoch}
		if waits, err := p.Await(AcksAll, pipelined, time.Time{}, nil); waits || err != errStale {
			t.Errorf("an earlier append waits (%v) at a stale node: %v", waits, err)
		}
	})
}

// The leader refers consumers to the followers in the ISR, so these must not send them back.
func TestDemotedFollowerServesWhileInSync(t *testing.T) {
	c := newTestCluster(t, 2)
	c.settle()
	demoted := &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: 2, Slow: true}}}
	c.image, _ = c.image.Apply(c.image.Offset()+1, &pb.Entry{Records: []*pb.Record{demoted}})
	fetch := FetchRequest{LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch, AnyReplica: true}
	if _, _, err := c.node(2).p.readable(fetch); err != nil {
		t.Errorf("in the ISR: %v", err)
	}
	c.change("broker 2 is demoted", func(p *metadata.Partition) { p.ISR = []kafka.BrokerID{1, 3} })
	c.settle()
	if _, _, err := c.node(2).p.readable(fetch); !errors.Is(err, kafka.ErrNotLeaderOrFollower) {
		t.Errorf("out of the ISR: %v", err)
	}
}

// A follower may leave the ISR for no fault of its node, such as a broken link to the leader.
func TestReferredConsumerNeedsAFollowerInSync(t *testing.T) {
	c := newTestCluster(t, 2)
	c.settle()
	fetch := FetchRequest{LeaderEpoch: kafka.NoLeaderEpoch, AnyReplica: true, InSync: true}
	if _, _, err := c.node(2).p.readable(fetch); err != nil {
		t.Errorf("in the ISR: %v", err)
	}
	c.change("broker 2 lags", func(p *metadata.Partition) { p.ISR = []kafka.BrokerID{1, 3} })
	c.node(2).deliver()
	if _, _, err := c.node(2).p.readable(fetch); !errors.Is(err, kafka.ErrNotLeaderOrFollower) {
		t.Errorf("out of the ISR: %v", err)
	}
}
