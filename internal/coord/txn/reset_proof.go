package txn

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
)

// This file finds a partition's open transaction in the history of __transaction_state. It has no
// I/O.
//
// With V2, the producer epoch names the transaction. An older producer has one epoch for all its
// transactions, and the partition may have lost any number of them. But each marker is written
// after its outcome is decided, and before its transaction is complete. Suppose that the history
// has a commit from 10 to 12 ms, an abort from 20 to 23, and a commit from 30 to 31. If the
// partition's last marker is a commit at 11 ms, its open transaction is the aborted one.

const (
	// skewMax is the largest difference between the clocks of two nodes that a proof allows for, in
	// milliseconds.
	skewMax = 1000
	// comparedMin is the number of markers that must fit the history, if the partition has as many.
	comparedMin = 8
	// never is the time of something that the history lacks.
	never = math.MaxInt64 / 2
)

// history is what the records of __transaction_state say, including those that were replaced.
type history struct {
	byID       map[string]*chronicle
	byProducer map[kafka.ProducerID]*chronicle
	wanted     map[kafka.ProducerID]bool // the transactions of other producers are not kept

	gap      bool  // records are missing before the next one
	gapUntil int64 // the time of the first record after the last gap
}

// chronicle is the history of a transactional ID.
type chronicle struct {
	id          string
	coordinator kafka.TopicPartition
	last        *transaction // nil if the ID has expired
	attempts    []*attempt   // oldest first
	gapUntil    int64        // transactions before this time may be missing
}

// attempt is one transaction.
type attempt struct {
	producer           kafka.Producer // of its records
	version            Version        // of its producer, even if the coordinator has aborted it
	state              *transaction   // its last record that has partitions
	markers            *Markers       // nil if its outcome is unknown
	decided, completed int64
}

func newHistory(wanted []kafka.ProducerID) *history {
	h := &history{
		byID: map[string]*chronicle{}, byProducer: map[kafka.ProducerID]*chronicle{},
		wanted: map[kafka.ProducerID]bool{}, gapUntil: -never,
	}
	for _, id := range wanted {
		h.wanted[id] = true
	}
	return h
}

// add adds the next record of a partition of __transaction_state.
func (h *history) add(coordinator kafka.TopicPartition, key, value []byte, millis int64) error {
	if h.gap {
		h.gap, h.gapUntil = false, millis
	}
	if len(key) < 2 || binary.BigEndian.Uint16(key) != keyVersion {
		return nil
	}
	k := kmsg.NewTxnMetadataKey()
	if err := k.ReadFrom(key); err != nil {
		return fmt.Errorf("key of a transactional ID: %w", err)
	}
	c := h.byID[k.TransactionalID]
	if c == nil {
		c = &chronicle{id: k.TransactionalID, coordinator: coordinator, gapUntil: -never}
		h.byID[c.id] = c
	}
	if value == nil {
		c.last = nil
		return nil
	}
	t, err := decodeTransaction(c.id, value)
	if err != nil {
		return err
	}
	c.last, h.byProducer[t.producer.ID] = t, c
	if h.wanted[t.producer.ID] || h.wanted[t.previous] {
		c.add(t)
	}
	return nil
}

// add adds the next state of the transactional ID.
func (c *chronicle) add(t *transaction) {
	var a *attempt
	if n := len(c.attempts); n > 0 && c.attempts[n-1].completed == never && c.attempts[n-1].state.started == t.started {
		a = c.attempts[n-1]
	}
	switch {
	case t.producer.Epoch > epochLast && t.next == kafka.NoProducerID: // see fence: this abort proves nothing
	case t.status == Ongoing || t.preparing():
		if a == nil || t.status == Ongoing && a.markers != nil {
			a = &attempt{producer: t.producer, version: t.version, decided: never, completed: never}
			if t.preparing() && t.version >= V2 {
				a.producer.Epoch--
			}
			c.attempts = append(c.attempts, a)
		}
		if a.markers != nil { // the record was written again, without the partitions that have markers
			return
		}
		if a.state = t; t.preparing() {
			a.decided = t.updated
			a.markers = &Markers{
				Producer: t.producer, Commit: t.status == PrepareCommit, Decision: t.decision, Version: t.version,
			}
		}
	case a != nil && a.markers != nil:
		a.completed = t.updated
	}
}

// of returns the transactions of a producer epoch.
func (c *chronicle) of(p kafka.Producer) []*attempt {
	return lists.Filter(c.attempts, func(a *attempt) bool { return a.producer == p })
}

// step is a producer's marker in a partition, or its records up to the next one.
type step struct {
	epoch    kafka.ProducerEpoch
	millis   int64 // by the leader's clock for a marker; whatever the client says for records
	first    bool  // the records are the first of their epoch in the partition
	marker   bool
	commits  bool
	decision record.Decision
}

// markers returns the markers that repeat this one in another partition.
func (s step) markers(id kafka.ProducerID, v Version) *Markers {
	producer := kafka.Producer{ID: id, Epoch: s.epoch}
	return &Markers{Producer: producer, Commit: s.commits, Decision: s.decision, Version: v}
}

// trace is the end of what a producer has in a partition, oldest first.
type trace struct {
	steps []step
	whole bool // nothing was before them
}

// before reports whether the trace reaches back to a lower epoch.
func (t trace) before(epoch kafka.ProducerEpoch) bool {
	return len(t.steps) > 0 && t.steps[0].epoch < epoch
}

// anchored reports whether the trace has a marker, or the first records of an epoch.
func (t trace) anchored() bool {
	return slices.ContainsFunc(t.steps, func(s step) bool { return s.marker || s.first })
}

// marked reports whether the trace has a marker.
func (t trace) marked() bool {
	return slices.ContainsFunc(t.steps, func(s step) bool { return s.marker })
}

// endsRecords reports whether a step is a marker that follows records of an epoch.
func (t trace) endsRecords(i int, epoch kafka.ProducerEpoch) bool {
	return i > 0 && t.steps[i].marker && !t.steps[i-1].marker && t.steps[i-1].epoch == epoch
}

// locate returns the transactions to which the records at the end of a trace may belong. A nil
// element stands for one that the history lacks. skew is in milliseconds.
func (c *chronicle) locate(in *sighting, t trace, skew int64) []*attempt {
	records := t.steps[len(t.steps)-1]
	all := c.of(kafka.Producer{ID: in.Producer, Epoch: records.epoch})
	all = lists.Filter(all, func(a *attempt) bool { return a.state.has(in.Topic, in.Partition) })
	var markers, distinct []step // a coordinator may repeat a marker, which then follows no records
	for i, s := range t.steps {
		if s.marker && s.epoch == records.epoch {
			markers = append(markers, s)
		}
		if s.marker && s.epoch == records.epoch && (i == 0 || t.endsRecords(i, s.epoch)) {
			distinct = append(distinct, s)
		}
	}
	notBefore := records.millis
	if len(markers) > 0 {
		notBefore = max(notBefore, markers[len(markers)-1].millis)
	}
	wholeEpoch := t.whole || t.before(records.epoch)
	switch {
	case len(all) == 0 || notBefore <= c.gapUntil:
		return nil
	case len(markers) > 0:
		if found := successors(all, markers, wholeEpoch, skew); found != nil {
			return found
		}
		if markers[len(markers)-1].millis < all[0].state.started { // compaction has removed the earlier ones
			return all[:1]
		}
		return successors(all, distinct, wholeEpoch, skew)
	case wholeEpoch || t.steps[0].first:
		return all[:1]
	case all[len(all)-1].decided < records.millis:
		return nil
	}
	// The earlier markers are deleted. Clients' timestamps may be old, but seldom run ahead.
	return lists.Filter(all, func(a *attempt) bool { return a.decided >= records.millis-skewMax })
}

// successors returns the transactions that may follow a partition's markers. It assumes that the
// clocks differ only if the markers do not fit otherwise.
func successors(all []*attempt, markers []step, whole bool, skew int64) []*attempt {
	var exact, shifted []*attempt
	for i := range all {
		low, high := shifts(all[:i+1], markers, whole, skew)
		var next *attempt
		if i+1 < len(all) {
			next = all[i+1]
		}
		if low <= 0 && 0 <= high {
			exact = append(exact, next)
		} else if low <= high {
			shifted = append(shifted, next)
		}
	}
	if exact != nil {
		return exact
	}
	return shifted
}

// shifts returns the differences between the clocks with which the last markers are those of the
// last transactions. low is above high if there is none. whole says that there are no earlier
// markers.
func shifts(all []*attempt, markers []step, whole bool, skew int64) (low, high int64) {
	if len(markers) == 0 {
		return 1, -1
	}
	low, high = -skew, skew
	n := 1
	for ; n <= min(len(all), len(markers)) && low <= high; n++ {
		a, m := all[len(all)-n], markers[len(markers)-n]
		if n > comparedMin && m.millis < markers[len(markers)-1].millis {
			return low, high
		}
		from := a.state.started
		if a.markers != nil {
			from = a.decided
		}
		low, high = max(low, from-m.millis), min(high, a.completed-m.millis)
		if a.markers != nil && a.markers.Commit != m.commits {
			return 1, -1
		}
	}
	// Several transactions may share a millisecond, so their number must fit, too.
	tooFew := whole && n <= len(all)
	tooMany := n <= len(markers) && markers[len(markers)-n].millis >= all[0].state.started
	if tooFew || tooMany {
		return 1, -1
	}
	return low, high
}

// soleAttempt returns the only element, or nil.
func soleAttempt(all []*attempt) *attempt {
	if len(all) != 1 {
		return nil
	}
	return all[0]
}

// commonOutcome returns the markers of the first candidate if all have the same outcome, or nil.
func commonOutcome(candidates []*attempt) (first *Markers) {
	for _, a := range candidates {
		if a == nil || a.markers == nil {
			return nil
		}
		if first = cmp.Or(first, a.markers); a.markers.Commit != first.Commit {
			return nil
		}
	}
	return first
}
