package decide

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

var pastLevels = []compat.Level{compat.StoredPast.Level - 1, compat.StoredPast.Level}

func (o *outage) elect(leader kafka.BrokerID, mayLose bool) {
	o.Helper()
	o.do(metadata.SetPartitionLeader{Partition: o.id, Leader: leader, Unclean: mayLose,
		Base: o.partition().PartitionEpoch})
}

func TestUncleanElectionThatEndsAMoveIsMarked(t *testing.T) {
	for _, level := range append(pastLevels, compat.LossyElections.Level-1) {
		o := newOutageOf(t, level, 2, 1)
		o.fence(2)
		move := metadata.Reassign{Partition: o.id, Replicas: []kafka.BrokerID{2}, Base: metadata.AnyPartitionEpoch}
		o.do(metadata.ReassignPartitions{Partitions: []metadata.Reassign{move}})
		o.fence(1)
		o.restart(2)
		o.elect(kafka.NoLeader, true)
		p := o.partition()
		if p.Leader != 2 || p.Reassignment != nil || p.Past().Unclean != p.LeaderEpoch || !p.MayHaveLost(0) {
			t.Errorf("level %d: %+v, %+v", level, p, p.Past())
		}
	}
}

// An operator may name a reserve that is back alone. It may be an older copy, so the other replicas
// must keep what it lacks.
func TestElectionOfALoneReserveIsMarked(t *testing.T) {
	for _, level := range pastLevels {
		for _, mayLose := range []bool{false, true} {
			o := newOutageOf(t, level, 3, 1)
			o.fence(1, 2, 3)
			o.do(BrokerState{ID: 2, Epoch: AnyEpoch, Fenced: Clear})
			o.elect(2, mayLose)
			o.wantLeader(2)
			o.wantLoss(true)
			if p := o.partition(); p.Past().Unclean != kafka.NoLeaderEpoch {
				t.Errorf("level %d: the election counts as unclean", level)
			}
		}
	}
}

// The rolling restart of a healthy cluster, and a failover to the ELR, lose nothing.
func TestOrdinaryElectionsAreNotMarked(t *testing.T) {
	for _, level := range pastLevels {
		o := newOutageOf(t, level, 3, 2)
		for id := kafka.BrokerID(1); id <= 3; id++ {
			o.fence(id)
			o.restart(id)
			o.propose(1, 2, 3)
		}
		o.fence(1, 2, 3)
		o.do(BrokerState{ID: 2, Epoch: AnyEpoch, Fenced: Clear})
		o.wantLeader(2)
		o.wantLoss(false)
	}
}

func TestPastOutlastsTheHistory(t *testing.T) {
	o := newOutageOf(t, compat.StoredPast.Level, 3, 1)
	o.fence(2, 3)
	o.propose(1)
	o.fence(1)
	o.restart(2)
	o.elect(2, true)
	elected := o.partition().LeaderEpoch
	o.restart(1, 3)
	o.propose(1, 2, 3)
	for range 10 {
		o.elect(1, false)
		o.elect(2, false)
	}
	past := o.partition().Past()
	if past.Since != 0 || past.Outside != elected || past.Unclean != elected || past.Leaderless != elected-1 {
		t.Errorf("after an unclean election in epoch %d: %+v", elected, past)
	}
}

func TestReserveDoesNotDependOnLaterSettings(t *testing.T) {
	o := newOutageOf(t, compat.StoredPast.Level, 3, 1)
	o.fence(1, 2, 3)
	topic := metadata.Resource{Type: metadata.TopicResource, Name: "t"}
	o.do(metadata.SetConfig{Resource: topic, Values: map[string]*string{metadata.MinInsyncReplicasKey: new("2")}})
	o.do(BrokerState{ID: 2, Epoch: AnyEpoch, Fenced: Clear})
	o.wait(2 * startingWait)
	o.wantLeader(kafka.NoLeader)
}

// While the history is complete, the stored past must be what the history tells.
func TestStoredPastEqualsTheDerivedOne(t *testing.T) {
	for seed := range uint64(300) {
		var outages []*outage
		for _, level := range pastLevels {
			outages = append(outages, newOutageOf(t, level, 3+2*int(seed%2), 1+int(seed%3)))
		}
		for step := uint64(0); outages[0].partition().PartitionEpoch < 6 && step < 20; step++ {
			var pasts []metadata.Past
			var reserves [][]kafka.BrokerID
			for _, o := range outages {
				o.misbehave(rand.New(rand.NewPCG(seed, step)))
				pasts = append(pasts, exported(o.partition().Past()))
				reserves = append(reserves, o.s.Image.Reserves(o.s.Image.Topic("t"), o.partition()))
			}
			if !reflect.DeepEqual(pasts[0], pasts[1]) || !slices.Equal(reserves[0], reserves[1]) {
				t.Fatalf("seed %d, step %d: derived and stored: %+v, reserves %v", seed, step, pasts, reserves)
			}
		}
	}
}

func exported(p metadata.Past) metadata.Past {
	return metadata.Past{Since: p.Since, Led: p.Led, Leaderless: p.Leaderless, Outside: p.Outside, Lossy: p.Lossy,
		Unclean: p.Unclean, Discard: p.Discard, LedUntil: p.LedUntil}
}

// misbehave fences, unfences, restarts or elects a random replica.
func (o *outage) misbehave(rng *rand.Rand) {
	p := o.partition()
	id := p.Replicas[rng.IntN(len(p.Replicas))]
	switch n := rng.IntN(6); {
	case n == 0:
		o.restart(id)
	case n == 1:
		o.do(BrokerState{ID: id, Epoch: AnyEpoch, Fenced: Clear})
	case n == 2 && o.s.live(id) && id != p.Leader:
		o.elect(id, true)
	default:
		o.fence(id)
	}
}

func TestReplicaWithoutStandingIsNotTakenAtItsWord(t *testing.T) {
	o := newOutageOf(t, compat.Newest, 3, 2)
	o.propose(1, 2)
	defer func() {
		if err, _ := recover().(error); err == nil || !strings.Contains(err.Error(), "is no candidate") {
			t.Errorf("got %v", err)
		}
	}()
	change(o.s.Image.Topic("t"), o.partition(), "").setLeader(o.s, 3, byStanding)
}
