package replica

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
)

// Whether a missing record is damage depends on the history of the logs, not on the topic's policy.
//
// Suppose that brokers 1 and 2 have compacted up to offset 500, broker 3 has not, and the policy
// then changes to delete. The replicas differ below 500 for good, and a repair from broker 3 would
// bring erased values back. So each log records how far it was compacted, and passes that on to the
// replicas that copy it (log.Log.EverCompactedBelow). Above that offset, a gap is still a loss.
//
// A log that was copied below compat.CompactionHistory has no such record. So the highest offset of
// any replica counts for all, and so does a policy that compacts now. While a replica does not
// answer, it may be the only one with the record, so gaps are reported, but not filled. A cluster
// that was formed at that level has no such logs, and does not wait.

// awaitsHistory reports whether a replica that has not answered may explain the gaps of others.
func (c *comparison) awaitsHistory() bool {
	return len(c.unknown) > 0 && !c.p.node.metadata.Image().FormationLevel().Has(compat.CompactionHistory)
}

// mayBeCompacted reports whether compaction may have removed the record at an offset.
func (c *comparison) mayBeCompacted(offset kafka.Offset) bool {
	return offset < c.compactedBelow || c.p.Config().CleanupPolicy.Compact
}

// excuses reports whether compaction explains that two copies of a range differ.
func (c *comparison) excuses(own, theirs *rangeCopy) bool {
	return (own.gaps || theirs.gaps) && c.mayBeCompacted(own.from)
}

// learnHistory asks all replicas how far they were compacted, also those that are not in sync.
func (c *comparison) learnHistory() {
	c.compactedBelow = c.log.EverCompactedBelow()
	for _, id := range slices.Sorted(maps.Keys(c.results)) {
		r := c.results[id]
		if b := c.p.node.metadata.Image().Broker(id); r.Unchecked != "" && b != nil && b.Fenced {
			c.unknown = append(c.unknown, id) // asking could take compareTimeout for each partition
		} else if err := c.learnCompaction(id); err != nil {
			c.unknown = append(c.unknown, id)
			r.Unchecked = cmp.Or(r.Unchecked, err.Error())
		}
	}
}

// learnCompaction raises c.compactedBelow to the offsets of the leader and of a follower. A log
// raises its offset before it removes anything, so the answers cover all gaps seen before the call.
func (c *comparison) learnCompaction(id kafka.BrokerID) error {
	theirs, err := c.compactedOn(id)
	c.compactedBelow = max(c.compactedBelow, c.log.EverCompactedBelow(), theirs)
	return err
}

// compactedOn asks a follower how far it was compacted.
func (c *comparison) compactedOn(id kafka.BrokerID) (kafka.Offset, error) {
	b, err := c.p.ask(c.ctx, id, &compareRequest{action: askCompacted, id: c.p.id})
	if err != nil {
		return 0, err
	}
	return decodeCompacted(b)
}

// decodeCompacted reads the answer to askCompacted.
func decodeCompacted(b []byte) (kafka.Offset, error) {
	in := cursor.LittleEndian(b)
	below := in.Offset()
	if in.Done() != nil {
		return 0, errCompareMessage
	}
	return below, nil
}

func (p *Partition) answerCompacted() ([]byte, error) {
	l, err := p.disk.Log()
	if err != nil {
		return nil, err
	}
	return binary.LittleEndian.AppendUint64(nil, uint64(l.EverCompactedBelow())), nil
}

// looksCompacted reports whether a copy of a range lacks records that compaction may have removed.
// Deduplication shortens batches too, but leaves no offsets between them.
func (c *comparison) looksCompacted(r *rangeCopy, end kafka.Offset) bool {
	if !c.p.Config().HasShortenedBatches() || len(r.batches) == 0 {
		return r.gaps
	}
	next := r.batches[0].Base // the range may begin within an earlier batch
	for _, f := range r.batches {
		if f.Base > next {
			return true
		}
		next = f.Next
	}
	return next < end
}
