package controller

import (
	"errors"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// TestTwoUnregisteredWhileCutOff: two brokers that were removed while they were cut off ask each
// other first, and neither knows a leader.
func TestTwoUnregisteredWhileCutOff(t *testing.T) {
	withAgents(t, 62, 5, time.Second, nil, func(t *testing.T, l *agentFleet) {
		l.leads(l.machines[4])
		l.net.set(func() { l.net.cut[1], l.net.cut[2] = true, true })
		for _, id := range []kafka.BrokerID{1, 2} {
			if err := l.leader().controller().UnregisterBroker(t.Context(), id); err != nil {
				t.Fatal(err)
			}
		}
		l.voting(3, 4, 5)
		l.net.set(func() { clear(l.net.cut) })
		l.formed()
		l.converged()
	})
}

// TestLearnerUnregisteredWhileCutOff: a learner that is removed while it is cut off does not wait
// forever for its former controller after another one was elected.
func TestLearnerUnregisteredWhileCutOff(t *testing.T) {
	withAgents(t, 63, 3, time.Second, nil, func(t *testing.T, l *agentFleet) {
		m := l.add(4, nil, l.machines[0].address)
		m.start()
		l.formed()
		l.leads(l.machines[0])
		l.converged()
		l.net.set(func() { l.net.cut[4] = true })
		if err := l.machines[0].controller().UnregisterBroker(t.Context(), 4); err != nil {
			t.Fatal(err)
		}
		l.machines[0].controller().inbox.Post(func() { l.machines[0].controller().loop.giveUpLeadership("the test") })
		l.eventually("another leader", time.Minute, func() bool { return l.machines[0].controller().Controller() > 1 })
		time.Sleep(3 * time.Second)
		l.net.set(func() { clear(l.net.cut) })
		l.formed()
		l.converged()
	})
}

// TestUnregisteredBrokerComesBack: a removed broker registers again, with a new epoch.
func TestUnregisteredBrokerComesBack(t *testing.T) {
	withAgents(t, 29, 3, time.Second, nil, func(t *testing.T, l *agentFleet) {
		m := l.machines[int(l.leader().id)%3]
		before := l.agent(m).BrokerEpoch()
		if err := l.leader().controller().UnregisterBroker(t.Context(), m.id); err != nil {
			t.Fatal(err)
		}
		l.eventually("a new registration", 10*time.Second, func() bool {
			b := l.image().Broker(m.id)
			return b != nil && !b.Fenced && b.Epoch > before && l.agent(m).LeaseValid()
		})
	})
}

// TestUnregisteredWhileCutOff: a broker that is removed while it is cut off never receives the
// entry that removes it. Once it is connected, it learns of its removal from the answers to its
// heartbeats, and registers again.
func TestUnregisteredWhileCutOff(t *testing.T) {
	withAgents(t, 31, 3, time.Second, nil, func(t *testing.T, l *agentFleet) {
		m := l.machines[int(l.leader().id)%3]
		before := l.agent(m).BrokerEpoch()
		l.net.set(func() { l.net.cut[m.id] = true })
		if err := l.leader().controller().UnregisterBroker(t.Context(), m.id); err != nil {
			t.Fatal(err)
		}
		l.eventually("the removal of the voter", 10*time.Second, func() bool { return len(l.image().Voters()) == 2 })
		l.net.set(func() { clear(l.net.cut) })
		l.eventually("a new registration", 20*time.Second, func() bool {
			b := l.image().Broker(m.id)
			return b != nil && !b.Fenced && b.Epoch > before && l.agent(m).LeaseValid() && len(l.image().Voters()) == 3
		})
		l.mu.Lock()
		defer l.mu.Unlock()
		if err := l.fatal[m.id]; err != nil {
			t.Fatal(err)
		}
	})
}

// TestHeartbeatOfEarlierRegistration: a heartbeat from before a process was removed and registered
// again is not answered as if another process had registered.
func TestHeartbeatOfEarlierRegistration(t *testing.T) {
	withAgents(t, 37, 3, time.Second, nil, func(t *testing.T, l *agentFleet) {
		m := l.machines[int(l.leader().id)%3]
		old := metadata.Heartbeat{Broker: m.id, Epoch: l.agent(m).BrokerEpoch(), Incarnation: m.p.incarnate, Ready: true}
		if err := l.leader().controller().UnregisterBroker(t.Context(), m.id); err != nil {
			t.Fatal(err)
		}
		l.eventually("a new registration", 10*time.Second, func() bool { return l.agent(m).BrokerEpoch() > old.Epoch && l.agent(m).LeaseValid() })
		if _, err := m.controller().Heartbeat(t.Context(), old); !errors.Is(err, kafka.ErrBrokerIDNotRegistered) {
			t.Fatal(err)
		}
	})
}

// TestLeaderWithUnknownRaftID: a node that was off while the leader's disk was replaced does not
// know the leader's Raft ID. It answers all the same and catches up.
func TestLeaderWithUnknownRaftID(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFleet(t, 61, 5)
		defer f.close()
		f.startAll()
		f.formed()
		away, wiped := f.machines[4], f.machines[0]
		away.kill(nil)
		old := wiped.p.directory
		wiped.kill(nil)
		wiped.wipe()
		wiped.start()
		f.eventually("the wiped node", time.Minute, func() bool {
			b := f.leader().controller().Image().Broker(wiped.id)
			return wiped.registered() && b.Directory != old && !b.Fenced
		})
		f.replaced(wiped, old)
		f.leads(wiped)
		away.start()
		f.formed()
		f.converged()
		if f.leader() != wiped {
			t.Fatal("another node leads, so nothing was tested")
		}
	})
}
