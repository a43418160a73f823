package search

import (
	"fmt"
	"slices"

	"chronik/internal/base/human"
	"chronik/internal/base/record"
	"chronik/internal/views/search/index"
	"chronik/internal/views/search/text"
)

// A record is undecodable if it does not fit its schema, or if the query names a field in a key or
// value that is not JSON. Such a record may be one that the user wants, so answers count them.

// opaqueParts returns the parts of a split record in which no field can be looked up.
func opaqueParts(v *record.View, words *text.Splitter) (parts index.Documents) {
	if slices.Contains(words.Opaque, text.Key) && !text.IsBare(v.Key) {
		parts |= index.InKey
	}
	if slices.Contains(words.Opaque, text.Value) && !text.IsBare(v.Value) {
		parts |= index.InValue
	}
	return parts
}

// noteUndecodable notes a record of the current read, once.
func (c *scan) noteUndecodable(v *record.View) {
	if v.Timestamp >= c.ask.Since && v.Timestamp < c.ask.Until && !c.justNoted(v) {
		c.undecodable = append(c.undecodable, v.Offset)
	}
}

// justNoted reports whether v is the last undecodable record so far.
func (c *scan) justNoted(v *record.View) bool {
	n := len(c.undecodable)
	return n > 0 && c.undecodable[n-1] == v.Offset
}

// countUndecodable ends a read. It leaves out the records that are still in the remaining range,
// because they will be read again.
func (c *scan) countUndecodable() {
	for _, offset := range c.undecodable {
		if offset < c.part.From || offset >= c.part.To {
			c.answer.Undecodable++
		}
	}
}

// undecodable returns the number of undecodable records in all partitions.
func (r *running) undecodable() (n int64) {
	for _, p := range r.parts {
		n += p.undecodable
	}
	return n
}

const undecodableCauses = "the data is not a JSON document, its schema is unknown or does not fit, " +
	"or it is too large for the node"

func undecodableHints(n int64) []string {
	if n == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s could not be decoded into fields: %s",
		human.Count(n, "record"), undecodableCauses)}
}
