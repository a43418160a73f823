package group

import (
	"context"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

// A restore commits exactly the transactions of a cut (package publish), so it needs the offsets as
// of that cut. Suppose that transaction 1 commits offset 100 and is in the cut, and transaction 2
// commits 200 before the cut's offsets are collected. Saving 200 would skip records whose output
// the restore aborts. So while the cluster writes cuts, an offset keeps its recent versions, each
// with the record.Decision that identifies ("names") its transaction.

// versions are the recent values that transactions have committed for an offset.
type versions struct {
	plain   *committed // the value before the first of these transactions; nil if there was none
	all     []version  // the last one is the current value
	dropped bool       // there were more between plain and all
}

type version struct {
	committed
	by    record.Decision
	ended int64 // the time of the marker, in milliseconds
}

// versionsKept is how long a replaced version is kept. It only has to last from one step of a cut
// to the next.
const versionsKept = 15 * time.Second

// succeed makes c the next version of an offset. have may be nil.
func (c *committed) succeed(have *committed, by record.Decision, millis int64) {
	v := &versions{}
	if have != nil {
		// Keep commit times increasing: a restore picks the later commit, and the clocks of
		// coordinators may differ.
		c.commitTime = max(c.commitTime, have.commitTime+1)
		if v = have.versions; v == nil {
			v = &versions{plain: new(*have)}
		}
	}
	for len(v.all) > 1 && millis-v.all[1].ended > versionsKept.Milliseconds() {
		v.all, v.dropped = v.all[1:], true
	}
	v.all = append(v.all, version{*c, by, millis})
	c.versions, c.transacted = v, true
}

// within returns the offset's value as of a cut with the transactions in set; nil if it had none
// then. ok is false if that version was already dropped.
func (c *committed) within(set record.Decisions) (value *committed, ok bool) {
	if c.versions == nil {
		return c, true
	}
	for i, v := range slices.Backward(c.versions.all) {
		if set.Has(v.by) {
			return &c.versions.all[i].committed, true
		}
	}
	return c.versions.plain, !c.versions.dropped
}

func (c *committed) view(topic string) OffsetView {
	o := OffsetView{Topic: topic, Partition: c.partition, Offset: c.offset, Committed: time.UnixMilli(c.commitTime), Metadata: c.metadata, Linked: c.linked}
	if v := c.versions; v != nil {
		o.Decision = v.all[len(v.all)-1].by
		if v.plain != nil {
			o.Before = new(v.plain.view(topic))
		}
	}
	return o
}

// OffsetsWithin returns the values, as of a cut with the transactions in set, of all offsets that
// named transactions have committed. The views contain nothing else.
func (m *Machine) OffsetsWithin(set record.Decisions) (all []View, err error) {
	for _, id := range m.groupIDs() {
		v := View{Group: id}
		for topic, c := range m.offsets[id].all() {
			if !c.transacted {
				continue
			}
			value, ok := c.within(set)
			if !ok {
				return nil, kafka.ErrRequestTimedOut.With("later transactions have replaced the offsets of a group more than %v ago", versionsKept)
			}
			if value != nil {
				v.Offsets = append(v.Offsets, value.view(topic))
			}
		}
		if v.Offsets != nil {
			all = append(all, v)
		}
	}
	return all, nil
}

// OffsetsWithin calls Machine.OffsetsWithin in each partition that this node leads according to its
// metadata. It also returns those partitions.
func (s *Service) OffsetsWithin(ctx context.Context, set record.Decisions) (all []View, partitions []int32, err error) {
	type shard struct {
		partition int32
		groups    []View
	}
	shards, err := coordinator.DoLed(ctx, s.placement, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[shard]) {
		if groups, err := m.OffsetsWithin(set); err != nil {
			coordinator.Refuse(tx, p, err)
		} else {
			coordinator.Answer(tx, p, shard{tx.Partition, groups})
		}
	})
	for _, one := range shards {
		all, partitions = append(all, one.groups...), append(partitions, one.partition)
	}
	return all, partitions, err
}
