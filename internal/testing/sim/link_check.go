package sim

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cluster/metadata"
)

// cutovers returns, for each partition, the first offset that was written in the target and not
// copied, as the target reports it.
func (m *migration) cutovers() map[partition]int64 {
	image, ends := m.target.newest(), map[partition]int64{}
	for _, name := range linkedTopics {
		t := image.Topic(name)
		for p := range t.Partitions.All() {
			ends[partition{name, p.Index}] = int64(image.LinkedPartition(t.TopicPartition(p.Index)).Cutover)
		}
	}
	return ends
}

func (c *cluster) offsetsOf(admin *kadm.Client, group string) (offsets kadm.OffsetResponses) {
	var err error
	if !within(time.Minute, 200*time.Millisecond, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if offsets, err = admin.FetchOffsets(kadm.RequireStable(ctx), group); err == nil {
			err = offsets.Error()
		}
		return err == nil
	}) {
		c.fail("invariant 23: cannot read the offsets of %s in cluster %d: %v", group, c.site, err)
	}
	return offsets
}

// checkGroups compares the offsets of groups, and lets a member continue in the target.
func (m *migration) checkGroups(ends map[partition]int64) {
	source, target := kadm.NewClient(m.source.client()), kadm.NewClient(m.target.client())
	defer source.Close()
	defer target.Close()
	for writer := 1; writer <= 2 && !m.forces; writer++ { // these offsets are numbers of transactions
		want := min(m.source.offsetsOf(source, txnGroup(writer))[txnTopic][0].At, ends[partition{txnTopic, 0}])
		if got := m.target.offsetsOf(target, txnGroup(writer))[txnTopic][0].At; got != want {
			m.target.fail("invariant 34: the transactions of writer %d have committed offset %d, and the target has %d", writer, want, got)
		}
	}
	there, here := m.source.offsetsOf(source, linkedGroupName)[topic], m.target.offsetsOf(target, linkedGroupName)[topic]
	next := map[int32]int64{}
	for p := range int32(m.source.plan.partitions) {
		// After a rebalance, a member may commit an earlier offset again.
		least, most := min(there[p].At, m.group.timely[p]), max(there[p].At, m.group.timely[p])
		if m.forces {
			least, most = 0, ends[partition{topic, p}]
		}
		if next[p] = here[p].At; next[p] < least || next[p] > most {
			m.target.fail("invariant 34: the group has offset %d of partition %d in the target; it committed %d before the seal, and has %d in the source",
				next[p], p, m.group.timely[p], there[p].At)
		}
	}
	member := m.target.groupMember()
	defer member.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for p := range next {
		for next[p] <= ends[partition{topic, p}] && ctx.Err() == nil { // up to the target's first own record
			member.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
				if r.Offset != next[r.Partition] {
					m.target.fail("invariant 17: the group receives offset %d of partition %d in the target, want %d", r.Offset, r.Partition, next[r.Partition])
				}
				next[r.Partition] = r.Offset + 1
			})
		}
	}
	if err := member.CommitUncommittedOffsets(ctx); err != nil {
		m.target.fail("invariant 34: the group does not continue in the target: at %v of %v: %v", next, ends, err)
	}
}

// logs has the records and markers of each partition, from its start.
type logs map[partition][]*kgo.Record

// readLogs reads the linked topics up to their high watermarks.
func (c *cluster) readLogs(isolation kgo.IsolationLevel) logs {
	client := c.client(kgo.ConsumeTopics(linkedTopics...), kgo.FetchIsolationLevel(isolation), kgo.KeepControlRecords(), kgo.FetchMaxWait(500*time.Millisecond))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	admin, all := kadm.NewClient(client), logs{}
	ends, err := admin.ListEndOffsets(ctx, linkedTopics...)
	for err == nil && slices.ContainsFunc(ends.Offsets().Sorted(), func(o kadm.Offset) bool {
		log := all[partition{o.Topic, o.Partition}]
		return len(log) == 0 || log[len(log)-1].Offset+1 < o.At
	}) {
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			all[partition{r.Topic, r.Partition}] = append(all[partition{r.Topic, r.Partition}], r)
		})
		err = ctx.Err()
	}
	if err != nil {
		c.fail("invariant 23: cannot read cluster %d up to %v: %v", c.site, ends, err)
	}
	return all
}

// check compares the target with the source and with the responses that the clients of both have
// received. It does not rely on the verification of the cutover.
func (m *migration) check(ends map[partition]int64) {
	all, committed := m.target.readLogs(kgo.ReadUncommitted()), m.target.readLogs(kgo.ReadCommitted())
	copied, visible := ends, m.source.readLogs(kgo.ReadCommitted())
	if m.forces {
		copied = withoutAborts(all, ends)
		dropUndecided(visible, copied)
	}
	m.compareLogs(m.source.readLogs(kgo.ReadUncommitted()), all, copied)
	m.compareLogs(visible, committed, copied)
	m.checkEpochs(all, ends)
	m.checkProducers(all, ends)
	there := map[string]int{}
	for p := range int32(txnPartitions) {
		for _, r := range committed[partition{txnTopic, p}] {
			if there[string(r.Value)]++; there[string(r.Value)] > 1 && !r.Attrs.IsControl() {
				m.target.fail("invariant 9: transactional record %s exists twice in the target", r.Value)
			}
		}
	}
	if m.target.plan.tiered {
		m.checkTier(ends)
	}
	if !m.forces {
		m.source.compareOutcomes(there)
	}
	if len(m.target.compareOutcomes(there)) == 0 {
		m.target.fail("invariant 34: no transaction was committed in the target")
	}
	for value, by := range m.target.txns.read {
		if there[value] == 0 {
			m.target.fail("invariant 12: %s received record %s in the target, which belongs to no committed transaction", by, value)
		}
	}
}

// withoutAborts returns ends, lowered to exclude the abort markers that a forced cutover has
// appended.
func withoutAborts(target logs, ends map[partition]int64) map[partition]int64 {
	copied := maps.Clone(ends)
	for p, log := range target {
		for _, r := range slices.Backward(log) {
			if r.Offset == copied[p]-1 && r.Attrs.IsControl() && r.LeaderEpoch >= metadata.LinkEpochs {
				copied[p]--
			}
		}
	}
	return copied
}

// dropUndecided removes the records of the transactions that are open at the ends.
func dropUndecided(source logs, ends map[partition]int64) {
	for p, log := range source {
		marker := map[int64]int64{} // the last one of each producer
		for _, r := range log {
			if r.Attrs.IsControl() && r.Offset < ends[p] {
				marker[r.ProducerID] = r.Offset
			}
		}
		source[p] = slices.DeleteFunc(log, func(r *kgo.Record) bool {
			last, ok := marker[r.ProducerID]
			return r.Attrs.IsTransactional() && (!ok || r.Offset > last)
		})
	}
}

// checkTier checks that uploads to the bucket reach the cutover offset, even if the copy skipped
// offsets.
func (m *migration) checkTier(ends map[partition]int64) {
	for p, end := range ends {
		if !within(time.Minute, 200*time.Millisecond, func() bool {
			image := m.target.newest()
			return int64(image.TierOf(image.Topic(p.topic).TopicPartition(p.number)).End) >= end
		}) {
			m.target.fail("invariant 28: the uploads of %s have not reached the cutover at %d", p, end)
		}
	}
}

// compareLogs requires that the target has the source's records up to the cutover, and no others.
func (m *migration) compareLogs(source, target logs, ends map[partition]int64) {
	for p, end := range ends {
		var from int64
		if p.topic == purgedTopic {
			from = m.purged
		}
		describe := func(log []*kgo.Record) (lines []string) {
			for _, r := range log {
				if from <= r.Offset && r.Offset < end {
					lines = append(lines, fmt.Sprintf("offset %d in epoch %d, of producer %d/%d at %d: %q %q",
						r.Offset, r.LeaderEpoch, r.ProducerID, r.ProducerEpoch, r.Timestamp.UnixMilli(), r.Key, r.Value))
				}
			}
			return append(lines, "the end")
		}
		want, got := describe(source[p]), describe(target[p])
		for i := range min(len(want), len(got)) {
			if want[i] != got[i] {
				m.target.fail("invariant 34: before its cutover at %d, %s has %.100s where the source has %.100s", end, p, got[i], want[i])
				break
			}
		}
	}
}

// checkEpochs requires that a client that moves to the target sees no lower leader epoch there.
func (m *migration) checkEpochs(target logs, ends map[partition]int64) {
	source := m.source.newest()
	for p, log := range target {
		theirs := int32(source.Topic(p.topic).Partitions.At(p.number).LeaderEpoch)
		for i, r := range log {
			if i > 0 && r.LeaderEpoch < log[i-1].LeaderEpoch || r.Offset >= ends[p] && r.LeaderEpoch <= theirs {
				m.target.fail("invariant 34: the leader epoch falls to %d at offset %d of %s; the source is at %d", r.LeaderEpoch, r.Offset, p, theirs)
				break
			}
		}
	}
}

// checkProducers checks that each acknowledged record is in the target exactly once and at its
// acknowledged offset: before the cutover if it was written to the source, and after it otherwise.
func (m *migration) checkProducers(target logs, ends map[partition]int64) {
	for number := range int32(m.source.plan.partitions) {
		p, at := partition{topic, number}, map[string]int64{}
		for _, r := range target[p] {
			if before, twice := at[string(r.Value)]; twice {
				m.target.fail("invariant 9: %.20q is at offsets %d and %d of %s in the target", r.Value, before, r.Offset, p)
			}
			at[string(r.Value)] = r.Offset
		}
		for _, w := range m.repeaters {
			for _, s := range w.sent[number] {
				switch offset, ok := at[s.value]; {
				case m.forces && w.workload == m.source && !ok && s.offset >= ends[p]:
				case s.acked && (!ok || offset != s.offset):
					m.target.fail("invariant 34: cluster %d has acknowledged %.20q at offset %d of %s, where the target lacks it; the cutover is at %d",
						w.site, s.value, s.offset, p, ends[p])
				case ok && (offset < ends[p]) != (w.workload == m.source):
					m.target.fail("invariant 34: %.20q was written in cluster %d, and has offset %d of %s; the cutover is at %d", s.value, w.site, offset, p, ends[p])
				}
			}
		}
	}
}
