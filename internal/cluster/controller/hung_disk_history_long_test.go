//go:build integration

package controller

import (
	"math/rand/v2"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestHungDiskHistories: the disk of one voter hangs, or takes no writes, while the leadership
// changes. The other brokers get their leases all the same.
func TestHungDiskHistories(t *testing.T) {
	for seed := range testkit.Seeds(t, 20, 4) {
		withAgents(t, 6000+seed, []int{3, 5}[seed%2], 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
			rng := rand.New(rand.NewPCG(seed, 11))
			for range 5 {
				l.converged()
				hung := l.machines[rng.IntN(len(l.machines))]
				l.setSyncAge(hung, 3*time.Second)
				resume := hung.hang([]vfstest.Operation{vfstest.OpSync, vfstest.OpWrite}[rng.IntN(2)])
				time.Sleep(time.Duration(rng.Int64N(int64(3 * time.Second))))
				other := l.machines[rng.IntN(len(l.machines))]
				switch what := rng.IntN(4); {
				case what == 0:
				case what == 1 || other == hung || len(l.machines) < 5:
					for _, m := range l.machines {
						c := m.controller()
						c.inbox.Post(func() { c.loop.giveUpLeadership("the test") })
					}
				default:
					other.kill(nil)
					other.start()
				}
				served := func() bool {
					for _, m := range l.machines {
						if m != hung && (!m.registered() || l.agent(m) == nil || !l.agent(m).LeaseValid()) {
							return false
						}
					}
					return true
				}
				l.eventually("leases of the others", time.Minute, served)
				time.Sleep(5 * time.Second)
				if !served() {
					t.Errorf("seed %d: a broker has lost its lease again while the disk of broker %d hangs", seed, hung.id)
				}
				l.setSyncAge(hung, 0)
				resume()
				l.eventually("a fast disk", time.Minute, func() bool { b := l.image().Broker(hung.id); return !b.Demoted && !b.Fenced })
			}
		})
	}
}

func (l *agentFleet) setSyncAge(m *machine, age time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.syncAge[m.id] = age
}
