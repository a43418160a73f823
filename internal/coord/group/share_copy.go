package group

import (
	"bytes"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/share"
)

// ShareCopy has a share group's states from another cluster. It omits their leader epochs, which
// could fence this cluster's leaders.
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
type CopiedShare struct {
	Partition kafka.TopicPartition
	State     share.State
	Written   int64 // milliseconds since 1970
	Initial   bool  // only for a partition that has no start yet
}

// CopyShares stores states from another cluster, and creates their group if necessary. A copy
// replaces an earlier copy, or a start offset chosen by a first fetch. It replaces a state that
// clients have changed here only while no member reads the topic, and only if it is newer (from a
// backup) or starts at a higher offset (from a link).
func (m *Machine) CopyShares(tx *coordinator.Tx, r *ShareCopy) (left NotCopied, err error) {
	origin, topics, limit := byBackup, m.topics(), m.limits().RecordMaxBytes
	if r.Linked {
		origin = byLink
	}
	for _, c := range r.States {
		partitions, ok := partitionsWith(topics, c.Partition)
		if !ok || !r.Current(c.Partition.Topic) {
			continue
		}
		g, err := m.ensureShareGroup(tx, r.Group)
		if err != nil {
			return left, kafka.ErrGroupIDNotFound.With("this cluster has a group of that name that is no share group; delete it")
		}
		name, s := topicName(topics, c.Partition.Topic), g.state(c.Partition)
		own := s != nil && s.origin != origin && s.origin != byLoad
		switch {
		case c.Initial && (s != nil || g.added(c.Partition)):
			continue
		case (own || r.Linked) && g.subscribesTo(name):
			left.InUse = slices.Compact(append(left.InUse, name))
			continue
		case own && !r.Linked && s.written > c.Written:
			continue
		case own && r.Linked && s.decoded().Start() > c.State.End:
			left.Ahead = slices.Compact(append(left.Ahead, name))
			continue
		case own && r.Linked && s.decoded().Start() == c.State.End:
			continue
		}
		encoded := c.State.AppendTo(nil)
		if len(g.stateKey(c.Partition))+stateOverhead+len(encoded) > limit { // deliver again rather than lose the start
			encoded = c.State.Below(c.State.Start()).AppendTo(nil)
		}
		if s == nil || !bytes.Equal(s.encoded, encoded) {
			s = g.ensureState(g.ensureTopic(tx, c.Partition.Topic, partitions), c.Partition)
			m.fenceWriters(s)
			s.written, s.origin = c.Written, origin
			s.store(tx, encoded)
			m.watchLetters(tx, g.id)
		}
	}
	return left, nil
}

// CopyShares queues a copy of states; see Machine.CopyShares.
func (s *Service) CopyShares(r *ShareCopy) *coordinator.Promise[NotCopied] {
	if err := CheckShares(s.opts.Store.Image()); err != nil {
		return coordinator.Failed[NotCopied](err)
	}
	return listing(s, r.Group, func(m *Machine, tx *coordinator.Tx) (NotCopied, error) { return m.CopyShares(tx, r) })
}
