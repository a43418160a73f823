package search

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"strconv"
	"sync"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	display "chronik/internal/base/record/decoder"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/views/search/query"
	"chronik/internal/views/search/text"
)

// The name of a count's row is empty for the records without the field. Otherwise it is valueMark
// and the value. What a value has beyond GroupValueMax bytes is replaced by its SHA-256.
const (
	valueMark     = '='
	GroupValueMax = 1024
)

// tallying is a leader's state for a request with a [Tally]. The scans of all partitions share it.
type tallying struct {
	*Tally
	field *query.Field // nil without GroupBy
	mu    struct {
		sync.Mutex
		table  table
		totals Totals
	}
}

func newTallying(ask *Tally) (t *tallying, err error) {
	if ask == nil {
		return nil, nil
	}
	t = &tallying{Tally: ask}
	if ask.GroupBy != "" {
		t.field, err = query.ParseField(ask.GroupBy)
	}
	return t, err
}

// staged holds what a part of a batch adds to a tally. A part that fails halfway is read again, so
// nothing is counted before its end.
type staged struct {
	end        kafka.Offset // of the part; lowered once it is full
	totals     Totals
	timestamps []int64
	rows       []stagedRow
	ids        []byte
	values     [][]byte // of one record
	text       []byte   // memory for values
}

type stagedRow struct {
	end int // of its id in staged.ids
	summary
}

// stagedBytes is the memory at which a part ends. A compressed batch can have a million records.
const stagedBytes = 1 << 20

func (s *staged) full() bool {
	return len(s.ids)+rowMemory*len(s.rows)+8*len(s.timestamps) >= stagedBytes
}

func (s *staged) reset(end kafka.Offset) {
	if cap(s.ids)+cap(s.text) > 4*stagedBytes { // do not keep the memory of a huge record
		*s = staged{}
	}
	s.end = end
	s.totals = Totals{Schemas: s.totals.Schemas[:0]}
	s.timestamps = s.timestamps[:0]
	s.rows = s.rows[:0]
	s.ids = s.ids[:0]
}

// commit adds a part of a batch. It returns about how much the answer has grown, and the memory of
// all its rows, in bytes.
func (t *tallying) commit(s *staged) (grown, memory int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.mu.table.packedSize()
	t.mu.totals.merge(&s.totals)
	first := 0
	for i, timestamp := range s.timestamps {
		if i+1 == len(s.timestamps) || s.timestamps[i+1] != timestamp {
			t.mu.totals.Histogram.add(timestamp, int64(i+1-first))
			first = i + 1
		}
	}
	start := 0
	for _, r := range s.rows {
		t.mu.table.add(s.ids[start:r.end], r.summary)
		start = r.end
	}
	return t.mu.table.packedSize() - before, t.mu.table.memory()
}

func (t *Totals) merge(other *Totals) {
	t.Records += other.Records
	t.Without += other.Without
	t.Undecoded += other.Undecoded
	t.Guessed = t.Guessed || other.Guessed
	t.Histogram.merge(other.Histogram)
	for _, u := range other.Schemas {
		t.addSchema(u)
	}
}

func (t *Totals) addSchema(u SchemaUse) {
	if !slices.Contains(t.Schemas, u) {
		t.Schemas = append(t.Schemas, u)
	}
}

// count is like read, for a tally.
func (c *scan) count(ctx context.Context, from, to kafka.Offset) (int, error) {
	return c.consume(ctx, from, to, c.countPart)
}

// consume passes the batches in [from, to) to take, which removes the records from the remaining
// range at the moment when it adds them to the answer. So every record counts once, wherever the
// scan stops and whichever node continues it.
func (c *scan) consume(
	ctx context.Context, from, to kafka.Offset, take func(b record.Batch, data []byte, end kafka.Offset) error,
) (size int, err error) {
	c.advance(from, from, false)
	var invalid error
	stopped := false
	err = c.batches(ctx, from, to, func(b record.Batch, data []byte) bool {
		size += len(b)
		for end := min(b.NextOffset(), to); c.part.From < end && invalid == nil && !stopped; {
			invalid = take(b, data, end)
			stopped = c.enough()
		}
		return invalid == nil && !stopped
	})
	c.bytes = float64(size) / float64(to-from)
	if err = errors.Join(err, invalid); errors.Is(err, errBucket) || errors.Is(err, errRegistry) {
		return size, err
	}
	if err != nil {
		if noted, err := c.unreadable(c.part.From, to, err); !noted {
			return size, err
		}
	}
	if !stopped {
		c.advance(from, to, false)
	}
	return size, nil
}

// countPart counts the next records of a batch below end, as many as can be staged.
func (c *scan) countPart(b record.Batch, data []byte, end kafka.Offset) error {
	s := &c.r.staged
	s.reset(end)
	c.undecodable = c.undecodable[:0]
	var refused error
	err := c.compare(b, data, c.part.From, end, func(v, decoded *record.View) {
		if refused == nil {
			refused = c.stage(v, decoded)
		}
	})
	if err = errors.Join(err, refused); err != nil {
		return err
	}
	grown, memory := c.tally.commit(s)
	if memory >= c.s.tableBytes { // short names take several times their size in the answer
		grown = max(grown, c.ask.Bytes)
	}
	c.size.Add(int64(grown))
	c.advance(c.part.From, s.end, false)
	c.countUndecodable()
	return nil
}

// stage notes a matching record.
func (c *scan) stage(v, decoded *record.View) error {
	s := &c.r.staged
	if v.Timestamp < c.ask.Since || v.Timestamp >= c.ask.Until {
		return nil
	}
	if s.full() {
		s.end = min(s.end, v.Offset)
		return nil
	}
	s.totals.Records++
	if c.tally.Keys {
		return c.stageKey(v)
	}
	s.timestamps = append(s.timestamps, v.Timestamp)
	slot := int64(-1)
	if c.tally.Interval > 0 && v.Timestamp >= 0 {
		slot = v.Timestamp - v.Timestamp%c.tally.Interval
	}
	if c.findValues(v, decoded); len(s.values) == 0 {
		s.totals.Without++
		c.stageRow(len(s.ids), slot)
	}
	for _, value := range s.values {
		start := len(s.ids)
		s.ids = append(append(s.ids, valueMark), value[:min(len(value), GroupValueMax)]...)
		if len(value) > GroupValueMax {
			sum := sha256.Sum256(value[GroupValueMax:])
			s.ids = append(s.ids, sum[:]...)
		}
		c.stageRow(start, slot)
	}
	return nil
}

// stageRow counts a record for the name that was appended to the staged ids at start.
func (c *scan) stageRow(start int, slot int64) {
	s := &c.r.staged
	if !c.tally.covers(s.ids[start:]) {
		s.ids = s.ids[:start]
		return
	}
	s.ids = appendSlot(s.ids, slot)
	s.rows = append(s.rows, stagedRow{len(s.ids), summary{count: 1}})
}

func (c *scan) stageKey(v *record.View) error {
	s := &c.r.staged
	if v.Key == nil {
		s.totals.Without++
		return nil
	}
	if !c.tally.covers(v.Key) {
		return nil
	}
	if len(v.Key) > c.s.wholeMax() {
		return errNotWhole(v.Offset, c.s.wholeMax())
	}
	size := len(v.Value)
	for name, value := range v.Headers() {
		size += len(name) + len(value)
	}
	if v.Value == nil {
		size = -1
	}
	s.ids = appendSlot(append(s.ids, v.Key...), int64(c.part.Partition))
	s.rows = append(s.rows, stagedRow{len(s.ids), summary{1, v.Offset, v.Timestamp, int64(size)}})
	return nil
}

func (t *Tally) covers(name []byte) bool {
	return (t.Before == nil || bytes.Compare(name, t.Before) < 0) && (t.From == nil || bytes.Compare(name, t.From) >= 0)
}

// findValues sets staged.values to the different values of the tally's field in a record.
func (c *scan) findValues(v, decoded *record.View) {
	s := &c.r.staged
	s.values = s.values[:0]
	s.text = s.text[:0]
	switch f := c.tally.field; {
	case f == nil:
	case f.IsPartition():
		s.text = strconv.AppendInt(s.text, int64(c.part.Partition), 10)
		s.values = append(s.values, s.text)
	case f.IsHeader():
		for name, value := range v.Headers() {
			if f.Is(text.Header(name)) {
				s.addWhole(display.Auto, value, nil)
			}
		}
	case f.Is(text.Key):
		c.noteSchema(serde.Key)
		s.addWhole(c.ask.Decoders.Key, v.Key, c.decoder.json[serde.Key])
	case f.Is(text.Value):
		c.noteSchema(serde.Value)
		s.addWhole(c.ask.Decoders.Value, v.Value, c.decoder.json[serde.Value])
	default:
		c.noteSchema(serde.Key)
		c.noteSchema(serde.Value)
		s.values = c.r.scan.AppendValues(s.values, f, decoded)
		if len(s.values) == 0 && c.r.scan.Undecoded(f) {
			s.totals.Undecoded++
		}
	}
	if len(s.values) > 1 {
		slices.SortFunc(s.values, bytes.Compare)
		s.values = slices.CompactFunc(s.values, bytes.Equal)
	}
}

func (c *scan) noteSchema(p serde.Part) {
	if c.decoder.json[p] != nil {
		c.r.staged.totals.addSchema(SchemaUse{p, c.decoder.frames[p].ID})
	}
}

// addWhole adds a key, value or header to the values, unless it is null.
func (s *staged) addWhole(with display.Name, data, json []byte) {
	if data == nil {
		return
	}
	start := len(s.text)
	var reading display.Reading
	s.text, reading = appendShown(s.text, with, data, json)
	s.values = append(s.values, s.text[start:])
	s.totals.Guessed = s.totals.Guessed || reading.Guessed
}

// appendShown appends a key or value as a user sees it. json is its decoded form, if it has a
// schema. Without a chosen decoder, binary types are guessed, as in queries.
func appendShown(dst []byte, with display.Name, data, json []byte) ([]byte, display.Reading) {
	with = cmp.Or(with, display.Auto)
	reading := with.Read(data, len(data), json != nil)
	if reading.As == display.Registry {
		data = json
	}
	return reading.As.Append(dst, data), reading
}
