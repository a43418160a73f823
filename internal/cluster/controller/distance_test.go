package controller

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/testing/testkit"
)

// TestDistantNodes: nodes get leases and pass barriers, although the answer to a request takes
// longer than the time until the next one.
func TestDistantNodes(t *testing.T) {
	for _, distance := range []time.Duration{30 * time.Millisecond, 80 * time.Millisecond, 150 * time.Millisecond} {
		withAgents(t, 91, 3, 2*time.Second, func(l *agentFleet) { l.net.least = distance }, func(t *testing.T, l *agentFleet) {
			for _, m := range l.machines {
				if err := m.controller().Barrier(testkit.Context(t, time.Minute)); err != nil {
					t.Errorf("node %d, %v from the others: %v", m.id, distance, err)
				}
			}
			l.eventually("leases", time.Minute, func() bool {
				for _, m := range l.machines {
					if s := l.agent(m).Status(); s.Fenced || !s.LeaseValid {
						return false
					}
				}
				return true
			})
		})
	}
}

// TestFormingBetweenDistantNodes: nodes form a cluster, and others join it, although a new
// connection with TLS takes longer than a node waits at first.
func TestFormingBetweenDistantNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 96, 3)
		defer f.close()
		f.net.least, f.net.dial = 140*time.Millisecond, 900*time.Millisecond
		f.startAll()
		f.formed()
		f.add(4, nil, f.machines[0].address).start()
		f.formed()
	})
}
