package search

import (
	"bytes"
	"slices"

	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/serde"
)

// matches collects the matching records of a part, in the order of their offsets. Its memory stays
// below about twice the size of the answer, however large and many the records are.
type matches struct {
	ask     *Request
	room    int // records that the answer may still have
	records []Record
	size    int  // of records, in bytes
	more    bool // further matching records were left out
}

func (m *matches) add(v *record.View) { m.addDecoded(v, [2][]byte{}) }

// addDecoded adds a record. json has its decoded key and value, if they have a schema.
func (m *matches) addDecoded(v *record.View, json [2][]byte) {
	if v.Timestamp < m.ask.Since || v.Timestamp >= m.ask.Until || m.ask.Oldest && m.more {
		return
	}
	if m.ask.Oldest && (len(m.records) == m.room || m.size >= m.ask.Bytes) {
		m.more = true
		return
	}
	r := recordOf(v)
	if key := json[serde.Key]; len(key) <= ValueMax {
		r.KeyJSON = bytes.Clone(key)
	}
	if value := json[serde.Value]; len(value) <= ValueMax {
		r.ValueJSON = bytes.Clone(value)
	}
	m.records, m.size = append(m.records, r), m.size+r.size()
	if !m.ask.Oldest && (len(m.records) >= 2*m.room || m.size >= 2*m.ask.Bytes) {
		m.keepLast()
	}
}

// keepLast keeps only the last records, as many as fill the answer.
func (m *matches) keepLast() {
	n, size := 0, 0 // of the records that stay
	for n < min(len(m.records), m.room) && size < m.ask.Bytes {
		n++
		size += m.records[len(m.records)-n].size()
	}
	m.more = m.more || n < len(m.records)
	m.records, m.size = slices.Delete(m.records, 0, len(m.records)-n), size
}
