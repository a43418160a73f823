package serde

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/record"
	"chronik/internal/base/record/dates"
	"chronik/internal/coord/schemas/avro"
	"chronik/internal/coord/schemas/protobuf"
	"chronik/internal/coord/schemas/schema"
)

// Codec holds the parsed schemas of a registry. It is safe for concurrent use.
type Codec struct{ *Cache[schema.Schema] }

// NewCodec returns a codec with an empty cache; see [NewCache].
func NewCodec(r Registry, c clock.Clock, retryAfter time.Duration) *Codec {
	return &Codec{NewCache(r, Parse, c, retryAfter)}
}

// Encode sets the key or value of a record to a JSON text in the encoding of the schema s. A
// numeric ID goes before the payload, a GUID into a header. message names a Protobuf message; if it
// is empty, the text may name one, or else the first one is used. After an error the record is
// unchanged. Times may be in any form that package dates reads without a notation.
func Encode(r *record.Record, p Part, id ID, s schema.Schema, text []byte, message string) error {
	return Encoding{}.Encode(r, p, id, s, text, message)
}

// Encoding has the options of Encode.
type Encoding struct {
	Dates  *dates.Notation // of the times in the text; nil if the user cannot choose one
	Buffer []byte          // memory that the encoded key or value may overwrite
}

// Encode is the function [Encode] with these options.
func (e Encoding) Encode(r *record.Record, p Part, id ID, s schema.Schema, text []byte, message string) error {
	n := e.Dates
	encoded, err := s.AppendPayload(id.prefixIn(e.Buffer, len(text)), text, message)
	if err != nil {
		respelled, unclear := respell(s, text, message, cmp.Or(n, &dates.Notation{}))
		if respelled != nil {
			encoded, err = s.AppendPayload(id.prefix(len(text)), respelled, message)
		} else if unclear != nil && n != nil {
			err = unclear
		}
	}
	if err == nil {
		p.set(r, id, s, encoded)
	}
	return err
}

// EncodeStandard is like Encode, but reads Avro in the JSON encoding of its specification.
func EncodeStandard(r *record.Record, p Part, id ID, s schema.Schema, text []byte, message string) error {
	a, ok := s.(*avro.Schema)
	if !ok {
		return Encode(r, p, id, s, text, message)
	}
	encoded, err := a.AppendStandard(id.prefix(len(text)), text)
	if err == nil {
		p.set(r, id, s, encoded)
	}
	return err
}

// Keep is like Encode for a JSON text that comes with the original bytes of the key or value, from
// which it may have been decoded. If those bytes decode to the text with the schema s, Keep reuses
// their payload and returns true. Encoding the text again would lose details that JSON cannot
// express: unknown fields, the order of fields, the bits of a NaN, white space.
func Keep(r *record.Record, p Part, id ID, s schema.Schema, text []byte, message string, printed []byte) bool {
	f, ok := Unframe(&record.Record{Key: printed, Value: printed, Headers: r.Headers}, p)
	if !ok {
		return false
	}
	decoded, err := f.AppendJSON(nil, s)
	if err != nil || !sameJSON(decoded, text) || f.Check(s) != nil {
		return false
	}
	indexes, payload := []byte(nil), f.Data
	if s, ok := s.(*protobuf.Schema); ok {
		if indexes, payload = f.Message(); message != "" && !s.IsMessage(indexes, payload, message) {
			return false
		}
	}
	p.set(r, id, s, append(append(id.prefix(len(indexes)+len(payload)), indexes...), payload...))
	return true
}

// Edit is like Keep for a text that may have been edited. If the original bytes have the schema id,
// the record keeps what the text does not express: where the ID is, and the type and the unknown
// fields of a Protobuf message. If done is false and there is no error, use Encode.
func Edit(r *record.Record, p Part, id ID, s schema.Schema, text []byte, message string, printed []byte) (done bool, err error) {
	f, ok := Unframe(&record.Record{Key: printed, Value: printed, Headers: r.Headers}, p)
	if !ok {
		return false, nil
	}
	if f.ID != id {
		done = Keep(r, p, id, s, text, message, printed)
		if messages, isProtobuf := s.(*protobuf.Schema); isProtobuf && !done && message == "" {
			indexes, old := f.Message()
			err = messages.CheckType(indexes, old, text)
		}
		return done, err
	}
	if Keep(new(*r), p, id, s, text, message, printed) {
		*p.of(r) = printed
		return true, nil
	}
	old := f.Data
	var payload []byte
	switch s := s.(type) {
	case *protobuf.Schema:
		var indexes []byte
		indexes, old = f.Message()
		payload, ok, err = s.Edit(indexes, old, text, message)
	case *avro.Schema:
		payload, err = s.Edit(old, text)
	default:
		payload, err = s.AppendPayload(nil, text, message)
	}
	if !ok || err != nil {
		return false, err
	}
	*p.of(r) = append(bytes.Clone(printed[:len(printed)-len(old)]), payload...)
	return true, nil
}

// sameJSON reports whether two texts differ only in white space and in the escapes for HTML.
func sameJSON(a, b []byte) bool {
	if bytes.Equal(a, b) {
		return true
	}
	a, errA := json.Marshal(json.RawMessage(a))
	b, errB := json.Marshal(json.RawMessage(b))
	return errA == nil && errB == nil && bytes.Equal(a, b)
}

// prefix returns the bytes that precede a payload, with capacity for a payload of that size.
func (id ID) prefix(size int) []byte { return id.prefixIn(nil, size) }

// prefixIn is like prefix, and overwrites buffer if that is large enough.
func (id ID) prefixIn(buffer []byte, size int) []byte {
	b := buffer[:0]
	if cap(b) < prefixBytes+size {
		b = make([]byte, 0, prefixBytes+size)
	}
	if id.IsGUID() {
		return b
	}
	return binary.BigEndian.AppendUint32(append(b, magicNumber), id.Number)
}

// set sets the part of a record to a payload with its prefix.
func (p Part) set(r *record.Record, id ID, s schema.Schema, encoded []byte) {
	data, header := p.of(r), p.Header()
	r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h record.Header) bool { return h.Key == header })
	if id.IsGUID() {
		var indexes []byte
		if _, ok := s.(*protobuf.Schema); ok {
			indexes, encoded = protobuf.SplitIndexes(encoded)
		}
		value := slices.Concat([]byte{magicGUID}, id.GUID[:], indexes)
		r.Headers = append(r.Headers, record.Header{Key: header, Value: value})
	}
	*data = encoded
}
