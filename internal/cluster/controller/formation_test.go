package controller

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/testing/testkit"
)

func peerIdentity(m *machine, p *process, clusterID string) peer.Identity {
	return peer.Identity{Broker: m.id, Directory: p.directory, Incarnation: p.incarnate, ClusterID: clusterID, Address: m.address, Release: m.release}
}

// TestForming: empty nodes form a cluster within a second, and each of them accepts commands.
func TestForming(t *testing.T) {
	for _, size := range []int{1, 2, 3, 5} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, 1, size)
			defer f.close()
			began := time.Now()
			f.startAll()
			f.formed()
			if took := time.Since(began); took > time.Second {
				t.Errorf("%d nodes: the cluster formed after %v", size, took)
			}
			for _, m := range f.machines {
				if err := m.create("topic-"+m.address[:5], time.Second); err != nil {
					t.Fatal(err)
				}
			}
			f.converged()
			img := f.machines[0].controller().Image()
			if len(img.Voters()) != size || len(img.Formation()) != size || img.BrokerCount() != size {
				t.Fatalf("voters %v, formation %v", img.Voters(), img.Formation())
			}
		})
	}
}

// TestFormingCrashes stops one of three nodes at each of its disk operations while they form a
// cluster: by a kill, by a power loss, or with the loss of its disk. They always form one cluster,
// and a lost disk does not remain a member.
func TestFormingCrashes(t *testing.T) {
	stride := int64(3)
	if testing.Short() {
		stride = 11
	}
	for victim := range 3 {
		for mode := range 3 {
			for step, more := int64(1), true; more; step += stride {
				synctest.Test(t, func(t *testing.T) { more = formingCrash(t, victim, mode, step) })
			}
		}
	}
}

func formingCrash(t *testing.T, victim, mode int, step int64) (died bool) {
	seed := uint64(1000*victim + 100_000*mode + int(step))
	f := newFleet(t, seed, 3)
	defer f.close()
	f.withFirstUser(seed)
	rng := rand.New(rand.NewPCG(seed, 1))
	v := f.machines[victim]
	v.fs.KillAfter(step, rng)
	f.startAll()
	first := v.p
	for range 100 {
		time.Sleep(10 * time.Millisecond)
		if v.died() {
			break
		}
	}
	if died = v.died(); died {
		switch mode {
		case 0:
			v.kill(nil)
		case 1:
			v.kill(rng)
		case 2:
			v.kill(nil)
			v.wipe()
		}
		time.Sleep(time.Duration(rng.Int64N(int64(3 * time.Second))))
		v.start()
	} else {
		v.fs.KillAfter(1<<60, rng)
	}
	f.formed()
	for _, m := range f.machines {
		if err := m.create(fmt.Sprint("topic-", m.id), 5*time.Second); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	if mode == 2 && died {
		f.replaced(v, first.directory)
	}
	f.converged()
	f.oneCluster()
	f.hasFirstUser()
	return died
}

// replaced waits until a machine votes with its new disk, and the old one is no member.
func (f *fleet) replaced(m *machine, old [16]byte) {
	f.t.Helper()
	f.eventually("the new disk as a voter", time.Minute, func() bool {
		img := f.leader().controller().Image()
		return slices.ContainsFunc(img.Voters(), func(v metadata.Voter) bool { return v.ID == m.id && v.Directory == m.p.directory })
	})
	f.eventually("the removal of the old disk", 10*time.Second, func() bool {
		c := f.leader().controller()
		done := make(chan []uint64, 1)
		c.inbox.Post(func() {
			cs := c.loop.confState
			done <- slices.Concat(cs.GetVoters(), cs.GetLearners(), cs.GetVotersOutgoing(), cs.GetLearnersNext())
		})
		members := <-done
		return (old == m.p.directory || !slices.Contains(members, transport.RaftID(old))) && slices.Contains(members, transport.RaftID(m.p.directory))
	})
}

// TestFormingHistories kills nodes, cuts their power and loses one disk at random moments while
// they form a cluster, over a network that delays, drops, reorders and repeats messages. They
// always form one cluster.
func TestFormingHistories(t *testing.T) {
	for seed := range testkit.Seeds(t, 40, 8) {
		synctest.Test(t, func(t *testing.T) { formingHistory(t, seed) })
	}
}

func formingHistory(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 2))
	f := newFleet(t, seed, 3+2*int(seed%2))
	defer f.close()
	f.withFirstUser(seed / 2)
	f.net.delay = time.Duration(1+rng.Int64N(100)) * time.Millisecond
	f.net.loss = rng.Float64() * 0.2
	f.net.repeat = rng.Float64() * 0.5
	wiped := f.machines[rng.IntN(len(f.machines))] // only one loses its disk: a majority must keep its data
	for _, m := range f.machines {
		m.fs.KillAfter(1+rng.Int64N(200), rand.New(rand.NewPCG(rng.Uint64(), 3)))
		m.start()
	}
	for range 3 + rng.IntN(10) {
		time.Sleep(time.Duration(rng.Int64N(int64(400 * time.Millisecond))))
		m := f.machines[rng.IntN(len(f.machines))]
		if m.p == nil {
			m.start()
			continue
		}
		if !m.died() && rng.IntN(2) == 0 {
			continue
		}
		switch rng.IntN(3) {
		case 0:
			m.kill(nil)
		case 1:
			m.kill(rng)
		case 2:
			m.kill(nil)
			if m == wiped {
				m.wipe()
			}
		}
		m.fs.KillAfter(1+rng.Int64N(200), rand.New(rand.NewPCG(rng.Uint64(), 3)))
	}
	f.heal(rng)
	f.formed()
	f.oneCluster()
	f.net.set(func() { f.net.loss, f.net.repeat = 0, 0 })
	for _, m := range f.machines {
		if err := m.create(fmt.Sprint("topic-", m.id), 5*time.Second); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	f.converged()
	f.oneCluster()
	f.hasFirstUser()
}

// heal restarts dead machines and ends disk failures.
func (f *fleet) heal(rng *rand.Rand) {
	for _, m := range f.machines {
		if m.p != nil && m.died() {
			m.kill(rng)
		}
		m.fs.KillAfter(1<<60, rng)
		if m.p == nil {
			m.start()
		}
	}
}
