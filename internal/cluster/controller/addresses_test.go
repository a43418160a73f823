package controller

import (
	"fmt"
	"testing"
	"time"
)

// TestAllAddressesChange: the nodes of a cluster that were added with cluster.join find each other
// again after all of them have got other addresses.
func TestAllAddressesChange(t *testing.T) {
	withAgents(t, 95, 1, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		first := l.machines[0]
		l.add(2, nil, first.address).start()
		l.add(3, nil, first.address).start()
		l.formed()
		l.eventually("three voters", time.Minute, func() bool { return len(l.image().Voters()) == 3 })
		l.converged()
		for _, m := range l.machines {
			m.kill(nil)
		}
		for _, m := range l.machines {
			m.address = fmt.Sprintf("moved%d:9291", m.id)
			if m.voters = nil; m != first {
				m.join = "moved1:9291" // what the configured name stands for now
			}
			m.start()
		}
		l.formed()
		l.converged()
	})
}
