package text

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"unicode/utf16"
	"unicode/utf8"
)

// container is an object or array that has not ended.
type container struct {
	name  FieldName
	array bool
}

// document reads a JSON document of a record.
type document struct {
	s    *Splitter
	text []byte
	p    int   // position of the next byte, or -1 if the text is not JSON
	at   int32 // position of text in the record
	// escapes is set if a string has escapes. Then the words are read string by string. Otherwise
	// the words are already in s.Words, and word is the index of the next one.
	escapes bool
	word    int
	depth   int // the number of open containers in s.open
	names   int // the number of field names read so far
	// A document inside a string has a level above 0. Its containers follow outer others in s.open.
	level, outer int
}

// levelsMax limits documents inside strings, because each level reads the text again.
const levelsMax = 4

// namesKept is the number of field names that are cached from the previous document.
const namesKept = 32

// knownName is a cached field name from the previous document. Most records of a topic have the
// same names in the same order, so one comparison replaces parsing and hashing the name.
type knownName struct {
	text   []byte // with quotes and colon
	object FieldName
	name   FieldName
}

// document appends the fields of a JSON document that starts at position at, and its words if it
// has escapes. It returns false if the text is not JSON. It does not check the digits of numbers.
func (s *Splitter) document(text []byte, at int32, root FieldName, word int, escapes bool) bool {
	d := document{s: s, text: text, at: at, word: word, escapes: escapes}
	return d.read(root)
}

func (d *document) read(name FieldName) bool {
	for d.p >= 0 {
		if entered := d.value(name); !entered {
			d.close()
		}
		if d.p < 0 {
			break
		}
		if d.depth == d.outer {
			return d.space() == len(d.text)
		}
		if top := &d.s.open[d.depth-1]; top.array {
			name = top.name
		} else {
			name = d.name(top.name)
		}
	}
	return false
}

// value reads a value, or the beginning of a container that is not empty.
func (d *document) value(name FieldName) (entered bool) {
	if d.space() == len(d.text) {
		d.p = -1
		return false
	}
	switch c := d.text[d.p]; {
	case c == '"':
		if start, end, decoded := d.quoted(); d.p >= 0 {
			d.scalar(name, start, end, decoded)
		}
	case c == '{' || c == '[':
		// Other containers take the name of the enclosing array, or of the record's key, value or
		// header.
		if d.depth > d.outer && !d.s.open[d.depth-1].array {
			d.s.Containers = append(d.s.Containers, name)
		}
		d.s.open = append(d.s.open[:d.depth], container{name, c == '['})
		d.depth++
		d.p++
		return d.space() < len(d.text) && d.text[d.p] != c+2
	default:
		start := d.p
		for d.p < len(d.text) && inLiteral[d.text[d.p]] {
			d.p++
		}
		if !isLiteral(d.text[start:d.p]) {
			d.p = -1
			return false
		}
		d.scalar(name, start, d.p, nil)
		d.s.Fields[len(d.s.Fields)-1].Bare = true
	}
	return false
}

// close reads the ends of containers, and the comma before the next value.
func (d *document) close() {
	for d.p >= 0 && d.depth > d.outer {
		if d.space() == len(d.text) {
			d.p = -1
			return
		}
		array := d.s.open[d.depth-1].array
		switch c := d.text[d.p]; {
		case c == ',':
			d.p++
			return
		case c == ']' && array, c == '}' && !array:
			d.p++
			d.depth--
		default:
			d.p = -1
		}
	}
}

// name reads the name of an object's field and the colon after it. The words of a name count as
// words of the record, but not of the field.
func (d *document) name(object FieldName) FieldName {
	begin := d.space()
	known := &d.s.names[d.names%namesKept]
	d.names++
	if n := len(known.text); !d.escapes && known.object == object && n > 0 && n <= len(d.text)-begin && string(d.text[begin:begin+n]) == string(known.text) {
		d.p += n
		return known.name
	}
	if begin == len(d.text) || d.text[begin] != '"' {
		d.p = -1
		return 0
	}
	start, end, name := d.quoted()
	if d.p < 0 || d.space() == len(d.text) || d.text[d.p] != ':' {
		d.p = -1
		return 0
	}
	d.p++
	if name == nil {
		name = d.text[start:end]
	}
	if d.escapes {
		d.s.words(name, d.s.add(name))
		return object.Of(name)
	}
	known.text, known.object, known.name = append(known.text[:0], d.text[begin:d.p]...), object, object.Of(name)
	return known.name
}

// scalar adds a field with the text between two positions, or with the decoded text.
func (d *document) scalar(name FieldName, from, to int, decoded []byte) {
	s := d.s
	f := Field{Name: name, start: d.at + int32(from), end: d.at + int32(to)}
	if d.escapes {
		escaped := decoded != nil
		if !escaped {
			decoded = d.text[from:to]
		}
		f.start = s.add(decoded)
		f.end = f.start + int32(len(decoded))
		f.From = int32(len(s.Words))
		if !escaped || !d.inner(name, decoded) {
			s.words(decoded, f.start)
		}
		f.To = int32(len(s.Words))
	} else {
		for d.word < len(s.Words) && s.Words[d.word].from < f.start {
			d.word++
		}
		f.From = int32(d.word)
		for d.word < len(s.Words) && s.Words[d.word].from < f.end {
			d.word++
		}
		f.To = int32(d.word)
	}
	s.Fields = append(s.Fields, f)
}

// inner appends the words and fields of the document inside a field's string, and returns false if
// that is not JSON. Debezium writes MongoDB's documents so. Their escapes are escaped once more,
// and as plain text, first\nsecond would have the word nsecond.
func (d *document) inner(name FieldName, content []byte) bool {
	text := documentOf(content)
	if text == nil || content[0] == 0 || d.level == levelsMax { // a string has no prefix with a schema ID
		return false
	}
	s := d.s
	words, fields, containers := len(s.Words), len(s.Fields), len(s.Containers)
	in := document{s: s, text: text, escapes: true, depth: d.depth, outer: d.depth, level: d.level + 1}
	if !in.read(name) {
		s.Words, s.Fields, s.Containers = s.Words[:words], s.Fields[:fields], s.Containers[:containers]
		return false
	}
	// The field has one value, the string, even if that holds an array.
	nested := slices.DeleteFunc(s.Fields[fields:], func(f Field) bool { return f.Name == name })
	s.Fields = s.Fields[:fields+len(nested)]
	return true
}

// quoted reads a string. decoded is nil if the string has no escapes; then it is text[start:end].
func (d *document) quoted() (start, end int, decoded []byte) {
	from := d.p + 1
	for p := from; ; {
		n := bytes.IndexByte(d.text[p:], '"')
		if n < 0 {
			d.p = -1
			return 0, 0, nil
		}
		p += n
		if !d.escapes {
			d.p = p + 1
			return from, p, nil
		}
		escapes := 0
		for d.text[p-1-escapes] == '\\' { // the loop ends at the opening quote at the latest
			escapes++
		}
		if p++; escapes%2 == 1 {
			continue
		}
		d.p = p
		raw := d.text[from : p-1]
		if bytes.IndexByte(raw, '\\') < 0 {
			return from, p - 1, nil
		}
		before := len(d.s.spare)
		var ok bool
		if d.s.spare, ok = appendUnescaped(d.s.spare, raw); !ok {
			d.p = -1
		}
		return 0, 0, d.s.spare[before:len(d.s.spare):len(d.s.spare)]
	}
}

func (d *document) space() int {
	for d.p < len(d.text) && isSpace(d.text[d.p]) {
		d.p++
	}
	return d.p
}

// inLiteral has the bytes of numbers, true, false and null, and of Python's NaN and Infinity.
var inLiteral = func() (table [256]bool) {
	for _, c := range "0123456789+-.eEtrufalsnNIiy" {
		table[c] = true
	}
	return table
}()

func isLiteral(word []byte) bool {
	if len(word) == 0 {
		return false
	}
	if c := word[0]; c == '-' || '0' <= c && c <= '9' {
		return true
	}
	return isKeyword(word)
}

func isKeyword(word []byte) bool {
	switch string(word) {
	case "true", "false", "null", "NaN", "Infinity":
		return true
	}
	return false
}

// IsBare reports whether a whole text is a JSON number, true, false or null.
func IsBare(text []byte) bool {
	_, isNumber := NumberOf(text)
	return isNumber || isKeyword(text)
}

// LooksLikeDocument reports whether a text begins and ends like a JSON document. It is much faster
// than splitting, and so does not notice damage in the middle.
func LooksLikeDocument(text []byte) bool {
	body := trimEnd(documentOf(text))
	if len(body) < 2 {
		return false
	}
	switch last := body[len(body)-1]; body[0] {
	case '{':
		next := trimStart(body[1:])[0]
		return last == '}' && (next == '"' || next == '}')
	case '[':
		return last == ']'
	default:
		return last == '"'
	}
}

func isSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\r' || c == '\t' }

func trimStart(text []byte) []byte {
	for len(text) > 0 && isSpace(text[0]) {
		text = text[1:]
	}
	return text
}

func trimEnd(text []byte) []byte {
	for len(text) > 0 && isSpace(text[len(text)-1]) {
		text = text[:len(text)-1]
	}
	return text
}

var unescaped = [256]byte{'"': '"', '\\': '\\', '/': '/', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

// appendUnescaped appends the content of a JSON string. It returns false for an invalid escape.
func appendUnescaped(dst, raw []byte) ([]byte, bool) {
	for len(raw) > 0 {
		n := bytes.IndexByte(raw, '\\')
		if n < 0 {
			return append(dst, raw...), true
		}
		dst = append(dst, raw[:n]...)
		if raw = raw[n+1:]; len(raw) == 0 {
			return dst, false
		}
		if c := unescaped[raw[0]]; c != 0 {
			dst, raw = append(dst, c), raw[1:]
			continue
		}
		r, ok := escapedUnit(raw)
		if !ok {
			return dst, false
		}
		raw = raw[5:]
		if utf16.IsSurrogate(r) && len(raw) > 0 && raw[0] == '\\' {
			if second, ok := escapedUnit(raw[1:]); ok {
				if both := utf16.DecodeRune(r, second); both != utf8.RuneError {
					r, raw = both, raw[6:]
				}
			}
		}
		dst = utf8.AppendRune(dst, r)
	}
	return dst, true
}

// escapedUnit decodes uXXXX.
func escapedUnit(raw []byte) (rune, bool) {
	if len(raw) < 5 || raw[0] != 'u' {
		return 0, false
	}
	var unit [2]byte
	_, err := hex.Decode(unit[:], raw[1:5])
	return rune(binary.BigEndian.Uint16(unit[:])), err == nil
}
