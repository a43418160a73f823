package schemas

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
	"unique"

	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
)

// decoder turns records into entries, which share no bytes with the records.
type decoder struct{ text []byte }

func (d *decoder) decode(rec coordinator.Record) (e entry, err error) {
	if v := d.usualVersion(rec.Value); v != nil {
		if e = (entry{key: key{Type: schemaType, Subject: v.Subject, Version: v.Version}, version: v}); bytes.Equal(rec.Key, e.key.bytes()) {
			return e, nil
		}
	}
	e = entry{tombstone: len(rec.Value) == 0} // Karapace deletes with an empty value
	if err := json.Unmarshal(rec.Key, &e.key); err != nil || e.Type == "" {
		return e, fmt.Errorf("the key %.100q is not a key of a schema registry", rec.Key)
	}
	var value struct {
		Mode    Mode  `json:"mode"`
		Version int32 `json:"version"`
	}
	var into any = &value
	switch e.Type {
	case schemaType:
		if into = nil; !e.tombstone {
			e.version, err = d.anyVersion(e.key, rec.Value)
		}
	case configType:
		into = &e.config
	case noopType:
		into = &e.mark
	case modeType, deleteSubjectType, clearSubjectType, contextType:
	default:
		e.other = &coordinator.Record{Key: bytes.Clone(rec.Key), Value: bytes.Clone(rec.Value)}
		return e, nil
	}
	if into != nil && !e.tombstone {
		err = json.Unmarshal(rec.Value, into)
	}
	if err != nil {
		return e, fmt.Errorf("the value of %.200s: %w", rec.Key, err)
	}
	e.mode, e.upTo = value.Mode, value.Version
	if !bytes.Equal(rec.Key, e.key.bytes()) {
		e.spelling = string(rec.Key)
	}
	return e, nil
}

// anyVersion decodes the value of a SCHEMA record.
func (d *decoder) anyVersion(k key, value []byte) (*Version, error) {
	var v struct {
		ID         *int32      `json:"id"`
		MD5        string      `json:"md5"`
		Type       schema.Type `json:"schemaType"`
		References []Reference `json:"references"`
		Metadata   *Metadata   `json:"metadata"`
		RuleSet    *RuleSet    `json:"ruleSet"`
		Text       string      `json:"schema"`
		Deleted    bool        `json:"deleted"`
	}
	if err := json.Unmarshal(value, &v); err != nil {
		return nil, err
	}
	if v.ID == nil || *v.ID < 0 || k.Version < 1 || v.Text == "" {
		return nil, errors.New("the ID, the version or the schema is missing")
	}
	s := &Schema{
		Type: cmp.Or(v.Type, schema.Avro), References: v.References, md5: v.MD5,
		Metadata: v.Metadata.merge(nil), RuleSet: v.RuleSet.merge(nil),
	}
	s.setText(append(d.text[:0], v.Text...))
	// Confluent's registry stores the schema's hash if it has encrypted the metadata after hashing.
	// That hash is then the GUID.
	if sum, err := base64.StdEncoding.DecodeString(v.MD5); err == nil && len(sum) == len(s.GUID) {
		s.GUID = GUID(sum)
	}
	return &Version{Subject: k.Subject, Version: k.Version, ID: *v.ID, Deleted: v.Deleted, Schema: s}, nil
}

// setText sets the schema's text and the GUID that is derived from it. It may append to text.
func (s *Schema) setText(text []byte) {
	s.shared = unique.Make(string(text))
	s.Text, s.GUID = s.shared.Value(), s.guid(text)
}

// usualVersion is the fast path for the value of a SCHEMA record. It decodes the layout that
// Version.value writes, without metadata and rules, and returns nil for other values. Most of a log
// is such records, and encoding/json would dominate the time of a load.
func (d *decoder) usualVersion(value []byte) *Version {
	in := scanner{rest: value, text: d.text}
	defer func() { d.text = in.text }()
	v := &Version{Schema: &Schema{Type: schema.Avro}}
	v.Subject = string(in.string(`{"subject":`))
	v.Version, v.ID = in.int(`,"version":`), in.int(`,"id":`)
	if in.has(`,"schemaType":`) {
		v.Type = schema.Type(in.string(""))
	}
	for more := in.has(`,"references":[`); more && !in.failed; more = in.has(",") || !in.need("]") {
		name := string(in.string(`{"name":`))
		subject := string(in.string(`,"subject":`))
		v.References = append(v.References, Reference{name, subject, in.int(`,"version":`)})
		in.need("}")
	}
	text := in.string(`,"schema":`)
	if v.Deleted = in.has(`,"deleted":true}`); !v.Deleted {
		in.need(`,"deleted":false}`)
	}
	if in.failed || len(in.rest) > 0 || len(text) == 0 || v.Version < 1 || v.Type == "" {
		return nil
	}
	v.setText(text)
	return v
}

// scanner reads JSON of a known layout.
type scanner struct {
	rest   []byte
	text   []byte // the string that was read last
	failed bool
}

func (s *scanner) has(literal string) bool {
	if s.failed || len(s.rest) < len(literal) || string(s.rest[:len(literal)]) != literal {
		return false
	}
	s.rest = s.rest[len(literal):]
	return true
}

func (s *scanner) need(literal string) bool {
	s.failed = !s.has(literal)
	return !s.failed
}

// int reads the text given as before, and then a number of up to nine digits.
func (s *scanner) int(before string) (n int32) {
	s.need(before)
	digits := 0
	for ; digits < min(len(s.rest), 9) && s.rest[digits]-'0' <= 9; digits++ {
		n = n*10 + int32(s.rest[digits]-'0')
	}
	s.rest, s.failed = s.rest[digits:], s.failed || digits == 0
	return n
}

// string reads the text given as before, and then a string with only short escapes. The result is
// valid until the next call.
func (s *scanner) string(before string) []byte {
	if !s.need(before) || !s.need(`"`) {
		return nil
	}
	in, out := s.rest, s.text[:0]
	for i := 0; i < len(in); i++ {
		c := in[i]
		if c == '"' {
			s.rest, s.text, s.failed = in[i+1:], out, !utf8.Valid(out)
			return out
		}
		if c == '\\' && i+1 < len(in) {
			i++
			if c = in[i]; c != '"' {
				short := strings.IndexByte(jsontree.Escapes, c)
				if short < 0 {
					break
				}
				c = jsontree.Escaped[short]
			}
		}
		out = append(out, c)
	}
	s.failed = true
	return nil
}
