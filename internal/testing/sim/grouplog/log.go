package grouplog

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/cursor"
)

// Log is a partition of __consumer_offsets, up to the last record that was read.
type Log struct {
	Groups map[string]*Group
	Gaps   int      // number of compacted ranges that were not read
	Topic  [16]byte // ID of the topic for which groups commit offsets; zero if members have only one topic
	Name   string   // name of that topic
	next   int64
	left   string // the classic group that the previous record removed: records of a consumer group must follow
	judge  func(group string) bool
	fail   func(format string, args ...any)
}

// New returns an empty log. It ignores groups for which judge is false, and calls fail for each
// violation.
func New(judge func(group string) bool, fail func(format string, args ...any)) *Log {
	return &Log{Groups: map[string]*Group{}, judge: judge, fail: fail}
}

// Group is the state of a group after the last record. Generations and epochs continue when a group
// with members changes its type.
type Group struct {
	Sure       bool // false if records of the group may be missing because of compaction
	Classic    bool
	Generation int32                          // or group epoch
	Members    map[string]*Member             // classic: of this generation, by ID
	Owned      map[string]*Assignment         // KIP-848: by member ID
	Clients    map[string]string              // KIP-848: client IDs by member ID
	Offsets    map[int32]int64                // committed, by partition
	Given      map[int32]map[string][]int32   // classic: by generation and member ID
	Had        map[int32]map[string][][]int32 // KIP-848: by member epoch and member ID, in the order of the log

	instances map[string]string // KIP-848: by member ID
	owners    map[grant]string  // group.instance.id or member ID of all owners so far
}

// grant is a partition that a member received in a generation or epoch.
type grant struct {
	topic     [16]byte // zero for Log.Topic
	partition int32
	since     int32
}

// Member is a member of a classic group's generation.
type Member struct {
	ClientID   string
	Partitions []int32
}

// Assignment is the assignment of a member under KIP-848, including partitions that it has not
// revoked yet.
type Assignment struct {
	Epoch      int32
	Partitions []int32
	Given      []int32         // the partitions that the member need not revoke
	Since      map[int32]int32 // by partition: the epoch in which the member received it
	Others     []Other         // of other topics than Log.Topic
}

// Other is a partition of another topic than Log.Topic.
type Other struct {
	Topic     [16]byte
	Partition int32
	Since     int32
}

// Allows reports whether the member can commit an offset of the partition with the epoch: it must
// have received the partition in that epoch or before (KIP-1251).
func (a *Assignment) Allows(partition, epoch int32) bool {
	since, has := a.Since[partition]
	return has && since <= epoch && epoch <= a.Epoch
}

func (a *Assignment) String() string {
	if a == nil {
		return "none"
	}
	return fmt.Sprintf("in epoch %d with partitions %v", a.Epoch, a.Partitions)
}

// Commit is the record of a committed offset; Offset is -1 for a tombstone.
type Commit struct {
	Group     string
	State     *Group // after this record
	At        int64  // offset of the record
	Topic     string
	Partition int32
	Offset    int64
	Before    int64 // the previous committed offset; -1 for none
	Metadata  string
}

// Record checks the next record, at the offset at. It returns the commit if the record is a commit.
func (l *Log) Record(at int64, key, value []byte) *Commit {
	if at != l.next {
		l.Gaps++
		for _, g := range l.Groups {
			g.Sure = false
			clear(g.Owned)
		}
	}
	gap := at != l.next
	l.next = at + 1
	if len(key) < 2 {
		l.fail("the key of record %d has %d bytes", at, len(key))
		return nil
	}
	kind := binary.BigEndian.Uint16(key)
	if kind == 16 && fieldsOf(key[2:]).short() == "" {
		return nil // the coordinator's mark of new partitions, which can be between the records of a group
	}
	if left := l.left; left != "" && !gap && (kind < 3 || fieldsOf(key[2:]).short() != left) {
		l.fail("invariant 15: group %s was removed at offset %d of the coordinator's log without a request", left, at-1)
	}
	l.left = ""
	switch kind {
	case 0, 1:
		return l.offset(at, key, value)
	case 2:
		l.generation(at, key, value)
	case 3:
		l.epoch(at, key, value)
	case 5:
		l.member(at, key, value)
	case 8:
		l.assignment(at, key, value)
	}
	return nil
}

func (l *Log) group(id string) *Group {
	g := l.Groups[id]
	if g == nil {
		g = &Group{Sure: l.Gaps == 0, Members: map[string]*Member{}, Owned: map[string]*Assignment{}, Clients: map[string]string{}, Offsets: map[int32]int64{},
			Given: map[int32]map[string][]int32{}, Had: map[int32]map[string][][]int32{}, instances: map[string]string{}, owners: map[grant]string{}}
		l.Groups[id] = g
	}
	return g
}

func (l *Log) offset(at int64, key, value []byte) *Commit {
	k, v := kmsg.NewOffsetCommitKey(), kmsg.NewOffsetCommitValue()
	if err := k.ReadFrom(key); err != nil {
		l.fail("the key of record %d: %v", at, err)
		return nil
	}
	if !l.judge(k.Group) {
		return nil
	}
	if l.Name != "" && k.Topic != l.Name { // written by the coordinator: start offsets of new partitions, and tombstones of deleted topics
		if value != nil && (v.ReadFrom(value) != nil || v.Offset != 0 || v.Metadata != "" || v.LeaderEpoch != -1) {
			l.fail("invariant 15: offset %d of %s-%d, metadata %q, was committed for group %s without a request",
				v.Offset, k.Topic, k.Partition, v.Metadata, k.Group)
		}
		return nil
	}
	c := &Commit{Group: k.Group, State: l.group(k.Group), At: at, Topic: k.Topic, Partition: k.Partition, Offset: -1, Before: -1}
	if before, ok := c.State.Offsets[k.Partition]; ok {
		c.Before = before
	}
	if value == nil {
		delete(c.State.Offsets, k.Partition)
		return c
	}
	if err := v.ReadFrom(value); err != nil {
		l.fail("the committed offset of record %d: %v", at, err)
		return nil
	}
	if c.Before < 0 && v.Offset == 0 && v.Metadata == "" && v.LeaderEpoch == -1 {
		return nil // the start offset that the coordinator stores for an empty partition
	}
	c.Offset, c.Metadata = v.Offset, v.Metadata
	c.State.Offsets[k.Partition] = v.Offset
	return c
}

// generation checks the record of a classic group: each partition has one owner, and generations do
// not decrease (invariant 16).
func (l *Log) generation(at int64, key, value []byte) {
	k, v := kmsg.NewGroupMetadataKey(), kmsg.NewGroupMetadataValue()
	if err := k.ReadFrom(key); err != nil {
		l.fail("the key of record %d: %v", at, err)
		return
	}
	if !l.judge(k.Group) {
		return
	}
	g := l.group(k.Group)
	if value == nil {
		l.leaveClassic(g, k.Group)
		return
	}
	if err := v.ReadFrom(value); err != nil {
		l.fail("group %s at offset %d of the coordinator's log: %v", k.Group, at, err)
		return
	}
	if v.Generation < g.Generation {
		l.fail("invariant 16: generation of group %s decreases from %d to %d at offset %d of the coordinator's log", k.Group, g.Generation, v.Generation, at)
	}
	g.Sure, g.Classic, g.Generation = true, true, v.Generation
	clear(g.Members)
	owners := map[int32]string{}
	for _, row := range v.Members {
		owned, err := Assigned(row.Assignment, l.Name)
		if err != nil {
			l.fail("the assignment of %s in group %s at offset %d of the coordinator's log: %v", row.MemberID, k.Group, at, err)
		}
		for _, p := range owned {
			if owners[p] != "" {
				l.fail("invariant 16: generation %d of group %s assigns partition %d to %s and %s", v.Generation, k.Group, p, owners[p], row.MemberID)
			}
			owners[p] = row.MemberID
		}
		g.Members[row.MemberID] = &Member{row.ClientID, owned}
		if g.Given[v.Generation] == nil {
			g.Given[v.Generation] = map[string][]int32{}
		}
		g.Given[v.Generation][row.MemberID] = owned
		owner := row.MemberID
		if row.InstanceID != nil {
			owner = *row.InstanceID
		}
		for _, p := range owned {
			l.grant(at, k.Group, g, grant{partition: p, since: v.Generation}, owner)
		}
	}
}

// grant checks that a partition has only one owner in a generation or epoch (invariant 16), also
// across a migration. The successor of a static member counts as the same owner. Partitions that
// the successor finds at epoch 0 are not checked.
func (l *Log) grant(at int64, group string, g *Group, what grant, owner string) {
	if what.since <= 0 {
		return
	}
	if before, ok := g.owners[what]; ok && before != owner {
		l.fail("invariant 16: at offset %d of the coordinator's log %s of group %s has partition %d of %x since epoch %d, in which %s received it", at, owner,
			group, what.partition, what.topic, what.since, before)
	}
	g.owners[what] = owner
}

// leaveClassic handles the tombstone of a classic group, which becomes a consumer group. An empty
// group starts again at generation 0.
func (l *Log) leaveClassic(g *Group, id string) {
	if len(g.Owned) == 0 {
		if g.Sure && len(g.Members) > 0 {
			l.fail("invariant 15: group %s: members %v are missing", id, slices.Sorted(maps.Keys(g.Members)))
		}
		g.restart()
		l.left = id
	}
	g.Classic = false
	clear(g.Members)
}

// restart resets the generations of a group that was removed.
func (g *Group) restart() {
	g.Generation = 0
	clear(g.owners)
}

// epoch checks that the epoch of a consumer group does not decrease (invariant 16).
func (l *Log) epoch(at int64, key, value []byte) {
	id, epoch, err := readEpoch(key, value)
	if err != nil {
		l.fail("record %d: %v", at, err)
		return
	}
	if !l.judge(id) {
		return
	}
	g := l.group(id)
	if value == nil {
		clear(g.Owned)
		if !g.Classic {
			g.restart()
		}
		return
	}
	if epoch < g.Generation {
		l.fail("invariant 16: epoch of group %s decreases from %d to %d at offset %d of the coordinator's log", id, g.Generation, epoch, at)
	}
	g.Generation = epoch
}

// Assigned returns the partitions of a topic in a member's assignment of protocol type "consumer",
// or those of all topics if topic is empty.
func Assigned(assignment []byte, topic string) ([]int32, error) {
	if len(assignment) == 0 {
		return nil, nil
	}
	var a kmsg.ConsumerMemberAssignment
	if err := a.ReadFrom(assignment); err != nil {
		return nil, err
	}
	var partitions []int32
	for _, t := range a.Topics {
		if topic == "" || t.Topic == topic {
			partitions = append(partitions, t.Partitions...)
		}
	}
	slices.Sort(partitions)
	return partitions, nil
}

// member stores the client ID of a consumer group's member.
func (l *Log) member(at int64, key, value []byte) {
	group, member, instance, client, err := readMember(key, value)
	if err != nil {
		l.fail("record %d: %v", at, err)
		return
	}
	if l.judge(group) && value != nil {
		g := l.group(group)
		g.Clients[member], g.instances[member] = client, instance
	}
}

// assignment checks the assignment of a member under KIP-848: no other member has the partitions or
// still has to revoke them, and the epoch does not decrease (invariant 16).
func (l *Log) assignment(at int64, key, value []byte) {
	group, member, now, err := readAssignment(key, value, l.Topic)
	if err != nil {
		l.fail("record %d: %v", at, err)
		return
	}
	if !l.judge(group) {
		return
	}
	g := l.group(group)
	if now == nil {
		delete(g.Owned, member)
		return
	}
	if before := g.Owned[member]; before != nil && now.Epoch > 0 && now.Epoch < before.Epoch {
		l.fail("invariant 16: the epoch of member %s of group %s decreases from %d to %d at offset %d of the coordinator's log",
			member, group, before.Epoch, now.Epoch, at)
	}
	for _, other := range slices.Sorted(maps.Keys(g.Owned)) {
		for _, p := range g.Owned[other].Partitions {
			if other != member && slices.Contains(now.Partitions, p) {
				l.fail("invariant 16: at offset %d of the coordinator's log member %s of group %s has partition %d, "+
					"and %s is %v", at, member, group, p, other, g.Owned[other])
			}
		}
		for _, o := range g.Owned[other].Others {
			if other != member && slices.ContainsFunc(now.Others, func(n Other) bool { return n.Topic == o.Topic && n.Partition == o.Partition }) {
				l.fail("invariant 16: at offset %d of the coordinator's log member %s of group %s has partition %d of topic %x, and so has %s",
					at, member, group, o.Partition, o.Topic, other)
			}
		}
	}
	g.Owned[member] = now
	owner := cmp.Or(g.instances[member], member)
	for _, p := range now.Partitions {
		l.grant(at, group, g, grant{partition: p, since: now.Since[p]}, owner)
	}
	for _, o := range now.Others {
		l.grant(at, group, g, grant{o.Topic, o.Partition, o.Since}, owner)
	}
	if g.Had[now.Epoch] == nil {
		g.Had[now.Epoch] = map[string][][]int32{}
	}
	g.Had[now.Epoch][member] = append(g.Had[now.Epoch][member], now.Given)
}

// readAssignment reads the record of a member's current assignment (KIP-848, kind 8), which kmsg
// does not have; nil for a tombstone. Partitions that the member has not revoked yet count as its
// own.
func readAssignment(key, value []byte, topic [16]byte) (group, member string, a *Assignment, err error) {
	k := fieldsOf(key[2:])
	group, member = k.short(), k.short()
	if k.Err() != nil || k.Len() != 0 {
		return "", "", nil, fmt.Errorf("key %q of a member assignment: %v, %d extra bytes", key, k.Err(), k.Len())
	}
	if value == nil {
		return group, member, nil, nil
	}
	v := fieldsOf(value)
	version := v.Int16()
	a = &Assignment{Epoch: v.Int32(), Since: map[int32]int32{}}
	v.Int32() // previous epoch
	v.Skip(1) // state
	v.topics(a, topic)
	a.Given = slices.Sorted(slices.Values(a.Partitions))
	v.topics(a, topic) // to be revoked
	slices.Sort(a.Partitions)
	if v.Err() != nil || version > 1 {
		return group, member, nil, fmt.Errorf("value %q of a member assignment, version %d: %v", value, version, v.Err())
	}
	return group, member, a, nil
}

// fields reads the fields of a key or value.
type fields struct{ cursor.Cursor }

func fieldsOf(b []byte) *fields { return &fields{cursor.BigEndian(b)} }

func (f *fields) short() string { return string(f.Bytes(int(f.Int16()))) }

func (f *fields) uvarint() int {
	if v := f.Uvarint(); v <= 1<<20 {
		return int(v)
	}
	f.Fail(cursor.ErrInvalid)
	return 0
}

// topics adds the partitions of an array of topics. Tagged field 0 has the epochs in which the
// member received them (KIP-1251).
func (f *fields) topics(a *Assignment, topic [16]byte) {
	for range f.uvarint() - 1 {
		id := f.ID()
		var partitions []int32
		for range f.uvarint() - 1 {
			partitions = append(partitions, f.Int32())
		}
		since := slices.Repeat([]int32{a.Epoch}, len(partitions))
		for range f.uvarint() {
			tag, content := f.uvarint(), fieldsOf(f.Bytes(f.uvarint()))
			if tag == 0 {
				for n := range min(content.uvarint()-1, len(since)) {
					since[n] = content.Int32()
				}
			}
		}
		if f.Err() != nil {
			return
		}
		for i, p := range partitions {
			if topic != [16]byte{} && id != topic {
				a.Others = append(a.Others, Other{id, p, since[i]})
				continue
			}
			a.Partitions = append(a.Partitions, p)
			a.Since[p] = since[i]
		}
	}
}

// readMember reads the metadata of a consumer group's member (kind 5); the client ID is empty for a
// tombstone.
func readMember(key, value []byte) (group, member, instance, clientID string, err error) {
	k := fieldsOf(key[2:])
	group, member = k.short(), k.short()
	if k.Err() != nil || value == nil {
		return group, member, "", "", k.Err()
	}
	v := fieldsOf(value)
	v.Int16()
	instance = v.compact()
	v.compact() // rack
	clientID = v.compact()
	return group, member, instance, clientID, v.Err()
}

// readEpoch reads the epoch of a consumer group (kind 3); 0 for a tombstone.
func readEpoch(key, value []byte) (group string, epoch int32, err error) {
	k := fieldsOf(key[2:])
	group = k.short()
	if k.Err() != nil || value == nil {
		return group, 0, k.Err()
	}
	v := fieldsOf(value)
	v.Int16()
	epoch = v.Int32()
	return group, epoch, v.Err()
}

// compact reads a compact string. Null is the same as "".
func (f *fields) compact() string { return string(f.Bytes(max(0, f.uvarint()-1))) }
