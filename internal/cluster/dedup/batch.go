package dedup

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"math/bits"
	"slices"
	"sync"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// These headers mark the copies that chronik makes on purpose. Their records count as having no ID.
const (
	RetryHeader      = "__chronik.retry"
	DeadLetterHeader = "__dlq.errors.topic"
)

// VerbatimTag is an empty tagged field of a Produce request that exempts all its records. It is
// for deliberate copies, such as those that a link returns to their source.
const VerbatimTag = 10_011

// id is a hash of a record's key and ID; zero for a record without an ID. Hashes never leave the
// process, so their seeds can be secret, and 128 bits rule out a collision by chance.
type id [2]uint64

var seeds = [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}

// hasher computes the ids of records.
type hasher struct {
	header string
	text   []byte
}

// of returns a record's id. A header with a null or empty value is no ID. If a record has the
// header several times, all values must be equal for another record to be its duplicate.
func (h *hasher) of(key []byte, headers record.RawHeaders) id {
	text := h.text[:0]
	for len(headers) > 0 {
		var name, value []byte
		name, value, headers = headers.Next()
		switch {
		case string(name) == RetryHeader, string(name) == DeadLetterHeader:
			return id{}
		case string(name) == h.header && len(value) > 0:
			text = binary.LittleEndian.AppendUint32(text, uint32(len(value)))
			text = append(text, value...)
		}
	}
	if len(text) == 0 {
		return id{}
	}
	if key != nil {
		text = binary.LittleEndian.AppendUint32(text, 0) // no value has this length
		text = append(text, key...)
	}
	h.text = text
	return id{maphash.Bytes(seeds[0], text), maphash.Bytes(seeds[1], text) | 1}
}

// Batch has the IDs of a client's batch. It collects them as a [record.Inspector], so that a
// compressed batch is decoded only once.
type Batch struct {
	hasher
	ids     []id    // by the index of the record
	keyless []int32 // the first records that have an ID, but no key
	seen    []int32 // a hash table for Judge
}

// keylessNamed limits the records that an error names.
const keylessNamed = 128

var batches = sync.Pool{New: func() any { return new(Batch) }}

// NewBatch returns an empty Batch for the IDs in a header. The caller must call Release.
func NewBatch(header string) *Batch {
	b := batches.Get().(*Batch)
	b.header, b.ids, b.keyless = header, b.ids[:0], b.keyless[:0]
	return b
}

// Release gives up b.
func (b *Batch) Release() {
	const keptMax = 1 << 16
	if cap(b.ids) <= keptMax && cap(b.text) <= keptMax {
		batches.Put(b)
	}
}

// Inspect implements [record.Inspector]. It refuses no record.
func (b *Batch) Inspect(key, _ []byte, headers record.RawHeaders) (*record.Exempt, error) {
	b.add(key, headers)
	return nil, nil
}

func (b *Batch) add(key []byte, headers record.RawHeaders) {
	x := b.of(key, headers)
	if key == nil && x != (id{}) && len(b.keyless) < keylessNamed {
		b.keyless = append(b.keyless, int32(len(b.ids)))
	}
	b.ids = append(b.ids, x)
}

// Complete reads the IDs from a valid batch, unless Inspect has seen each of its records once.
func (b *Batch) Complete(codecs *record.Codecs, valid record.Batch) error {
	if len(b.ids) == int(valid.Count()) {
		return nil
	}
	b.ids, b.keyless = b.ids[:0], b.keyless[:0]
	return eachView(codecs, valid, func(v *record.View) { b.add(v.Key, v.RawHeaders()) })
}

func eachView(codecs *record.Codecs, b record.Batch, visit func(*record.View)) error {
	var m record.Buffer
	defer m.Release()
	data, err := codecs.Plain(&m, b, 0)
	if err != nil {
		return err
	}
	return b.Views(data, func(v *record.View) bool {
		visit(v)
		return true
	})
}

// IsPartOf reports whether a stored batch has only records of a client's batch, each at the offset
// base plus its index.
func IsPartOf(codecs *record.Codecs, stored, sent record.Batch, base kafka.Offset) bool {
	sumOf := func(v *record.View) [3]uint64 {
		return [3]uint64{
			maphash.Bytes(seeds[0], v.Key), maphash.Bytes(seeds[0], v.Value), maphash.Bytes(seeds[0], v.RawHeaders()),
		}
	}
	var sums [][3]uint64
	if eachView(codecs, sent, func(v *record.View) { sums = append(sums, sumOf(v)) }) != nil {
		return false
	}
	same := stored.Count() > 0
	err := eachView(codecs, stored, func(v *record.View) {
		i := int(v.Offset - base)
		same = same && 0 <= i && i < len(sums) && sums[i] == sumOf(v)
	})
	return same && err == nil
}

// HasIDs reports whether any record has an ID.
func (b *Batch) HasIDs() bool {
	return slices.ContainsFunc(b.ids, func(x id) bool { return x != id{} })
}

// CheckKeys returns INVALID_RECORD if a record has an ID but no key. It is for topics with several
// partitions, where the repetition of such a record could go to another one.
func (b *Batch) CheckKeys() error {
	if len(b.keyless) == 0 {
		return nil
	}
	why := fmt.Sprintf("a record with the header %q needs a key, or its repetition could go to another partition "+
		"(chronik.dedup.header)", b.header)
	e := &record.ValidationError{
		Err: kafka.ErrInvalidRecord.With("the batch is refused because of record %d: %s", b.keyless[0], why),
	}
	for _, i := range b.keyless {
		e.Records = append(e.Records, record.RecordError{Index: i, Message: why})
	}
	return e
}

// forgetSeen prepares b for calls of repeats.
func (b *Batch) forgetSeen() {
	size := 2 << bits.Len(uint(len(b.ids)))
	b.seen = slices.Grow(b.seen[:0], size)[:size]
	clear(b.seen)
}

// repeats reports whether one of the within records before record i has its ID. It knows only the
// records for which it has returned false.
func (b *Batch) repeats(i, within int32) bool {
	mask := uint64(len(b.seen) - 1)
	for at := b.ids[i][0] & mask; ; at = (at + 1) & mask {
		earlier := b.seen[at] - 1
		if earlier >= 0 && b.ids[earlier] != b.ids[i] {
			continue
		}
		if earlier >= 0 && i-earlier <= within {
			return true
		}
		b.seen[at] = i + 1
		return false
	}
}

// Dropped is the set of a batch's records that are duplicates, by their index. The zero value is
// empty.
type Dropped struct {
	Count int32  // the number of duplicates
	Of    int32  // the number of records in the batch; 0 if there is no duplicate
	Bits  []byte // record i is bit i%8 of byte i/8
}

// Has reports whether a record is a duplicate.
func (d Dropped) Has(i int32) bool { return int(i/8) < len(d.Bits) && d.Bits[i/8]>>(i%8)&1 != 0 }

// All reports whether the batch has only duplicates.
func (d Dropped) All() bool { return d.Count > 0 && d.Count == d.Of }

// Leading returns the number of duplicates at the start of the batch.
func (d Dropped) Leading() (n int32) {
	for d.Has(n) {
		n++
	}
	return n
}

func (d *Dropped) add(i int32, records int) {
	if d.Bits == nil {
		d.Of, d.Bits = int32(records), make([]byte, (records+7)/8)
	}
	d.Bits[i/8] |= 1 << (i % 8)
	d.Count++
}
