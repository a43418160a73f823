package wire

import (
	"fmt"
	"math"
	"strconv"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// schema describes a request: its fields in wire order, and the versions that have them. The
// schemas in schema_table.go are compiled at their first use, to one program for each version.
type schema struct {
	key      int16
	name     string
	min, max int16 // range of versions
	flexible int16 // first version with compact lengths and tagged fields (KIP-482); none if greater than max
	fields   []field
	compiled sync.Once
	programs []program // one for each version, starting at min
}

type fieldKind uint8

const (
	fixedField         fieldKind = iota // a value of field.size bytes
	stringField                         // a string that cannot be null
	nullableField                       // string or null
	bytesField                          // bytes that cannot be null
	nullableBytesField                  // bytes or null
	structsField                        // array of structures, or null
	valuesField                         // array of primitives, or null
	optionalField                       // a structure or null
	inlineField                         // a structure
	tagField                            // a known tagged field
)

type field struct {
	kind fieldKind
	// In bytes: the size of a fixedField on the wire, of a decoded element for arrays and
	// optionalField, or of a pointer for strings.
	size       int64
	since, til int16
	tag        uint32
	fields     []field
}

func fixed(n int64) field { return field{kind: fixedField, size: n, til: math.MaxInt16} }

// from and to set the first and last version with the field.
func (f field) from(v int16) field { f.since = v; return f }
func (f field) to(v int16) field   { f.til = v; return f }

func (f field) in(version int16) bool { return f.since <= version && version <= f.til }

type opKind uint8

const (
	opSkip opKind = iota
	opString
	opNullableString
	opBytes
	opNullableBytes
	opArray
	opOptional
	opTags
)

// op is one step of a program.
type op struct {
	kind opKind
	size int64 // same meaning as field.size
	body []op
	wire int64 // opArray: minimal size of an element on the wire, in bytes
	flat bool  // opArray: all elements have that size, and need no check
	tags []knownTag
}

type knownTag struct {
	tag  uint32
	body []op
}

type program struct {
	ops        []op
	compact    bool
	holdsBytes bool // the decoded request has fields that point into the frame
}

func (s *schema) compile() {
	s.programs = make([]program, s.max-s.min+1)
	for v := s.min; v <= s.max; v++ {
		p := &s.programs[v-s.min]
		p.compact = v >= s.flexible
		p.ops = compileStruct(s.fields, v, p)
	}
}

// compileStruct compiles the fields of a version. Adjacent fields of fixed size become one
// operation.
func compileStruct(fields []field, version int16, p *program) []op {
	var ops []op
	var tags []knownTag
	for _, f := range fields {
		if !f.in(version) {
			continue
		}
		if f.kind == tagField {
			tags = append(tags, knownTag{f.tag, compileFields(f.fields, version, p)})
			continue
		}
		ops = appendField(ops, f, version, p)
	}
	if p.compact {
		ops = append(ops, op{kind: opTags, tags: tags})
	}
	return ops
}

func compileFields(fields []field, version int16, p *program) []op {
	var ops []op
	for _, f := range fields {
		ops = appendField(ops, f, version, p)
	}
	return ops
}

func appendField(ops []op, f field, version int16, p *program) []op {
	switch f.kind {
	case fixedField:
		if n := len(ops); n > 0 && ops[n-1].kind == opSkip {
			ops[n-1].size += f.size
			return ops
		}
		return append(ops, op{kind: opSkip, size: f.size})
	case stringField:
		return append(ops, op{kind: opString, size: f.size})
	case nullableField:
		return append(ops, op{kind: opNullableString, size: f.size})
	case bytesField:
		p.holdsBytes = true
		return append(ops, op{kind: opBytes})
	case nullableBytesField:
		p.holdsBytes = true
		return append(ops, op{kind: opNullableBytes})
	case structsField, valuesField:
		a := op{kind: opArray, size: f.size}
		if f.kind == structsField {
			a.body = compileStruct(f.fields, version, p)
		} else {
			a.body = compileFields(f.fields, version, p)
		}
		a.wire = fewestBytes(a.body, p.compact)
		a.flat = len(a.body) == 1 && a.body[0].kind == opSkip
		return append(ops, a)
	case inlineField:
		return append(ops, compileStruct(f.fields, version, p)...)
	case optionalField:
		return append(ops, op{kind: opOptional, size: f.size, body: compileStruct(f.fields, version, p)})
	}
	panic(fmt.Sprintf("wire: field kind %d has no program", f.kind))
}

// fewestBytes returns the minimal size of a structure on the wire, which bounds the possible number
// of elements.
func fewestBytes(ops []op, compact bool) int64 {
	var n int64
	for _, o := range ops {
		switch o.kind {
		case opSkip:
			n += o.size
		case opString, opNullableString:
			n += lengthBytes(compact, 2)
		case opBytes, opNullableBytes, opArray:
			n += lengthBytes(compact, 4)
		case opOptional, opTags:
			n++
		}
	}
	return n
}

func lengthBytes(compact bool, plain int64) int64 {
	if compact {
		return 1
	}
	return plain
}

const maxKey = 128

var schemasByKey = func() (byKey [maxKey]*schema) {
	for i := range schemas {
		byKey[schemas[i].key] = &schemas[i]
	}
	return byKey
}()

func schemaOf(key int16) *schema {
	if key < 0 || key >= maxKey {
		return nil
	}
	return schemasByKey[key]
}

func programOf(key, version int16) *program {
	s := schemaOf(key)
	if s == nil || version < s.min || version > s.max {
		return nil
	}
	s.compiled.Do(s.compile)
	return &s.programs[version-s.min]
}

// KeyName returns the name of an API key, or "API key N" if it is unknown.
func KeyName(key int16) string {
	if s := schemaOf(key); s != nil {
		return s.name
	}
	if kmsg.RequestForKey(key) != nil {
		return kmsg.NameForKey(key)
	}
	return "API key " + strconv.Itoa(int(key))
}

// Flexible reports whether a version of an API has compact lengths and tagged fields (KIP-482). It
// returns false for an unknown key.
func Flexible(key, version int16) bool {
	if s := schemaOf(key); s != nil {
		return version >= s.flexible
	}
	r := kmsg.RequestForKey(key)
	if r == nil {
		return false
	}
	r.SetVersion(version)
	return r.IsFlexible()
}

// Versions returns the versions that Check supports; ok is false for an unknown key.
func Versions(key int16) (minVersion, maxVersion int16, ok bool) {
	s := schemaOf(key)
	if s == nil {
		return 0, 0, false
	}
	return s.min, s.max, true
}
