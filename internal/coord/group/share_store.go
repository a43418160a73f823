package group

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/budget"
	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
	"chronik/internal/coord/share"
	"chronik/internal/coord/sharestore"
)

// This file connects the sharestore.Table of each share group to the machine, and implements
// sharestore.Coordinator.

// ShareView is the durable state of a partition in the View of a share group. A partition gets a
// state with the group's first fetch or reset.
type ShareView = sharestore.View

// Shares returns the store of the delivery states (share.State) of all share groups of the cluster.
func (s *Service) Shares() *sharestore.Store { return s.shares }

func (m *Machine) shareOp(tx *coordinator.Tx) sharestore.Op {
	limits := m.limits()
	return sharestore.Op{Tx: tx, Topics: m.topics(), NewID: m.newID, RecordMaxBytes: limits.RecordMaxBytes}
}

// LoadShare calls sharestore.Table.Load.
func (m *Machine) LoadShare(tx *coordinator.Tx, l share.Load) (share.Loaded, error) {
	g, err := m.shareGroup(l.Group)
	if err != nil {
		return share.Loaded{}, err
	}
	// A client can fetch from a topic without subscribing to it.
	if !g.states.Reads(l.Partition.Topic) && m.ledger.overdraft.reaches(m.ledger.budget, offsetsMargin) {
		return share.Loaded{}, m.refuseShareTopics(l.Group, budget.Client{})
	}
	return g.states.Load(m.shareOp(tx), l)
}

// LoadShare implements sharestore.Coordinator.
func (s *Service) LoadShare(ctx context.Context, l share.Load) (share.Loaded, error) {
	return listing(s, l.Group, func(m *Machine, tx *coordinator.Tx) (share.Loaded, error) { return m.LoadShare(tx, l) }).Wait(ctx)
}

func (m *Machine) writeShares(tx *coordinator.Tx, group string, writes []sharestore.Write) ([]int16, error) {
	g, err := m.shareGroup(group)
	if err != nil {
		return nil, err
	}
	m.watchLetters(tx, group)
	return g.states.Write(m.shareOp(tx), writes), nil
}

// WriteShares implements sharestore.Coordinator.
func (s *Service) WriteShares(ctx context.Context, group string, writes []sharestore.Write) ([]int16, error) {
	return answering(s, group, func(m *Machine, tx *coordinator.Tx) ([]int16, error) { return m.writeShares(tx, group, writes) }).Wait(ctx)
}

// watchLetters keeps reminding partition leaders to write a share group's pending dead letters,
// until there are none.
func (m *Machine) watchLetters(tx *coordinator.Tx, group string) {
	timer := coordinator.TimerKey{Kind: "dead letters", A: group}
	if m.remind == nil || m.watched[group] {
		return
	}
	put(&m.watched, group, true)
	tx.After(timer, sharestore.RemindInterval, func(tx *coordinator.Tx) {
		delete(m.watched, group)
		if g, ok := m.groups[group].(*shareGroup); ok {
			if keys := g.states.PendingLetters(); keys != nil {
				m.remind(keys)
				m.watchLetters(tx, group)
			}
		}
	})
}

func (s *Service) remind(keys []share.Key) {
	s.running.Go(func(ctx context.Context) { s.shares.Remind(ctx, keys) })
}

// ShareCopy has a share group's delivery states, one for each partition, from another cluster.
type ShareCopy struct {
	Group  string
	States []CopiedShare // by topic
	// Linked is true if the states come from a link's source, which provides only start offsets,
	// and false if they come from a backup.
	Linked bool
	// Current works like Copy.Current.
	Current func(kafka.TopicID) bool
}

// CopiedShare is the state of one partition in a ShareCopy.
type CopiedShare = sharestore.Copied

// CopyShares calls sharestore.Table.Copy for each state, and creates the group if necessary.
func (m *Machine) CopyShares(tx *coordinator.Tx, r *ShareCopy) (left NotCopied, err error) {
	m.ledger.copying = true
	op := m.shareOp(tx)
	for _, c := range r.States {
		if !op.Has(c.Partition) || !r.Current(c.Partition.Topic) {
			continue
		}
		g, err := m.ensureShareGroup(tx, r.Group)
		if err != nil {
			return left, kafka.ErrGroupIDNotFound.With("this cluster has a group of that name that is not a share group; delete it")
		}
		name, _ := op.Topics.ByID(c.Partition.Topic)
		if inUse, ahead := g.states.Copy(op, c, r.Linked, g.subscribesTo(name)); inUse {
			left.InUse = slices.Compact(append(left.InUse, name))
		} else if ahead {
			left.Ahead = slices.Compact(append(left.Ahead, name))
		}
		m.watchLetters(tx, g.id)
	}
	return left, nil
}

// CopyShares queues the storing of a share group's states from another cluster; see
// Machine.CopyShares.
func (s *Service) CopyShares(r *ShareCopy) *coordinator.Promise[NotCopied] {
	if !s.opts.Store.Image().Has(compat.Redeliveries) { // the states may be from a cluster of a higher level
		for i, c := range r.States {
			r.States[i].State, _ = c.State.WithoutRetries()
		}
	}
	return listing(s, r.Group, func(m *Machine, tx *coordinator.Tx) (NotCopied, error) { return m.CopyShares(tx, r) })
}

// holds reports whether retention by time keeps records until the share group has finished them.
func (g *shareGroup) holds(l ShareLimits) bool {
	return l.Hold == config.HoldAlways || l.Hold == config.HoldIfNew && g.holdsByDefault
}

// shareStarts returns the progress of the share groups that need records of a partition: those with
// a start offset in it, and those that may still start at one of its existing records.
func (m *Machine) shareStarts(tp kafka.TopicPartition) (all []share.Progress) {
	name, _ := m.topics().ByID(tp.Topic)
	for id, other := range m.groups { // map order does not matter here
		if g, ok := other.(*shareGroup); ok && g.states.Reads(tp.Topic) {
			limits := m.limits().Share(id)
			if p := g.states.Progress(tp, g.holds(limits)); p.Started || !limits.StartsAtEnd {
				p.Read = g.subscribesTo(name)
				all = append(all, p)
			}
		}
	}
	slices.SortFunc(all, func(a, b share.Progress) int { return bytes.Compare(a.Group, b.Group) })
	return all
}

// ShareStarts implements sharestore.Coordinator.
func (s *Service) ShareStarts(ctx context.Context, shard int32, tp kafka.TopicPartition) ([]share.Progress, error) {
	return coordinator.Read(s.runtime, shard, func(m *Machine) []share.Progress { return m.shareStarts(tp) }).Wait(ctx)
}

// sharedTopics returns the topics of all share groups, sorted.
func (m *Machine) sharedTopics() (ids []kafka.TopicID) {
	for _, other := range m.groups { // map order does not matter here
		if g, ok := other.(*shareGroup); ok {
			ids = append(ids, g.states.Topics()...)
		}
	}
	slices.SortFunc(ids, assign.Compare)
	return slices.Compact(ids)
}

// listing queues an operation that may add topics to a share group. It registers the new topics
// with sharestore.Store.List before the client gets the result, so that retention knows about the
// group.
func listing[R any](s *Service, group string, op func(*Machine, *coordinator.Tx) (R, error)) *coordinator.Promise[R] {
	return coordinator.DoFor(s.placement, group, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[R]) {
		result, err := op(m, tx)
		var ids []kafka.TopicID
		if g, ok := m.groups[group].(*shareGroup); ok && err == nil {
			ids = s.shares.Unlisted(m.shard, g.states.Topics())
		}
		if len(ids) == 0 {
			coordinator.Reply(tx, p, result, err)
			return
		}
		committed, shard := coordinator.NewPromise[R](), m.shard
		coordinator.Answer(tx, committed, result)
		if !s.running.Go(func(ctx context.Context) {
			_, err := committed.Wait(ctx)
			if err == nil {
				if err = s.shares.List(ctx, shard, ids); err != nil {
					s.listAll(shard) // the states exist even if the client does not retry, so keep trying
				}
			}
			if err != nil {
				p.Fail(err)
			}
			p.Resolve(result)
		}) {
			p.Fail(kafka.ErrNotCoordinator.With("the node is stopping"))
		}
	})
}

// listRetry is the pause before listAll tries again.
const listRetry = time.Second

// listAll calls sharestore.Store.List, in the background, for all topics that a shard's groups
// read. That covers topics from before the cluster's level was raised, and calls that an earlier
// coordinator did not finish.
func (s *Service) listAll(shard int32) {
	s.running.Go(func(ctx context.Context) {
		for slices.Contains(s.runtime.Led(), shard) {
			s.runtime.WaitServing(ctx, shard)
			ids, err := coordinator.Read(s.runtime, shard, (*Machine).sharedTopics).Wait(ctx)
			if err == nil && s.shares.List(ctx, shard, ids) == nil || !clock.Sleep(ctx, s.opts.Clock, listRetry) {
				return
			}
		}
	})
}

// ShareOffsets returns the states of a share group; see sharestore.Table.Views. For an ID that is
// not a share group's, there are none.
func (m *Machine) ShareOffsets(group string) []ShareView {
	if g, ok := m.groups[group].(*shareGroup); ok {
		return g.states.Views(m.topics(), g.holds(m.limits().Share(group)))
	}
	return nil
}

func (g *shareGroup) checkEmpty() error {
	if len(g.members) > 0 {
		return kafka.ErrNonEmptyGroup.With("group %s has %d members; stop them first", g.id, len(g.members))
	}
	return nil
}

// The topics of the requests that change the offsets of a share group, and of their responses.
type (
	AlterShareTopic   = kmsg.AlterShareGroupOffsetsRequestTopic
	AlteredShareTopic = kmsg.AlterShareGroupOffsetsResponseTopic
	DeletedShareTopic = kmsg.DeleteShareGroupOffsetsResponseTopic
)

// AlterShareOffsets sets the start offsets of an empty share group, which it creates if necessary.
// A negative offset removes the state of the partition.
func (m *Machine) AlterShareOffsets(tx *coordinator.Tx, group string, asked []AlterShareTopic) (rows []AlteredShareTopic, err error) {
	g, err := m.ensureShareGroup(tx, group)
	if err != nil {
		return nil, err
	}
	if err := g.checkEmpty(); err != nil {
		return nil, err
	}
	topics, op := m.topics(), m.shareOp(tx)
	for _, t := range asked {
		row := AlteredShareTopic{Topic: t.Topic}
		row.TopicID, _ = topics.ID(t.Topic)
		for _, p := range t.Partitions {
			result := kmsg.AlterShareGroupOffsetsResponseTopicPartition{Partition: p.Partition}
			if tp := (kafka.TopicPartition{Topic: row.TopicID, Partition: p.Partition}); op.Has(tp) {
				g.states.Reset(op, tp, kafka.Offset(p.StartOffset))
			} else {
				err := kafka.ErrUnknownTopicOrPartition.With("partition %s-%d does not exist", t.Topic, p.Partition)
				result.ErrorCode, result.ErrorMessage = err.Code, kafka.Message(err)
			}
			row.Partitions = append(row.Partitions, result)
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// DeleteShareOffsets makes an empty share group forget topics.
func (m *Machine) DeleteShareOffsets(tx *coordinator.Tx, group string, names []string) (rows []DeletedShareTopic, err error) {
	g, err := m.shareGroup(group)
	if err != nil {
		return nil, err
	}
	if err := g.checkEmpty(); err != nil {
		return nil, err
	}
	for _, name := range lists.Set(names) {
		row := DeletedShareTopic{Topic: name}
		if id, _ := m.topics().ID(name); g.states.Reads(id) {
			row.TopicID = id
			g.states.DropTopic(tx, id)
		} else {
			err := kafka.ErrUnknownTopicOrPartition.With("group %s has no offsets in topic %s", group, name)
			row.ErrorCode, row.ErrorMessage = err.Code, kafka.Message(err)
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// ShareOffsets queues a DescribeShareGroupOffsets of one group.
func (s *Service) ShareOffsets(group string) *coordinator.Promise[[]ShareView] {
	return answering(s, group, func(m *Machine, _ *coordinator.Tx) ([]ShareView, error) { return m.ShareOffsets(group), nil })
}

// AlterShareOffsets queues an AlterShareGroupOffsets.
func (s *Service) AlterShareOffsets(group string, by budget.Client, topics []AlterShareTopic) *coordinator.Promise[[]AlteredShareTopic] {
	if group == "" {
		return coordinator.Failed[[]AlteredShareTopic](kafka.ErrInvalidGroupID)
	}
	return listing(s, group, func(m *Machine, tx *coordinator.Tx) ([]AlteredShareTopic, error) {
		if err := m.admitGroup(group, by); err != nil {
			return nil, err
		}
		names := lists.Map(topics, func(t AlterShareTopic) string { return t.Topic })
		if err := m.admitShareTopics(group, lists.Set(names), by); err != nil {
			return nil, err
		}
		return m.AlterShareOffsets(tx, group, topics)
	})
}

// DeleteShareOffsets queues a DeleteShareGroupOffsets.
func (s *Service) DeleteShareOffsets(group string, topics []string) *coordinator.Promise[[]DeletedShareTopic] {
	return named(s, group, func(m *Machine, tx *coordinator.Tx) ([]DeletedShareTopic, error) {
		return m.DeleteShareOffsets(tx, group, topics)
	})
}
