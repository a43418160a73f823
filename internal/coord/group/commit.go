package group

import (
	"fmt"
	"slices"
	"unicode/utf16"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/budget"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wire"
	"chronik/internal/coord/coordinator"
)

// Commit is an OffsetCommit request for topics that exist, with their names and IDs.
type Commit struct {
	Group           string
	Version         int16
	Generation      int32 // -1 if the client is not a member of the group
	MemberID        string
	InstanceID      *string
	RetentionMillis int64 // -1 to use the configured retention
	Topics          []CommitTopic
	By              budget.Client // zero unless a client has sent the request
	Operator        bool          // that client is a command of chronik, or its HTTP API
	// Copied marks offsets that come from another cluster. Such a commit needs no member and is
	// accepted even if the group has members.
	Copied bool
	// HadMembers is View.HadMembers of the group that the Copied offsets come from.
	HadMembers bool
	// Followed marks Copied offsets that come from the followed cluster; see followed.go.
	Followed bool

	linked bool // the offsets are copied from the source of a link
}

func (r *Commit) origin() origin {
	switch {
	case r.linked:
		return byLink
	case r.Followed:
		return byFollowing
	}
	return byClient
}

// CommitTopic is a topic of a Commit.
type CommitTopic struct {
	Name       string
	ID         kafka.TopicID
	Partitions []kmsg.OffsetCommitRequestTopicPartition
	// Times are the commit times by partition, in milliseconds since 1970; nil means now.
	Times []int64
	// Marked is OffsetView.Marked of Copied offsets, by partition; nil means none.
	Marked []bool
}

// Commit stores offsets. It returns an error code for each partition, in the order of the request,
// or the error of the whole request.
func (m *Machine) Commit(tx *coordinator.Tx, r *Commit) ([][]int16, error) {
	if err := m.checkHasOffsets(r.Group); err != nil {
		return nil, err
	}
	if err := m.checkClosing(tx, r, kafka.NoProducerID); err != nil {
		return nil, err
	}
	if r.Copied && m.groupOf(r.Group) != nil {
		return m.store(tx, r), nil
	}
	if ok, err := m.validateMemberCommit(r); err != nil {
		return nil, err
	} else if ok {
		return m.store(tx, r), nil
	}
	g := m.classics[r.Group]
	if g == nil {
		switch {
		case r.Generation < 0: // a commit without membership creates a group that only has offsets
			if err := m.admitGroup(r.Group, r.By); err != nil {
				return nil, err
			}
			g = m.create(r.Group, tx.Millis())
		case m.limits().Successor: // see admitHeartbeat
			return nil, kafka.ErrUnknownMemberID
		case r.Version >= 9:
			return nil, kafka.ErrGroupIDNotFound.With("group %s not found", r.Group)
		default:
			return nil, kafka.ErrIllegalGeneration
		}
	}
	if err := g.validateCommit(r); err != nil {
		return nil, err
	}
	if mb := g.byID[r.MemberID]; mb != nil && (g.state == Stable || g.state == PreparingRebalance) {
		m.resetSession(tx, g, mb)
	}
	return m.store(tx, r), nil
}

// store stores the offsets of a valid commit.
func (m *Machine) store(tx *coordinator.Tx, r *Commit) [][]int16 {
	m.assertMayCommit(r)
	if r.HadMembers {
		m.markAsConsumers(tx, r.Group)
	}
	codes := m.storeAs(tx, r, func(topic string, c committed) { m.putOffset(r.Group, topic, c) })
	m.committedIn(tx, r, codes, false)
	return codes
}

// markAsConsumers turns a group that only has offsets into a consumer group whose members have
// left.
func (m *Machine) markAsConsumers(tx *coordinator.Tx, id string) {
	if g := m.classics[id]; g != nil && g.protocolType == "" && g.state == Empty {
		m.ledger.touch(id)
		g.protocolType, g.stateSince = consumerProtocol, tx.Millis()
		g.subscribed = g.subscriptions() // if they were unknown, no offset could expire or be deleted
		tx.Append(groupRecord(g))
	}
}

// storeAs writes the records of a valid commit and calls keep for each offset.
func (m *Machine) storeAs(tx *coordinator.Tx, r *Commit, keep func(topic string, c committed)) [][]int16 {
	m.noteUnjoined(tx, r)
	expire := int64(-1)
	if r.RetentionMillis != -1 {
		expire = clock.AddMillis(tx.Millis(), r.RetentionMillis)
	}
	limits := m.limits()
	restored := r.Copied && !r.linked // such offsets were accepted once, and must not be lost to a lower limit
	mayGrow := m.mayGrow(r.By)
	var asked int64
	codes := make([][]int16, len(r.Topics))
	for i := range r.Topics {
		t := &r.Topics[i]
		codes[i] = make([]int16, len(t.Partitions))
		for j := range t.Partitions {
			p := &t.Partitions[j]
			c := committed{
				partition: p.Partition, offset: kafka.Offset(p.Offset), leaderEpoch: kafka.LeaderEpoch(p.LeaderEpoch),
				commitTime: tx.Millis(), expireTime: expire, topicID: t.ID, origin: r.origin(),
			}
			if t.Times != nil {
				c.commitTime = t.Times[j]
			}
			c.marked = limits.Marks && t.Marked != nil && t.Marked[j]
			if r.Version < 6 {
				c.leaderEpoch = kafka.NoLeaderEpoch
			}
			c.metadata = kafka.OrEmpty(p.Metadata)
			m.dateCommit(tx, &limits, r, t.Name, &c)
			rec := offsetRecord(r.Group, t.Name, &c)
			growth := m.growthOf(r.Group, t.Name, &c)
			switch {
			case !c.lowered && m.dropsCommit(tx, r, t, j): // acknowledged, because an error would end some clients
			case !metadataFits(c.metadata, limits.OffsetMetadataMax) && !restored:
				codes[i][j] = kafka.ErrOffsetMetadataTooLarge.Code
			case rec.Size() > limits.RecordMaxBytes:
				codes[i][j] = kafka.ErrInvalidCommitOffsetSize.Code
			case growth > 0 && !mayGrow:
				asked += growth
				_ = m.ledger.budget.Refuse(r.By) // the response has no place for the message
				codes[i][j] = kafka.ErrInvalidCommitOffsetSize.Code
			default:
				asked += growth
				c.place = m.txns.next()
				keep(t.Name, c)
				tx.Append(rec)
			}
		}
	}
	if r.By != (budget.Client{}) {
		m.ledger.budget.Note(r.By, asked)
	} else {
		m.ledger.copying = true
	}
	return codes
}

func (g *classic) validateCommit(r *Commit) error {
	if r.Generation < 0 && g.state == Empty {
		return nil // from an administrator or a consumer without group membership
	}
	switch {
	case r.Generation >= 0 || r.MemberID != "" || r.InstanceID != nil:
		if err := g.validate(r.MemberID, r.InstanceID); err != nil {
			return err
		}
		if !g.inGeneration(r.Generation) {
			return kafka.ErrIllegalGeneration.With("group %s is in generation %d", g.id, g.generation)
		}
	case g.state != Empty:
		return kafka.ErrUnknownMemberID.With("group %s has members, and only they can commit", g.id)
	}
	if g.state == CompletingRebalance {
		return kafka.ErrRebalanceInProgress
	}
	return nil
}

// metadataFits reports whether an offset may have the metadata. The limit counts characters, but a
// record would cut a text of more than wire.StringMax bytes.
func metadataFits(metadata string, limit int) bool {
	return len(metadata) <= wire.StringMax && javaLen(metadata) <= limit
}

// javaLen returns the length of a string in UTF-16 code units, the unit of
// offset.metadata.max.bytes.
func javaLen(s string) int {
	n := 0
	for _, r := range s {
		n += utf16.RuneLen(r)
	}
	return n
}

// validateConsumerCommit checks a member's commit. A heartbeat can overtake a commit, so an earlier
// member epoch is accepted for partitions that the member already had in that epoch (KIP-1251).
func (m *Machine) validateConsumerCommit(g *consumerGroup, r *Commit) error {
	mb, err := g.member(r.MemberID)
	switch {
	case err != nil:
		return err
	case mb.classic == nil && r.Version < 9:
		return kafka.ErrUnsupportedVersion.With("OffsetCommit version 9 or above must be used by members using the modern group protocol")
	case r.Generation == mb.epoch:
		return nil
	case r.Generation > mb.epoch:
		return mb.staleEpoch(r.Generation)
	}
	topics := m.topics()
	for i := range r.Topics {
		id := r.Topics[i].ID
		if id.IsZero() {
			id, _ = topics.ID(r.Topics[i].Name)
		}
		for j := range r.Topics[i].Partitions {
			p := r.Topics[i].Partitions[j].Partition
			since, ok := mb.assigned.epoch(id, p)
			if !ok {
				since, ok = mb.pending.epoch(id, p)
			}
			if !ok || r.Generation < since {
				return mb.staleEpoch(r.Generation)
			}
		}
	}
	return nil
}

// staleEpoch returns the error for a request whose epoch differs from the member's.
func (mb *consumerMember) staleEpoch(epoch int32) error {
	if mb.classic != nil {
		return kafka.ErrIllegalGeneration.With("generation %d does not match the member epoch %d of %s", epoch, mb.epoch, mb.id)
	}
	return kafka.ErrStaleMemberEpoch.With("member epoch %d does not match the member epoch %d of %s", epoch, mb.epoch, mb.id)
}

// checkHasOffsets returns GROUP_ID_NOT_FOUND for a share group, which has no committed offsets.
func (m *Machine) checkHasOffsets(id string) error {
	if _, ok := m.groups[id].(*shareGroup); ok {
		return m.notOfType(id, consumerType)
	}
	return nil
}

// validateMemberCommit checks who commits offsets of a consumer or streams group: a member, or an
// administrator while the group is empty. ok is false for any other ID.
func (m *Machine) validateMemberCommit(r *Commit) (ok bool, err error) {
	if g := m.groups[r.Group]; g != nil && g.removable() && r.Generation < 0 {
		return true, nil
	}
	switch g := m.groups[r.Group].(type) {
	case *consumerGroup:
		return true, m.validateConsumerCommit(g, r)
	case *streamsGroup:
		return true, g.validateCommit(r)
	}
	return false, nil
}

// Copy has the offsets that a group has committed at the source of a link.
type Copy struct {
	Group  string
	Topics []CommitTopic
	// Current reports whether a topic's offsets should still be copied. It runs on the shard, in
	// order with other commits, and must not block.
	Current func(kafka.TopicID) bool
}

// NotCopied lists the topics in which Machine.Copy or CopyShares left the group's local offsets
// unchanged.
type NotCopied struct {
	InUse []string // members in this cluster read these topics
	Ahead []string // a client has committed a higher offset here
}

// renewals is how many times per offsets.retention.minutes a link commits an unchanged offset
// again. The group may still be active at the source, so the offset must not expire here.
const renewals = 10

// Copy stores offsets from a link's source. It never lowers an offset that a client has committed
// here: that consumer has moved to this cluster, and its offset at the source is outdated.
func (m *Machine) Copy(tx *coordinator.Tx, r *Copy) (left NotCopied, err error) {
	limits := m.limits()
	c := &Commit{Group: r.Group, Generation: -1, RetentionMillis: -1, Copied: true, linked: true}
	for _, t := range r.Topics {
		switch {
		case !r.Current(t.ID):
			continue
		case m.hasReader(r.Group, t.Name):
			left.InUse = append(left.InUse, t.Name)
			continue
		}
		retention := limits.OffsetsRetention
		if idle := limits.maxIdle(t.Name); idle >= 0 && (retention < 0 || idle < retention) {
			retention = idle
		}
		ahead := false
		t.Partitions = slices.DeleteFunc(slices.Clone(t.Partitions), func(p kmsg.OffsetCommitRequestTopicPartition) bool {
			switch old := m.offset(r.Group, t.Name, p.Partition); {
			case old == nil || !old.isOf(t.ID):
				return false
			case old.origin == byLink:
				fresh := retention < 0 || tx.Millis()-old.commitTime < retention.Milliseconds()/renewals
				return fresh && old.offset == kafka.Offset(p.Offset) && old.metadata == kafka.OrEmpty(p.Metadata)
			default:
				ahead = ahead || old.offset > kafka.Offset(p.Offset)
				return old.offset >= kafka.Offset(p.Offset)
			}
		})
		if ahead {
			left.Ahead = append(left.Ahead, t.Name)
		}
		if len(t.Partitions) > 0 {
			c.Topics = append(c.Topics, t)
		}
	}
	if len(c.Topics) == 0 {
		return left, nil
	}
	codes, err := m.Commit(tx, c)
	if err != nil {
		return left, err
	}
	return left, c.firstError(codes)
}

// firstError returns the first error among the results of the commit's partitions.
func (r *Commit) firstError(codes [][]int16) error {
	for i := range codes {
		for j, code := range codes[i] {
			if code != 0 {
				return fmt.Errorf("%s-%d: %w", r.Topics[i].Name, r.Topics[i].Partitions[j].Partition, kafka.ByCode(code))
			}
		}
	}
	return nil
}

// hasReader reports whether a member of the group subscribes to the topic.
func (m *Machine) hasReader(group, topic string) bool {
	g := m.groupOf(group)
	return g != nil && g.subscribesTo(topic) && g.summary().members > 0
}

// Copy queues the storing of offsets from a link's source; see Machine.Copy.
func (s *Service) Copy(r *Copy) *coordinator.Promise[NotCopied] {
	return answering(s, r.Group, func(m *Machine, tx *coordinator.Tx) (NotCopied, error) { return m.Copy(tx, r) })
}
