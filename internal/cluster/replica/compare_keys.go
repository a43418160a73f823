package replica

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

// In a range that a replica has compacted, the last record of each key is compared. Suppose that
// only the leader has the record at offset 10. That is right if a later record has the same key.
// Otherwise the follower has lost the key, or the leader has missed its deletion.
//
// Both logs are read once, side by side. Compaction keeps the bounds of a batch, so two batches
// with the same base offset are all that has to be in memory together, and only one is decompressed
// at a time. Batches that both replicas have are decompressed only while a key awaits its later
// record.

const (
	// lackingMax limits the keys that a comparison remembers. Further ones are not checked.
	lackingMax = 1 << 18
	// keysReadBytes is the size of one read from a replica, unless a single batch is larger.
	keysReadBytes = 512 << 10
)

var keySeed = maphash.MakeSeed()

// keyed is a record in the comparison of keys.
type keyed struct {
	key   uint64 // a hash
	value uint64 // a hash; 0 for a tombstone
	delta int32  // of the offset, within the batch
	// live is false for what compaction may remove although no later record has its key.
	live bool
}

// lacking is a record that only one of two replicas has.
type lacking struct {
	offset kafka.Offset
	has    kafka.BrokerID
}

// keyComparison compares the keys of the leader and one follower.
type keyComparison struct {
	*comparison
	leader, follower kafka.BrokerID
	lacking          map[uint64]lacking // by key, until a later record has it
	changed          kafka.Offset       // the first offset at which the replicas have different records, or NoOffset
	filter           record.Filter
	listed           []keyed // the records of the smaller batch in merge
}

// compareKeys compares the last value of each key with a follower's, from the first range that one
// of the two has compacted.
func (c *comparison) compareKeys(r *Comparison, from kafka.Offset) error {
	k := keyComparison{comparison: c, leader: c.p.node.broker, follower: r.Broker, lacking: map[uint64]lacking{}, changed: kafka.NoOffset}
	k.filter.Codecs = c.p.node.codecs
	deletes := c.log.DeletesRemovedBelow()
	for from < c.committed {
		own, err := c.own(from, c.committed, compareBatches)
		if err == nil {
			err = k.compareRange(&own)
		}
		if err != nil {
			return err
		}
		if k.changed != kafka.NoOffset {
			c.differs(r, fmt.Sprintf("brokers %d and %d have different records at offset %d. %s", k.leader, k.follower, k.changed, replicateAgain))
			return nil
		}
		from = own.to
	}
	// The replicas may have compacted up to the current high watermark meanwhile.
	if err := k.supersede(max(from, c.p.disk.LogStart()), c.p.HighWatermark()); err != nil {
		return err
	}
	if len(k.lacking) > 0 && c.log.DeletesRemovedBelow() != deletes {
		return errors.New("compaction removed tombstones during the comparison")
	}
	return k.report(r)
}

// report sets r.Difference if a key is left that only one replica has.
func (k *keyComparison) report(r *Comparison) error {
	left := slices.SortedFunc(maps.Values(k.lacking), func(a, b lacking) int { return cmp.Compare(a.offset, b.offset) })
	for _, l := range left[:min(len(left), 16)] {
		// The replica that has the record may have removed it since, together with its tombstone.
		b, found := k.batchAt(l.has, l.offset), false
		if b == nil {
			continue
		}
		err := k.filter.Each(b, func(e *record.Entry) bool {
			found = e.Offset == l.offset
			return e.Offset < l.offset
		})
		if err != nil {
			return err
		}
		if found && k.p.disk.LogStart() <= l.offset && !k.excusedByErasure(l.offset) {
			lacks := k.leader
			if l.has == k.leader {
				lacks = k.follower
			}
			k.differs(r, fmt.Sprintf("the record at offset %d is the last of its key on broker %d, but broker %d lacks it. %s", l.offset, l.has, lacks, replicateAgain))
			return nil
		}
	}
	return nil
}

// excusedByErasure reports whether an erasure can explain a record that only one replica has. It
// may be listed by now. Or the other replica has compacted it away because of a later record, which
// both have erased since, and whose tombstone is not committed yet.
func (k *keyComparison) excusedByErasure(offset kafka.Offset) bool {
	img := k.p.node.metadata.Image()
	list := img.Erased(k.p.id)
	return list.Overlaps(offset, offset+1) || list.Overlaps(offset, k.committed) && img.Erasing(k.p.id)
}

// compareRange updates k.lacking with the records of a range.
func (k *keyComparison) compareRange(own *rangeCopy) error {
	theirs, err := k.ask(k.follower, own, askDigest)
	if err != nil {
		return err
	}
	from := max(own.from, theirs.from)
	if theirs.sum == own.digest() {
		return k.supersede(from, own.to)
	}
	mine, others := k.read(k.leader, from, own.to), k.read(k.follower, from, own.to)
	for {
		a, b := mine.peek(), others.peek()
		if err := cmp.Or(mine.err, others.err); err != nil || a == nil && b == nil {
			return err
		}
		switch {
		case bytes.Equal(a, b):
			others.take()
			err = k.supersedeBy(mine.take())
		case b == nil || a != nil && a.BaseOffset() < b.BaseOffset():
			err = k.noteBatch(mine)
		case a == nil || b.BaseOffset() < a.BaseOffset():
			err = k.noteBatch(others)
		default:
			err = k.merge(mine, others)
		}
		if err != nil {
			return err
		}
	}
}

// merge takes the next batch of both streams, which have the same base offset.
func (k *keyComparison) merge(small, large *batchStream) error {
	if small.peek().Count() > large.peek().Count() {
		small, large = large, small
	}
	base := small.peek().BaseOffset()
	k.listed = k.listed[:0]
	if err := k.eachKeyed(small, func(r keyed) { k.listed = append(k.listed, r) }); err != nil {
		return err
	}
	rest := k.listed
	err := k.eachKeyed(large, func(r keyed) {
		for ; len(rest) > 0 && rest[0].delta < r.delta; rest = rest[1:] {
			k.note(small.broker, base, rest[0])
		}
		if len(rest) == 0 || rest[0].delta > r.delta {
			k.note(large.broker, base, r)
			return
		}
		if k.changed == kafka.NoOffset && (r.key != rest[0].key || r.value != rest[0].value) {
			k.changed = base + kafka.Offset(r.delta)
		}
		delete(k.lacking, r.key)
		rest = rest[1:]
	})
	for _, r := range rest {
		k.note(small.broker, base, r)
	}
	return err
}

// noteBatch takes the next batch of a stream, which the other replica lacks.
func (k *keyComparison) noteBatch(s *batchStream) error {
	base := s.peek().BaseOffset()
	return k.eachKeyed(s, func(r keyed) { k.note(s.broker, base, r) })
}

// note handles a record that only one broker has, in the batch at base.
func (k *keyComparison) note(has kafka.BrokerID, base kafka.Offset, r keyed) {
	if delete(k.lacking, r.key); r.live && len(k.lacking) < lackingMax {
		k.lacking[r.key] = lacking{base + kafka.Offset(r.delta), has}
	}
}

// eachKeyed takes the next batch of a stream, and visits its records with keys.
func (k *keyComparison) eachKeyed(s *batchStream, visit func(keyed)) error {
	b := s.take()
	committed, err := s.isCommitted(b)
	if err != nil {
		return err
	}
	list := k.p.Erased()
	return k.filter.Each(b, func(e *record.Entry) bool {
		if e.Key == nil || e.Offset < s.from {
			return true
		}
		r := keyed{key: maphash.Bytes(keySeed, e.Key), delta: int32(e.Offset - b.BaseOffset())}
		if !e.Null {
			r.value, r.live = maphash.Bytes(keySeed, e.Value), committed && !list.Has(b.LeaderEpoch(), e.Offset)
		}
		visit(r)
		return true
	})
}

// supersede forgets the keys that the leader has in [from, to), where the follower lacks nothing.
func (k *keyComparison) supersede(from, to kafka.Offset) error {
	s := k.read(k.leader, from, to)
	for len(k.lacking) > 0 && s.peek() != nil {
		if err := k.supersedeBy(s.take()); err != nil {
			return err
		}
	}
	return s.err
}

func (k *keyComparison) supersedeBy(b record.Batch) error {
	if len(k.lacking) == 0 {
		return nil
	}
	return k.filter.Each(b, func(e *record.Entry) bool {
		if e.Key != nil {
			delete(k.lacking, maphash.Bytes(keySeed, e.Key))
		}
		return len(k.lacking) > 0
	})
}

// batchStream reads a replica's batches in [from, to), without control batches.
type batchStream struct {
	c        *comparison
	broker   kafka.BrokerID
	from, to kafka.Offset
	err      error

	head record.Batch // the next batch, once peek has found it
	rest []byte       // the batches that were read after head
	next kafka.Offset // the offset after rest

	aborts      record.AbortFilter[log.AbortedTransaction]
	abortsBelow kafka.Offset // the end of the range that aborts covers
}

func (c *comparison) read(id kafka.BrokerID, from, to kafka.Offset) *batchStream {
	return &batchStream{c: c, broker: id, from: from, to: to, next: from}
}

// peek returns the next batch; nil at the end, or if s.err is set.
func (s *batchStream) peek() record.Batch {
	for s.head == nil && s.err == nil && (len(s.rest) > 0 || s.next < s.to) {
		if len(s.rest) == 0 {
			s.rest, s.next, s.err = s.c.batchesOf(s.broker, s.next, s.to, keysReadBytes)
			continue
		}
		var b record.Batch
		if b, s.rest, s.err = record.Next(s.rest); s.err == nil && !b.Control() {
			s.head = b
		}
	}
	return s.head
}

// take returns the batch that peek has returned, and moves past it.
func (s *batchStream) take() record.Batch {
	b := s.head
	s.head = nil
	return b
}

// isCommitted reports whether the batch that was taken last is known to be neither aborted nor part
// of an open transaction.
func (s *batchStream) isCommitted(b record.Batch) (bool, error) {
	if !b.Transactional() || b.BaseOffset() >= s.c.stable {
		return !b.Transactional(), nil
	}
	if b.BaseOffset() >= s.abortsBelow {
		aborted, err := s.c.abortedOf(s.broker, b.BaseOffset(), s.next)
		if err != nil {
			return false, err
		}
		s.aborts.Reset(aborted)
		s.abortsBelow = s.next
	}
	return !s.aborts.Aborts(b), nil
}
