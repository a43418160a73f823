package controller

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"chronik/internal/base/lists"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/testing/vfstest"
)

// restartOn kills all machines and starts them on other disks. It returns the disks that they had.
func (f *fleet) restartOn(disks []*vfstest.Mem) (before []*vfstest.Mem) {
	for _, m := range f.machines {
		m.kill(nil)
		before = append(before, m.fs)
	}
	for i, m := range f.machines {
		if disks != nil {
			m.fs = disks[i]
		}
		m.start()
	}
	f.formed()
	f.converged()
	return before
}

// TestDirectoryOfACopyReturns: a copy of the cluster has run by itself. One of its directories then
// takes the place of the original's. Whatever its terms and the length of its log, that node stops,
// and the others go on.
func TestDirectoryOfACopyReturns(t *testing.T) {
	for _, c := range []struct{ restarts, copyTopics, originalTopics int }{
		{0, 5, 5}, {0, 5, 200}, {0, 200, 5}, {0, 200, 300}, {3, 0, 50}, {3, 50, 0}, {3, 200, 300},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			withAgents(t, 7, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
				l.converged()
				original := l.restartOn(lists.Map(l.machines, func(m *machine) *vfstest.Mem { return m.fs.Clone() }))
				for range c.restarts {
					l.restartOn(nil)
				}
				create := func(prefix string, count int) {
					for i := range count {
						l.topic(fmt.Sprint(prefix, i), 1, 1)
					}
					l.converged()
				}
				create("copy", c.copyTopics)
				twin := l.machines[2]
				copyEnd := twin.controller().Image().Offset()
				copied := l.restartOn(original)
				create("original", c.originalTopics)

				// An append shows the other history. If a heartbeat comes first, it shows that a
				// shorter log lacks what the original has acknowledged.
				shorter := copyEnd < twin.controller().Image().Offset()
				twin.kill(nil)
				twin.fs = copied[2]
				twin.start()
				l.eventually("the twin stops", time.Minute, func() bool {
					err := twin.fatal()
					return errors.Is(err, ErrDiverged) || (shorter && errors.Is(err, ErrOldCopy))
				})
				if twin.registered() {
					t.Error("the twin has served")
				}
				twin.kill(nil)
				for _, m := range l.machines[:2] {
					if err := errors.Join(m.fatal(), m.create(fmt.Sprint("after", m.id), time.Minute)); err != nil {
						t.Errorf("node %d of the original: %v", m.id, err)
					}
				}
			})
		})
	}
}

// TestConfiguredAddressesOutlastHistory changes all addresses several times, and back. No node may
// dial an address that its log still has from an earlier time.
func TestConfiguredAddressesOutlastHistory(t *testing.T) {
	withAgents(t, 8, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		for _, site := range []string{"b", "c", "node", "b", "b", "node"} {
			l.converged()
			var voters []formation.VoterAddress
			for _, m := range l.machines {
				m.kill(nil)
				m.address = fmt.Sprintf("%s%d:9291", site, m.id)
				voters = append(voters, formation.VoterAddress{ID: m.id, Address: m.address})
			}
			for _, m := range l.machines {
				m.voters = voters
				m.start()
			}
			l.formed()
			for _, m := range l.machines {
				if n := m.p.node.dialledAddresses(); n != 2 {
					t.Fatalf("at %s, node %d has dialled %d addresses", site, m.id, n)
				}
			}
		}
	})
}

// TestMovesWithOnlyTheOwnAddress edits only the moved node's entry, in its own cluster.voters.
func TestMovesWithOnlyTheOwnAddress(t *testing.T) {
	withAgents(t, 9, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		for i, m := range l.machines {
			l.converged()
			m.kill(nil)
			m.address = fmt.Sprintf("moved%d:9291", m.id)
			m.voters = slices.Clone(m.voters)
			m.voters[i].Address = m.address
			m.start()
			l.eventually("the moved node registers", time.Minute, m.registered)
		}
		l.converged()
		l.restartOn(nil)

		// The last node to start has a leader at once, and must still find the other follower.
		for _, m := range l.machines {
			m.kill(nil)
			m.start()
			l.eventually("the node dials the others' new addresses", time.Minute, func() bool {
				if !m.registered() {
					return false
				}
				m.p.node.mu.Lock()
				defer m.p.node.mu.Unlock()
				return !slices.ContainsFunc(l.machines, func(o *machine) bool {
					return o != m && m.p.node.peers[o.id] != o.address
				})
			})
		}
	})
}

// TestCopyOfTheOnlyVoter: a copy of node 1 starts while node 1 is down, and calls node 2, which has
// joined. Node 2 takes it for a move only if its metadata are a continuation.
func TestCopyOfTheOnlyVoter(t *testing.T) {
	for _, stale := range []bool{false, true} {
		withAgents(t, 10, 1, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
			voter := l.machines[0]
			joiner := l.add(2, nil, voter.address)
			joiner.start()
			l.formed()
			l.converged()
			copied := voter.fs.Clone()
			l.topic("newer", 1, 1)
			l.restartOn(nil)

			voter.kill(nil)
			disk, address, voters := voter.fs, voter.address, voter.voters
			voter.address, voter.voters = "copy1:9291", []formation.VoterAddress{{ID: 1, Address: "copy1:9291"}}
			if stale {
				voter.fs = copied
			}
			voter.start()
			time.Sleep(30 * time.Second)
			if stale {
				voter.kill(nil)
				voter.fs, voter.address, voter.voters = disk, address, voters
				voter.start()
			}
			l.mu.Lock()
			replaced := l.fatal[joiner.id]
			l.mu.Unlock()
			if err := errors.Join(joiner.fatal(), replaced); err != nil {
				t.Fatalf("stale %v: node 2 has stopped: %v", stale, err)
			}
			if err := joiner.create("after", time.Minute); err != nil {
				t.Errorf("stale %v: %v", stale, err)
			}
		})
	}
}
