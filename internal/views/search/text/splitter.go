package text

import (
	"bytes"
	"slices"
	"sort"
	"strings"

	"chronik/internal/base/record"
)

// Word is a word of a record.
type Word struct {
	Hash uint64 // 0 marks a boundary between the parts of a record, which no phrase spans
	// Head is the first 8 bytes of the folded word, little-endian.
	Head     uint64
	from, to int32 // the position of the word before folding; see Splitter.text
}

// Field is a named text of a record: its key, its value, a header, or a scalar of a JSON document
// in one of them.
type Field struct {
	Name     FieldName
	From, To int32 // its words: Splitter.Words[From:To]
	start    int32 // where the field's text begins; see Splitter.text
	end      int32
	Bare     bool // a JSON scalar without quotes, such as a number
}

// Splitter holds the words and fields of one record. The zero value is ready to use. It reuses
// memory and is not safe for concurrent use.
type Splitter struct {
	Words  []Word
	Fields []Field
	// Containers are the fields of JSON documents whose value is an object or an array.
	Containers []FieldName
	// Opaque are the key, value and headers that are neither empty nor a valid JSON document.
	Opaque []FieldName
	// FieldsOnly skips the words. Splitting then takes less than half of the time.
	FieldsOnly bool

	// Positions refer to the concatenation of these texts: key, value, headers, and copies of
	// strings whose escapes were decoded. They are valid until the record's memory is reused.
	texts  []span
	length int32
	spare  []byte // scratch memory for decoded strings
	folded []byte
	open   []container
	names  [namesKept]knownName
}

type span struct {
	start int32
	text  []byte
}

// Split splits a record into words and fields, replacing those of the previous record.
func (s *Splitter) Split(r *record.View) {
	s.reset()
	if r.Key != nil {
		s.part(Key, r.Key)
	}
	if r.Value != nil {
		s.part(Value, r.Value)
	}
	for name, value := range r.Headers() {
		s.part(Header(name), value)
	}
}

func (s *Splitter) reset() {
	s.Words, s.Fields, s.texts, s.spare, s.length = s.Words[:0], s.Fields[:0], s.texts[:0], s.spare[:0], 0
	s.Containers = s.Containers[:0]
	s.Opaque = s.Opaque[:0]
}

// Grow makes room for the next record. Growing step by step would take twice the memory.
func (s *Splitter) Grow(words, fields, texts int) {
	s.Words = slices.Grow(s.Words[:0], words)
	s.Fields = slices.Grow(s.Fields[:0], fields)
	s.texts = slices.Grow(s.texts[:0], texts)
}

// Shrink drops the memory that a large record has left.
func (s *Splitter) Shrink() { *s = Splitter{FieldsOnly: s.FieldsOnly} }

// One is like Split for a record that has a single field. The text is not parsed as JSON.
func (s *Splitter) One(name FieldName, text []byte) {
	s.reset()
	start := s.add(text)
	s.words(text, start)
	s.Fields = append(s.Fields, Field{Name: name, To: int32(len(s.Words)), start: start, end: start + int32(len(text))})
}

// part adds the key, the value or a header.
func (s *Splitter) part(name FieldName, text []byte) {
	if len(s.Words) > 0 {
		s.Words = append(s.Words, Word{})
	}
	start := s.add(text)
	field, words, containers := len(s.Fields), len(s.Words), len(s.Containers)
	s.Fields = append(s.Fields, Field{Name: name, From: int32(words), start: start, end: start + int32(len(text))})
	body := documentOf(text)
	escapes := body != nil && bytes.IndexByte(body, '\\') >= 0
	if !escapes {
		s.words(text, start)
	}
	if body == nil && len(text) > 0 {
		s.Opaque = append(s.Opaque, name)
	}
	if body != nil && !s.document(body, start+int32(len(text)-len(body)), rootOf(name), words, escapes) {
		s.Opaque = append(s.Opaque, name)
		s.Fields, s.Containers = s.Fields[:field+1], s.Containers[:containers]
		if escapes {
			s.Words = s.Words[:words]
			s.words(text, start)
		}
	}
	s.Fields[field].To = int32(len(s.Words))
}

// add appends a text to s.texts, and returns its position.
func (s *Splitter) add(text []byte) (start int32) {
	start = s.length
	s.texts = append(s.texts, span{start, text})
	s.length += int32(len(text))
	return start
}

func (s *Splitter) text(from, to int32) []byte {
	// A document with escapes has a text for each name and scalar, which may be thousands.
	after := sort.Search(len(s.texts), func(i int) bool { return s.texts[i].start > from })
	if after == 0 {
		return nil
	}
	t := &s.texts[after-1]
	return t.text[from-t.start : to-t.start]
}

// TextOf returns the text of a field: the bytes of the key, the value or the header, or the decoded
// text of a JSON scalar.
func (s *Splitter) TextOf(f *Field) []byte { return s.text(f.start, f.end) }

// HasPrefix reports whether a word begins with a case-folded prefix.
func (s *Splitter) HasPrefix(w *Word, prefix string) bool {
	if w.Hash == 0 {
		return false
	}
	if n := uint(len(prefix)); n <= 8 {
		return n == 0 || (w.Head^Head([]byte(prefix)))<<(64-8*n) == 0
	}
	return w.Head == Head([]byte(prefix)) && strings.HasPrefix(string(Fold(s.text(w.from, w.to))), prefix)
}

// FieldName identifies a field: the hash of its path.
type FieldName uint64

// The names of a record's parts.
const (
	Key    FieldName = 1
	Value  FieldName = 2
	header FieldName = 3
)

// Header returns the name of a header.
func Header(name []byte) FieldName { return header.Of(name) }

// Of returns the name of a field in a JSON object. Letters match in any case. The fields of a value
// have the parent name 0.
func (f FieldName) Of(name []byte) FieldName {
	return FieldName(mix(uint64(f), nameHash(name)) | 1<<63)
}

// rootOf returns the name that serves as parent of the top-level fields, for a JSON document in a
// record's key, value or header.
func rootOf(part FieldName) FieldName {
	if part == Value {
		return 0
	}
	return part
}

// With returns the hash of a word in the field, for the index.
func (f FieldName) With(word uint64) uint64 { return mix(uint64(f), word) }

func nameHash(name []byte) uint64 {
	for _, c := range name {
		if c >= 0x80 {
			return hashOf(Fold(name))
		}
	}
	hash, _ := hashASCII(name)
	return hash
}

// documentOf returns text without its prefix if it looks like a JSON document, and otherwise nil.
// Serializers of schema registries put five bytes before the document, and .NET a byte-order mark.
func documentOf(text []byte) []byte {
	if len(text) > 5 && text[0] == 0 {
		text = text[5:]
	}
	text = trimStart(bytes.TrimPrefix(text, []byte("\ufeff")))
	if len(text) > 1 && (text[0] == '{' || text[0] == '[' || text[0] == '"') {
		return text
	}
	return nil
}
