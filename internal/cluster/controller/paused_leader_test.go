package controller

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
)

// pause stops a machine's loop, as SIGSTOP does with a process. Events are handled after resume.
func (m *machine) pause() (resume func()) {
	stopped := make(chan struct{})
	m.controller().inbox.Post(func() { <-stopped })
	return func() { close(stopped) }
}

// TestPausedLeaderFencesNobody: a controller that was paused while another one was elected does not
// know processes that have registered since. It must not answer them as if others had replaced
// them, because they would stop.
func TestPausedLeaderFencesNobody(t *testing.T) {
	withAgents(t, 71, 3, time.Second, nil, func(t *testing.T, l *agentFleet) {
		old := l.leader()
		l.converged()
		resume := old.pause()
		var rest []*machine
		for _, m := range l.machines {
			if m != old {
				rest = append(rest, m)
			}
		}
		l.eventually("another leader", time.Minute, func() bool {
			c := rest[0].controller().Controller()
			return c != old.id && c != kafka.NoLeader && rest[1].controller().Controller() == c
		})
		next := rest[0]
		if next.controller().Controller() != next.id {
			next = rest[1]
		}
		other := rest[0]
		if other == next {
			other = rest[1]
		}
		other.kill(nil)
		other.start()
		l.eventually("a new registration", time.Minute, func() bool { return other.registered() })
		// Its heartbeats reach the old controller first, as happens when a broker knows no leader.
		hb := metadata.Heartbeat{Broker: other.id, Epoch: l.agent(other).BrokerEpoch(), Incarnation: other.p.incarnate, Ready: true}
		errs := make(chan error, 2)
		for _, inquiry := range []bool{false, true} {
			go func() {
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				errs <- old.controller().Execute(ctx, transport.Command{Command: hb, ValidateOnly: inquiry}).Err
			}()
		}
		synctest.Wait()
		resume()
		for range 2 {
			if err := <-errs; errors.Is(err, kafka.ErrStaleBrokerEpoch) || errors.Is(err, kafka.ErrBrokerIDNotRegistered) {
				t.Errorf("a paused controller refused a newer registration: %v", err)
			}
		}
	})
}

// TestPausedLeaderRefusesNothing: a paused controller does not answer from outdated metadata, even
// if the answer writes nothing.
func TestPausedLeaderRefusesNothing(t *testing.T) {
	withAgents(t, 72, 3, time.Second, nil, func(t *testing.T, l *agentFleet) {
		l.topic("t", 1, 1)
		l.converged()
		old := l.leader()
		other := l.machines[int(old.id)%3]
		id := old.controller().Image().Topic("t").ID
		resume := old.pause()
		l.net.set(func() { l.net.cut[old.id] = true })
		l.eventually("another leader", time.Minute, func() bool {
			c := other.controller().Controller()
			return c != old.id && c != kafka.NoLeader
		})
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		if err := other.controller().DeleteTopic(ctx, id); err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		go func() { done <- old.create("t", 10*time.Second) }()
		synctest.Wait()
		resume()
		time.Sleep(100 * time.Millisecond) // it does not know yet that it was replaced
		l.net.set(func() { clear(l.net.cut) })
		if err := <-done; err != nil {
			t.Errorf("create a topic that was deleted before: %v", err)
		}
	})
}

// TestLeaderWithFailedDisk: a controller whose disk has failed runs no further commands; the next
// controller runs them.
func TestLeaderWithFailedDisk(t *testing.T) {
	withAgents(t, 73, 3, time.Second, nil, func(t *testing.T, l *agentFleet) {
		old := l.leader()
		other := l.machines[int(old.id)%3]
		l.converged()
		l.net.set(func() { l.net.silent = true })
		old.inLoop(func(o *loop) { o.fail(errors.New("the test")) })
		done := make(chan error, 1)
		go func() { done <- other.create("t", 20*time.Second) }()
		time.Sleep(500 * time.Millisecond)
		old.kill(nil)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// inLoop runs f in the loop of a machine's controller.
func (m *machine) inLoop(f func(l *loop)) {
	done := make(chan struct{})
	c := m.controller()
	c.inbox.Post(func() { f(c.loop); close(done) })
	<-done
}
