package controller

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/membership"
	"chronik/internal/cluster/metadata"
)

// TestDeathFencesAtOnce: on proof of death a broker is fenced before its lease ends, and a dead
// controller is replaced before the election timeout.
func TestDeathFencesAtOnce(t *testing.T) {
	for _, who := range []string{"controller", "another"} {
		withAgents(t, 7, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
			l.topic("t", 6, 3)
			stop := l.watch("t", 6)
			victim := l.leader()
			if who == "another" {
				victim = l.machines[int(victim.id)%3]
			}
			began := time.Now()
			victim.kill(nil)
			l.eventually("leaders on other brokers", 10*time.Second, func() bool { return l.moved(victim.id, "t") })
			// The process needs some time to end. Compare the time of the fence, not the current
			// time.
			if took := l.image().Broker(victim.id).Since.Sub(began); took > 200*time.Millisecond {
				t.Errorf("%s: fenced %v after its death", who, took)
			}
			// The proof concerns only the old process.
			victim.start()
			l.formed()
			time.Sleep(5 * time.Second)
			if l.image().Broker(victim.id).Fenced {
				t.Errorf("%s: the proof of the old process's death fenced the new one", who)
			}
			if broken := stop(); broken != nil {
				t.Error(who, broken)
			}
		})
	}
}

// TestSilenceFencesAfterTheLease: a broker that is cut off, even the controller's own, loses its
// leaderships when its lease ends on the controller, which is later than on the broker. Partitions
// are without a leader for at most five seconds.
func TestSilenceFencesAfterTheLease(t *testing.T) {
	for _, who := range []string{"controller", "another", "dead and silent"} {
		for seed := range uint64(4) {
			withAgents(t, seed, 3, 2*time.Second, func(l *agentFleet) { l.net.delay = 20 * time.Millisecond }, func(t *testing.T, l *agentFleet) {
				l.topic("t", 6, 3)
				stop := l.watch("t", 6)
				time.Sleep(time.Duration(seed) * 331 * time.Millisecond)
				victim := l.leader()
				if who == "another" {
					victim = l.machines[int(victim.id)%3]
				}
				began := time.Now()
				if who == "dead and silent" {
					l.net.set(func() { l.net.silent = true })
					victim.kill(nil)
				} else {
					l.net.set(func() { l.net.cut[victim.id] = true })
				}
				l.eventually("leaders on other brokers", 10*time.Second, func() bool { return l.moved(victim.id, "t") })
				took := l.image().Broker(victim.id).Since.Sub(began)
				if took < 1400*time.Millisecond || took > 4500*time.Millisecond {
					t.Errorf("%s, seed %d: fenced after %v", who, seed, took)
				}
				time.Sleep(5 * time.Second)
				l.net.set(func() { clear(l.net.cut); l.net.silent = false })
				if who == "dead and silent" {
					victim.start()
				}
				l.formed()
				if broken := stop(); broken != nil {
					t.Error(who, seed, broken)
				}
			})
		}
	}
}

// TestLateLoopGivesGrace: a controller whose loop was delayed has unread heartbeats and fences
// nobody.
func TestLateLoopGivesGrace(t *testing.T) {
	withAgents(t, 3, 3, 500*time.Millisecond, nil, func(t *testing.T, l *agentFleet) {
		l.topic("t", 3, 3)
		began := l.image().Offset()
		c := l.leader().controller()
		for range 5 {
			c.inbox.Post(func() { time.Sleep(800 * time.Millisecond) })
			time.Sleep(3 * time.Second)
		}
		for b := range l.image().Brokers() {
			if b.StateOffset > began {
				t.Errorf("broker %d: %s", b.ID, b.Reason)
			}
		}
		// Real silence is still noticed.
		silent := l.machines[int(l.leader().id)%3]
		l.net.set(func() { l.net.cut[silent.id] = true })
		l.eventually("the fence", time.Second, func() bool { return l.image().Broker(silent.id).Fenced })
		l.net.set(func() { clear(l.net.cut) })
	})
}

// TestNewControllerGivesGrace: a new controller counts leases from its election, even if its own
// node has received nothing from a broker for long, because its predecessor may have.
func TestNewControllerGivesGrace(t *testing.T) {
	withAgents(t, 5, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		l.topic("t", 3, 3)
		stop := l.watch("t", 3)
		old := l.leader()
		a, b := l.machines[int(old.id)%3], l.machines[int(old.id+1)%3]
		l.net.set(func() {
			l.net.oneWay[[2]kafka.BrokerID{a.id, b.id}], l.net.oneWay[[2]kafka.BrokerID{b.id, a.id}] = true, true
		})
		time.Sleep(10 * time.Second)
		began := l.image().Offset()
		l.net.set(func() { clear(l.net.oneWay) })
		old.kill(nil)
		time.Sleep(5 * time.Second)
		for _, m := range []*machine{a, b} {
			if s := l.image().Broker(m.id); s.StateOffset > began {
				t.Errorf("live broker %d changed its state: %s", m.id, s.Reason)
			}
		}
		if !l.moved(old.id, "t") {
			t.Error("the dead broker still leads")
		}
		if broken := stop(); broken != nil {
			t.Error(broken)
		}
	})
}

// TestKillsNeedNoTimeout: the controller is killed repeatedly, also while another node is still
// fenced after a restart. New leaders are elected without a tick, a lease or a timeout.
func TestKillsNeedNoTimeout(t *testing.T) {
	withAgents(t, 31, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		l.topic("t", 6, 3)
		settle := l.readmit("t")
		defer settle()
		rng := rand.New(rand.NewPCG(1, 2))
		for i := range 30 {
			time.Sleep(time.Duration(rng.Int64N(int64(3 * time.Second))))
			victim := l.leader()
			began := time.Now()
			victim.kill(nil)
			l.eventually("leaders on other brokers", 10*time.Second, func() bool { return l.moved(victim.id, "t") })
			if took := l.image().Broker(victim.id).Since.Sub(began); took > 20*time.Millisecond {
				t.Errorf("kill %d: fenced after %v", i, took)
			}
			victim.start()
			if rng.IntN(2) == 0 {
				l.formed()
			} else {
				l.eventually("the restart", 10*time.Second, func() bool { return victim.controller() != nil })
			}
		}
	})
}

// TestDuplicateBrokerID: a second node with a broker ID in use is refused while the first one is
// live.
func TestDuplicateBrokerID(t *testing.T) {
	withAgents(t, 19, 3, time.Second, nil, func(t *testing.T, l *agentFleet) {
		victim := l.machines[2]
		reg := metadata.RegisterBroker{ID: victim.id, Incarnation: [16]byte{66}, Directory: [16]byte{66}, ClusterAddress: "impostor:1"}
		second := membership.New(membership.Options{Controller: l.machines[0].controller(), Registration: reg, Lease: l.lease})
		if err := second.Register(t.Context()); !errors.Is(err, kafka.ErrDuplicateBrokerRegistration) {
			t.Fatal(err)
		}
		if !l.agent(victim).LeaseValid() || l.fatal[victim.id] != nil {
			t.Fatal("the first process lost its lease or stopped")
		}
		reg.Directory = victim.p.directory // a copy
		third := membership.New(membership.Options{Controller: l.machines[0].controller(), Registration: reg, Lease: l.lease})
		if err := third.Register(t.Context()); !errors.Is(err, kafka.ErrDuplicateBrokerRegistration) || !l.agent(victim).LeaseValid() {
			t.Fatalf("a copy beside the original: %v", err)
		}
		// It replaces a process that the controller does not hear, and that process must stop.
		l.net.set(func() { l.net.cut[victim.id] = true })
		if err := third.Register(t.Context()); err != nil {
			t.Fatal(err)
		}
		l.net.set(func() { clear(l.net.cut) })
		time.Sleep(5 * time.Second)
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.fatal[victim.id] == nil || l.agents[victim.id].LeaseValid() {
			t.Fatal("the replaced process did not stop")
		}
	})
}

// TestClockDrift: a broker with a slow clock considers its lease valid for too long, but its
// decisions are refused.
func TestClockDrift(t *testing.T) {
	withAgents(t, 23, 3, 2*time.Second, func(l *agentFleet) {
		for id := range kafka.BrokerID(3) {
			l.slowly[id+1] = 0.25
		}
	}, func(t *testing.T, l *agentFleet) {
		l.topic("t", 3, 3)
		l.converged() // a broker that is cut off before it knows of the topic never leads it
		victim := l.machines[int(l.leader().id)%3]
		var led *metadata.Partition
		topic := l.image().Topic("t")
		for p := range topic.Partitions.All() {
			if p.Leader == victim.id {
				led = p
			}
		}
		if led == nil {
			t.Fatal("the broker leads no partition")
		}
		l.net.set(func() { l.net.cut[victim.id] = true })
		l.eventually("leaders on other brokers", 10*time.Second, func() bool { return l.moved(victim.id, "t") })
		l.eventually("two leaders", time.Second, func() bool { return len(l.leaders("t", led.Index)) == 2 })
		l.net.set(func() { clear(l.net.cut) })
		cmd := metadata.UpdateISR{Partition: topic.TopicPartition(led.Index), LeaderEpoch: led.LeaderEpoch, Base: led.PartitionEpoch}
		for _, m := range l.machines {
			cmd.ISR = append(cmd.ISR, metadata.ISRMember{Broker: m.id, Epoch: l.agent(m).BrokerEpoch()})
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if _, err := victim.controller().UpdateISR(ctx, cmd); !errors.Is(err, kafka.ErrFencedLeaderEpoch) {
			t.Fatalf("UpdateISR by the old leader: %v", err)
		}
	})
}
