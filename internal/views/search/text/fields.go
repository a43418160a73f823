package text

import "bytes"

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

// rootOf returns the parent name for the fields of a JSON document in this part of a record.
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
// Serializers of schema registries put five bytes before the document.
func documentOf(text []byte) []byte {
	if len(text) > 5 && text[0] == 0 {
		text = text[5:]
	}
	text = bytes.TrimLeft(text, " \t\r\n")
	if len(text) > 1 && (text[0] == '{' || text[0] == '[' || text[0] == '"') {
		return text
	}
	return nil
}
