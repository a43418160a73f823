package controller

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	raftpb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// TestFailedHandOver: a controller wants to hand over, because its disk is slow or because it is to
// lose its vote, but no other voter takes over. Meanwhile the brokers keep their leases.
func TestFailedHandOver(t *testing.T) {
	for _, slow := range []bool{true, false} {
		withAgents(t, 97, 4, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
			leader := l.machines[0]
			l.leads(leader)
			l.converged()
			l.net.set(func() {
				l.net.alter = func(_, _ kafka.BrokerID, m *raftpb.Message) bool { return m.GetType() != raftpb.MsgTimeoutNow }
			})
			if slow {
				l.mu.Lock()
				l.syncAge[1] = 3 * time.Second
				l.mu.Unlock()
			} else if err := leader.controller().ChangeVoter(t.Context(), metadata.ChangeVoter{ID: 1, Directory: leader.p.directory}, false); err != nil {
				t.Fatal(err)
			}
			for range 200 {
				time.Sleep(100 * time.Millisecond)
				for _, m := range l.machines {
					if !l.agent(m).LeaseValid() {
						t.Fatalf("slow %v: broker %d has no lease", slow, m.id)
					}
				}
			}
			l.net.set(func() { l.net.alter = nil })
			l.eventually("another leader", time.Minute, func() bool { return l.machines[1].controller().Controller() > 1 })
		})
	}
}

// TestHandOverAtAnyTime: once in an election timeout, Raft forgets which voters are active. A
// controller that hands over at that moment finds them all the same. Otherwise one with a slow disk
// could keep the leadership for good, because it tries again after exactly that time.
func TestHandOverAtAnyTime(t *testing.T) {
	withAgents(t, 98, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		l.leads(l.machines[0])
		l.converged()
		l.machines[0].inLoop(func(o *loop) {
			for forgotten := false; !forgotten; {
				o.node.Tick()
				forgotten = true
				o.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
					forgotten = forgotten && (id == o.id || !pr.RecentActive)
				})
			}
			if !o.giveUpLeadership("the test") {
				t.Error("no other voter was found")
			}
		})
		l.eventually("another leader", 3*time.Second, func() bool { return l.machines[1].controller().Controller() > 1 })
	})
}
