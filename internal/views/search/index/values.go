package index

import (
	"bytes"
	"cmp"
	"slices"

	"chronik/internal/views/search/text"
)

// Limits of a block's summary of its field values.
const (
	fieldsMax  = 64
	textsMax   = 8  // the distinct texts kept for a field; with more, only its numbers are kept
	textMax    = 32 // the length limit of such a text, in bytes
	numbersMax = 1 << 13
	valuesMax  = 6 << 10 // for all fields together: bytes of texts, plus distinct numbers stored as in gaps.go
)

// values collects a block's summary: the values of its fields, and the words that all its records
// have.
type values struct {
	records int
	common  common
	fields  []field
	places  [4 * fieldsMax]uint8 // a hash table of 1-based positions in fields
	partial bool                 // the block has more than fieldsMax fields
	room    int                  // what is left of valuesMax
	sorted  []text.Number        // scratch memory for the numbers of a field
}

// field is a field in the records of a block.
type field struct {
	name       text.FieldName
	records    int    // number of records that have the field
	numeric    int    // number of records with a number in the field
	last       int    // the index of the last record that has the field
	lastNumber int    // the index of the last record with a number in the field
	texts      []byte // the distinct texts, each preceded by its length
	count      int    // the number of texts
	many       bool   // the field has values that the list texts omits
	blank      bool   // one of those omitted texts has no words
	twice      bool   // a record has the field more than once
	rounded    bool   // a number has more digits than a float64 holds; see text.Rounded
	coarse     bool   // numbers has only the smallest and the largest
	merged     bool   // duplicates were merged, so numbers lacks some of the records
	numbers    []placed
	places     []byte // where in the block the numbers occur
	before     span   // the span of the field's numbers in the previous block
}

// span is the range from the smallest to the largest number.
type span struct{ low, high text.Number }

// add adds a record.
func (v *values) add(s *text.Splitter) {
	v.records++
	v.common.add(s.Words, v.records)
	for i := range s.Fields {
		if f := v.field(s.Fields[i].Name, i); f != nil {
			f.add(s.TextOf(&s.Fields[i]), v.records, s.Fields[i].From == s.Fields[i].To)
		}
	}
}

// field returns the field with a name; nil if the block has too many fields. position is a hint:
// most records have their fields in the same order.
func (v *values) field(name text.FieldName, position int) *field {
	if position < len(v.fields) && v.fields[position].name == name {
		return &v.fields[position]
	}
	place := uint8(name)
	for ; v.places[place] != 0; place++ {
		if f := &v.fields[v.places[place]-1]; f.name == name {
			return f
		}
	}
	n := len(v.fields)
	if n == fieldsMax {
		v.partial = true
		return nil
	}
	if n == cap(v.fields) {
		v.fields = append(v.fields, field{})
	}
	v.fields = v.fields[:n+1] // reuse the memory of an earlier field
	v.places[place] = uint8(n + 1)
	f := &v.fields[n]
	*f = field{name: name, texts: f.texts[:0], numbers: f.numbers[:0], places: f.places[:0], before: span{1, 0}}
	return f
}

// next clears the summary for the next block of the same index file.
func (v *values) next() {
	if v.partial {
		v.reset()
	}
	for i := range v.fields {
		f := &v.fields[i]
		*f = field{name: f.name, texts: f.texts[:0], numbers: f.numbers[:0], places: f.places[:0], before: f.before}
	}
	v.records, v.common = 0, v.common[:0]
}

// reset clears the summary for the first block of a new index file.
func (v *values) reset() {
	v.records, v.fields, v.common, v.partial = 0, v.fields[:0], v.common[:0], false
	clear(v.places[:])
}

// add adds a text of the field in a record.
func (f *field) add(value []byte, record int, blank bool) {
	f.twice = f.twice || f.last == record
	if f.last != record {
		f.last = record
		f.records++
	}
	if !f.many {
		if f.has(value) {
			return
		}
		if f.count < textsMax && len(value) <= textMax && bytes.IndexByte(value, '\\') < 0 { // escapes in a JSON key hide its words
			f.texts = append(append(f.texts, byte(len(value))), value...)
			f.count++
			return
		}
		f.leaveTexts()
	}
	f.blank = f.blank || blank
	n, ok := text.NumberOf(value)
	if !ok {
		return
	}
	if f.lastNumber != record {
		f.lastNumber = record
		f.numeric++
	}
	f.rounded = f.rounded || text.Rounded(value)
	f.number(placed{n, int32(record)})
}

func (f *field) has(value []byte) bool {
	for rest := f.texts; len(rest) > 0; {
		n := int(rest[0])
		if n == len(value) && string(rest[1:1+n]) == string(value) {
			return true
		}
		rest = rest[1+n:]
	}
	return false
}

// leaveTexts stops listing the field's distinct texts, because there are too many or one cannot be
// stored. Only the field's numbers are summarized from then on.
func (f *field) leaveTexts() {
	f.many, f.numeric = true, f.records-1
	for rest := f.texts; len(rest) > 0; rest = rest[1+rest[0]:] {
		value := rest[1 : 1+rest[0]]
		f.blank = f.blank || len(text.Words(string(value))) == 0
		if n, ok := text.NumberOf(value); ok {
			f.rounded = f.rounded || text.Rounded(value)
			f.number(placed{number: n})
		} else {
			f.numeric = 0 // some record has no number
		}
	}
}

func (f *field) number(n placed) {
	if f.coarse {
		f.numbers[0].number, f.numbers[1].number = min(f.numbers[0].number, n.number), max(f.numbers[1].number, n.number)
		return
	}
	if f.numbers = append(f.numbers, n); len(f.numbers) < numbersMax {
		return
	}
	f.sort()
	f.merged, f.numbers = true, slices.CompactFunc(f.numbers, func(a, b placed) bool { return a.number == b.number })
	if last := len(f.numbers) - 1; last >= valuesMax {
		f.coarse, f.numbers = true, append(f.numbers[:1], f.numbers[last])
	}
}

func (f *field) sort() {
	slices.SortFunc(f.numbers, func(a, b placed) int { return cmp.Compare(a.number, b.number) })
}

// A block's entry for a field begins with a byte of these flags.
const (
	everyRecord  = 1 << iota // all records have the field
	everyNumeric             // all records have a number in it
	// With allTexts, all texts of the field follow, each preceded by its length. Otherwise its
	// smallest and largest number follow, if it has any, and their gaps.
	allTexts
	hasBlank   // a text has no words
	single     // no record has the field more than once
	hasRounded // a number has more digits than a float64 holds; see text.Rounded
)

// appendTo appends the block's summary.
func (v *values) appendTo(dst []byte) []byte {
	dst = append(dst, bit(1, !v.partial))
	v.room = valuesMax
	places := placesMax
	for i := range v.fields {
		f := &v.fields[i]
		if f.records == 0 {
			continue
		}
		dst = appendEntry(dst, f.name, func(dst []byte) []byte { return f.appendTo(dst, v) })
		if n := len(f.places); n > 0 && n <= places {
			dst = appendEntry(dst, placesOf(f.name), func(dst []byte) []byte { return append(dst, f.places...) })
			places -= n
		}
	}
	return appendEntry(dst, commonWords, func(dst []byte) []byte { return v.common.appendTo(dst) })
}

// appendMark appends an entry that has only a name: a pseudo field that serves as a flag of the
// block.
func appendMark(dst []byte, name text.FieldName) []byte {
	return appendEntry(dst, name, func(dst []byte) []byte { return dst })
}

// appendEntry appends a name, the size of its content, and the content.
func appendEntry(dst []byte, name text.FieldName, content func([]byte) []byte) []byte {
	dst = le.AppendUint64(dst, uint64(name))
	dst = append(dst, 0, 0)
	start := len(dst)
	dst = content(dst)
	le.PutUint16(dst[start-2:], uint16(len(dst)-start))
	return dst
}

func bit(value byte, set bool) byte {
	if set {
		return value
	}
	return 0
}

func (f *field) appendTo(dst []byte, v *values) []byte {
	flags := bit(everyRecord, f.records == v.records) | bit(single, !f.twice)
	if !f.many && len(f.texts) > v.room {
		f.leaveTexts()
	}
	if !f.many {
		v.room -= len(f.texts)
		return append(append(dst, flags|allTexts), f.texts...)
	}
	dst = append(dst, flags|bit(everyNumeric, f.numeric == v.records)|bit(hasBlank, f.blank)|bit(hasRounded, f.rounded))
	if len(f.numbers) == 0 {
		return dst
	}
	f.sort()
	v.sorted = v.sorted[:0]
	for i := range f.numbers {
		if n := f.numbers[i].number; i == 0 || n != f.numbers[i-1].number {
			v.sorted = append(v.sorted, n)
		}
	}
	n := len(v.sorted)
	now := span{v.sorted[0], v.sorted[n-1]}
	dst = le.AppendUint64(le.AppendUint64(dst, uint64(now.low)), uint64(now.high))
	// Numbers that grow from block to block, such as times, need no list of their values (gaps.go):
	// minimum and maximum are enough.
	if grows := now.apart(f.before); !grows && !f.coarse && n > 2 && n <= v.room {
		v.room -= n
		start := len(dst)
		if dst = appendGaps(dst, v.sorted); !f.merged {
			f.places = appendPlaces(f.places, f.numbers, dst[start:], v.records)
		}
	}
	f.before = now
	return dst
}

// apart reports whether less than half of a span is also in another span.
func (s span) apart(other span) bool {
	if other.low > other.high { // the other span is empty
		return false
	}
	low, high := max(s.low, other.low), min(s.high, other.high)
	return low > high || high-low < (s.high-s.low)/2
}
