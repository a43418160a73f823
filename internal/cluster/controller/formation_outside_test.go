package controller

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/testing/testkit"
)

// TestOutsidersNeverForm: nodes that the list does not name cannot stand in for a missing voter,
// even with a lower ID. They join once the voters have formed the cluster.
func TestOutsidersNeverForm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 21, 3)
		defer f.close()
		f.add(0, f.voters, "")
		f.add(4, f.voters, "")
		for _, m := range f.machines[1:] {
			m.start()
		}
		time.Sleep(time.Minute)
		for _, m := range f.machines {
			if m.controller() != nil {
				t.Fatalf("node %d is in a cluster that was formed without the lowest voter", m.id)
			}
		}
		f.machines[0].start()
		f.formed()
		f.voting(1, 2, 3)
		f.converged()
	})
}

// TestSingleVoterWithJoin: an empty single voter that knows another member waits for that member.
func TestSingleVoterWithJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 22, 1)
		defer f.close()
		late := f.add(2, []formation.VoterAddress{{ID: 2, Address: "node2:9291"}}, "node1:9291")
		late.start()
		time.Sleep(time.Minute)
		if late.controller() != nil {
			t.Fatal("the node formed a cluster of its own")
		}
		f.machines[0].start()
		f.formed()
	})
}

// TestGrowthHistories grows a cluster as a StatefulSet does. The first node forms it alone, or five
// start at once; then all get a list of the first three. Nodes are killed and lose power meanwhile.
// Once the cluster has grown, the first node loses its disk. There is always one cluster.
func TestGrowthHistories(t *testing.T) {
	for seed := range testkit.Seeds(t, 20, 4) {
		synctest.Test(t, func(t *testing.T) { growthHistory(t, seed) })
	}
}

func growthHistory(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 4))
	f := newFleet(t, seed, 1)
	defer f.close()
	f.withFirstUser(seed / 2)
	first := f.machines[0]
	if seed%2 == 0 {
		first.start()
		f.formed()
	}
	list := []formation.VoterAddress{f.voters[0], {ID: 2, Address: "node2:9291"}, {ID: 3, Address: "node3:9291"}}
	first.voters = list // from its next start on
	for id := range kafka.BrokerID(4) {
		f.add(id+2, list, "")
	}
	delay, loss := time.Duration(1+rng.Int64N(100))*time.Millisecond, rng.Float64()*0.2
	f.net.set(func() { f.net.delay, f.net.loss, f.net.repeat = delay, loss, 2*loss })
	for range 10 + rng.IntN(20) {
		time.Sleep(time.Duration(rng.Int64N(int64(400 * time.Millisecond))))
		switch m := f.machines[rng.IntN(len(f.machines))]; {
		case m.p == nil:
			m.fs.KillAfter(1+rng.Int64N(200), rand.New(rand.NewPCG(rng.Uint64(), 3)))
			m.start()
		case m.died() || rng.IntN(4) == 0:
			m.kill(rng)
		case rng.IntN(4) == 0:
			m.kill(nil)
		}
	}
	f.heal(rng)
	f.formed()
	f.net.set(func() { f.net.loss, f.net.repeat = 0, 0 })
	f.eventually("three voters", time.Minute, func() bool { return len(f.leader().controller().Image().Voters()) == 3 })
	time.Sleep(5 * time.Second) // for the end of the joint change
	first.kill(nil)
	first.wipe()
	first.start()
	f.formed()
	for _, m := range f.machines {
		if err := m.create(fmt.Sprint("topic-", m.id), 10*time.Second); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	f.converged()
	f.hasFirstUser()
}
