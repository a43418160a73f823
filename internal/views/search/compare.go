package search

import (
	"errors"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// visitor gets a matching record as it is stored, and as scan.decoder has decoded it.
type visitor func(v, decoded *record.View)

// compare visits the matching records of a batch with offsets in [from, to).
func (c *scan) compare(b record.Batch, data []byte, from, to kafka.Offset, visit visitor) error {
	if c.ask.Key == nil {
		return c.compareParts(b, data, from, to, visit)
	}
	var failed error
	var decoded record.View
	err := c.compareParts(b, data, from, to, func(v, _ *record.View) {
		if failed != nil {
			return
		}
		if decoded, failed = c.decoder.decode(c.soon, v, keyAndValue); failed == nil {
			visit(v, &decoded)
		}
		c.decoder.json = [2][]byte{} // hasKey would take it for the next record's key
	})
	return errors.Join(failed, err)
}

// compareParts is like compare, but leaves the values undecoded if the request asks for a key. Its
// query then reads only keys, and its answer has no count of undecodable records.
func (c *scan) compareParts(b record.Batch, data []byte, from, to kafka.Offset, visit visitor) (err error) {
	parts := keyAndValue
	if c.ask.Key != nil {
		parts = keyOnly
	}
	decodes := c.tally == nil || c.tally.field != nil || c.ask.Query != "" || c.ask.Key != nil
	if decodes {
		if decodes, err = c.decoder.concerns(c.soon, b, data, parts); err != nil {
			return err
		}
	}
	if !decodes {
		c.decoder.json = [2][]byte{}
		return c.r.scan.Scan(b, data, from, to, func(v *record.View) {
			if c.picked(v.Offset) && c.hasKey(v) {
				visit(v, v)
			}
		})
	}
	var decoded record.View
	invalid := b.Views(data, func(v *record.View) bool {
		if v.Offset < from || v.Offset >= to || !c.picked(v.Offset) {
			return v.Offset < to
		}
		if decoded, err = c.decoder.decode(c.soon, v, parts); err != nil {
			return false
		}
		if c.decoder.misfit && (c.ask.Query != "" || c.selecting != nil) {
			c.noteUndecodable(v)
		}
		err = c.decoder.splitting(&c.r.scan, func() {
			if c.matches(&decoded) && c.hasKey(v) {
				visit(v, &decoded)
			}
		})
		return err == nil
	})
	return errors.Join(err, invalid)
}

// matches reports whether a decoded record matches the query. A value that the query does not read
// is split into fields only if a tally groups by them.
func (c *scan) matches(decoded *record.View) bool {
	if c.q.ReadsValue() || c.tally != nil && c.tally.field != nil {
		return c.r.scan.Matches(decoded)
	}
	value := decoded.Value
	decoded.Value = nil
	matches := c.r.scan.Matches(decoded)
	decoded.Value = value
	return matches
}
