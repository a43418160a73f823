package search

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"chronik/internal/base/record"
	display "chronik/internal/base/record/decoder"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/views/search/query"
)

// Key is a key as a user has typed it.
type Key struct {
	Text []byte `json:"text"`
	// JSON has what a key with a schema may decode to: the text as a string, and as canonical JSON.
	JSON []string `json:"json"`
}

// ParseKey returns the key that a decoder shows as text.
func ParseKey(text string, with display.Name) (*Key, error) {
	switch {
	case with == display.Hex && text != "":
		data := with.Spellings(text)
		if data == nil {
			return nil, fmt.Errorf("%.40q is not pairs of hexadecimal digits", text)
		}
		return &Key{Text: with.Append(nil, data[0])}, nil
	case with.Size() > 0:
		data, err := with.Encode(text)
		if err != nil {
			return nil, err
		}
		return &Key{Text: with.Append(nil, data)}, nil
	}
	k := &Key{Text: []byte(text), JSON: []string{canonical(text)}}
	if value, ok := parseJSON(k.Text); ok {
		k.JSON = append(k.JSON, canonical(value))
	}
	return k, nil
}

// queryFor returns a query that matches at least the records of a key, so that the index applies.
// It is empty if there is no such query.
func (s *Service) queryFor(k *Key, with Decoders) string {
	hasSchemas := s.o.Registry != nil && s.o.RegistryState() == RegistryInUse
	// Queries see only the JSON of a key with a schema, not its bytes.
	if with.Key == display.Hex && hasSchemas {
		return ""
	}
	q := "key=" + query.Quote(string(k.Text))
	if value, ok := parseJSON(k.Text); ok && hasSchemas && bytes.ContainsAny(k.Text, `"[{ `) {
		conditions := appendConditions(nil, value)
		if len(conditions) == 0 {
			return ""
		}
		q += " OR (" + strings.Join(conditions, " AND ") + ")"
	}
	if _, err := query.Parse(q, with); err != nil { // too long, or not UTF-8
		return ""
	}
	return q
}

// binaryForms returns the bytes that a key, which may be nil, can stand for if its type is guessed.
func (k *Key) binaryForms(with Decoders) [][]byte {
	if k == nil || cmp.Or(with.Key, display.Auto) != display.Auto {
		return nil
	}
	return display.Auto.Spellings(string(k.Text))
}

// hasKey reports whether the record that was decoded last has the request's key, if there is one.
// A query is not enough: key=a also matches the key ["a","b"].
func (c *scan) hasKey(v *record.View) bool {
	return c.ask.Key == nil || c.isKey(v, c.ask.Key, c.binaryKeys)
}

// isKey is like hasKey, for any key and its binary forms.
func (c *scan) isKey(v *record.View, k *Key, binaryForms [][]byte) bool {
	if v.Key == nil {
		return false
	}
	var reading display.Reading
	c.shown, reading = appendShown(c.shown[:0], c.ask.Decoders.Key, v.Key, c.decoder.json[serde.Key])
	if reading.As == display.Registry {
		// Only the printed JSON names the types, which may be all that tells two keys apart.
		var err error
		c.shown, err = c.decoder.frames[serde.Key].AppendJSON(c.shown[:0], c.decoder.schemas[serde.Key])
		return err == nil && slices.ContainsFunc(k.JSON, func(form string) bool { return sameJSON(c.shown, form) })
	}
	return reading.Err == nil && bytes.Equal(c.shown, k.Text) ||
		slices.ContainsFunc(binaryForms, func(data []byte) bool { return bytes.Equal(data, v.Key) })
}

// Get returns the last record of a key in each partition of one topic, the current one first. It
// asks all partitions, because partitioners differ, and partitions may have been added.
//
// Different bytes can be shown alike, such as the text 4711 and that number in 64 bits. With
// allEncodings, Get reads all records of the key, and returns the last one for each encoding too.
func (s *Service) Get(ctx context.Context, a *Search, k *Key, allEncodings bool) (*Latest, error) {
	ctx, leave, err := s.admit(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	r := s.newRunning(a)
	r.Query = s.queryFor(k, a.Decoders)
	r.key = k
	find := r.lastOfPartitions
	if allEncodings {
		find = r.lastOfEncodings
	}
	records, err := find(ctx)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(records, func(a, b Record) int {
		return cmp.Or(cmp.Compare(b.Timestamp, a.Timestamp), cmp.Compare(b.Partition, a.Partition))
	})
	found := &Latest{Records: records, Hints: r.heldHints()}
	if allEncodings || len(records) == 0 || records[0].Value != nil || !a.Decoders.Key.UsesSchemas() {
		return found, nil
	}
	hints, err := r.survivorHints(ctx, records[0].Key)
	found.Hints = append(found.Hints, hints...)
	return found, err
}

// survivorHints returns a hint if a key that looks like a deleted one still has a value. That is
// the result of writing a tombstone with the wrong serializer, or with another schema ID.
func (r *running) survivorHints(ctx context.Context, deleted []byte) ([]string, error) {
	second := r.again()
	second.key = r.key
	// Only a partition with a record of the key can have another encoding of it.
	second.parts = slices.DeleteFunc(second.parts, func(p *partition) bool { return len(r.parts[p.left.Partition].records) == 0 })
	records, err := second.lastOfEncodings(ctx)
	for _, other := range records {
		if other.Value != nil && !bytes.Equal(other.Key, deleted) {
			return []string{fmt.Sprintf("a key that looks the same still has a value, at %s/%d@%d; its bytes are %.64x, not %.64x",
				other.Topic, other.Partition, other.Offset, other.Key, deleted)}, err
		}
	}
	return nil, err
}

func (r *running) lastOfPartitions(ctx context.Context) ([]Record, error) {
	r.Oldest = false
	r.limit = 1
	err := r.completeKeys(ctx, func() error {
		for _, p := range r.parts {
			p.done = p.done || len(p.records) > 0
		}
		return nil
	})
	return r.result(0).Records, err
}

func (r *running) lastOfEncodings(ctx context.Context) ([]Record, error) {
	p := &pass{Tally: Tally{Keys: true}, memory: math.MaxInt}
	rows, err := p.run(ctx, r)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(rows, inLogOrder)
	records, err := r.s.fetch(ctx, &r.Search, rows)
	if err == nil && len(records) < len(rows) {
		err = ErrChanging
	}
	return records, err
}
