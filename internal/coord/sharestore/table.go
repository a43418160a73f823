package sharestore

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/share"
)

// Topics are the cluster's topics.
type Topics interface {
	ByID(kafka.TopicID) (name string, ok bool)
	Partitions(name string) int32 // 0 if the topic does not exist
}

// Op is the context of the coordinator's operation that changes a Table.
type Op struct {
	*coordinator.Tx
	Topics         Topics
	NewID          func() string // returns a random text
	RecordMaxBytes int
}

// Has reports whether a partition exists.
func (op Op) Has(tp kafka.TopicPartition) bool {
	return 0 <= tp.Partition && tp.Partition < op.partitions(tp.Topic)
}

func (op Op) partitions(id kafka.TopicID) int32 {
	if name, ok := op.Topics.ByID(id); ok {
		return op.Topics.Partitions(name)
	}
	return 0
}

// Table has the states of one share group. Its methods write the records for their changes.
type Table struct {
	group  string
	topics map[kafka.TopicID]topic
}

// NewTable returns the table of a group that reads no topic yet.
func NewTable(group string) Table { return Table{group, map[kafka.TopicID]topic{}} }

// topic is a topic that the group reads or has read.
type topic struct {
	// firstAdded is the topic's partition count when the group subscribed to it. Partitions from
	// this index on start at offset 0, so nothing has to be written when they are added.
	firstAdded int32
	states     map[int32]state
}

// state is the durable state of a share partition; see share.Store.
//
// Only the partition's current leader may write it. Each load gives the state a new random id,
// which writes must present, along with an increasing sequence. Suppose that node 1 has a write in
// flight when node 2 becomes the leader, loads the state and finishes offsets 100 to 199. Node 1's
// write then arrives with the old id and is refused; otherwise it would bring those records back.
// leaderEpoch and attempt likewise keep a delayed load from taking the id away from the current
// leader.
type state struct {
	key         []byte // the key of the state's record in the log
	id          uint64
	sequence    uint64
	leaderEpoch kafka.LeaderEpoch
	attempt     uint64 // the attempt number of the last load; not stored, since a delayed load cannot reach another coordinator
	written     int64  // when the state last changed, in milliseconds since 1970
	origin      origin
	encoded     []byte // a valid share.State; immutable
	// deliveredFrom is [View.DeliveredFrom]. It is not stored; Replay derives it.
	deliveredFrom kafka.Offset
	// unseenEpoch is [share.Loaded.UnseenEpoch]. After a write it follows from leaderEpoch, so only
	// the record of a load has a field for it.
	unseenEpoch kafka.LeaderEpoch
}

// origin says who has last changed a state. The numbers are stored in the log.
type origin int8

const (
	byClient origin = 0 // changed by acknowledgements or a reset
	byLoad   origin = 1 // created by the first fetch
	byLink   origin = 2
	byBackup origin = 3
)

func (s *state) decoded() share.State {
	decoded, err := share.DecodeState(s.encoded)
	if err != nil {
		panic("sharestore: stored " + err.Error())
	}
	return decoded
}

// fenceWriters gives a state a new ID, so that writes from earlier loads are refused. IDs are
// random: a counter would have to outlive the deletion of the group and the compaction of its
// tombstones.
func (s *state) fenceWriters(op Op) {
	sum := sha256.Sum256([]byte(op.NewID()))
	s.id, s.sequence = max(binary.BigEndian.Uint64(sum[:]), 1), 0
}

func (t Table) state(tp kafka.TopicPartition) (s state, ok bool) {
	s, ok = t.topics[tp.Topic].states[tp.Partition]
	return s, ok
}

// added reports whether a partition was added after the group began to read its topic.
func (t Table) added(tp kafka.TopicPartition) bool {
	return t.Reads(tp.Topic) && tp.Partition >= t.topics[tp.Topic].firstAdded
}

// Reads reports whether the group reads a topic, or has read it.
func (t Table) Reads(id kafka.TopicID) bool { return t.topics[id].states != nil }

// Topics returns the topics for which Reads is true, sorted.
func (t Table) Topics() []kafka.TopicID {
	return slices.SortedFunc(maps.Keys(t.topics), func(a, b kafka.TopicID) int { return bytes.Compare(a[:], b[:]) })
}

// AddTopic makes the group read a topic, unless it already does.
func (t Table) AddTopic(op Op, id kafka.TopicID) { t.AddNewTopic(op.Tx, id, op.partitions(id)) }

// AddNewTopic is like AddTopic, but the partitions from first on start at offset 0.
func (t Table) AddNewTopic(tx *coordinator.Tx, id kafka.TopicID, first int32) {
	if !t.Reads(id) {
		t.topics[id] = topic{first, map[int32]state{}}
		tx.Append(t.topicRecord(id))
	}
}

// StartLostAtZero makes the partitions without a state start at offset 0. Their states may be lost,
// and a start at the end would skip unfinished records.
func (t Table) StartLostAtZero(tx *coordinator.Tx) {
	for _, id := range t.Topics() {
		t.topics[id] = topic{0, t.topics[id].states}
		tx.Append(t.topicRecord(id))
	}
}

// DropTopic removes a topic that the group reads, with its states.
func (t Table) DropTopic(tx *coordinator.Tx, id kafka.TopicID) {
	for _, partition := range slices.Sorted(maps.Keys(t.topics[id].states)) {
		tx.Append(coordinator.Record{Key: t.topics[id].states[partition].key})
	}
	delete(t.topics, id)
	tx.Append(coordinator.Record{Key: t.topicKey(id)})
}

// Load is share.Store.Load. It always writes, so that earlier leaders stay fenced after a failover
// of the coordinator.
func (t Table) Load(op Op, l share.Load) (share.Loaded, error) {
	if !op.Has(l.Partition) {
		return share.Loaded{}, kafka.ErrUnknownTopicID.With("partition %s does not exist", l.Partition)
	}
	if t.added(l.Partition) {
		l.Initial = 0
	}
	s, ok := t.state(l.Partition)
	switch {
	case !ok && l.Initial < 0:
		return share.Loaded{}, nil
	case !ok:
		s.written, s.origin, s.encoded = op.Millis(), byLoad, share.State{End: l.Initial}.AppendTo(nil)
		s.deliveredFrom = l.Initial
	case l.LeaderEpoch < s.leaderEpoch:
		return share.Loaded{}, kafka.ErrFencedLeaderEpoch.With("group %s reads partition %s in leader epoch %d, not %d",
			t.group, l.Partition, s.leaderEpoch, l.LeaderEpoch)
	case l.LeaderEpoch == s.leaderEpoch && l.Attempt < s.attempt:
		return share.Loaded{}, kafka.ErrFencedStateEpoch.With("this load is outdated: the leader has already sent a later one")
	}
	s.leaderEpoch, s.attempt = l.LeaderEpoch, l.Attempt
	s.fenceWriters(op)
	s.unseenEpoch = cmp.Or(s.unseenEpoch, l.LeaderEpoch+1)
	t.put(op, l.Partition, s)
	return share.Loaded{ID: s.id, State: s.decoded(), UnseenEpoch: s.unseenEpoch}, nil
}

// Write is a share.Write whose state is encoded, and valid.
type Write struct {
	Partition    kafka.TopicPartition
	ID, Sequence uint64
	Encoded      []byte
}

// Write is share.Store.Write. It returns an error code for each write.
func (t Table) Write(op Op, writes []Write) []int16 {
	codes := make([]int16, len(writes))
	for i, w := range writes {
		switch s, ok := t.state(w.Partition); {
		case !ok || s.id != w.ID:
			codes[i] = kafka.ErrFencedStateEpoch.Code
		case w.Sequence <= s.sequence: // the write is a repetition, or a later write has overtaken it
		case len(s.key)+stateOverhead+len(w.Encoded) > op.RecordMaxBytes:
			codes[i] = kafka.ErrMessageTooLarge.Code
		default:
			// An unchanged state only confirms that the leader is not fenced.
			if !bytes.Equal(s.encoded, w.Encoded) {
				s.written, s.origin = op.Millis(), byClient
			}
			s.sequence, s.encoded = w.Sequence, w.Encoded
			s.unseenEpoch = s.leaderEpoch + 1
			t.put(op, w.Partition, s)
		}
	}
	return codes
}

// Reset makes the group start a partition at an offset. Earlier records that wait for their dead
// letters keep waiting. A negative offset removes the state.
func (t Table) Reset(op Op, tp kafka.TopicPartition, start kafka.Offset) {
	t.AddTopic(op, tp.Topic)
	if s, ok := t.state(tp); start >= 0 {
		next := share.State{End: start}
		if ok {
			next.Runs = s.decoded().Below(start).Archiving()
		}
		s.fenceWriters(op)
		s.written, s.origin, s.encoded = op.Millis(), byClient, next.AppendTo(nil)
		s.deliveredFrom = start
		s.unseenEpoch = 0
		t.put(op, tp, s)
	} else if ok {
		delete(t.topics[tp.Topic].states, tp.Partition)
		op.Append(coordinator.Record{Key: s.key})
	}
}

// Copied is the state of a partition in another cluster. It omits the leader epoch, which could
// fence this cluster's leaders.
type Copied struct {
	Partition kafka.TopicPartition
	State     share.State
	Written   int64 // milliseconds since 1970
	Initial   bool  // apply only if the partition has no start offset yet
}

// Copy stores a state from the source of a link, if linked is set, or else from a backup. read says
// whether a member subscribes to the topic.
//
// A copy always replaces an earlier copy, or a start offset chosen by a first fetch. If clients
// have changed the state here, the copy replaces it only while no member reads the topic, and only
// if the copy is newer (from a backup) or starts at a higher offset (from a link). If the local
// state was kept, inUse says that members read the topic, and ahead that the local state is ahead
// of the link's.
func (t Table) Copy(op Op, c Copied, linked, read bool) (inUse, ahead bool) {
	from := byBackup
	if linked {
		from = byLink
	}
	s, ok := t.state(c.Partition)
	switch own := ok && s.origin != from && s.origin != byLoad; {
	case c.Initial && (ok || t.added(c.Partition)):
		return false, false
	case (own || linked) && read:
		return true, false
	case own && !linked && s.written > c.Written:
		return false, false
	case own && linked && s.decoded().Start() >= c.State.End:
		return false, s.decoded().Start() > c.State.End
	}
	c.State.Retries.Writer = share.Writer{} // this cluster may give that producer a lower epoch
	encoded := c.State.AppendTo(nil)
	// If the state is too large, keep only its start offset: delivering records again is better
	// than losing the start.
	if len(t.stateKey(c.Partition))+stateOverhead+len(encoded) > op.RecordMaxBytes {
		encoded = c.State.Below(c.State.Start()).AppendTo(nil)
	}
	if !bytes.Equal(s.encoded, encoded) {
		s.fenceWriters(op)
		s.written, s.origin, s.encoded = c.Written, from, encoded
		s.deliveredFrom = c.State.End
		s.unseenEpoch = 0
		t.put(op, c.Partition, s)
	}
	return false, false
}

// HasCopies reports whether a state comes from a backup, and was not changed here.
func (t Table) HasCopies() bool {
	for _, read := range t.topics { // map order does not matter here
		for _, s := range read.states {
			if s.origin == byBackup {
				return true
			}
		}
	}
	return false
}

// DropCopies removes the states from a backup for which gone is true, and a topic with its last
// state. It returns the number of states.
func (t Table) DropCopies(op Op, gone func(topic string, partition int32, written int64) bool) (n int) {
	for _, id := range t.Topics() {
		name, _ := op.Topics.ByID(id)
		states, before := t.topics[id].states, n
		for _, p := range slices.Sorted(maps.Keys(states)) {
			if s := states[p]; s.origin == byBackup && gone(name, p, s.written) {
				t.Reset(op, kafka.TopicPartition{Topic: id, Partition: p}, kafka.NoOffset)
				n++
			}
		}
		if n > before && len(states) == 0 {
			t.DropTopic(op.Tx, id)
		}
	}
	return n
}

// View is the durable state of one partition, for display and for copies.
type View struct {
	Topic       string
	TopicID     kafka.TopicID
	Partition   int32
	State       share.State
	LeaderEpoch kafka.LeaderEpoch // the leader epoch of the last load
	Written     time.Time         // zero until the first fetch if the partition was added after the group began to read its topic
	Linked      bool              // copied from the source of a link, and not changed by a client here
	Holds       bool              // retention by time and compaction wait for the unfinished records
	// DeliveredFrom is an offset from which on no start or reset has skipped a record. It is where
	// the group began or was last reset, or later if compaction has removed that from the log.
	DeliveredFrom kafka.Offset `json:"-"`
}

// Views returns all partitions of the group's topics, sorted. A partition whose start is not chosen
// yet starts at NoOffset.
func (t Table) Views(topics Topics, holds bool) (all []View) {
	for id, read := range t.topics { // map order does not matter here
		name, _ := topics.ByID(id)
		for p := range topics.Partitions(name) {
			v := View{Topic: name, TopicID: id, Partition: p, Holds: holds}
			if s, ok := read.states[p]; ok {
				v.State, v.LeaderEpoch, v.Written, v.Linked = s.decoded(), s.leaderEpoch, time.UnixMilli(s.written), s.origin == byLink
				v.DeliveredFrom = s.deliveredFrom
			} else if p < read.firstAdded {
				v.State.End = kafka.NoOffset
			}
			all = append(all, v)
		}
	}
	slices.SortStableFunc(all, func(a, b View) int { return cmp.Compare(a.Topic, b.Topic) })
	return all
}

// Len returns the number of partitions that have a state or are about to get one.
func (t Table) Len() (n int) {
	for _, read := range t.topics { // map order does not matter here
		n += max(len(read.states), int(read.firstAdded))
	}
	return n
}

// Progress returns how far the group has finished a partition. The caller sets the field Read.
func (t Table) Progress(tp kafka.TopicPartition, holds bool) share.Progress {
	s, ok := t.state(tp)
	if !ok {
		s.encoded = share.State{}.AppendTo(nil)
	}
	p := share.Progress{Group: []byte(t.group), Start: s.decoded().Start(), Started: ok || t.added(tp), Holds: holds}
	p.UnseenEpoch = s.unseenEpoch
	if p.Started && !holds {
		p.State = s.encoded
	}
	return p
}

// PendingLetters returns the partitions with records that wait for their dead letters, sorted.
func (t Table) PendingLetters() (keys []share.Key) {
	for _, id := range t.Topics() {
		for _, p := range slices.Sorted(maps.Keys(t.topics[id].states)) {
			s := t.topics[id].states[p]
			if len(s.decoded().Archiving()) > 0 {
				keys = append(keys, share.Key{Group: t.group, Partition: kafka.TopicPartition{Topic: id, Partition: p}})
			}
		}
	}
	return keys
}

// The kinds of a Table's records, which are the versions of their keys.
const (
	TopicKind = 10_000
	StateKind = 10_001
)

func (t Table) key(kind int16) []byte { return kbin.AppendString(kbin.AppendInt16(nil, kind), t.group) }

func (t Table) topicKey(id kafka.TopicID) []byte { return kbin.AppendUuid(t.key(TopicKind), id) }

func (t Table) stateKey(tp kafka.TopicPartition) []byte { return appendPartition(t.key(StateKind), tp) }

// Each value begins with its version and ends with its number of tagged fields.
const (
	valueVersion   = 0
	noTags         = 0
	tagUnseenEpoch = 0
)

func (t Table) topicRecord(id kafka.TopicID) coordinator.Record {
	v := kbin.AppendInt32(kbin.AppendInt16(nil, valueVersion), t.topics[id].firstAdded)
	return coordinator.Record{Key: t.topicKey(id), Value: append(v, noTags)}
}

// stateOverhead is the maximum size of a state's record value without the encoded state, in bytes.
const stateOverhead = 43

// put sets the state of a partition, and writes its record. It copies s.encoded.
func (t Table) put(op Op, tp kafka.TopicPartition, s state) {
	if s.key == nil {
		t.AddTopic(op, tp.Topic)
		s.key = t.stateKey(tp)
	}
	v := kbin.AppendInt16(make([]byte, 0, stateOverhead+len(s.encoded)), valueVersion)
	v = kbin.AppendInt64(v, int64(s.id))
	v = kbin.AppendInt64(v, int64(s.sequence))
	v = kbin.AppendInt32(v, int32(s.leaderEpoch))
	v = kbin.AppendInt64(v, s.written)
	v = kbin.AppendInt8(v, int8(s.origin))
	v = kbin.AppendCompactBytes(v, s.encoded)
	s.encoded = v[len(v)-len(s.encoded):]
	t.topics[tp.Topic].states[tp.Partition] = s
	op.Append(coordinator.Record{Key: s.key, Value: s.appendTags(v)})
}

func (s *state) appendTags(v []byte) []byte {
	if s.sequence > 0 || s.unseenEpoch == 0 {
		return append(v, noTags)
	}
	const count, size = 1, 4
	return kbin.AppendInt32(append(v, count, tagUnseenEpoch, size), int32(s.unseenEpoch))
}

// ReadKey reads the fields of a key that follow the group. The key of a topic has partition 0.
func ReadKey(kind int16, key *kbin.Reader) kafka.TopicPartition {
	if kind == TopicKind {
		return kafka.TopicPartition{Topic: key.Uuid()}
	}
	return readPartition(key)
}

// Replay applies the fields of a record's value, between its version and its tagged fields. After
// compaction, a state can come before its topic.
func (t Table) Replay(kind int16, tp kafka.TopicPartition, v *kbin.Reader) error {
	if !t.Reads(tp.Topic) {
		t.topics[tp.Topic] = topic{math.MaxInt32, map[int32]state{}}
	}
	states := t.topics[tp.Topic].states
	if kind == TopicKind {
		t.topics[tp.Topic] = topic{v.Int32(), states}
		return nil
	}
	s := state{key: t.stateKey(tp), id: uint64(v.Int64()), sequence: uint64(v.Int64()), leaderEpoch: kafka.LeaderEpoch(v.Int32()),
		written: v.Int64(), origin: origin(v.Int8()), encoded: bytes.Clone(v.CompactBytes())}
	decoded, err := share.DecodeState(s.encoded)
	if err != nil {
		return err
	}
	// Acknowledgements keep the ID, and a load keeps the state. Anything else may be a reset.
	s.deliveredFrom = decoded.End
	if old, ok := states[tp.Partition]; ok && (old.id == s.id || bytes.Equal(old.encoded, s.encoded)) {
		s.deliveredFrom = old.deliveredFrom
	}
	if s.sequence > 0 {
		s.unseenEpoch = s.leaderEpoch + 1
	}
	states[tp.Partition] = s
	return nil
}

// ReplayTag applies a tagged field of the record that was last replayed.
func (t Table) ReplayTag(kind int16, tp kafka.TopicPartition, number uint32, content *kbin.Reader) {
	if s, ok := t.state(tp); ok && kind == StateKind && number == tagUnseenEpoch {
		s.unseenEpoch = kafka.LeaderEpoch(content.Int32())
		t.topics[tp.Topic].states[tp.Partition] = s
	}
}

// ReplayTombstone applies a record without a value.
func (t Table) ReplayTombstone(kind int16, tp kafka.TopicPartition) {
	if kind == TopicKind {
		delete(t.topics, tp.Topic)
	} else {
		delete(t.topics[tp.Topic].states, tp.Partition)
	}
}
