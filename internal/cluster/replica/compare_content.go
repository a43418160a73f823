package replica

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

// Equal batches do not show everything. This file compares the aborted transactions, which each
// replica derives for itself, and the keys of compacted ranges, and looks for holes that all
// replicas share. What it finds is reported, but not repaired: one replica's word would decide.

// abortedOf returns a replica's aborted transactions with records in [from, to). ok is false below
// the level at which followers can be asked.
func (c *comparison) abortedOf(id kafka.BrokerID, from, to kafka.Offset) (all []log.AbortedTransaction, ok bool, err error) {
	if id == c.p.node.broker {
		all, err = c.log.AbortedTransactions(from, to)
		return all, true, err
	}
	if !c.p.node.metadata.Image().Has(compat.ReplicaRepair) {
		return nil, false, nil
	}
	b, err := c.p.ask(c.ctx, id, &compareRequest{action: askAborted, id: c.p.id, epoch: c.epoch, from: from, to: to})
	if err != nil {
		return nil, false, err
	}
	if all, ok = log.ReadAborted(b); !ok {
		return nil, false, errCompareMessage
	}
	return all, true, nil
}

// compareAborted compares the aborted transactions that begin in a range of which a follower has
// the same batches as the leader.
func (c *comparison) compareAborted(r *Comparison, own *rangeCopy) error {
	ids := [2]kafka.BrokerID{own.broker, r.Broker}
	var lists [2][]log.AbortedTransaction
	for i, id := range ids {
		var ok bool
		var err error
		if lists[i], ok, err = c.abortedOf(id, own.from, own.to); !ok || err != nil {
			return err
		}
	}
	for i, list := range lists {
		for _, a := range list {
			// Compaction forgets a transaction together with its records.
			begins := slices.ContainsFunc(own.batches, func(f log.Fingerprint) bool { return f.Base == a.FirstOffset && f.Size > record.HeaderSize })
			if !begins || a.LastOffset >= c.committed || hasAborted(lists[1-i], a, own.from) {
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
	list, _, err := c.abortedOf(id, a.FirstOffset, a.FirstOffset+1)
	return err == nil && !hasAborted(list, a, a.FirstOffset) && c.has(id, a.FirstOffset) && !c.p.damaged.Load()
}

// replicateAgain is the next step after a difference that is not repaired.
const replicateAgain = "If you know which one is wrong, stop its node and remove the partition's directory: the node replicates it again"

func (c *comparison) differs(r *Comparison, what string) {
	r.Difference = what
	c.p.node.differences.Add(1)
	c.p.node.log.Error("replicas have different committed records", "topic", c.p.topic, "partition", c.p.id.Partition,
		"leader", c.p.node.broker, "others", []kafka.BrokerID{r.Broker}, "reason", what)
}

// findHole notes the first missing offsets of the leader's log, unless compaction explains them.
func (c *comparison) findHole(own *rangeCopy) {
	if !c.seeksHole() || !own.gaps || c.log.CompactedBelow() > 0 {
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
func (c *comparison) seeksHole() bool { return !c.compact && !c.fed && c.hole == hole{} }

// hole is a range of offsets without records.
type hole struct{ first, end kafka.Offset }

// batchesOf returns the start of a replica's batches in [from, to), and the offset after them.
func (c *comparison) batchesOf(id kafka.BrokerID, from, to kafka.Offset) (batches []byte, next kafka.Offset, err error) {
	if id == c.p.node.broker {
		piece, err := c.p.readPiece(from, to)
		batches = piece.Batches
		if err != nil {
			return nil, from, err
		}
	} else if batches, err = c.p.ask(c.ctx, id, &compareRequest{action: askRecords, id: c.p.id, from: from, to: to}); err != nil {
		return nil, from, err
	}
	if len(batches) == 0 {
		// This is a gap, unless the replica was truncated meanwhile. Then it refuses a comparison.
		if id != c.p.node.broker {
			_, err = c.call(id, &compareRequest{action: askDigest, id: c.p.id, epoch: c.epoch, from: from, to: to})
		}
		return nil, to, err
	}
	return batches, nextAfter(batches, from), c.pace(int64(len(batches)))
}

// keyed is a record in the comparison of keys.
type keyed struct {
	offset kafka.Offset
	key    uint64 // a hash
	// live is false for what compaction may remove although no later record has its key.
	live bool
}

// recordsOf returns a replica's records with keys in [from, to), ascending.
func (c *comparison) recordsOf(id kafka.BrokerID, from, to kafka.Offset) (all []keyed, err error) {
	aborted, known, err := c.abortedOf(id, from, to)
	aborts := record.NewAbortFilter(aborted)
	filter := record.Filter{Codecs: c.p.node.codecs}
	for next := from; err == nil && next < to; {
		var batches []byte
		batches, next, err = c.batchesOf(id, next, to)
		for err == nil && len(batches) > 0 {
			var b record.Batch
			if b, batches, err = record.Next(batches); err != nil || b.Control() {
				continue
			}
			committed := !b.Transactional() || known && b.BaseOffset() < c.stable && !aborts.Aborts(b)
			err = filter.Each(b, func(e *record.Entry) bool {
				if e.Key != nil && e.Offset >= from {
					all = append(all, keyed{e.Offset, maphash.Bytes(keySeed, e.Key), committed && !e.Null})
				}
				return true
			})
		}
	}
	return all, err
}

var keySeed = maphash.MakeSeed()

// has reports whether a replica has a batch with records that contains an offset.
func (c *comparison) has(id kafka.BrokerID, offset kafka.Offset) bool {
	b := c.batchAt(id, offset)
	return b != nil && b.Count() > 0
}

// batchAt returns a replica's batch that contains an offset; nil if there is none. It is also nil
// if the answer cannot be read, so that no difference is confirmed with it.
func (c *comparison) batchAt(id kafka.BrokerID, offset kafka.Offset) record.Batch {
	batches, _, _ := c.batchesOf(id, offset, c.p.disk.LogEnd())
	b, _, err := record.Next(batches)
	if err != nil || b == nil || b.BaseOffset() > offset {
		return nil
	}
	return b
}

// lackingMax limits the keys that a comparison remembers. Further ones are not checked.
const lackingMax = 1 << 18

// lacking is a record that only one of two replicas has.
type lacking struct {
	offset     kafka.Offset
	has, lacks kafka.BrokerID
}

// compareKeys compares the last value of each key with a follower's, from the first range that one
// of the two has compacted. Suppose that only the leader has the record at offset 10. That is right
// if a later record has the same key. Otherwise the follower has lost the key, or the leader has
// missed its deletion.
func (c *comparison) compareKeys(r *Comparison, from kafka.Offset) error {
	keys, deletes := map[uint64]lacking{}, c.log.DeletesRemovedBelow()
	// Read up to the current high watermark, below which the replicas have compacted meanwhile.
	for from < c.committed || len(keys) > 0 && from < c.highWatermark() {
		own, err := c.own(from, max(c.committed, c.highWatermark()), compareBatches)
		if err == nil {
			err = c.compareKeysIn(r.Broker, &own, keys)
		}
		if err != nil {
			return err
		}
		if from = own.to; own.from >= c.committed && len(own.batches) < compareBatches {
			break
		}
	}
	if len(keys) > 0 && c.log.DeletesRemovedBelow() != deletes {
		return errors.New("compaction removed tombstones during the comparison")
	}
	left := slices.SortedFunc(maps.Values(keys), func(a, b lacking) int { return cmp.Compare(a.offset, b.offset) })
	for _, k := range left[:min(len(left), 16)] {
		// The replica that has the record may have removed it since, together with its tombstone.
		records, err := c.recordsOf(k.has, k.offset, max(k.offset+1, nextAfter(c.batchAt(k.has, k.offset), k.offset)))
		if err == nil && len(records) > 0 && records[0].offset == k.offset && c.p.disk.LogStart() <= k.offset {
			c.differs(r, fmt.Sprintf("the record at offset %d is the last of its key on broker %d, but broker %d lacks it. %s", k.offset, k.has, k.lacks, replicateAgain))
			return nil
		}
	}
	return nil
}

// compareKeysIn updates keys with the records of a range.
func (c *comparison) compareKeysIn(id kafka.BrokerID, own *rangeCopy, keys map[uint64]lacking) error {
	differs := false
	to := min(own.to, c.committed) // the follower may not have more
	if own.from < to {
		head := *own
		head.to = to
		head.batches = slices.DeleteFunc(slices.Clone(own.batches), func(f log.Fingerprint) bool { return f.Base >= to })
		theirs, err := c.ask(id, &head, askDigest)
		if err != nil {
			return err
		}
		own.from, differs = max(head.from, min(theirs.from, to)), theirs.sum != head.digest()
	}
	if !differs && len(keys) == 0 {
		return nil
	}
	mine, err := c.recordsOf(own.broker, own.from, own.to)
	var theirs []keyed
	if err == nil && differs {
		theirs, err = c.recordsOf(id, own.from, to)
	}
	for err == nil && len(mine)+len(theirs) > 0 {
		var k keyed
		only := lacking{has: own.broker, lacks: id}
		switch {
		case len(theirs) == 0 || len(mine) > 0 && mine[0].offset < theirs[0].offset:
			k, mine = mine[0], mine[1:]
			k.live = k.live && differs && k.offset < to
		case len(mine) == 0 || theirs[0].offset < mine[0].offset:
			k, theirs, only = theirs[0], theirs[1:], lacking{has: id, lacks: own.broker}
		default:
			k, mine, theirs = keyed{key: mine[0].key}, mine[1:], theirs[1:]
		}
		if delete(keys, k.key); k.live && len(keys) < lackingMax {
			only.offset = k.offset
			keys[k.key] = only
		}
	}
	return err
}

func (c *comparison) highWatermark() kafka.Offset {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	return c.p.mu.progress.highWatermark
}
