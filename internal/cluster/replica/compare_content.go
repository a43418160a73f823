package replica

import (
	"cmp"
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

// Equal batches do not show everything. This file compares the aborted transactions, which each
// replica derives for itself, and looks for holes that all replicas share. What it finds is
// reported, but not repaired: one replica's word would decide.

// abortedOf returns a replica's aborted transactions with records in [from, to).
func (c *comparison) abortedOf(id kafka.BrokerID, from, to kafka.Offset) ([]log.AbortedTransaction, error) {
	if id == c.p.node.broker {
		return c.log.AbortedTransactions(from, to)
	}
	b, err := c.p.ask(c.ctx, id, &compareRequest{action: askAborted, id: c.p.id, epoch: c.epoch, from: from, to: to})
	if err != nil {
		return nil, err
	}
	all, ok := log.ReadAborted(b)
	if !ok {
		return nil, errCompareMessage
	}
	return all, nil
}

// compareAborted compares the aborted transactions that begin in a range of which a follower has
// the same batches as the leader.
func (c *comparison) compareAborted(r *Comparison, own *rangeCopy) error {
	ids := [2]kafka.BrokerID{own.broker, r.Broker}
	var lists [2][]log.AbortedTransaction
	for i, id := range ids {
		var err error
		if lists[i], err = c.abortedOf(id, own.from, own.to); err != nil {
			return err
		}
	}
	for i, list := range lists {
		for _, a := range list {
			// Compaction forgets a transaction together with its records.
			at, found := slices.BinarySearchFunc(own.batches, a.FirstOffset, func(f log.Fingerprint, o kafka.Offset) int { return cmp.Compare(f.Base, o) })
			begins := found && own.batches[at].Size > record.HeaderSize
			if !begins || a.LastOffset >= c.committed || log.HasAborted(lists[1-i], a, own.from) {
				continue
			}
			if !c.lacksAborted(ids[1-i], a) {
				continue
			}
			c.differs(r, fmt.Sprintf("the transaction at offset %d is aborted on broker %d, but not on broker %d. %s", a.FirstOffset, ids[i], ids[1-i], replicateAgain))
			return nil
		}
	}
	return nil
}

// lacksAborted confirms that a replica has a transaction with its marker, but does not list it as
// aborted. The replica may have been compacted, truncated or repaired since it was first asked.
func (c *comparison) lacksAborted(id kafka.BrokerID, a log.AbortedTransaction) bool {
	if !c.has(id, a.LastOffset) {
		return false
	}
	list, err := c.abortedOf(id, a.FirstOffset, a.FirstOffset+1)
	return err == nil && !log.HasAborted(list, a, a.FirstOffset) && c.has(id, a.FirstOffset) && !c.p.damaged.Load()
}

// replicateAgain is the next step after a difference that is not repaired.
const replicateAgain = "If you know which one is wrong, stop its node and move the partition's directory " +
	"aside, out of the data directory: the node replicates it again"

func (c *comparison) differs(r *Comparison, what string) {
	r.Difference = what
	c.p.node.differences.Add(1)
	c.p.node.log.Error("replicas have different committed records", "topic", c.p.topic, "partition", c.p.id.Partition,
		"leader", c.p.node.broker, "others", []kafka.BrokerID{r.Broker}, "reason", what)
}

// findHole notes the first missing offsets of the leader's log, unless compaction explains them.
func (c *comparison) findHole(own *rangeCopy) {
	compacted := max(c.compactedBelow, c.log.EverCompactedBelow()) // a compaction may have begun during the pass
	if !c.seeksHole() || !own.gaps || own.from < compacted {
		return
	}
	// A log that was copied below compat.CompactionHistory knows only the last removed tombstone,
	// and may have gaps above it.
	if c.log.CompactedBelow() > 0 {
		return
	}
	// The range may start within a batch, which is not among the fingerprints.
	_, next, err := c.log.ReadCopy(nil, own.from, 1, own.to, true)
	if err != nil {
		return
	}
	if len(own.batches) > 0 && next > own.batches[0].Base || len(own.batches) == 0 && !c.has(own.broker, own.from) {
		next = own.from
	}
	for _, f := range append(slices.Clone(own.batches), log.Fingerprint{Base: own.to}) {
		if f.Base > next && c.p.disk.LogStart() <= next {
			c.hole = hole{next, f.Base}
			return
		}
		next = f.Next
	}
}

// seeksHole reports whether the pass still looks for a hole. A log that is fed from another cluster
// has the gaps of its source.
func (c *comparison) seeksHole() bool {
	return !c.p.Config().CleanupPolicy.Compact && !c.fed && c.hole == hole{}
}

// hole is a range of offsets without records.
type hole struct{ first, end kafka.Offset }

// batchesOf returns about maxBytes of a replica's batches in [from, to), and the offset after them.
func (c *comparison) batchesOf(id kafka.BrokerID, from, to kafka.Offset, maxBytes int) (batches []byte, next kafka.Offset, err error) {
	if id == c.p.node.broker {
		piece, err := c.p.readPiece(from, to, maxBytes)
		batches = piece.Batches
		if err != nil {
			return nil, from, err
		}
	} else if batches, err = c.p.ask(c.ctx, id, recordsRequest(c.p.id, from, to, maxBytes)); err != nil {
		return nil, from, err
	}
	if len(batches) == 0 {
		// This is a gap, unless the replica was truncated meanwhile. Then it refuses a comparison.
		if id != c.p.node.broker {
			q := compareRequest{action: askDigest, id: c.p.id, epoch: c.epoch, from: from, to: to}
			q.sum = listDigest(c.p.Erased(), from, to)
			_, err = c.call(id, &q)
		}
		return nil, to, err
	}
	return batches, nextAfter(batches, from), c.pace(int64(len(batches)))
}

// has reports whether a replica has a batch with records that contains an offset.
func (c *comparison) has(id kafka.BrokerID, offset kafka.Offset) bool {
	b := c.batchAt(id, offset)
	return b != nil && b.Count() > 0
}

// batchAt returns a replica's batch that contains an offset; nil if there is none. It is also nil
// if the answer cannot be read, so that no difference is confirmed with it.
func (c *comparison) batchAt(id kafka.BrokerID, offset kafka.Offset) record.Batch {
	batches, _, _ := c.batchesOf(id, offset, c.p.disk.LogEnd(), 1)
	b, _, err := record.Next(batches)
	if err != nil || b == nil || b.BaseOffset() > offset {
		return nil
	}
	return b
}
