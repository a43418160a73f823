package search

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"unicode/utf8"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/views/search/index"
	"chronik/internal/views/search/query"
	"chronik/internal/views/search/text"
)

const (
	// SamplesMax is the number of a partition's matches that have a sample.
	SamplesMax = 3
	// sampleBytes is the size to which each part of a sample is cut.
	sampleBytes = 512
	// sampleHeaders is the number of headers that a sample keeps.
	sampleHeaders = 16
)

// selecting is a leader's state for a request with a [Selection]. It is immutable.
type selecting struct {
	*Selection
	fields *query.Query   // nil without fields
	each   []*query.Query // for each of the fields
	binary [][][]byte     // the result of Key.binaryForms for each key
	stored map[string]bool
}

func newSelecting(ask *Request) (s *selecting, err error) {
	if ask.Selection == nil {
		return nil, nil
	}
	s = &selecting{Selection: ask.Selection, stored: map[string]bool{}}
	for _, k := range s.Keys {
		s.binary = append(s.binary, k.binaryForms(ask.Decoders))
	}
	for _, key := range s.Stored {
		s.stored[string(key)] = true
	}
	for _, field := range s.Fields {
		q, err := query.Parse(field, ask.Decoders)
		if err != nil {
			return nil, err
		}
		s.each = append(s.each, q)
	}
	if len(s.Fields) > 0 {
		s.fields, err = query.Parse(anyOf(s.Fields), ask.Decoders)
	}
	return s, err
}

// noteCompacted follows the reads, since a compaction may have run during them. If the log cannot
// tell, the whole range counts as compacted.
func (c *scan) noteCompacted() {
	if c.selecting == nil {
		return
	}
	c.answer.Compacted = c.answer.To
	if disk, err := c.log.Log(); err == nil {
		c.answer.Compacted = disk.EverCompactedBelow()
	}
}

// locate is like count, for a selection.
func (c *scan) locate(ctx context.Context, from, to kafka.Offset) (int, error) {
	return c.consume(ctx, from, to, c.locatePart)
}

// locatePart adds the next matches of a batch below end to the answer, as many as fit. If the batch
// may belong to an open transaction, the scan stops before it.
func (c *scan) locatePart(b record.Batch, data []byte, end kafka.Offset) error {
	var found []Match
	size := 0
	c.undecodable = c.undecodable[:0]
	err := c.selected(b, data, c.part.From, end, func(v *record.View, selectors []int) {
		if size >= c.ask.Bytes {
			end = min(end, v.Offset)
			return
		}
		m := c.matchOf(v, selectors, len(c.answer.Matches)+len(found) < SamplesMax)
		m.Epoch = b.LeaderEpoch()
		m.Aborted = c.r.inAborted
		// A search only glances at what cannot match, and takes a broken document for a whole one.
		seen := len(selectors) > 0 || !text.LooksLikeDocument(v.Value)
		m.Undecodable = seen && c.selecting.fields != nil && c.justNoted(v)
		size += m.size()
		found = append(found, m)
	})
	if err != nil {
		return err
	}
	if len(found) > 0 && b.Transactional() && b.BaseOffset() >= c.stable {
		c.answer.Waits = true
		return nil
	}
	c.answer.Matches = append(c.answer.Matches, found...)
	c.size.Add(int64(size))
	c.advance(c.part.From, end, false)
	c.countUndecodable()
	return nil
}

// selected visits the selected records of a batch with offsets in [from, to), each with its
// Match.Selectors.
func (c *scan) selected(b record.Batch, data []byte, from, to kafka.Offset, visit func(*record.View, []int)) error {
	s := c.selecting
	if len(s.stored) > 0 {
		return b.Views(data, func(v *record.View) bool {
			if from <= v.Offset && v.Offset < to && v.Key != nil && s.stored[string(v.Key)] {
				visit(v, nil)
			}
			return true
		})
	}
	return c.compare(b, data, from, to, func(v, decoded *record.View) {
		var selectors []int
		for i, k := range s.Keys {
			if c.isKey(v, k, s.binary[i]) {
				selectors = append(selectors, i)
			}
		}
		if s.fields != nil && c.hasField(decoded) {
			for i, q := range s.each {
				if c.r.scan.AlsoMatches(q) {
					selectors = append(selectors, len(s.Keys)+i)
				}
			}
		}
		if c.picks != nil || len(selectors) > 0 {
			visit(v, selectors)
		}
	})
}

// hasField reports whether a record has one of the selection's fields. The request's query is not
// enough, since it also matches records whose keys only resemble a selected one.
func (c *scan) hasField(decoded *record.View) bool {
	c.r.scan.Query = c.selecting.fields
	defer func() { c.r.scan.Query = c.q }()
	return c.r.scan.Matches(decoded)
}

func (c *scan) matchOf(v *record.View, selectors []int, sample bool) Match {
	m := Match{Offset: v.Offset, Timestamp: v.Timestamp, Selectors: selectors}
	if sample {
		m.Sample = sampleOf(v, c.decoder.printed())
	}
	if !slices.Contains(c.selecting.Keyed, c.part.id().Topic) {
		return m
	}
	m.Key = bytes.Clone(v.Key)
	m.ByKey = len(selectors) > 0 && selectors[0] < len(c.selecting.Keys)
	m.Deletes = v.Value == nil
	for name, value := range v.Headers() {
		if string(name) == serde.Key.Header() {
			m.KeySchema = bytes.Clone(value)
		} else {
			m.Annotated = true
		}
	}
	return m
}

// sampleOf copies the beginnings of a record's parts. json has its decoded key and value.
func sampleOf(v *record.View, json [2][]byte) *Record {
	r := &Record{Offset: v.Offset, Timestamp: v.Timestamp, Key: beginning(v.Key), Value: beginning(v.Value)}
	r.KeyJSON = beginning(json[serde.Key])
	r.ValueJSON = beginning(json[serde.Value])
	if len(v.Value) > sampleBytes || len(json[serde.Value]) > sampleBytes {
		r.ValueSize = len(v.Value)
	}
	for name, value := range v.Headers() {
		if len(r.Headers) < sampleHeaders {
			r.Headers = append(r.Headers, Header{beginning(name), beginning(value)})
		}
	}
	return r
}

// beginning copies up to sampleBytes, and does not end within a character.
func beginning(data []byte) []byte {
	n := min(len(data), sampleBytes)
	for n < len(data) && n > sampleBytes-utf8.UTFMax && !utf8.RuneStart(data[n]) {
		n--
	}
	return bytes.Clone(data[:n])
}

// errAborted means that an index file cannot be used for a selection.
var errAborted = errors.New("the index lacks aborted records")

// mayLackAborted reports whether the range of an index file may have aborted records, which are not
// indexed. For a range in the bucket, only the file's number of records can rule them out.
func (c *scan) mayLackAborted(r *index.Range) bool {
	if r.Records == int64(r.End-r.Start) {
		return false
	}
	disk, err := c.log.Log()
	if err != nil {
		return true
	}
	aborted, err := disk.AbortedTransactions(r.Start, r.End)
	if err != nil || len(aborted) > 0 {
		return true
	}
	s, err := c.log.Snapshot(kafka.NoLeaderEpoch) // afterwards, since files may have been deleted meanwhile
	return err != nil || max(r.Start, s.LogStart) < s.LocalStart
}

// Sieve applies a selection to records of a topic that come from elsewhere than its log. It is not
// safe for concurrent use.
type Sieve struct {
	c       scan
	builder *record.Builder
	batch   []byte
	matches int
}

// Sieve returns a sieve that may be used until ctx ends.
func (s *Service) Sieve(ctx context.Context, topic kafka.TopicID, sel *Selection, with Decoders) (*Sieve, error) {
	ask := &Request{Query: s.queryOf(sel, with), Since: NoTime, Until: endOfTime, Decoders: with, Selection: sel}
	q, err := query.Parse(ask.Query, with)
	if err != nil {
		return nil, err
	}
	f := &Sieve{builder: record.NewBuilder(), c: scan{
		s: s, q: q, ask: ask, part: Part{Topic: topicID(topic)}, soon: ctx, size: new(atomic.Int64),
		r: &reader{scan: query.Scanner{Query: q}}, decoder: s.newDecoder(topic),
	}}
	f.c.decoder.chosen = with
	f.c.decoder.done = ctx.Done()
	f.c.selecting, err = newSelecting(ask)
	return f, err
}

// Match returns nil unless the selection has the record. Its leader epoch is unknown.
func (f *Sieve) Match(r *record.Record) (found *Match, err error) {
	f.builder.Reset()
	f.builder.Add(r.Timestamp, r.Key, r.Value, r.Headers...)
	if f.batch, err = f.builder.AppendTo(f.batch[:0], f.c.s.o.Codecs); err != nil {
		return nil, err
	}
	b := record.Batch(f.batch)
	b.SetBaseOffset(r.Offset)
	err = f.c.selected(b, b[record.HeaderSize:], r.Offset, r.Offset+1, func(v *record.View, selectors []int) {
		found = new(f.c.matchOf(v, selectors, f.matches < SamplesMax))
		found.Epoch = kafka.NoLeaderEpoch
		f.matches++
	})
	return found, err
}
