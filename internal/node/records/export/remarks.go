package export

import (
	"fmt"
	"slices"

	"chronik/internal/base/human"
	"chronik/internal/node/http/api"
)

// Remarks notices what may surprise the reader of an export. Each kind is reported once.
type Remarks struct {
	file        File
	undecodable int64    // the records for which File.Undecodable is true
	unseen      []Column // the columns that no record has had
	started     bool     // there was a record
	parts       []partRemarks
	pending     []string
}

type partRemarks struct {
	name            string // key or value
	failed, guessed bool
}

// NewRemarks returns the remarks of a file without records.
func NewRemarks(f File) *Remarks {
	m := &Remarks{file: f, unseen: slices.Clone(f.Columns)}
	for _, name := range []string{"key", "value"} {
		if f.Reads(name) {
			m.parts = append(m.parts, partRemarks{name: name})
		}
	}
	return m
}

// Add looks at a record of the file.
func (m *Remarks) Add(r *api.Record) {
	m.started = true
	if m.file.Undecodable(r) {
		m.undecodable++
	}
	m.unseen = slices.DeleteFunc(m.unseen, func(c Column) bool { return c.In(r) })
	for i := range m.parts {
		p, info := &m.parts[i], r.ValueInfo
		if p.name == "key" {
			info = r.KeyInfo
		}
		if info.Error != "" && !p.failed {
			p.failed = true
			m.pending = append(m.pending, fmt.Sprintf("the %s at %s/%d@%d is exported as bytes, like others that cannot be decoded: %s",
				p.name, r.Topic, r.Partition, r.Offset, info.Error))
		}
		if info.Guessed && !p.guessed {
			p.guessed = true
			m.pending = append(m.pending, fmt.Sprintf("the type of binary %ss is guessed, first as %s at %s/%d@%d; set it with %[1]s_decoder",
				p.name, info.Decoder, r.Topic, r.Partition, r.Offset))
		}
	}
}

// End says that no record follows.
func (m *Remarks) End() {
	if !m.started {
		return
	}
	for _, c := range m.unseen {
		m.pending = append(m.pending, fmt.Sprintf("columns: no record has the field %q", c.Name))
	}
	if m.undecodable > 0 {
		m.pending = append(m.pending, "columns: "+UndecodableRemark(m.undecodable))
	}
}

// UndecodableRemark describes the records for which [File.Undecodable] is true.
func UndecodableRemark(count int64) string {
	return human.Count(count, "record") + " could not be decoded into fields, which leaves those columns empty: " +
		"the data is not a JSON document, or its schema is unknown or does not fit"
}

// Take returns the remarks since its last call.
func (m *Remarks) Take() []string {
	taken := m.pending
	m.pending = nil
	return taken
}
