package group

import "time"

// An idle group of a compacted topic may be a monthly job that needs its offsets, or one of
// thousands that an application with random group IDs has left behind. They differ in their number,
// so the default of group.max.idle.ms spares the most recently used idle groups of each topic.
// Groups that have run more than once are counted apart, so that throw-away groups do not displace
// them. If one of those expires all the same, health reports it.

const (
	// sparedGroups is how many idle groups of each kind a shard spares in a topic.
	sparedGroups = 100
	// sparedPercent is the use of the node's budget from which on no group is spared.
	sparedPercent = 50
	// oneRunEpochs is the generation or epoch of a group whose only member has come and gone.
	oneRunEpochs = 2
	// displacedKept is how long a node reports a Displaced.
	displacedKept = time.Hour
)

// Displaced is a group that has run more than once, and has lost offsets because it was not spared.
type Displaced struct {
	Group string
	At    time.Time
}

// Displaced returns the last such group of this node, or nil if there was none lately.
func (s *Service) Displaced() *Displaced {
	if d := s.displaced.Load(); d != nil && s.opts.Clock.Now().Sub(d.At) < displacedKept {
		return d
	}
	return nil
}

// spared returns the idle groups that keep their offsets in a topic beyond Limits.MaxIdle.
func (m *Machine) spared() map[groupTopic]bool {
	if b := m.ledger.budget; !m.limits().SparesIdle || b != nil && b.Used() >= b.Percent(sparedPercent) {
		return nil
	}
	type kind struct {
		topic    string
		returned bool
	}
	counts, spared := map[kind]int{}, map[groupTopic]bool{}
	for a := m.ledger.newest; a != nil; a = a.older {
		offsets := m.offsets[a.id]
		if a.idleType == "" || offsets == nil {
			continue
		}
		returned := m.epochOf(a.id) > oneRunEpochs
		for _, t := range offsets.topics {
			if k := (kind{t.name, returned}); counts[k] < sparedGroups {
				counts[k]++
				spared[groupTopic{a.id, t.name}] = true
			}
		}
	}
	return spared
}

// epochOf returns the generation or the epoch of an existing group.
func (m *Machine) epochOf(id string) int32 {
	if g := m.groups[id]; g != nil {
		return g.base().epoch
	}
	return m.classics[id].generation
}
