package sim

import (
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"
)

// groupHistory records the requests and responses of a group's members.
type groupHistory struct {
	cluster *cluster
	name    string
	kind    groupKind
	mu      struct {
		sync.Mutex
		attempts []*attempt
		events   []offsetEvent
		owners   map[ownership]string // classic: the receiver of a partition in SyncGroup
		synced   []synced
		holders  map[place]*membership // KIP-848: members that received a partition and have not released it
		done     map[int32][]bool      // processed offsets by partition
	}
}

func newGroupHistory(c *cluster, name string, kind groupKind) *groupHistory {
	h := &groupHistory{cluster: c, name: name, kind: kind}
	h.mu.owners, h.mu.holders, h.mu.done = map[ownership]string{}, map[place]*membership{}, map[int32][]bool{}
	return h
}

// attempt is a commit of one partition's offset. Its number is stored as the offset's metadata,
// which identifies the attempt in the log and in fetches.
type attempt struct {
	number    int
	member    string // ID
	epoch     int32  // generation, or member epoch
	partition int32
	offset    int64
	outcome   outcome
	code      int16
}

type outcome int8

const (
	unknownOutcome outcome = iota
	ackedOutcome
	refusedOutcome
)

func (a *attempt) String() string {
	return fmt.Sprintf("commit %d (offset %d of %s-%d by %s in generation %d)", a.number, a.offset, topic, a.partition, a.member, a.epoch)
}

// offsetEvent is a committed offset that a client learned, from a commit's acknowledgement or a
// fetch.
type offsetEvent struct {
	begin, end time.Time
	partition  int32
	attempt    int // -1 for no committed offset
	fetched    bool
}

type ownership struct {
	generation int32
	partition  int32
}

// synced is a response to SyncGroup.
type synced struct {
	generation int32
	member     string
	partitions []int32
}

// committing records an attempt before it is sent.
func (h *groupHistory) committing(member string, epoch, partition int32, offset int64) *attempt {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := &attempt{number: len(h.mu.attempts), member: member, epoch: epoch, partition: partition, offset: offset}
	h.mu.attempts = append(h.mu.attempts, a)
	return a
}

// refusals are the error codes of commits that were not applied and never will be.
var refusals = []int16{22, 25, 27, 69, 82, 110, 113}

// answered records the result of an attempt that was sent at began.
func (h *groupHistory) answered(a *attempt, code int16, began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	a.code = code
	switch {
	case code == 0:
		a.outcome = ackedOutcome
		if h.kind != migratingGroup {
			h.cluster.occurred([]behaviour{classicGroup: classicCommit, consumerGroup: consumerCommit}[h.kind])
		}
		h.mu.events = append(h.mu.events, offsetEvent{begin: began, end: time.Now(), partition: a.partition, attempt: a.number})
	case slices.Contains(refusals, code):
		a.outcome = refusedOutcome
	}
}

// fetched checks a committed offset from a fetch: the offset must have been sent by a member and
// not refused (invariant 15).
func (h *groupHistory) fetched(who string, partition int32, offset int64, metadata string, began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	e := offsetEvent{begin: began, end: time.Now(), partition: partition, attempt: -1, fetched: true}
	if offset >= 0 {
		n, err := strconv.Atoi(metadata)
		if err != nil || n < 0 || n >= len(h.mu.attempts) {
			h.cluster.fail("invariant 15: %s fetched for group %s the offset %d of %s-%d with unknown metadata %q",
				who, h.name, offset, topic, partition, metadata)
			return
		}
		a := h.mu.attempts[n]
		if a.partition != partition || a.offset != offset || a.outcome == refusedOutcome {
			h.cluster.fail("invariant 15: %s fetched for group %s the offset %d of %s-%d from %v, which failed with code %d",
				who, h.name, offset, topic, partition, a, a.code)
		}
		e.attempt = n
	}
	h.mu.events = append(h.mu.events, e)
}

// sync records a response to SyncGroup: a partition has one owner per generation (invariant 16).
// Owners are identified by name, because a member with the group.instance.id of an owner replaces
// that owner.
func (h *groupHistory) sync(owner, member string, generation int32, partitions []int32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.synced = append(h.mu.synced, synced{generation, member, slices.Clone(partitions)})
	if h.kind == migratingGroup { // generations may restart while the group has no members; the log is checked instead
		return
	}
	for _, p := range partitions {
		key := ownership{generation, p}
		if before, ok := h.mu.owners[key]; ok && before != owner {
			h.cluster.fail("invariant 16: in generation %d of group %s both %s and %s received %s-%d", generation, h.name, before, owner, topic, p)
		}
		h.mu.owners[key] = owner
	}
}

// given records that a KIP-848 member received a partition. If the previous holder has not released
// the partition, that holder must have left the group; isMember reports a violation if it is still
// a member (invariant 16).
func (h *groupHistory) given(to *membership, what place) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if before := h.mu.holders[what]; before != nil && before != to {
		before.conflict = fmt.Sprintf("%s received %s", to, what)
		before.conflictAt = time.Now()
	}
	h.mu.holders[what] = to
}

// released records that a member releases a partition, before the member reports the release.
func (h *groupHistory) released(by *membership, what place) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.holders[what] == by {
		delete(h.mu.holders, what)
	}
}

// isMember records that the coordinator accepted a member's request that was sent at began.
func (h *groupHistory) isMember(p *membership, began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p.conflict != "" && began.After(p.conflictAt) {
		h.cluster.fail("invariant 16: %s in group %s while %s, still a member, owned it", p.conflict, h.name, p)
		p.conflict = ""
	}
}

// left records that a member has learned that it is no longer in the group.
func (h *groupHistory) left(p *membership) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p.conflict = ""
}

// processed marks a record as processed by the group.
func (h *groupHistory) processed(partition int32, offset int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	done := h.mu.done[partition]
	for int64(len(done)) <= offset {
		done = append(done, false)
	}
	done[offset] = true
	h.mu.done[partition] = done
}

// missed returns the first offset below end that no member processed, -1 for none (invariant 17).
func (h *groupHistory) missed(partition int32, end int64) int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	done := h.mu.done[partition]
	for offset := range end {
		if offset >= int64(len(done)) || !done[offset] {
			return offset
		}
	}
	return -1
}

// checkEvents compares fetched offsets with the coordinator's log: after an acknowledged commit or
// a fetch, later fetches return the same offset or a newer one (invariant 15). position returns a
// commit's offset in the log.
func (h *groupHistory) checkEvents(position func(*attempt) (int64, bool)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	type fetched struct {
		at       time.Time
		position int64
		attempt  *attempt
	}
	newest := map[int32][]fetched{} // by partition, in order of time; positions increase
	byEnd := slices.Clone(h.mu.events)
	slices.SortStableFunc(byEnd, func(a, b offsetEvent) int { return a.end.Compare(b.end) })
	for _, e := range byEnd {
		list := newest[e.partition]
		if e.fetched {
			for i := len(list) - 1; i >= 0; i-- {
				if list[i].at.After(e.begin) {
					continue
				}
				if e.attempt < 0 {
					h.cluster.fail("invariant 15: group %s fetched no committed offset for %s-%d after %v", h.name, topic, e.partition, list[i].attempt)
				} else if now, ok := position(h.mu.attempts[e.attempt]); ok && now < list[i].position {
					h.cluster.fail("invariant 15: group %s fetched %v, at offset %d of the coordinator's log, after %v at offset %d",
						h.name, h.mu.attempts[e.attempt], now, list[i].attempt, list[i].position)
				}
				break
			}
		}
		if e.attempt < 0 {
			continue
		}
		a := h.mu.attempts[e.attempt]
		if at, ok := position(a); ok && (len(list) == 0 || list[len(list)-1].position < at) {
			newest[e.partition] = append(list, fetched{e.end, at, a})
		}
	}
}
