package group

import "sync"

// largeGroupBytes is the size from which a group is listed in largeGroups.
const largeGroupBytes = 16 << 10

// largeGroups has the sizes of a node's large groups, so that a request can reserve memory for its
// answer before it reaches a machine.
type largeGroups struct {
	byID sync.Map // of groupSize
}

type groupSize struct {
	owner *ledger
	bytes int64
}

// resized notes a group's change of size.
func (g *largeGroups) resized(owner *ledger, id string, before, after int64) {
	switch {
	case before == after:
	case after >= largeGroupBytes:
		g.byID.Store(id, groupSize{owner, after})
	case before >= largeGroupBytes:
		g.byID.CompareAndDelete(id, groupSize{owner, before})
	}
}

// forget removes the groups of an unloaded machine, unless its successor has them already.
func (g *largeGroups) forget(owner *ledger) {
	for id, size := range g.byID.Range { // map order does not matter here
		if size.(groupSize).owner == owner {
			g.byID.CompareAndDelete(id, size)
		}
	}
}

// SizeOf estimates the memory of a group with its members and offsets, in bytes. A small or unknown
// group counts as an average one. SizeOf does not block.
func (s *Service) SizeOf(id string) int64 {
	if size, ok := s.large.byID.Load(id); ok {
		return size.(groupSize).bytes
	}
	return min(s.budget.Average(), largeGroupBytes)
}
