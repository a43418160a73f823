package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// GuardLimits bound the memory that a decoded request takes in addition to its frame.
type GuardLimits struct {
	MaxDecoded int64 // in bytes
	// A decoded request may use Free bytes, plus Amplification bytes for each byte of its body. The
	// smallest useful element, a topic name in Metadata, grows about tenfold when it is decoded.
	Free          int64
	Amplification int64
	// MaxTags bounds the tagged fields of one structure. Kafka defines fewer than ten in each.
	MaxTags int64
}

// DefaultGuardLimits returns the default limits.
func DefaultGuardLimits() GuardLimits {
	return GuardLimits{MaxDecoded: 32 << 20, Free: 64 << 10, Amplification: 16, MaxTags: 64}
}

// Cost is the memory that a request needs once decoded.
type Cost struct {
	Decoded    int64 // upper bound of the bytes that kmsg allocates for elements, strings and unknown tags
	HoldsFrame bool  // the decoded request points into the frame (records, other byte fields, unknown tags)
	Consumed   int   // length of the fields in the body; following bytes are ignored, as in Kafka
}

// ErrNoSchema is returned for a request that cannot be checked. It must not be decoded.
var ErrNoSchema = errors.New("no schema for this API key and version")

// Refusal is the error for a request that is malformed or would take too much memory to decode.
type Refusal struct {
	Key, Version int16
	Offset       int // position of the fault in the body, in bytes
	Reason       string
}

func (r *Refusal) Error() string {
	return fmt.Sprintf("invalid request: %s version %d: %s at byte %d of the body", KeyName(r.Key), r.Version, r.Reason, r.Offset)
}

// The memory, in bytes, that kmsg allocates for unknown tags.
const (
	unknownTagBytes = 96  // one entry in the map of unknown tags
	tagMapBytes     = 512 // the map itself, allocated for a structure's first unknown tag
)

// Check checks the body of a request against its schema, without allocating memory. It returns a
// *[Refusal] for lengths and counts that exceed the body, for too many tagged fields, and for
// requests that would need too much memory once decoded. It returns [ErrNoSchema] if the key or
// version is unknown. If a body passes, kmsg decodes it without an error.
//
// kmsg alone allocates as many elements as an array claims, up to one for each byte of the body. A
// decoded element takes tens of bytes, so a body of 10 MB could take hundreds of megabytes, which
// the limit on frames does not count.
func Check(key, version int16, body []byte, limits *GuardLimits) (Cost, error) {
	p := programOf(key, version)
	if p == nil {
		return Cost{}, ErrNoSchema
	}
	w := walker{buf: body, compact: p.compact, maxTags: limits.MaxTags}
	w.maxDecoded = min(limits.MaxDecoded, limits.Free+limits.Amplification*int64(len(body)))
	if !w.run(p.ops) {
		return Cost{}, &Refusal{Key: key, Version: version, Offset: w.pos, Reason: w.reason}
	}
	return Cost{Decoded: w.decoded, HoldsFrame: p.holdsBytes || w.unknownTags, Consumed: w.pos}, nil
}

// walker is the state of one Check. Its methods return false after they have set reason.
type walker struct {
	buf         []byte
	pos         int
	compact     bool
	unknownTags bool
	decoded     int64
	maxDecoded  int64
	maxTags     int64
	reason      string
}

func (w *walker) run(ops []op) bool {
	for i := range ops {
		o := &ops[i]
		ok := false
		switch o.kind {
		case opSkip:
			ok = w.skip(o.size)
		case opString:
			ok = w.text(o.size, false)
		case opNullableString:
			ok = w.text(o.size, true)
		case opBytes:
			ok = w.bytes(false)
		case opNullableBytes:
			ok = w.bytes(true)
		case opArray:
			ok = w.array(o)
		case opOptional:
			ok = w.optional(o)
		case opTags:
			ok = w.tagSection(o.tags)
		}
		if !ok {
			return false
		}
	}
	return true
}

func (w *walker) refuse(reason string) bool {
	w.reason = reason
	return false
}

func (w *walker) left() int64 { return int64(len(w.buf) - w.pos) }

func (w *walker) skip(n int64) bool {
	if n > w.left() {
		return w.refuse("body ends inside a field")
	}
	w.pos += int(n)
	return true
}

func (w *walker) charge(n int64) bool {
	w.decoded += n
	if w.decoded > w.maxDecoded {
		return w.refuse("decoding would take too much memory")
	}
	return true
}

// length reads a length of the given width (2 or 4 bytes) or its compact form; -1 is null.
func (w *walker) length(width int) (int64, bool) {
	if w.compact {
		n, ok := w.uvarint()
		return n - 1, ok
	}
	if int64(width) > w.left() {
		return 0, w.refuse("body ends inside a length")
	}
	var n int64
	if width == 2 {
		n = int64(int16(binary.BigEndian.Uint16(w.buf[w.pos:])))
	} else {
		n = int64(int32(binary.BigEndian.Uint32(w.buf[w.pos:])))
	}
	w.pos += width
	return max(n, -1), true
}

func (w *walker) uvarint() (int64, bool) {
	var n uint64
	for i := range 5 {
		if w.left() == 0 {
			return 0, w.refuse("body ends inside a length")
		}
		b := w.buf[w.pos]
		w.pos++
		n |= uint64(b&0x7f) << (7 * i)
		if b < 0x80 {
			if n > 1<<32-1 {
				break
			}
			return int64(n), true
		}
	}
	return 0, w.refuse("length has more than 32 bits")
}

func (w *walker) text(pointer int64, nullable bool) bool {
	n, ok := w.length(2)
	if !ok {
		return false
	}
	if n < 0 {
		return nullable || w.refuse("null in a field that is not nullable")
	}
	if n > w.left() {
		return w.refuse("string exceeds the body")
	}
	w.pos += int(n)
	return w.charge(n + pointer + 8) // allocations are rounded up
}

func (w *walker) bytes(nullable bool) bool {
	n, ok := w.length(4)
	if !ok {
		return false
	}
	if n < 0 {
		return nullable || w.refuse("null in a field that is not nullable")
	}
	if n > w.left() {
		return w.refuse("bytes exceed the body")
	}
	w.pos += int(n)
	return true
}

func (w *walker) array(o *op) bool {
	n, ok := w.length(4)
	if !ok || n <= 0 {
		return ok
	}
	if n > w.left()/o.wire {
		return w.refuse("array exceeds the body")
	}
	if !w.charge(n * o.size) {
		return false
	}
	if o.flat {
		return w.skip(n * o.wire)
	}
	for range n {
		if !w.run(o.body) {
			return false
		}
	}
	return true
}

func (w *walker) optional(o *op) bool {
	if w.left() == 0 {
		return w.refuse("body ends inside a field")
	}
	marker := int8(w.buf[w.pos])
	w.pos++
	switch {
	case marker == -1:
		return true
	case marker < 0:
		return w.refuse("invalid marker of a nullable structure")
	}
	return w.charge(o.size) && w.run(o.body)
}

func (w *walker) tagSection(known []knownTag) bool {
	n, ok := w.uvarint()
	if !ok || n == 0 {
		return ok
	}
	if n > w.maxTags || n > w.left()/2 {
		return w.refuse("too many tagged fields")
	}
	first := true
	for range n {
		tag, ok := w.uvarint()
		if !ok {
			return false
		}
		size, ok := w.uvarint()
		if !ok {
			return false
		}
		if size > w.left() {
			return w.refuse("tagged field exceeds the body")
		}
		if k := find(known, tag); k != nil {
			if !w.knownTag(k, size) {
				return false
			}
			continue
		}
		w.unknownTags = true
		w.pos += int(size)
		cost := int64(unknownTagBytes)
		if first {
			cost += tagMapBytes
			first = false
		}
		if !w.charge(cost) {
			return false
		}
	}
	return true
}

// knownTag checks a tagged field of the schema.
func (w *walker) knownTag(k *knownTag, size int64) bool {
	whole := w.buf
	end := w.pos + int(size)
	w.buf = whole[:end]
	ok := w.run(k.body)
	w.buf = whole
	if ok && w.pos != end {
		return w.refuse("tagged field does not match its size")
	}
	return ok
}

func find(known []knownTag, tag int64) *knownTag {
	for i := range known {
		if int64(known[i].tag) == tag {
			return &known[i]
		}
	}
	return nil
}
