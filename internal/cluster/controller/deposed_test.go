package controller

import (
	"fmt"
	"sync"
	"testing"
	"time"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/kafka"
)

// depose makes the leader receive a message of a later term.
func (l *loop) depose(t *testing.T) {
	term := l.node.BasicStatus().GetTerm() + 1
	from := uint64(0)
	for _, id := range l.confState.GetVoters() {
		if id != l.id {
			from = id
		}
	}
	m := &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: &from, To: &l.id, Term: &term}
	if err := l.node.Step(m); err != nil {
		t.Error(err)
	}
}

// TestDeposedLeaderDropsCommands: a leader that is deposed before it decides its own commands does
// not run them when it leads again.
func TestDeposedLeaderDropsCommands(t *testing.T) {
	withAgents(t, 81, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		old := l.leader()
		victim := l.machines[int(old.id)%3]
		before := l.image().Broker(victim.id).StateOffset
		old.inLoop(func(o *loop) {
			b := o.image.Broker(victim.id)
			o.enqueueOwn(o.liveness.ProcessDied(o.o.Clock.Now(), o.image, b.ID, b.Incarnation, "the test"))
			o.liveness.ProcessAlive(b.ID, b.Incarnation)
			o.depose(t)
		})
		l.eventually("a leader", time.Minute, func() bool { return l.leader() != nil })
		l.leads(old)
		time.Sleep(3 * time.Second)
		if b := l.image().Broker(victim.id); b.StateOffset != before {
			t.Errorf("broker %d was fenced by a command of an earlier leadership: %s", b.ID, b.Reason)
		}
		old.inLoop(func(o *loop) {
			for b := range o.image.Brokers() {
				if o.liveness.Pending(b.ID) {
					t.Errorf("a command about broker %d is still pending", b.ID)
				}
			}
		})
	})
}

// TestLostMembershipChange: a membership change that was lost with the leadership does not block
// the next one, even if the log was truncated below it and nothing else is written.
func TestLostMembershipChange(t *testing.T) {
	withAgents(t, 82, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		old := l.leader()
		l.converged()
		other := l.machines[int(old.id)%3]
		// The leader is cut off and makes many proposals, the last one a membership change.
		l.net.set(func() { l.net.cut[old.id] = true })
		for i := range 50 {
			go func() { _ = old.create("lost-"+string(rune('a'+i%26))+string(rune('a'+i/26)), 500*time.Millisecond) }()
			time.Sleep(10 * time.Millisecond)
		}
		old.inLoop(func(o *loop) {
			o.proposeMembership(membershipPlan{reason: "the test", changes: []*raftpb.ConfChangeSingle{
				{Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(77))}}})
		})
		l.eventually("another leader", time.Minute, func() bool {
			c := other.controller().Controller()
			return c != old.id && c != kafka.NoLeader
		})
		l.net.set(func() { clear(l.net.cut) })
		l.formed()
		l.leads(old)
		l.converged()
		other.kill(nil)
		if err := old.controller().UnregisterBroker(t.Context(), other.id); err != nil {
			t.Fatal(err)
		}
		l.eventually("the removal of the voter", 10*time.Second, func() bool { return len(l.image().Voters()) == 2 })
	})
}

// TestJointConfigurationIsLeft: a joint configuration that Raft has not left, because the
// leadership was being handed over, is left afterwards.
func TestJointConfigurationIsLeft(t *testing.T) {
	withAgents(t, 83, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		old := l.leader()
		l.converged()
		l.net.set(func() { l.net.alter = dropping(raftpb.MsgTimeoutNow) })
		old.inLoop(func(o *loop) {
			o.proposeMembership(membershipPlan{reason: "the test", changes: []*raftpb.ConfChangeSingle{
				{Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(77))},
				{Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(78))}}})
			o.giveUpLeadership("the test")
		})
		time.Sleep(10 * time.Second)
		old.inLoop(func(o *loop) {
			if cs := o.confState; o.leading == 0 || len(cs.GetVotersOutgoing()) > 0 || len(cs.GetLearners()) > 0 {
				t.Errorf("leading in term %d with %v", o.leading, cs)
			}
		})
	})
}

// TestMembershipChangeIsRetried: a membership change that cannot be proposed because the
// speculative image is unknown is proposed later.
func TestMembershipChangeIsRetried(t *testing.T) {
	withAgents(t, 84, 3, 2*time.Second, func(l *agentFleet) { l.net.delay = 10 * time.Millisecond }, func(t *testing.T, l *agentFleet) {
		leader := l.leader()
		other := l.machines[int(leader.id)%3]
		other.kill(nil)
		c := leader.controller()
		stop := make(chan struct{})
		var work sync.WaitGroup
		for client := range 5 {
			work.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-stop:
						return
					default:
						_ = leader.create(fmt.Sprintf("t-%d-%d", client, i), time.Second)
					}
				}
			})
		}
		work.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(100 * time.Microsecond):
					c.inbox.Post(func() { c.loop.commands.speculative = nil }) // as after a proposal that Raft dropped
				}
			}
		})
		if err := c.UnregisterBroker(t.Context(), other.id); err != nil {
			t.Error(err)
		}
		time.Sleep(100 * time.Millisecond)
		close(stop)
		work.Wait()
		l.eventually("the removal of the voter", 10*time.Second, func() bool { return len(l.image().Voters()) == 2 })
	})
}
