package controller

import (
	"slices"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/testkit"
)

// TestVotersRememberedAfterRestart: two of three voters restart together and have written nothing
// since the last change of the voters. They know that it is complete, and do not need the voter
// that left with it.
func TestVotersRememberedAfterRestart(t *testing.T) {
	withAgents(t, 93, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		l.add(4, nil, l.machines[0].address).start()
		l.formed()
		l.leads(l.machines[0])
		l.machines[2].kill(nil)
		if err := l.machines[0].controller().UnregisterBroker(testkit.Context(t, time.Minute), 3); err != nil {
			t.Fatal(err)
		}
		live := []*machine{l.machines[0], l.machines[1], l.machines[3]}
		l.eventually("the new voters", time.Minute, func() bool {
			for _, m := range live {
				done := false
				m.inLoop(func(o *loop) {
					done = slices.Equal(ids(o.image.Voters()), []kafka.BrokerID{1, 2, 4}) && len(o.confState.GetVotersOutgoing()) == 0
				})
				if !done {
					return false
				}
			}
			return true
		})
		time.Sleep(time.Second)
		l.net.set(func() { // nobody is elected in between
			for _, m := range live {
				l.net.cut[m.id] = true
			}
		})
		for _, m := range live {
			m.kill(nil)
		}
		l.net.set(func() { clear(l.net.cut) })
		live[1].start()
		live[2].start()
		l.eventually("a leader", time.Minute, func() bool {
			c := live[1].controller()
			return c != nil && c.Controller() != kafka.NoLeader
		})
	})
}
