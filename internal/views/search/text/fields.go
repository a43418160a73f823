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

// rootOf returns the name to which the names in a JSON document are relative.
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

// documentOf returns the JSON document that a text seems to be, or nil. Serializers of schema
// registries put five bytes before it.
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
