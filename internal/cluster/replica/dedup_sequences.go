package replica

import (
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/dedup"
	"chronik/internal/storage/log"
)

// A dropped record uses a sequence number that the log never sees, so the leader judges these
// numbers itself. internal/cluster/dedup/decision-dropped-records.md has the rules in a table.

// checkTurn returns an error unless the batch is its producer's next one, or repeats one that was
// acknowledged. It then returns the outcome of the first attempt.
func (u *uniqueAppend) checkTurn(r *AppendRequest) (_ dedup.Outcome, repeated bool, _ error) {
	b := u.batch
	if !b.HasProducerID() {
		return dedup.Outcome{}, false, nil
	}
	s, ahead := u.log.Sequences(b, u.epoch), u.d.producers.Get(b.ProducerID())
	if s.Fenced || ahead != nil && b.ProducerEpoch() < ahead.Epoch {
		return dedup.Outcome{}, false, kafka.ErrInvalidProducerEpoch.With(
			"producer %d with epoch %d is fenced in %s-%d: a newer instance has taken over",
			b.ProducerID(), b.ProducerEpoch(), u.p.topic, u.p.id.Partition)
	}
	next, begun := s.Next, s.Retained > 0
	if ahead != nil && ahead.Epoch == b.ProducerEpoch() {
		if o, found := ahead.Answer(b, u.p.node.clock.Now()); found {
			return o, true, nil
		}
		next, begun = ahead.Next, true
	}
	switch first := b.BaseSequence(); {
	case first == next:
		return dedup.Outcome{}, false, nil
	case begun && !log.SequenceBefore(next, first):
		return u.recognize(r, &s, next)
	case s.Anywhere && ahead == nil: // as in every topic
		return dedup.Outcome{}, false, u.p.checkOrder(b, r.Order)
	}
	return dedup.Outcome{}, false, u.checkGap(&s, ahead != nil, next, r.Order)
}

func (u *uniqueAppend) errSequence(next int32) error {
	return kafka.ErrOutOfOrderSequenceNumber.With("producer %d sent sequence number %d to %s-%d, but the next one is %d",
		u.batch.ProducerID(), u.batch.BaseSequence(), u.p.topic, u.p.id.Partition, next)
}

// checkGap returns an error unless the sequence numbers that the batch skips may have been dropped.
//
// A leader that has seen the producer's earlier batches knows the next number. Any other leader
// must believe the producer, but only about its oldest batch, which takes one retry to find out.
// It does not believe a transaction that may have lost records, which must not commit.
func (u *uniqueAppend) checkGap(s *log.Sequences, remembered bool, next int32, order Order) error {
	since := u.d.leadsSince
	seen := since == 0 || s.LastLed >= since
	certain := remembered || seen && !u.d.producers.Incomplete
	switch {
	case order == OrderBehind, order == OrderUnknown && !certain:
		return u.p.errEarly(u.batch)
	case certain, u.batch.Transactional() && !seen && u.mayHaveLost(s.LastLed):
		return u.errSequence(next)
	}
	return nil
}

// mayHaveLost reports whether an election or a restore may have lost records of the batch's
// producer after a leader epoch, or at any time for NoLeaderEpoch. With sync=interval, a power loss
// of all replicas loses records without the controller knowing.
func (u *uniqueAppend) mayHaveLost(after kafka.LeaderEpoch) bool {
	img, id := u.p.node.metadata.Image(), u.batch.ProducerID()
	meta := img.Partition(u.p.id)
	if meta == nil || meta.LastLoss() > max(after, 0) || u.config.Sync == config.SyncInterval {
		return true
	}
	if after == kafka.NoLeaderEpoch {
		return img.Inherited(id)
	}
	return img.LostBetween(id, after, u.epoch)
}

// keptPart is what the log has of a batch that its producer sends again.
type keptPart struct {
	from, to int32 // the indexes from its first stored record to its last one; equal if it has none
	dedup.Outcome
	exact bool // the log has no other record with one of the batch's sequence numbers
}

func (u *uniqueAppend) findKept(s *log.Sequences) keptPart {
	b := u.batch
	k := keptPart{Outcome: dedup.Outcome{Base: kafka.NoOffset, End: u.p.disk.LogEnd(), AppendTime: record.NoTimestamp}}
	k.exact = s.Retained < len(s.Recent) || log.SequenceBefore(s.Recent[0].LastSequence, b.BaseSequence())
	for i, stored := range s.Recent[:s.Retained] {
		first := record.SubSequence(stored.FirstSequence, b.BaseSequence())
		last := record.SubSequence(stored.LastSequence, b.BaseSequence())
		switch {
		case first <= last && last < b.Count() && k.to == 0 && stored.BaseOffset >= kafka.Offset(first):
			k.from, k.to = first, last+1
			k.Base, k.AppendTime = stored.BaseOffset-kafka.Offset(first), stored.MaxTimestamp
			k.exact = k.exact || i == 0 // with five batches in flight, the log remembers none before this one
		case first < b.Count(), first > last: // they overlap
			k.exact = false
		}
	}
	if k.to-k.from == b.Count() {
		k.End = k.Base + kafka.Offset(k.to)
	}
	return k
}

// recognize returns the outcome of a batch with old sequence numbers, which the log may have whole,
// shortened, or not at all. Some clients give a used sequence number to new records after an error,
// so the records that the log lacks count as dropped only if the window has them.
func (u *uniqueAppend) recognize(r *AppendRequest, s *log.Sequences, next int32) (_ dedup.Outcome, repeated bool, _ error) {
	b, k := u.batch, u.findKept(s)
	var doubted dedup.Dropped
	k.Dropped, doubted = u.window.Recognize(b, u.ids, k.from, k.to, k.Base, u.removed())
	switch {
	case doubted.Count == 0:
		return k.Outcome, true, nil
	case !k.exact, b.Transactional(), k.to > 0 && !u.logHas(&k):
		return dedup.Outcome{}, false, u.errSequence(next)
	}
	// The window has moved on, or is off. An error would be fatal for librdkafka, so store the
	// records, without their sequence numbers.
	rest, err := u.p.node.codecs.Shorten(b, 0, func(i int32) bool { return !doubted.Has(i) })
	if err != nil {
		return dedup.Outcome{}, false, err
	}
	rest.ClearProducer()
	res, err := u.p.writeAs(record.FromClient, r, rest, u.epoch)
	if k.End = res.EndOffset(); k.to == 0 {
		k.Base, k.AppendTime = res.BaseOffset, res.LogAppendTime
	}
	return k.Outcome, true, err
}

// logHas reports whether the stored part of a batch has the same records as the batch.
func (u *uniqueAppend) logHas(k *keptPart) bool {
	stored, _, err := u.log.ReadCopy(nil, k.Base+kafka.Offset(k.from), 1, k.End, true)
	return err == nil && len(stored) > 0 && dedup.IsPartOf(u.p.node.codecs, stored, u.batch, k.Base)
}
