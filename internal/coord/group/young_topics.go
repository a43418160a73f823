package group

import (
	"maps"
	"slices"
	"time"

	"chronik/internal/coord/coordinator"
)

// A classic member resolves its pattern itself, and names a new topic only after its next metadata
// refresh, by default up to five minutes later. With "latest", the group would skip the records
// until then. The coordinator cannot tell that from a subscription to a topic that has always been
// there, so it goes by time: a group reads a topic from its start if it names the topic within
// youngFor of its creation, and had members at the creation. It must also have committed, because a
// consumer that never does wants no offsets. If an operator deletes its offsets in the topic, the
// group is meant to start there by auto.offset.reset, so they are not stored again.

const youngFor = 10 * time.Minute

// attendance has the periods in which groups had members, as far back as youngFor. A replay
// rebuilds it from the timestamps of the records.
type attendance struct {
	periods map[string][]period // oldest first
	now     int64               // the time of the current operation or record, in milliseconds
	pruned  int64
	// declined has the young topics in which a group's offsets were deleted, with the time of their
	// creation. A replay does not rebuild it: the deletion of an earlier topic with the same name
	// leaves the same tombstones.
	declined map[groupTopic]int64
}

type groupTopic struct{ group, topic string }

// period is a time span in milliseconds; until is ongoing while the group has members.
type period struct{ since, until int64 }

const ongoing = -1

// periodsMax bounds the memory of a group in a crash loop, whose oldest gap is then forgotten.
const periodsMax = 16

// advance sets the time, and now and then forgets the periods that are too old.
func (a *attendance) advance(now int64) {
	a.now = now
	if now-a.pruned < youngFor.Milliseconds() {
		return
	}
	a.pruned = now
	maps.DeleteFunc(a.periods, func(_ string, all []period) bool {
		last := all[len(all)-1]
		return last.until != ongoing && now-last.until > youngFor.Milliseconds()
	})
	maps.DeleteFunc(a.declined, func(_ groupTopic, born int64) bool { return now-born > youngFor.Milliseconds() })
}

// note records whether a group has members now.
func (a *attendance) note(group string, hasMembers bool) {
	all := a.periods[group]
	had := len(all) > 0 && all[len(all)-1].until == ongoing
	switch {
	case had && !hasMembers:
		all[len(all)-1].until = a.now
	case hasMembers && !had:
		if len(all) == periodsMax {
			all[1].since = all[0].since
			all = slices.Delete(all, 0, 1)
		}
		put(&a.periods, group, append(all, period{a.now, ongoing}))
	}
}

func (a *attendance) hadMembers(group string, millis int64) bool {
	return slices.ContainsFunc(a.periods[group], func(p period) bool {
		return p.since < millis && (p.until == ongoing || millis < p.until)
	})
}

// naming must be called before the members of a group subscribe to topics. It commits the start
// offsets of the young ones, and in a paused group those of empty partitions.
func (m *Machine) naming(tx *coordinator.Tx, group string, names []string) {
	m.subscribing(tx, names)
	for _, name := range names {
		if _, young := m.youngTo(tx, group, name); young && !m.reads(group, name) && m.hasCommitted(group) {
			m.startFrom(tx, group, name, 0)
		}
		if m.isPaused(group) {
			m.startEmpty(group, name)
		}
	}
}

// youngTo returns when a topic was created, and whether it counts as young for a group.
func (m *Machine) youngTo(tx *coordinator.Tx, group, topic string) (born int64, young bool) {
	born, known := m.topics().Born(topic)
	if !known || tx.Millis()-born > youngFor.Milliseconds() {
		return born, false
	}
	return born, m.attendance.hadMembers(group, born) && m.attendance.declined[groupTopic{group, topic}] != born
}

// declining must be called before an operator deletes a group's offsets in a topic.
func (m *Machine) declining(tx *coordinator.Tx, group, topic string) {
	if born, young := m.youngTo(tx, group, topic); young && m.offsets[group].topic(topic) != nil {
		put(&m.attendance.declined, groupTopic{group, topic}, born)
	}
}

// hasCommitted reports whether a group has an offset that the coordinator has not stored by itself.
func (m *Machine) hasCommitted(group string) bool {
	for _, c := range m.offsets[group].all() {
		if !c.marked {
			return true
		}
	}
	return false
}
