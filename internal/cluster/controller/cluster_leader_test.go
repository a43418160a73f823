package controller

import (
	"time"

	"chronik/internal/cluster/controller/transport"
)

// leads makes the machine the leader.
func (f *fleet) leads(m *machine) {
	f.t.Helper()
	f.eventually("the chosen leader", time.Minute, func() bool {
		all := true
		for _, o := range f.machines {
			if c := o.controller(); c != nil && o.p != nil && c.Controller() != m.id {
				all = false
			}
		}
		if !all {
			c := f.leader().controller()
			c.inbox.Post(func() { c.loop.node.TransferLeader(transport.RaftID(m.p.directory)) })
			time.Sleep(100 * time.Millisecond)
		}
		return all
	})
}
