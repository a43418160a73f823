package log

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// duplicateWindow is the number of batches per producer that are kept to recognize duplicates.
const duplicateWindow = 5

// producedBatch is the state kept for a batch.
type producedBatch struct {
	lastSequence int32
	offsetDelta  int32 // offset of the batch's last record, relative to its first
	lastOffset   kafka.Offset
	timestamp    int64 // the batch's largest timestamp
}

func (b *producedBatch) firstSequence() int32 {
	return record.SubSequence(b.lastSequence, b.offsetDelta)
}

func (b *producedBatch) firstOffset() kafka.Offset {
	return b.lastOffset - kafka.Offset(b.offsetDelta)
}

// producer is the state of a producer ID in the partition, like Kafka's ProducerStateEntry.
//
// It makes retries idempotent. A producer numbers its records, and has at most five batches in
// flight. Suppose that the batch with sequence numbers 10 to 14 was stored at offset 700, and the
// response was lost. The retry matches one of the five remembered batches, so the leader appends
// nothing and answers with offset 700 again. A batch that begins at 20 is rejected, because 15 to
// 19 must come first.
type producer struct {
	epoch            kafka.ProducerEpoch
	coordinatorEpoch int32
	count            int8 // number of batches kept
	batches          [duplicateWindow]producedBatch
	lastTimestamp    int64        // timestamp of the producer's last batch or marker, in milliseconds
	lastAppend       int64        // wall-clock time of the last append or retry in milliseconds; expiry counts from it
	txnFirst         kafka.Offset // start of its open transaction; NoOffset if there is none
}

func newProducer() producer {
	return producer{epoch: record.NoProducerEpoch, coordinatorEpoch: -1, lastTimestamp: record.NoTimestamp, txnFirst: kafka.NoOffset}
}

func (p *producer) lastSequence() int32 {
	if p.count == 0 {
		return record.NoSequence
	}
	return p.batches[p.count-1].lastSequence
}

// setEpoch drops the batches of an earlier epoch.
func (p *producer) setEpoch(e kafka.ProducerEpoch) {
	if p.epoch != e {
		p.epoch, p.count = e, 0
	}
}

func (p *producer) add(b producedBatch) {
	if p.count == duplicateWindow {
		copy(p.batches[:], p.batches[1:])
		p.count--
	}
	p.batches[p.count] = b
	p.count++
	p.lastTimestamp = b.timestamp
}

// duplicate returns the kept batch with the same sequence numbers as b.
func (p *producer) duplicate(b record.Batch) *producedBatch {
	if b.ProducerEpoch() != p.epoch {
		return nil
	}
	first, last := b.BaseSequence(), b.LastSequence()
	for i := range p.batches[:p.count] {
		if d := &p.batches[i]; d.lastSequence == last && d.firstSequence() == first {
			return d
		}
	}
	return nil
}

// transaction is an open transaction, or one whose marker is at or above the high watermark.
type transaction struct {
	id    kafka.ProducerID
	first kafka.Offset
	last  kafka.Offset // offset of the marker; NoOffset while the transaction is open
}

// producers is the producer state of a partition up to offset end, like Kafka's
// ProducerStateManager. Guarded by Log.mu.
type producers struct {
	byID         map[kafka.ProducerID]*producer
	ongoing      []transaction // the open transactions, sorted by first offset
	unreplicated []transaction // ended transactions whose marker is not below the high watermark, sorted by first offset
	end          kafka.Offset
	epochRange   uint8         // the number of the current range of leader epochs; see kafka.EpochRangeSize
	epochs       *epochHistory // if set, a scan of the segments adds the leader epochs
	withMarker   int           // the producers in byID that have a transaction marker
	holes        int           // removals from byID since the map was made
	unsaved      unsaved
}

func insertTransaction(list []transaction, t transaction) []transaction {
	i := sort.Search(len(list), func(i int) bool { return list[i].first > t.first })
	return slices.Insert(list, i, t)
}

// get returns a copy of a producer's state, or a new one.
func (s *producers) get(id kafka.ProducerID) producer {
	if p := s.byID[id]; p != nil {
		return *p
	}
	return newProducer()
}

// put stores a producer's state.
func (s *producers) put(id kafka.ProducerID, p *producer) {
	if s.byID == nil {
		s.byID = map[kafka.ProducerID]*producer{}
	}
	if p.hasMarker() {
		s.withMarker++
	}
	if have := s.byID[id]; have != nil {
		if have.hasMarker() {
			s.withMarker--
		}
		*have = *p
		return
	}
	s.unsaved.added++
	q := *p
	s.byID[id] = &q
}

// enter drops the state of all producers if a leader epoch begins a new range (see
// kafka.EpochRangeSize). That happens when a topic that was copied from another cluster becomes
// writable: the producer IDs in the log so far are the source cluster's, and this cluster may have
// given the same IDs to other producers. A producer with an open transaction is kept, so that the
// transaction can end.
func (s *producers) enter(epoch kafka.LeaderEpoch) {
	if epochRange := epoch.Range(); epochRange > s.epochRange {
		s.epochRange = epochRange
		s.expire(everyProducer)
	}
}

// begin records that a transaction has begun.
func (s *producers) begin(id kafka.ProducerID, first kafka.Offset) {
	s.ongoing = insertTransaction(s.ongoing, transaction{id: id, first: first, last: kafka.NoOffset})
}

// complete ends a producer's open transaction with a marker at an offset. It returns the last
// stable offset after the marker, assuming that everything is replicated.
func (s *producers) complete(id kafka.ProducerID, first, marker kafka.Offset) (lastStable kafka.Offset) {
	lastStable = marker + 1
	for _, t := range s.ongoing {
		if t.id != id {
			lastStable = t.first
			break
		}
	}
	i := slices.IndexFunc(s.ongoing, func(t transaction) bool { return t.first == first })
	if i < 0 {
		invariant.Report("the marker at offset %d ends an unlisted transaction of producer %d", marker, id)
		return lastStable
	}
	t := s.ongoing[i]
	t.last = marker
	s.ongoing = slices.Delete(s.ongoing, i, i+1)
	s.unreplicated = insertTransaction(s.unreplicated, t)
	return lastStable
}

// replicatedTo drops the completed transactions whose markers are below offset.
func (s *producers) replicatedTo(offset kafka.Offset) {
	s.unreplicated = slices.DeleteFunc(s.unreplicated, func(t transaction) bool { return t.last < offset })
}

// firstUnstable returns the first offset of a transaction that is open or not replicated; NoOffset
// if there is none.
func (s *producers) firstUnstable() kafka.Offset {
	first := kafka.NoOffset
	if len(s.ongoing) > 0 {
		first = s.ongoing[0].first
	}
	if len(s.unreplicated) > 0 && (first == kafka.NoOffset || s.unreplicated[0].first < first) {
		first = s.unreplicated[0].first
	}
	return first
}

// apply applies a batch that is in the log, for followers, replay and rebuilding. It accepts every
// batch that the leader accepted, including batches of an older epoch.
func (s *producers) apply(b record.Batch, m *marker, nowMillis int64) (aborted *AbortedTransaction) {
	defer func() { s.end = b.NextOffset() }()
	s.enter(b.LeaderEpoch())
	id := b.ProducerID()
	if !b.HasProducerID() || b.Control() && m == nil && b.Count() > 0 {
		return nil
	}
	p := s.get(id)
	p.lastAppend = nowMillis
	s.unsaved.appended(nowMillis)
	if b.Control() && m == nil { // compaction removed the marker's record, but its epoch still fences the producer
		p.setEpoch(b.ProducerEpoch())
	} else {
		aborted = s.step(&p, b, m)
	}
	s.put(id, &p)
	return aborted
}

// step updates p, and the transactions, with a batch.
func (s *producers) step(p *producer, b record.Batch, m *marker) (aborted *AbortedTransaction) {
	p.setEpoch(b.ProducerEpoch())
	if m != nil {
		if first := p.txnFirst; first != kafka.NoOffset {
			stable := s.complete(b.ProducerID(), first, b.BaseOffset())
			if m.Type == record.ControlAbort {
				aborted = &AbortedTransaction{ProducerID: b.ProducerID(), FirstOffset: first, LastOffset: b.BaseOffset(), LastStable: stable}
			}
		}
		p.txnFirst, p.coordinatorEpoch, p.lastTimestamp = kafka.NoOffset, m.CoordinatorEpoch, m.millis
		return aborted
	}
	p.add(producedBatch{lastSequence: b.LastSequence(), offsetDelta: b.LastOffsetDelta(), lastOffset: b.LastOffset(), timestamp: b.MaxTimestamp()})
	if b.Transactional() && p.txnFirst == kafka.NoOffset {
		p.txnFirst = b.BaseOffset()
		s.begin(b.ProducerID(), b.BaseOffset())
	}
	return nil
}

// marker is the end of a transaction in a control batch.
type marker struct {
	record.EndTransaction
	millis int64
}

// readMarker decodes a control batch. It returns nil for other batches, and for a control batch
// that ends no transaction.
func (l *Log) readMarker(b record.Batch) (*marker, error) {
	if !b.Control() || !b.HasProducerID() {
		return nil, nil
	}
	m, millis, ok, err := l.codecs.ReadEndTransaction(b)
	if err != nil || !ok {
		return nil, err
	}
	return &marker{m, millis}, nil
}

// ProducerState is the state of a producer in a partition.
type ProducerState struct {
	kafka.Producer
	LastSequence     int32        // -1 if unknown
	LastTimestamp    int64        // milliseconds; -1 if unknown
	CoordinatorEpoch int32        // coordinator epoch of the producer's last marker; -1 if there is none
	TransactionStart kafka.Offset // start of its open transaction; NoOffset if there is none
}

// ProducerStates returns the state of all producers, by ID.
func (l *Log) ProducerStates() []ProducerState {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make([]ProducerState, 0, len(l.mu.producers.byID))
	for id, p := range l.mu.producers.byID {
		all = append(all, ProducerState{
			Producer: kafka.Producer{ID: id, Epoch: p.epoch}, LastSequence: p.lastSequence(), LastTimestamp: p.lastTimestamp,
			CoordinatorEpoch: p.coordinatorEpoch, TransactionStart: p.txnFirst,
		})
	}
	slices.SortFunc(all, func(a, b ProducerState) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// check returns why a leader must reject a batch from a producer in state p, which already includes
// the earlier batches of the same append. The rules and errors are those of Kafka's
// ProducerAppendInfo.
func (p *producer) check(l *Log, b record.Batch, m *marker, origin record.Origin) error {
	if b.Control() && m == nil {
		return nil // a control batch that does not end a transaction
	}
	if b.ProducerEpoch() < p.epoch {
		return kafka.ErrInvalidProducerEpoch.With("producer %d with epoch %d is fenced in %s: a newer instance with epoch %d has taken over",
			b.ProducerID(), b.ProducerEpoch(), l.o.Name, p.epoch)
	}
	if m != nil {
		if p.coordinatorEpoch > m.CoordinatorEpoch {
			return kafka.ErrTransactionCoordinatorFenced.With("marker for producer %d in %s has coordinator epoch %d, but the current one is %d",
				b.ProducerID(), l.o.Name, m.CoordinatorEpoch, p.coordinatorEpoch)
		}
		return p.checkMarker(l, b, origin)
	}
	if origin.IsClient() {
		if !p.isAhead(b, origin) {
			if err := p.checkSequence(l, b); err != nil && !p.resumes(l, b) {
				return err
			}
		}
		if err := l.checkBegins(p, b, origin); err != nil {
			return err
		}
	}
	if p.txnFirst != kafka.NoOffset && !b.Transactional() {
		return kafka.ErrInvalidTxnState.With("producer %d has an open transaction in %s, but the batch is not transactional", b.ProducerID(), l.o.Name)
	}
	return nil
}

func (p *producer) checkSequence(l *Log, b record.Batch) error {
	first := b.BaseSequence()
	if p.epoch == record.NoProducerEpoch { // a producer without state (expired, deleted or new) may begin anywhere
		return nil
	}
	if b.ProducerEpoch() != p.epoch { // a new producer epoch must begin with sequence 0
		if first != 0 {
			return kafka.ErrOutOfOrderSequenceNumber.With("producer %d starts epoch %d in %s with sequence number %d, want 0 (last epoch: %d)",
				b.ProducerID(), b.ProducerEpoch(), l.o.Name, first, p.epoch)
		}
		return nil
	}
	last := p.lastSequence()
	if first == last+1 && last != math.MaxInt32 || first == 0 && last == math.MaxInt32 {
		return nil
	}
	return kafka.ErrOutOfOrderSequenceNumber.With("producer %d sent sequence number %d to %s, but the last one is %d", b.ProducerID(), first, l.o.Name, last)
}

// resumes reports whether b may skip sequence numbers, because it is the producer's first new batch
// since the cluster was restored.
//
// Suppose that the lost cluster has acknowledged the sequence numbers up to 19, and the bucket had
// them up to 9. The producer cannot send 10 to 19 again, and librdkafka stops for good if 20 is
// rejected. Once 20 is in the log, the producer's last batch is from this cluster, and no further
// gap is allowed. Retries of the batches up to 9 are recognized as always.
func (p *producer) resumes(l *Log, b record.Batch) bool {
	if l.o.LostBetween == nil || p.count == 0 || b.Transactional() {
		return false
	}
	skipped := (b.BaseSequence() - p.lastSequence() - 1) & math.MaxInt32 // sequence numbers wrap around
	if b.ProducerEpoch() == p.epoch && skipped > math.MaxInt32/2 {
		return false // an old batch
	}
	last := p.batches[p.count-1].lastOffset
	l.mu.Lock()
	stored := last < l.mu.end // otherwise it is part of the same append
	epoch := l.mu.epochs.at(last)
	l.mu.Unlock()
	return stored && l.o.LostBetween(b.ProducerID(), epoch, b.LeaderEpoch())
}

// staged is a producer's state after the append.
type staged struct {
	id kafka.ProducerID
	p  producer
}

// stage checks a leader's batches against the producers' states, and leaves the new states in
// l.w.staged. If a batch repeats one of its producer's last five, stage returns the original.
func (l *Log) stage(batches []record.Batch, markers []*marker, origin record.Origin) (duplicate *producedBatch, err error) {
	l.w.staged = l.w.staged[:0]
	for i, b := range batches {
		if !b.HasProducerID() {
			continue
		}
		id := b.ProducerID()
		at := slices.IndexFunc(l.w.staged, func(s staged) bool { return s.id == id })
		if at < 0 {
			l.mu.Lock()
			p := l.mu.producers.get(id)
			l.mu.Unlock()
			l.w.staged = append(l.w.staged, staged{id, p})
			at = len(l.w.staged) - 1
		}
		p := &l.w.staged[at].p
		if origin.IsClient() {
			if d := p.duplicate(b); d != nil {
				l.NoteRetry(id)
				copied := *d
				return &copied, nil
			}
		}
		if p.repeats(b, markers[i], origin) { // a duplicate marker; it is committed once the log's current end is committed
			return &producedBatch{lastOffset: l.LogEnd() - 1, timestamp: record.NoTimestamp}, nil
		}
		if err := p.check(l, b, markers[i], origin); err != nil {
			return nil, err
		}
		// Update the state that the checks of the next batch need. The transactions are updated
		// when the append is written.
		p.setEpoch(b.ProducerEpoch())
		switch m := markers[i]; {
		case m != nil:
			p.txnFirst, p.coordinatorEpoch = kafka.NoOffset, m.CoordinatorEpoch
		case !b.Control():
			p.add(producedBatch{lastSequence: b.LastSequence(), offsetDelta: b.LastOffsetDelta(), lastOffset: b.LastOffset()})
			if b.Transactional() && p.txnFirst == kafka.NoOffset {
				p.txnFirst = b.BaseOffset()
			}
		}
	}
	return nil, nil
}

// Skips reports whether a client's batch begins after the sequence number that the log expects of
// its producer, which is 0 for an unknown producer or a new producer epoch. If so, last is the
// leader epoch of the producer's last batch, or NoLeaderEpoch if the log remembers none.
func (l *Log) Skips(b record.Batch) (skips bool, last kafka.LeaderEpoch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.mu.producers.byID[b.ProducerID()]
	switch {
	case p == nil:
		skips = b.BaseSequence() > 0
	case b.ProducerEpoch() < p.epoch: // it is fenced
	case b.ProducerEpoch() > p.epoch, p.count == 0:
		skips = b.BaseSequence() > 0
	default:
		skips = SequenceBefore(record.AddSequence(p.lastSequence(), 1), b.BaseSequence())
	}
	if !skips || p == nil || p.count == 0 {
		return skips, kafka.NoLeaderEpoch
	}
	return true, l.mu.epochs.at(p.batches[p.count-1].lastOffset)
}

// SequenceBefore reports whether sequence number a comes before b. Sequence numbers wrap around.
func SequenceBefore(a, b int32) bool {
	distance := (b - a) & math.MaxInt32
	return distance > 0 && distance <= math.MaxInt32/2
}
