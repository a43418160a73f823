package group

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wire"
	"chronik/internal/coord/coordinator"
)

// withholdingKind is the kind of a withholding's record; see format-consumer-offsets.md. It needs
// compat.GroupPauses or compat.RunningMoves, without which no withholding begins.
const withholdingKind = 10_002

// holdersStored is the number of members that the record names for the outcome of a reset.
const holdersStored = 100

func (m *Machine) withholdingRecord(w *withholding) coordinator.Record {
	var oldest int32
	if g := m.classics[w.group]; g != nil {
		oldest = g.oldest
	}
	b := kbin.AppendBool(value(), w.paused)
	b = kbin.AppendBool(b, w.settled)
	b = kbin.AppendInt32(b, oldest)
	b = appendArray(b, sortedPartitions(w.starts), func(b []byte, tp kafka.TopicPartition) []byte {
		return appendPosition(b, Position{tp, w.starts[tp]})
	})
	b = appendArray(b, sortedPartitions(w.moved), func(b []byte, tp kafka.TopicPartition) []byte {
		return kbin.AppendInt32(appendPosition(b, Position{tp, w.moved[tp].skipped}), w.moved[tp].since)
	})
	b = kbin.AppendBool(b, w.reset != nil)
	if w.reset != nil {
		b = appendReset(b, w.reset)
	}
	rec := coordinator.Record{Key: kindKey(withholdingKind, w.group), Value: noTags(slices.Clip(b))}
	if limits := m.limits(); limits.LastingMoves {
		whole := coordinator.Record{Key: rec.Key, Value: w.appendTags(b)}
		if whole.Size() <= limits.RecordMaxBytes { // otherwise they last only as long as this coordinator
			return whole
		}
	}
	return rec
}

// The tags of a withholding's record. They need compat.LastingMoves.
const (
	resetTag     = 0
	lastMovesTag = 1
)

func (w *withholding) appendTags(b []byte) []byte {
	var tags []byte
	var count uint32
	if r := w.reset; r.waits() {
		tags = tag(tags, resetTag, kbin.AppendBool(kbin.AppendInt64(nil, int64(r.Highest)), r.AwaitSessions))
		count++
	}
	if len(w.lastMoves) > 0 {
		tags = tag(tags, lastMovesTag, w.appendLastMoves(nil))
		count++
	}
	return append(kbin.AppendUvarint(b, count), tags...)
}

func (w *withholding) appendLastMoves(b []byte) []byte {
	b = appendArray(b, sortedPartitions(w.lastMoves), func(b []byte, tp kafka.TopicPartition) []byte {
		lm := w.lastMoves[tp]
		b = appendPosition(b, Position{tp, lm.To})
		b = kbin.AppendInt64(b, int64(lm.From))
		b = kbin.AppendBool(b, lm.Skip)
		return kbin.AppendInt64(b, lm.Time.UnixMilli())
	})
	return appendArray(b, slices.Sorted(maps.Keys(w.late)), func(b []byte, member string) []byte {
		return appendArray(wire.AppendCompactString(b, member), w.late[member], appendPartition)
	})
}

func (w *withholding) readTag(number uint32, f *fields) {
	switch {
	case number == resetTag && w.reset != nil:
		w.reset.Highest = kafka.Offset(f.Int64())
		w.reset.AwaitSessions = f.Bool()
	case number == lastMovesTag:
		f.items(func() {
			to := f.position()
			put(&w.lastMoves, to.Partition, &LastMove{
				Partition: to.Partition, To: to.Offset, From: kafka.Offset(f.Int64()), Skip: f.Bool(),
				Time: time.UnixMilli(f.Int64()),
			})
		})
		f.items(func() {
			member := f.CompactString()
			var partitions []kafka.TopicPartition
			f.items(func() { partitions = append(partitions, f.partition()) })
			w.late.add(member, partitions)
		})
	}
}

func sortedPartitions[V any](of map[kafka.TopicPartition]V) []kafka.TopicPartition {
	return slices.SortedFunc(maps.Keys(of), kafka.TopicPartition.Compare)
}

// positionBytes is the size of a Position in the record.
const positionBytes = 16 + 4 + 8

func appendPartition(b []byte, tp kafka.TopicPartition) []byte {
	return kbin.AppendInt32(kbin.AppendUuid(b, tp.Topic), tp.Partition)
}

func appendPosition(b []byte, p Position) []byte {
	return kbin.AppendInt64(appendPartition(b, p.Partition), int64(p.Offset))
}

func appendReset(b []byte, r *reset) []byte {
	b = wire.AppendCompactString(b, r.ID)
	b = appendArray(b, r.To, appendPosition)
	b = kbin.AppendBool(b, r.Skip)
	b = kbin.AppendInt64(b, int64(r.Lowest))
	b = kbin.AppendBool(b, r.Force)
	b = kbin.AppendInt64(b, r.Timeout.Milliseconds())
	b = kbin.AppendInt8(b, int8(r.state.Outcome))
	b = wire.AppendCompactString(b, r.state.Reason)
	b = appendArray(b, r.state.Before, appendPosition)
	return appendHolders(appendHolders(b, r.state.Holders), r.state.Fenced)
}

func appendHolders(b []byte, all []Holder) []byte {
	return appendArray(b, all[:min(len(all), holdersStored)], func(b []byte, h Holder) []byte {
		for _, text := range [...]string{h.ID, h.Instance, h.Client, h.Host} {
			b = wire.AppendCompactString(b, text)
		}
		return b
	})
}

func (m *Machine) replayWithholding(rec coordinator.Replayed) error {
	key := fieldsOf(rec.Key[2:])
	id := key.String()
	if err := key.done(); err != nil {
		return fmt.Errorf("key of kind %d: %w", withholdingKind, err)
	}
	if rec.Value == nil {
		delete(m.withheld, id)
		return nil
	}
	f := valueOf(rec.Value)
	w := &withholding{group: id, paused: f.Bool(), settled: f.Bool(), oldest: f.Int32()}
	for _, start := range f.positions() {
		put(&w.starts, start.Partition, start.Offset)
	}
	f.items(func() {
		p := f.position()
		put(&w.moved, p.Partition, moved{skipped: p.Offset, since: f.Int32()})
	})
	if f.Bool() {
		w.reset = f.reset()
	}
	if !f.end(w.readTag) {
		return fmt.Errorf("pause or reset of group %s: %w", id, f.done())
	}
	if r := w.reset; r.waits() && r.Skip && len(r.To) != 1 {
		return fmt.Errorf("skip of group %s has %d partitions", id, len(r.To))
	}
	put(&m.withheld, id, w)
	return nil
}

func (f *fields) partition() kafka.TopicPartition {
	return kafka.TopicPartition{Topic: f.Uuid(), Partition: f.Int32()}
}

func (f *fields) position() Position { return Position{f.partition(), kafka.Offset(f.Int64())} }

func (f *fields) positions() (all []Position) {
	f.items(func() { all = append(all, f.position()) })
	return all
}

func (f *fields) reset() *reset {
	return &reset{
		Reset: Reset{
			ID: f.CompactString(), To: f.positions(), Skip: f.Bool(), Lowest: kafka.Offset(f.Int64()),
			Force: f.Bool(), Timeout: time.Duration(f.Int64()) * time.Millisecond,
		},
		state: ResetState{
			Outcome: Outcome(f.Int8()), Reason: f.CompactString(), Before: f.positions(),
			Holders: f.holders(), Fenced: f.holders(),
		},
	}
}

func (f *fields) holders() (all []Holder) {
	f.items(func() {
		all = append(all, Holder{
			ID: f.CompactString(), Instance: f.CompactString(), Client: f.CompactString(), Host: f.CompactString(),
		})
	})
	return all
}
