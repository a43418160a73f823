package log

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// A transaction index (format-index.md) lists the transactions whose abort markers
// are in the segment. The file exists only if there are such transactions, and can be rebuilt from
// the log.
const (
	abortedHeaderSize = 24
	abortedEntrySize  = 32
)

var abortedFormat = vfs.Format{Magic: "chronTXN", Version: 1, HeaderSize: abortedHeaderSize, Order: binary.BigEndian}

func encodeAborted(list []AbortedTransaction, base kafka.Offset) []byte {
	be := binary.BigEndian
	b := abortedFormat.Begin(len(list) * abortedEntrySize)
	b = append(b, 0, 0)
	b = be.AppendUint32(b, uint32(len(list)))
	b = be.AppendUint64(b, uint64(base))
	return abortedFormat.Seal(AppendAborted(b, list))
}

// AppendAborted appends the entries of the file, which segment objects in the bucket also have.
func AppendAborted(b []byte, list []AbortedTransaction) []byte {
	for _, a := range list {
		b = binary.BigEndian.AppendUint64(b, uint64(a.ProducerID))
		b = binary.BigEndian.AppendUint64(b, uint64(a.FirstOffset))
		b = binary.BigEndian.AppendUint64(b, uint64(a.LastOffset))
		b = binary.BigEndian.AppendUint64(b, uint64(a.LastStable))
	}
	return b
}

// ReadAborted is the inverse of AppendAborted; false if b is not a whole number of entries.
func ReadAborted(b []byte) ([]AbortedTransaction, bool) {
	c := cursor.BigEndian(b)
	list := make([]AbortedTransaction, len(b)/abortedEntrySize)
	for i := range list {
		list[i] = AbortedTransaction{kafka.ProducerID(c.Int64()), c.Offset(), c.Offset(), c.Offset()}
	}
	return list, c.Done() == nil
}

// HasAborted reports whether a list, in the order of the markers, has a's marker and covers the
// records of a from an offset on.
func HasAborted(list []AbortedTransaction, a AbortedTransaction, from kafka.Offset) bool {
	i, found := slices.BinarySearchFunc(list, a.LastOffset, compareMarker)
	return found && list[i].ProducerID == a.ProducerID && list[i].FirstOffset <= max(a.FirstOffset, from)
}

func compareMarker(a AbortedTransaction, offset kafka.Offset) int {
	return cmp.Compare(a.LastOffset, offset)
}

func decodeAborted(b []byte, base kafka.Offset) ([]AbortedTransaction, error) {
	c, err := abortedFormat.Open(b)
	if err != nil {
		return nil, err
	}
	c.Skip(2)
	n, segment := c.Uint32(), c.Offset()
	list, ok := ReadAborted(c.Rest())
	if !ok || int64(len(list)) != int64(n) || segment != base {
		return nil, errors.New("the transaction index has the wrong size, or belongs to another segment")
	}
	return list, nil
}

// AbortedTransactions returns the aborted transactions with records in [from, to), in the order of
// their markers.
func (l *Log) AbortedTransactions(from, to kafka.Offset) ([]AbortedTransaction, error) {
	l.mu.Lock()
	segments := slices.Clone(l.mu.segments[max(0, l.segmentIndexLocked(from)):])
	l.mu.Unlock()
	var found []AbortedTransaction
	for i := range segments {
		list, done, err := l.abortedIn(segments[i:], from, to)
		if err != nil {
			return nil, err
		}
		if done {
			break
		}
		first, _ := slices.BinarySearchFunc(list, from, compareMarker)
		for _, a := range list[first:] { // the list is sorted by the offsets of the markers
			if a.FirstOffset < to {
				found = append(found, a)
			}
			if a.LastStable >= to {
				return found, nil
			}
		}
	}
	return found, nil
}

// loadAborted reads a segment's transaction index. The result may be incomplete; see abortedProof.
func (l *Log) loadAborted(s *segment) error {
	l.mu.Lock()
	loaded, end := s.abortedLoaded, s.end
	l.mu.Unlock()
	if loaded {
		return nil
	}
	b, err := l.readFile(s.abortedPath())
	if err != nil {
		return err
	}
	var list []AbortedTransaction
	var broken error
	if b != nil {
		if list, broken = decodeAborted(b, s.base); broken != nil {
			l.o.Logger.Warn("rebuilding a damaged transaction index from the log", "partition", l.o.Name, "file", s.abortedPath(), "reason", broken)
		}
	}
	n := len(list)
	list = slices.DeleteFunc(list, func(a AbortedTransaction) bool { return a.LastOffset >= end })
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.abortedLoaded {
		return nil
	}
	s.aborted, s.abortedLoaded = list, true
	s.abortedDirty = len(list) < n || broken != nil
	if s.proof.listed && s.proof.sum == abortedSum(list) {
		s.proof.below = 0
	} else if s.proof.listed {
		l.mu.transactions = true
	}
	return nil
}

// abortedKept is the number of entries up to which a transaction index stays in memory.
const abortedKept = 128

// UnloadAborted drops the large transaction indexes of sealed segments from memory, where they
// would add up for as long as records are retained. These segments are then as after Open: the next
// reader loads the file, and proves it by its checksum. A log that is in use is left as it is.
func (l *Log) UnloadAborted() {
	var large []*segment
	l.mu.Lock()
	for _, s := range l.mu.segments {
		if len(s.aborted) > abortedKept && s != l.activeLocked() {
			large = append(large, s)
		}
	}
	l.mu.Unlock()
	if len(large) == 0 {
		return
	}
	for _, slot := range []chan struct{}{l.cleaning, l.maintenance} {
		select {
		case slot <- struct{}{}:
			defer func() { <-slot }()
		default:
			return
		}
	}
	for _, s := range large {
		l.mu.Lock()
		list := s.aborted
		l.mu.Unlock()
		sum := abortedSum(list)
		l.mu.Lock()
		saved := s.abortedLoaded && !s.abortedDirty && s.proof.below <= s.base && len(s.damaged) == 0 && slices.Equal(list, s.aborted)
		sealed := slices.Contains(l.mu.segments, s) && s != l.activeLocked()
		if saved && sealed && l.abortedUsers.Load() == 0 {
			s.aborted, s.abortedLoaded = nil, false
			s.proof = abortedProof{below: s.end, listed: true, sum: sum, before: s.proof.before}
		}
		l.mu.Unlock()
	}
}

// syncAborted writes a segment's transaction index if it changed. The caller holds l.maintenance.
func (l *Log) syncAborted(s *segment) error {
	return l.replaceIfDirty(s.abortedPath(), &s.abortedDirty, func() []byte { return encodeAborted(s.aborted, s.base) })
}

// TransactionCheck is a request to the transaction coordinator to confirm that a producer may begin
// a transaction in this partition (KIP-890).
//
// Suppose that a batch is delayed in the network, its transaction times out, and the abort marker
// is written at offset 500. If the batch were then appended at 501, it would open a transaction
// that no coordinator knows or ever ends. The last stable offset would stay at 501, and block all
// read_committed consumers. So the first batch of a transaction needs the coordinator's consent,
// and a marker that arrives during the check voids it.
type TransactionCheck struct {
	producer kafka.Producer
	v2       bool        // the producer gets a new epoch for each transaction
	done     atomic.Bool // the coordinator has agreed
}

// Agreed reports whether the coordinator has agreed.
func (c *TransactionCheck) Agreed() bool { return c.done.Load() }

// BeginTransactionCheck begins a check, or joins the check of another request of the producer. It
// returns nil if the producer has an open transaction here. Query the coordinator only after this
// call.
func (l *Log) BeginTransactionCheck(p kafka.Producer, v2 bool) *TransactionCheck {
	l.mu.Lock()
	defer l.mu.Unlock()
	if have := l.mu.producers.byID[p.ID]; have != nil && have.epoch == p.Epoch && have.txnFirst != kafka.NoOffset {
		return nil
	}
	if v := l.mu.checks[p.ID]; v != nil && v.producer == p {
		return v
	}
	v := &TransactionCheck{producer: p, v2: v2}
	if l.mu.checks == nil {
		l.mu.checks = map[kafka.ProducerID]*TransactionCheck{}
	}
	l.mu.checks[p.ID] = v
	return v
}

// EndTransactionCheck ends a check with the coordinator's answer. A marker that arrived meanwhile
// voids the answer.
func (l *Log) EndTransactionCheck(v *TransactionCheck, agreed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.mu.checks[v.producer.ID] != v:
	case agreed:
		v.done.Store(true)
	case !v.done.Load():
		delete(l.mu.checks, v.producer.ID)
	}
}

// checkBegins rejects a client batch that would begin a transaction without the coordinator's
// consent.
func (l *Log) checkBegins(p *producer, b record.Batch, origin record.Origin) error {
	l.mu.Lock()
	verify, v := l.mu.config.VerifyTransactions, l.mu.checks[b.ProducerID()]
	l.mu.Unlock()
	if !verify || !b.Transactional() || p.txnFirst != kafka.NoOffset && p.epoch == b.ProducerEpoch() {
		return nil
	}
	from := kafka.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()}
	switch {
	case v == nil || !v.done.Load() || v.producer != from:
		return kafka.ErrInvalidTxnState.With("%s does not belong to the open transaction of %v", l.o.Name, from)
	case v.v2 && p.epoch == record.NoProducerEpoch && b.BaseSequence() != 0 && !p.isAhead(b, origin):
		return kafka.ErrOutOfOrderSequenceNumber.With("%v begins in %s with sequence number %d, want 0", from, l.o.Name, b.BaseSequence())
	}
	return nil
}

// endCheckLocked removes a producer's check once a batch in the log has made it obsolete: the
// transaction has begun, or a marker has arrived. With transaction version 2, the marker of the
// previous transaction already carries the producer epoch of the next one. That marker does not
// void the check.
func (l *Log) endCheckLocked(b record.Batch, m *marker) {
	v := l.mu.checks[b.ProducerID()]
	if v == nil || m != nil && v.v2 && b.ProducerEpoch() == v.producer.Epoch || m == nil && !b.Transactional() {
		return
	}
	delete(l.mu.checks, b.ProducerID())
}

// repeats reports whether a coordinator's marker is already in the log. A version 2 marker has a
// higher epoch than its transaction.
func (p *producer) repeats(b record.Batch, m *marker, origin record.Origin) bool {
	return m != nil && origin == record.FromTransactionCoordinator && b.ProducerEpoch() == p.epoch && p.txnFirst == kafka.NoOffset
}

// checkMarker rejects a version 2 marker that is older than the open transaction.
func (p *producer) checkMarker(l *Log, b record.Batch, origin record.Origin) error {
	if origin == record.FromTransactionCoordinator && b.ProducerEpoch() == p.epoch && p.txnFirst != kafka.NoOffset {
		return kafka.ErrInvalidProducerEpoch.With("marker with epoch %d for producer "+
			"%d in %s does not belong to the open transaction, which has the same epoch",
			p.epoch, b.ProducerID(), l.o.Name)
	}
	return nil
}
