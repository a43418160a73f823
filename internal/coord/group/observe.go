package group

import (
	"maps"
	"math"
	"slices"
	"time"

	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
)

// Signs are what the coordinator has observed of a group's progress, for `chronik explain`. Apart
// from Departure, they are not in the log, so a new coordinator begins to observe anew.
type Signs struct {
	// Departure is how the last member of a group without members has failed.
	Departure Departure
	// Silent has the members that have missed several heartbeats, by ID.
	Silent map[string]Silence
	// Subscribed has the topics that the members subscribe to, sorted; nil if that is unknown.
	Subscribed []string
	// Unmatched has the members' regular expressions that match no topic, sorted.
	Unmatched []string
	// Moved has the last change of each committed offset, by topic and partition. Some clients
	// commit the same offset every few seconds, so the time of the commit does not show that.
	Moved map[string]map[int32]Move
}

// Move is a change of a committed offset.
type Move struct {
	Time time.Time
	Step int64 // the offset has advanced by at least this much
}

// Silence is the session of a member that sends no heartbeats.
type Silence struct{ Since, Expires time.Time }

// silenceMin is three heartbeats of a classic member with the usual settings. The coordinator does
// not know the member's own interval.
const silenceMin = 10 * time.Second

// observe returns the signs of an existing group.
func (m *Machine) observe(tx *coordinator.Tx, v *View) Signs {
	s := Signs{Departure: m.departure(v), Silent: map[string]Silence{}, Moved: map[string]map[int32]Move{}}
	patience := silenceMin
	waits := func(string) bool { return false }
	switch g := m.groupOf(v.Group).(type) {
	case *classic:
		// g.subscribed lacks the topics that static members have added since the last rebalance.
		if topics := g.subscriptions(); topics != nil && g.state == Stable {
			s.Subscribed = slices.AppendSeq([]string{}, maps.Keys(topics))
		}
		waits = func(id string) bool { return g.byID[id].join != nil || g.byID[id].sync != nil }
	case *consumerGroup:
		s.Subscribed = g.subscribedTopics()
		s.Unmatched = lists.Filter(slices.Sorted(maps.Keys(g.regexes)), func(pattern string) bool {
			return len(g.regexes[pattern].topics) == 0
		})
		patience = max(patience, 2*m.limits().Consumer(g.id).HeartbeatInterval)
	case *streamsGroup:
		patience = max(patience, 2*m.limits().Streams(g.id).HeartbeatInterval)
	}
	slices.Sort(s.Subscribed)
	for _, mb := range v.Members {
		if set, deadline, ok := tx.Timer(sessionKey(v.Group, mb.ID)); ok && !waits(mb.ID) && tx.Now.Sub(set) >= patience {
			s.Silent[mb.ID] = Silence{Since: set, Expires: deadline}
		}
	}
	for topic, c := range m.offsets[v.Group].all() {
		if s.Moved[topic] == nil {
			s.Moved[topic] = map[int32]Move{}
		}
		s.Moved[topic][c.partition] = Move{c.moved(), int64(c.step)}
	}
	return s
}

func (c *committed) moved() time.Time {
	return time.UnixMilli(c.commitTime).Add(-time.Duration(c.repeatedSeconds) * time.Second)
}

// observedViews is like viewsOf, with the few signs that a scrape needs: when each offset has
// moved, the departure, and the topics that the members of a share group subscribe to.
func (m *Machine) observedViews(ids []string) []View {
	views := m.viewsOf(ids)
	for i := range views {
		v := &views[i]
		if v.Type == "" {
			continue
		}
		v.Signs.Departure = m.departure(v)
		at := 0
		for _, c := range m.offsets[v.Group].all() {
			v.Offsets[at].Moved = c.moved()
			at++
		}
		if g, ok := m.groupOf(v.Group).(*shareGroup); ok {
			for _, id := range g.order {
				v.Signs.Subscribed = append(v.Signs.Subscribed, g.members[id].topics...)
			}
			v.Signs.Subscribed = lists.Set(v.Signs.Subscribed)
		}
	}
	return views
}

// subscribedTopics returns the topics that the members name, or match with a regular expression.
func (g *consumerGroup) subscribedTopics() []string {
	topics := map[string]struct{}{}
	add := func(names []string) {
		for _, name := range names {
			topics[name] = struct{}{}
		}
	}
	for _, mb := range g.members { // map order does not matter here
		add(mb.topics)
	}
	for _, r := range g.regexes { // map order does not matter here
		add(r.topics)
	}
	return slices.AppendSeq([]string{}, maps.Keys(topics))
}

// follows notes how the offset has moved, given the commit before this one.
func (c *committed) follows(before *committed) {
	c.step, c.repeatedSeconds = uint16(min(max(0, c.offset-before.offset), math.MaxUint16)), 0
	if c.offset == before.offset {
		c.step = before.step
		c.repeatedSeconds = before.repeatedSeconds + uint32(max(0, c.commitTime/1000-before.commitTime/1000))
	}
}

// ProtocolNames returns the names of the protocols that the client offers. Call Prepare first.
func (r *JoinRequest) ProtocolNames() []string {
	return lists.Map(r.protocols, func(p protocol) string { return p.name })
}
