package record

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
)

// DefaultMaxUncompressed is the default limit on the decompressed records of one batch, in bytes.
const DefaultMaxUncompressed = 256 << 20

// KeepCodec as Limits.Codec keeps the producer's codec (compression.type=producer).
const KeepCodec Codec = 0xff

// Origin is the source of an append.
type Origin uint8

const (
	// FromClient is a Produce request. Everything is checked.
	FromClient Origin = iota
	// FromCoordinator is a coordinator on this node. Its batches have no sequence numbers.
	FromCoordinator
	// FromLeader is replication or replay. Every batch that the leader accepted is accepted.
	FromLeader
	// FromTransactionCoordinator is the marker of a version 2 transaction (KIP-890). Its epoch is
	// higher than that of the transaction's batches.
	FromTransactionCoordinator
	// FromClientAhead is a client's valid batch that may skip sequence numbers, because the leader
	// has dropped the records before it as duplicates.
	FromClientAhead
)

// IsClient reports whether a batch comes from a Produce request.
func (o Origin) IsClient() bool { return o == FromClient || o == FromClientAhead }

// Limits describes the batches that a partition accepts. Times are in milliseconds.
type Limits struct {
	Origin          Origin
	MaxBatchBytes   int   // size limit of the batch as stored (max.message.bytes)
	MaxUncompressed int64 // size limit of the decompressed records; 0 means DefaultMaxUncompressed
	MaxRecordBytes  int32 // size limit of a record in a compressed batch (max.decompressed.message.bytes); 0 for none
	Compacted       bool  // cleanup.policy has compact: every record needs a key
	Codec           Codec // compression.type; KeepCodec for "producer"
	Level           Level // compression level for Codec, if a batch is recompressed
	TimestampType   TimestampType
	BeforeMax       int64     // message.timestamp.before.max.ms
	AfterMax        int64     // message.timestamp.after.max.ms
	Now             int64     // the current time, in milliseconds since 1970
	ProduceVersion  int16     // version of the Produce request: zstd needs 7; 0 skips the check
	Inspector       Inspector // gets each record that has passed the other checks; may be nil
}

// Valid is a batch that passed validation.
type Valid struct {
	Batch         Batch // the input, patched in place; in new memory if it was recompressed
	Records       int32
	MaxTimestamp  int64
	LogAppendTime int64 // Limits.Now if the topic uses append time, else NoTimestamp
	Recompressed  bool
}

// RecordError describes one rejected record (KIP-467).
type RecordError struct {
	Index   int32 // the record's position within the batch
	Message string
}

// ValidationError rejects a batch because of its records. It matches its kafka.Error.
type ValidationError struct {
	Err     *kafka.Error
	Records []RecordError // at most maxRecordErrors
	Keyless bool          // the records lack keys, and nothing else is known to be wrong
}

func (e *ValidationError) Error() string { return e.Err.Error() }
func (e *ValidationError) Unwrap() error { return e.Err }

// maxRecordErrors bounds the errors listed for one batch, so that a small request cannot cause a
// large response.
const maxRecordErrors = 128

// Validate checks the records field of a produced partition: exactly one complete batch, its CRC,
// header, codec and size, and every record. It stores the largest timestamp, or the append time, in
// the header, and may patch buf in place. The rules and error codes are those of Kafka's
// ProduceRequest, UnifiedLog and LogValidator. It is stricter in two points: the offset deltas of
// records must count up from 0, and the length of a compressed record must match its content.
// A compressed batch must be one that Kafka's Java client can decode.
//
// Errors: CORRUPT_MESSAGE, INVALID_RECORD, INVALID_TIMESTAMP, MESSAGE_TOO_LARGE,
// UNSUPPORTED_COMPRESSION_TYPE.
func (c *Codecs) Validate(buf []byte, l *Limits) (Valid, error) {
	b, err := only(buf, l)
	if err != nil {
		return Valid{}, err
	}
	if err := checkHeader(b, l); err != nil {
		return Valid{}, err
	}
	plainMax := l.maxUncompressed()
	if c.batchMax > 0 && l.Origin == FromClient {
		if plainMax = min(plainMax, c.batchMax); int64(len(b)) > c.batchMax {
			return Valid{}, c.errNoMemory(fmt.Sprintf("record batch of %d bytes", len(b)))
		}
	}
	codec := b.Codec()
	w := walker{count: b.Count(), base: b.BaseTimestamp(), needKeys: l.Compacted, low: math.MinInt64, high: math.MaxInt64, now: l.Now}
	w.inspector, w.sizeMax = l.Inspector, math.MaxInt32
	if b.TimestampType() == LogAppendTime && (l.TimestampType == LogAppendTime || b.MaxTimestamp() == NoTimestamp) {
		w.fixed, w.base, w.refuseAll = true, b.MaxTimestamp(), true
	} // otherwise the records' own timestamps are checked
	if l.TimestampType == CreateTime {
		w.low, w.high = clock.AddMillis(l.Now, -l.BeforeMax), clock.AddMillis(l.Now, l.AfterMax)
	}
	var f framing
	if codec == None {
		err = w.walk(b.Records())
	} else {
		w.sizeMax = cmp.Or(l.MaxRecordBytes, w.sizeMax)
		if f, err = c.walkCompressed(&w, codec, b.Records(), plainMax); err == nil {
			b = b.cut(len(b.Records()) - f.trailing)
		} else if plainMax == c.batchMax && errors.Is(err, kafka.ErrMessageTooLarge) {
			err = c.errNoMemory("the decompressed record batch")
		}
	}
	if err == nil {
		err = w.verdict()
	}
	if err != nil {
		return Valid{}, err
	}
	v := Valid{Batch: b, Records: b.Count(), MaxTimestamp: w.max, LogAppendTime: NoTimestamp}
	if l.TimestampType == LogAppendTime {
		v.MaxTimestamp, v.LogAppendTime = l.Now, l.Now
	}
	target := l.Codec
	if target == KeepCodec || b.Control() && codec == None {
		target = codec
	}
	if target != codec || f.members { // librdkafka reads only the first gzip member
		if err := c.recompress(&v, target, l, plainMax); err != nil {
			return Valid{}, err
		}
	}
	v.Batch.SetMaxTimestamp(l.TimestampType, v.MaxTimestamp)
	return v, nil
}

func (l *Limits) maxUncompressed() int64 {
	if l.MaxUncompressed > 0 {
		return l.MaxUncompressed
	}
	return DefaultMaxUncompressed
}

// CheckForm is the part of Validate that does not depend on the topic: exactly one complete batch,
// in a codec that the request version supports.
func CheckForm(buf []byte, produceVersion int16) error {
	_, err := only(buf, &Limits{ProduceVersion: produceVersion})
	return err
}

// only returns the one batch that a Produce request may have per partition. Like Kafka it ignores
// an incomplete batch after it.
func only(buf []byte, l *Limits) (Batch, error) {
	b, rest, err := Next(buf)
	if err == ErrPartial || b == nil && err == nil {
		return nil, kafka.ErrInvalidRecord.With("no complete record batch in %d bytes", len(buf))
	}
	if err != nil {
		return nil, err
	}
	if l.ProduceVersion > 0 && l.ProduceVersion < 7 && b.Codec() == Zstd {
		return nil, kafka.ErrUnsupportedCompressionType.With("zstd needs Produce version 7, "+
			"but the request has version %d; use a newer client or another compression type",
			l.ProduceVersion)
	}
	second, _, err := Next(rest)
	if err != nil && err != ErrPartial {
		return nil, err
	}
	if second != nil {
		return nil, kafka.ErrInvalidRecord.With("more than one record batch for a partition")
	}
	return b, nil
}

func checkHeader(b Batch, l *Limits) error {
	if l.Origin == FromClient && b.BaseOffset() != 0 {
		return kafka.ErrInvalidRecord.With("base offset of a produced batch is %d, want 0", b.BaseOffset())
	}
	if len(b) > l.MaxBatchBytes {
		return kafka.ErrMessageTooLarge.With("record batch of %d bytes exceeds the topic's max.message.bytes of %d", len(b), l.MaxBatchBytes)
	}
	if !b.VerifyCRC() {
		return kafka.ErrCorruptMessage.With("record batch has CRC %08x, but its content has %08x", b.CRC(), b.ComputeCRC())
	}
	if !b.Codec().Known() {
		return kafka.ErrUnsupportedCompressionType.With("unknown compression codec %d", b.Codec())
	}
	if l.Origin != FromClient {
		return nil
	}
	switch count, span := b.Count(), int64(b.LastOffsetDelta())+1; {
	case span <= 0:
		return kafka.ErrInvalidRecord.With("last offset delta of the record batch is %d", b.LastOffsetDelta())
	case count <= 0:
		return kafka.ErrInvalidRecord.With("record count of the batch is %d", count)
	case int64(count) != span:
		return kafka.ErrInvalidRecord.With("record count %d does not match the last offset delta %d", count, b.LastOffsetDelta())
	case b.Control():
		return kafka.ErrInvalidRecord.With("clients may not write control records")
	case b.HasProducerID() && b.BaseSequence() < 0:
		return kafka.ErrInvalidRecord.With("batch of producer %d has the sequence number %d", b.ProducerID(), b.BaseSequence())
	}
	return nil
}

// recompress rebuilds the batch with a codec. The records' bytes stay the same.
func (c *Codecs) recompress(v *Valid, target Codec, l *Limits, limit int64) error {
	if target == None {
		limit = min(limit, int64(l.MaxBatchBytes))
	}
	var m Buffer
	defer m.Release()
	raw, err := c.Plain(&m, v.Batch, limit)
	if err != nil {
		return err
	}
	out := make([]byte, HeaderSize, HeaderSize+min(len(raw)/2, len(v.Batch))+64)
	copy(out, v.Batch)
	out, err = c.compress(out, target, l.Level, raw, l.MaxBatchBytes)
	if errors.Is(err, errTooMuchOutput) {
		return kafka.ErrMessageTooLarge.With("record batch, compressed with %s, exceeds the topic's max.message.bytes of %d", target, l.MaxBatchBytes)
	} else if err != nil {
		return fmt.Errorf("compress records with %s: %w", target, err)
	}
	if len(out) > l.MaxBatchBytes {
		return kafka.ErrMessageTooLarge.With("record batch of %d bytes, compressed with %s, "+
			"exceeds the topic's max.message.bytes of %d", len(out), target, l.MaxBatchBytes)
	}
	b := Batch(out)
	b.setLength()
	b[offAttributes+1] = b[offAttributes+1]&^attrCompression | byte(target)
	b.renewCRC()
	v.Batch, v.Recompressed = b, true
	return nil
}

// LikelyUnit returns the unit that a timestamp seems to have if it is implausible in milliseconds
// but plausible in that unit, compared to now (milliseconds since 1970); "" if there is none.
func LikelyUnit(timestamp, now int64) string {
	const years = 20 * 365 * 24 * int64(time.Hour/time.Millisecond)
	near := func(t int64) bool { return t > now-years && t < now+years/10 }
	if timestamp <= 0 || near(timestamp) {
		return ""
	}
	switch {
	case timestamp < now && near(timestamp*1000):
		return "seconds"
	case near(timestamp / 1000):
		return "microseconds"
	case near(timestamp / 1_000_000):
		return "nanoseconds"
	}
	return ""
}

// Exempt describes records that the [Inspector] need not be called for. With small records, a call
// for each would take a fifth of the time of a produce request.
type Exempt struct{ Key, Value Marks }

// Marks describe which keys, or which values, need no call of the [Inspector]. Null is always
// exempt.
type Marks struct {
	Any bool // every key, or every value, is exempt
	// Header is the name of a record header. A record with such headers is exempt if each of them
	// has one of Values. A record without them is exempt if its key or value begins with one of
	// Prefixes.
	Header   string
	Values   [][]byte
	Prefixes []Prefix
}

// PrefixMax is the size of the longest Prefix in bytes.
const PrefixMax = 8

// Prefix stands for the first bytes of a key or value.
type Prefix struct {
	bits, mask uint64
	size       int32
}

// PrefixOf returns the prefix that consists of data, which has at most PrefixMax bytes.
func PrefixOf(data []byte) Prefix {
	return Prefix{bits: word(data), mask: 1<<(8*len(data)) - 1, size: int32(len(data))}
}

// word returns the first eight bytes of data as a number, padded with zeros.
func word(data []byte) (w uint64) {
	if len(data) >= 8 {
		return binary.LittleEndian.Uint64(data)
	}
	for i, b := range data {
		w |= uint64(b) << (8 * i)
	}
	return w
}

// span is the position of a key or value. The size of null is negative.
type span struct {
	at   int
	size int32
}

// passes reports whether the record at the end of r is exempt. The record must be well-formed.
func (e *Exempt) passes(r []byte, key, value span) bool {
	if e == nil {
		return false
	}
	headers := value.at + int(max(value.size, 0))
	return (e.Key.Any || key.size < 0 || e.Key.match(r, key, headers)) &&
		(e.Value.Any || value.size < 0 || e.Value.match(r, value, headers))
}

// match reports whether the key or value at s is exempt. headers is the position of the record's
// header count.
func (m *Marks) match(r []byte, s span, headers int) bool {
	if headers < len(r)-1 {
		if found, known := m.matchHeaders(r, headers); found {
			return known
		}
	}
	w := word(r[s.at:])
	for i := range m.Prefixes {
		if p := &m.Prefixes[i]; w&p.mask == p.bits && s.size >= p.size {
			return true
		}
	}
	return false
}

// matchHeaders reports whether a record has the header Marks.Header, and whether all its values are
// in Marks.Values. It decodes lengths of one byte inline.
func (m *Marks) matchHeaders(r []byte, at int) (found, known bool) {
	for r[at] >= 0x80 {
		at++
	}
	for at++; at < len(r); {
		size, name := int32(r[at]>>1), at+1
		if r[at] >= 0x80 {
			size, name = varint32(r, at)
		}
		at = name + int(size)
		named := string(r[name:at]) == m.Header
		size, value := int32(r[at]>>1), at+1
		if r[at]&0x81 != 0 { // the length takes more than one byte, or is null
			size, value = varint32(r, at)
		}
		at = value + int(max(size, 0))
		if found = found || named; named && !m.knows(r[value:at]) {
			return true, false
		}
	}
	return found, true
}

func (m *Marks) knows(value []byte) bool {
	w := word(value)
	for _, v := range m.Values {
		if word(v) == w && string(v) == string(value) {
			return true
		}
	}
	return false
}
