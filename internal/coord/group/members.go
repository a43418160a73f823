package group

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/sharestore"
)

// heartbeatGroup is a consumer, share or streams group. In these protocols (KIP-848, 932, 1071) the
// coordinator computes the assignment, and a member needs only one request, its heartbeat: to join,
// to learn its assignment, to stay in the group and to leave. They differ in what they assign, and
// have everything else in common: this file, and replayMembers.
type heartbeatGroup interface {
	anyGroup
	// base and causes are implemented by the group's memberTable.
	base() *membership
	causes(member, cause string) Rebalance
	// remove removes a member with its assignments. It writes no record.
	remove(member string)
	// startEpoch raises the group epoch and writes it.
	startEpoch(m *Machine, tx *coordinator.Tx, why Rebalance)
	// topicsChanged reports topics that were created, extended or deleted; nil stands for all.
	topicsChanged(names []string)

	// replay applies the value of a record, and replayTombstone a record without one. The caller
	// handles the target epoch, and the tombstone of the group itself.
	replay(key recordKey, value *fields)
	replayTombstone(key recordKey)
	// loaded starts the timers after a replay. It returns false if the group does not exist after
	// all: compaction can leave single records of a removed group.
	loaded(m *Machine, tx *coordinator.Tx) bool
}

// Special member epochs.
const (
	epochJoin        = 0  // in a request: join or rejoin
	epochLeave       = -1 // in a request: leave
	epochStaticLeave = -2 // in a request and in the log: a static member has left temporarily
)

// protocolKinds are the kinds of the records that all heartbeat protocols have. Each protocol uses
// its own numbers for them.
type protocolKinds struct {
	epoch       int16 // the record kind of the group epoch; the group exists while it has this record
	targetEpoch int16
	member      [3]int16 // the kinds of a member's records, in the order in which they are removed
	noTarget    int32    // the target epoch to assume while the group has no record of its target
}

// membership is the part of a memberTable that does not depend on the type of the members.
//
// There are three epochs. The group epoch rises with every change that requires a new target
// assignment. The target epoch is the group epoch for which the current target was computed. A
// member's epoch is that of the last target that the member has reached. Suppose that a member
// leaves in epoch 4. The group epoch becomes 5; the next heartbeat of any member computes the
// target of epoch 5; and each member moves to epoch 5 with its own heartbeats.
type membership struct {
	id          string
	kinds       *protocolKinds
	epoch       int32
	targetEpoch int32
	order       []string // member IDs, sorted
	stale       bool     // the subscribed topics may have changed
}

// memberTable has the members and epochs of a heartbeatGroup.
type memberTable[M interface{ client() string }] struct {
	membership
	members map[string]M
}

func (t *memberTable[M]) init(id string, kinds *protocolKinds) {
	t.membership = membership{id: id, kinds: kinds, targetEpoch: kinds.noTarget, stale: true}
	t.members = map[string]M{}
}

// setMember adds a member or replaces the member with the same ID.
func (t *memberTable[M]) setMember(id string, mb M) {
	_, known := t.members[id]
	t.members[id] = mb
	if !known {
		i, _ := slices.BinarySearch(t.order, id)
		t.order = slices.Insert(t.order, i, id)
		t.assertOrdered(i)
	}
}

func (t *memberTable[M]) deleteMember(id string) {
	if i, known := slices.BinarySearch(t.order, id); known {
		t.order = slices.Delete(t.order, i, i+1)
		delete(t.members, id)
		t.assertOrdered(i)
	}
}

// member returns a member, or UNKNOWN_MEMBER_ID.
func (t *memberTable[M]) member(id string) (M, error) {
	mb, known := t.members[id]
	if !known {
		return mb, kafka.ErrUnknownMemberID.With("Member %s is not a member of group %s.", id, t.id)
	}
	return mb, nil
}

// causes returns a Rebalance that names a member as its cause.
func (t *memberTable[M]) causes(member, cause string) Rebalance {
	return Rebalance{Cause: cause, Member: member, Client: t.members[member].client()}
}

func (t *membership) base() *membership { return t }

func (t *membership) expiryBase(c *committed) (since int64, ok bool) { return c.commitTime, true }

func (t *membership) removable() bool { return len(t.order) == 0 }

// targetEpochRecord has the group epoch of the target assignment.
func (t *membership) targetEpochRecord() coordinator.Record {
	return coordinator.Record{Key: kindKey(t.kinds.targetEpoch, t.id), Value: noTags(kbin.AppendInt32(value(), t.targetEpoch))}
}

// memberTombstones removes a member from the log.
func (t *membership) memberTombstones(tx *coordinator.Tx, member string) {
	for _, kind := range t.kinds.member {
		tx.Append(tombstone(kind, t.id, member))
	}
}

// removeMembers removes members from a group and from the log, and starts a new group epoch. If
// only members of the classic protocol remain in a consumer group, it becomes a classic group.
func (m *Machine) removeMembers(tx *coordinator.Tx, g heartbeatGroup, ids []string, cause, reason string) {
	t, why := g.base(), g.causes(ids[0], cause)
	why.Reason = reason
	m.logger.Debug("members removed", "group", t.id, "epoch", t.epoch, "member", ids[0], "members", len(ids), "cause", cause)
	consumers, _ := g.(*consumerGroup)
	if consumers != nil && m.downgrade(tx, consumers, ids, why) {
		return
	}
	m.departing(tx, t.id, len(ids), why)
	for _, id := range ids {
		cancelTimers(tx, t.id, id)
		g.remove(id)
	}
	// Write the epoch first. If the records span several batches and a failover keeps only some,
	// the next coordinator must still compute a new target.
	g.startEpoch(m, tx, why)
	for _, id := range ids {
		t.memberTombstones(tx, id)
	}
	if consumers != nil {
		consumers.dropUnusedRegexes(tx)
	}
	if len(t.order) == 0 {
		tx.Cancel(delayKey(t.id))
		m.history.end(tx, t.id, t.epoch)
	}
}

// removeAfter removes the member that key names once d has passed. If the function still is not
// nil, the member is removed only if it returns true at that time.
func (m *Machine) removeAfter(tx *coordinator.Tx, g heartbeatGroup, key coordinator.TimerKey, d time.Duration, cause string, still func() bool) {
	tx.After(key, d, func(tx *coordinator.Tx) {
		t, member := g.base(), key.B
		if _, known := slices.BinarySearch(t.order, member); !known || m.groups[t.id] != g || still != nil && !still() {
			return
		}
		if m.spares(key) {
			m.removeAfter(tx, g, key, max(d, time.Second), cause, still)
			return
		}
		m.logger.Info(cause, "group", t.id, "groupEpoch", t.epoch, "member", member, "client", g.causes(member, cause).Client, "after", d)
		m.removeMembers(tx, g, []string{member}, cause, "")
	})
}

// restartSession restarts a member's session timeout.
func (m *Machine) restartSession(tx *coordinator.Tx, g heartbeatGroup, member string, timeout time.Duration) {
	m.removeAfter(tx, g, sessionKey(g.base().id, member), timeout, causeExpired, nil)
}

func sessionKey(group, member string) coordinator.TimerKey {
	return coordinator.TimerKey{Kind: "session", A: group, B: member}
}

func revokeKey(group, member string) coordinator.TimerKey {
	return coordinator.TimerKey{Kind: "revoke", A: group, B: member}
}

func rejoinKey(group, member string) coordinator.TimerKey {
	return coordinator.TimerKey{Kind: "rejoin", A: group, B: member}
}

func resyncKey(group, member string) coordinator.TimerKey {
	return coordinator.TimerKey{Kind: "resync", A: group, B: member}
}

func cancelTimers(tx *coordinator.Tx, group, member string) {
	tx.Cancel(sessionKey(group, member))
	tx.Cancel(revokeKey(group, member))
	tx.Cancel(rejoinKey(group, member))
	tx.Cancel(resyncKey(group, member))
}

// recordKey is the key of a heartbeatGroup's record, without the group.
type recordKey struct {
	kind      int16
	name      string // a member ID or a regular expression
	partition kafka.TopicPartition
}

// replayMembers applies a record of a heartbeatGroup. Compaction removes records, so the replay
// cannot rely on their order, only on the last record of each key and on tombstones.
func replayMembers[G heartbeatGroup](m *Machine, rec coordinator.Replayed, kinds *protocolKinds, create func(id string) G) error {
	f := fieldsOf(rec.Key)
	key, id := recordKey{kind: f.Int16()}, f.String()
	if key.kind == regexKind || slices.Contains(kinds.member[:], key.kind) {
		key.name = f.String()
	} else if key.kind == sharestore.TopicKind || key.kind == sharestore.StateKind {
		key.partition = sharestore.ReadKey(key.kind, &f.Reader)
	}
	if err := f.done(); err != nil {
		return fmt.Errorf("key of kind %d: %w", key.kind, err)
	}
	g, exists := m.groups[id].(G)
	switch {
	case key.kind == regexKind && id == "":
		return m.replayMark(rec.Value)
	case rec.Value != nil:
		if !exists { // a group of another type was removed earlier, even if some of its records are left
			g = create(id)
		}
		if err := replayValue(g, key, rec.Value); err != nil {
			return fmt.Errorf("record of kind %d of group %s (%q): %w", key.kind, id, key.name, err)
		}
		m.groups[id] = g
	case !exists:
	case key.kind == kinds.epoch:
		delete(m.groups, id)
	case key.kind == kinds.targetEpoch:
		g.base().targetEpoch = kinds.noTarget
	default:
		g.replayTombstone(key)
	}
	return nil
}

// replayValue applies a value. After an error the shard does not load.
func replayValue(g heartbeatGroup, key recordKey, value []byte) error {
	f := valueOf(value)
	if t := g.base(); key.kind != t.kinds.targetEpoch {
		g.replay(key, f)
	} else if epoch := f.Int32(); f.end(nil) {
		t.targetEpoch = epoch
	}
	return f.done()
}
