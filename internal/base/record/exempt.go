package record

import "encoding/binary"

// Exempt describes records that pass without a call of the [Inspector]. With small records, a call
// for each would take a fifth of the time of a produce request.
type Exempt struct{ Key, Value Marks }

// Marks describe which keys, or which values, are exempt. Null is always exempt.
type Marks struct {
	Any bool // all match
	// Header is the name of a header. If a record has headers of that name, it matches if all of
	// them have one of Values. Otherwise it matches if its key or value begins with one of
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

// word returns the first eight bytes, filled up with zeros.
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

// matchHeaders reports whether a record has the header, and whether all its values are known. It
// decodes lengths of one byte inline.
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
		if r[at]&0x81 != 0 { // long or null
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
