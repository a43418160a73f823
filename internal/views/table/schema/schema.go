package schema

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"chronik/internal/base/lists"
)

// Kind is the type of a column, with Iceberg's name.
type Kind string

// The values of Kind.
const (
	Boolean        Kind = "boolean"
	Int            Kind = "int"
	Long           Kind = "long"
	Float          Kind = "float"
	Double         Kind = "double"
	Decimal        Kind = "decimal"
	Date           Kind = "date"        // days since 1970
	Time           Kind = "time"        // microseconds since midnight
	Timestamp      Kind = "timestamptz" // microseconds since 1970
	LocalTimestamp Kind = "timestamp"   // microseconds since 1970, in an unknown time zone
	UUID           Kind = "uuid"
	String         Kind = "string"
	Binary         Kind = "binary"
	Struct         Kind = "struct"
	List           Kind = "list"
	Map            Kind = "map"
)

// PrecisionMax is the highest precision of a decimal.
const PrecisionMax = 38

// Field is a column, a field of a struct, the element of a list, or the key or value of a map.
type Field struct {
	ID        int      `json:"id,omitempty"`
	Name      string   `json:"name"`
	Source    string   `json:"source,omitempty"` // the name of the field in the records' values that this column holds
	Stated    bool     `json:"stated,omitempty"` // its type was declared by a schema or the user, not derived from JSON values
	Required  bool     `json:"required,omitempty"`
	Kind      Kind     `json:"kind"`
	Precision int      `json:"precision,omitempty"` // set only for a decimal
	Scale     int      `json:"scale,omitempty"`
	Fields    []*Field `json:"fields,omitempty"` // a struct's fields; a list has one, its element, and a map has two

	// The following say which fields of schemas a column holds; see [Match]. A field of a decoder
	// has at most one key.
	Keys    []string `json:"keys,omitempty"`    // made by [Key]
	Aliases []string `json:"aliases,omitempty"` // the keys of the field's other names
	Records []string `json:"records,omitempty"` // the full name of an Avro record, and then its aliases
	Branch  bool     `json:"branch,omitempty"`  // a decoder's record is one of several types of a union

	// Fractions in JSON do not change the type of a column of integers that a schema declares.
	Integer bool `json:"integer,omitempty"` // by a JSON Schema, whose next version can allow fractions
	Long    bool `json:"long,omitempty"`    // by Avro or Protobuf, whose values need a long column

	// The following are for fields whose type changes, and need compat.ColumnRewrites; see
	// rewrite.go. They are IDs of columns beside this one.
	Replaces int `json:"replaces,omitempty"` // the field's first column, which should get this type; may be itself
	CopyOf   int `json:"copy_of,omitempty"`  // the field's first column, whose values this one gets too
	// Next is the first ID of the column that a rewrite makes. It stays reserved after a failure,
	// because files have it.
	Next    int  `json:"next,omitempty"`
	Pending bool `json:"pending,omitempty"` // that rewrite is under way
	Inexact bool `json:"inexact,omitempty"` // the field has values that this column's type cannot hold
}

// Schema is a table's columns.
type Schema struct {
	ID     int
	Fields []*Field

	// The following are set only in a result of [Schema.Rewritten].
	Rewrites []Rewrite
	current  *Schema
}

// next returns the schema after s, with other columns for the fields of values.
func (s *Schema) next(columns []*Field) *Schema {
	return &Schema{ID: s.ID + 1, Fields: append(s.Fields[:1:1], columns...)}
}

// The field IDs of the struct kafka. They never change.
const (
	KafkaID = iota + 1
	PartitionID
	OffsetID
	TimestampID
	MillisID
	KeyID
	HeadersID
	headerID
	HeaderKeyID
	HeaderValueID
	ValueID
	lastOwnID = ValueID
)

// First is the schema of a new table.
func First() *Schema {
	header := &Field{ID: headerID, Name: "element", Required: true, Kind: Struct, Fields: []*Field{
		{ID: HeaderKeyID, Name: "key", Required: true, Kind: String},
		{ID: HeaderValueID, Name: "value", Kind: Binary},
	}}
	return &Schema{Fields: []*Field{{ID: KafkaID, Name: "kafka", Required: true, Kind: Struct, Fields: []*Field{
		{ID: PartitionID, Name: "partition", Required: true, Kind: Int},
		{ID: OffsetID, Name: "offset", Required: true, Kind: Long},
		{ID: TimestampID, Name: "timestamp", Kind: Timestamp},
		// set only if the column timestamp cannot hold the time
		{ID: MillisID, Name: "timestamp_millis", Kind: Long},
		{ID: KeyID, Name: "key", Kind: Binary},
		{ID: HeadersID, Name: "headers", Kind: List, Fields: []*Field{header}},
		// set only if the other columns do not hold the whole value
		{ID: ValueID, Name: "value", Kind: Binary},
	}}}}
}

// The sources of the fields of the struct kafka that say which schema a value has. Only tables of
// values with schemas have them, so their IDs vary.
const (
	SchemaIDSource   = "schema_id"
	SchemaGUIDSource = "schema_guid"
	RecordTypeSource = "record_type"
)

// HasOrigin reports whether the schema has the columns that WithOrigin adds.
func (s *Schema) HasOrigin() bool { return lastID(s.Fields[:1]) > lastOwnID }

// WithOrigin returns the schema with columns for the ID and the type of each value's schema. They
// may exceed LeavesMax.
func (s *Schema) WithOrigin() *Schema {
	e, own := newEvolution(s), *s.Fields[0]
	own.Fields = slices.Clone(own.Fields)
	for i, f := range []*Field{
		{Source: SchemaIDSource, Kind: Long}, {Source: SchemaGUIDSource, Kind: String},
		{Source: RecordTypeSource, Kind: String},
	} {
		f.ID, f.Name = e.nextID+i, e.name(own.Name+".", f.Source, nil)
		own.Fields = append(own.Fields, f)
	}
	return &Schema{ID: s.ID + 1, Fields: append([]*Field{&own}, s.Columns()...)}
}

// Columns returns the columns for the fields of record values: all columns except the one named
// kafka.
func (s *Schema) Columns() []*Field { return s.Fields[1:] }

// LastID returns the highest field ID, including those that rewrites have reserved.
func (s *Schema) LastID() int { return max(lastOwnID, lastID(s.Fields)) }

func lastID(fields []*Field) int {
	last := 0
	for _, f := range fields {
		last = max(last, f.ID, lastID(f.Fields))
		if f.Next != 0 {
			last = max(last, f.Next+f.size()-1)
		}
	}
	return last
}

// Leaves returns the number of columns that count against LeavesMax. Of a rewritten field's copies
// only the extra column does, so that a rewrite takes no room from new fields.
func (s *Schema) Leaves() int { return leaves(s.Fields) }

// Full reports whether the schema has reached its limit of columns.
func (s *Schema) Full() bool { return s.Leaves() >= LeavesMax }

func leaves(fields []*Field) int {
	n := 0
	for _, f := range fields {
		switch {
		case f.CopyOf != 0 && f.Next == 0:
		case f.Fields == nil:
			n++
		default:
			n += leaves(f.Fields)
		}
	}
	return n
}

// TypeName returns the type as people write it in SQL, such as struct<sku: string, qty: long>.
func (f *Field) TypeName() string {
	switch f.Kind {
	case Decimal:
		return fmt.Sprintf("decimal(%d, %d)", f.Precision, f.Scale)
	case List:
		return "list<" + f.Fields[0].TypeName() + ">"
	case Map:
		return "map<" + f.Fields[0].TypeName() + ", " + f.Fields[1].TypeName() + ">"
	case Struct:
		parts := lists.Map(f.Fields, func(c *Field) string { return c.Name + ": " + c.TypeName() })
		return "struct<" + strings.Join(parts, ", ") + ">"
	}
	return string(f.Kind)
}

// The JSON forms of Iceberg's table specification. A type is a name or a typeJSON, so T is any for
// encoding, and json.RawMessage for decoding.
type (
	schemaJSON[T any] struct {
		Type     Kind           `json:"type"`
		SchemaID int            `json:"schema-id"`
		Fields   []fieldJSON[T] `json:"fields"`
	}
	fieldJSON[T any] struct {
		ID       int    `json:"id"`
		Name     string `json:"name"`
		Required bool   `json:"required"`
		Type     T      `json:"type"`
		Doc      string `json:"doc,omitempty"`
	}
	typeJSON[T any] struct {
		Type            Kind           `json:"type"`
		Fields          []fieldJSON[T] `json:"fields,omitempty"`
		ElementID       int            `json:"element-id,omitempty"`
		Element         T              `json:"element,omitempty"`
		ElementRequired *bool          `json:"element-required,omitempty"`
		KeyID           int            `json:"key-id,omitempty"`
		Key             T              `json:"key,omitempty"`
		ValueID         int            `json:"value-id,omitempty"`
		Value           T              `json:"value,omitempty"`
		ValueRequired   *bool          `json:"value-required,omitempty"`
	}
)

// MarshalJSON encodes the schema as Iceberg does.
func (s *Schema) MarshalJSON() ([]byte, error) {
	return json.Marshal(schemaJSON[any]{Type: Struct, SchemaID: s.ID, Fields: encodeFields(s.Fields)})
}

func encodeFields(fields []*Field) []fieldJSON[any] {
	out := make([]fieldJSON[any], len(fields))
	for i, f := range fields {
		out[i] = fieldJSON[any]{ID: f.ID, Name: f.Name, Required: f.Required, Type: f.encodeType()}
		if f.ID > lastOwnID {
			out[i].Doc = f.comment()
		}
	}
	return out
}

func (f *Field) encodeType() any {
	switch f.Kind {
	case Struct:
		return typeJSON[any]{Type: Struct, Fields: encodeFields(f.Fields)}
	case List:
		e := f.Fields[0]
		return typeJSON[any]{Type: List, ElementID: e.ID, Element: e.encodeType(), ElementRequired: &e.Required}
	case Map:
		k, v := f.Fields[0], f.Fields[1]
		return typeJSON[any]{Type: Map, KeyID: k.ID, Key: k.encodeType(),
			ValueID: v.ID, Value: v.encodeType(), ValueRequired: &v.Required}
	}
	return f.TypeName()
}

// UnmarshalJSON decodes a schema of this package.
func (s *Schema) UnmarshalJSON(b []byte) (err error) {
	var j schemaJSON[json.RawMessage]
	if err := json.Unmarshal(b, &j); err != nil {
		return err
	}
	if len(j.Fields) == 0 || j.Fields[0].ID != KafkaID {
		return errors.New("the schema does not begin with the column kafka")
	}
	s.ID = j.SchemaID
	s.Fields, err = decodeFields(j.Fields)
	return err
}

func decodeFields(fields []fieldJSON[json.RawMessage]) ([]*Field, error) {
	out := make([]*Field, len(fields))
	for i, j := range fields {
		f := &Field{ID: j.ID, Name: j.Name, Required: j.Required}
		if err := f.decodeType(j.Type); err != nil {
			return nil, err
		}
		if f.ID > lastOwnID {
			f.Source = f.Name
		}
		if err := f.parseComment(j.Doc); err != nil {
			return nil, fmt.Errorf("comment %q of column %s: %w", j.Doc, j.Name, err)
		}
		out[i] = f
	}
	return out, nil
}

func (f *Field) decodeType(b json.RawMessage) (err error) {
	if len(b) > 0 && b[0] == '"' {
		var name string
		if err := json.Unmarshal(b, &name); err != nil {
			return err
		}
		if !f.scalar(name) {
			return fmt.Errorf("column %s has the unknown type %s", f.Name, name)
		}
		return nil
	}
	var j typeJSON[json.RawMessage]
	if err := json.Unmarshal(b, &j); err != nil {
		return err
	}
	f.Kind = j.Type
	switch f.Kind {
	case Struct:
		f.Fields, err = decodeFields(j.Fields)
		return err
	case List:
		e := &Field{ID: j.ElementID, Name: "element", Required: j.ElementRequired != nil && *j.ElementRequired}
		f.Fields = []*Field{e}
		return e.decodeType(j.Element)
	case Map:
		k, v := &Field{ID: j.KeyID, Name: "key", Required: true}, &Field{ID: j.ValueID, Name: "value", Required: j.ValueRequired != nil && *j.ValueRequired}
		f.Fields = []*Field{k, v}
		return errors.Join(k.decodeType(j.Key), v.decodeType(j.Value))
	}
	return fmt.Errorf("column %s has the unknown type %s", f.Name, f.Kind)
}

// scalar sets the type to the one with this name. It reports false if there is none.
func (f *Field) scalar(name string) bool {
	switch k := Kind(name); k {
	case Boolean, Int, Long, Float, Double, Date, Time, Timestamp, LocalTimestamp, UUID, String, Binary:
		f.Kind = k
		return true
	}
	digits, decimal := strings.CutPrefix(name, "decimal(")
	precision, scale, _ := strings.Cut(strings.TrimSuffix(digits, ")"), ",")
	p, err := strconv.Atoi(strings.TrimSpace(precision))
	s, err2 := strconv.Atoi(strings.TrimSpace(scale))
	if !decimal || !strings.HasSuffix(digits, ")") || err != nil || err2 != nil || p < 1 || p > PrecisionMax || s < 0 || s > p {
		return false
	}
	f.Kind, f.Precision, f.Scale = Decimal, p, s
	return true
}

// ParseTypes parses a user's declaration of the types of JSON fields, such as "price decimal(12,2),
// customer struct<since: date>".
func ParseTypes(text string) ([]*Field, error) {
	p := typeParser{rest: text}
	fields, err := p.fields(0)
	if err == nil && p.rest != "" {
		err = fmt.Errorf("%.40q is unexpected", p.rest)
	}
	if err != nil {
		return nil, fmt.Errorf("%w; for example: price decimal(12,2), created timestamptz, tags list<string>", err)
	}
	return fields, nil
}

// aliases are other names of types, as SQL has them. JSON numbers become columns of 64 bits.
var aliases = map[string]Kind{"bool": Boolean, "int": Long, "integer": Long, "bigint": Long, "float": Double, "real": Double, "text": String, "varchar": String,
	"numeric": Decimal, "array": List}

type typeParser struct{ rest string }

func (p *typeParser) space() { p.rest = strings.TrimLeftFunc(p.rest, unicode.IsSpace) }

// take consumes a punctuation mark, if it is next.
func (p *typeParser) take(mark string) bool {
	p.space()
	rest, ok := strings.CutPrefix(p.rest, mark)
	p.rest = rest
	return ok
}

// word consumes a name, which is either quoted or ends at a space or a punctuation mark.
func (p *typeParser) word() (string, error) {
	p.space()
	for _, quote := range []string{"`", `"`} {
		if p.take(quote) {
			name, rest, ok := strings.Cut(p.rest, quote)
			if !ok {
				return "", fmt.Errorf("the name %.40q has no end: add the closing quote", p.rest)
			}
			p.rest = rest
			return name, nil
		}
	}
	end := strings.IndexFunc(p.rest, func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(",:<>()", r) })
	if end < 0 {
		end = len(p.rest)
	}
	word := p.rest[:end]
	p.rest = p.rest[end:]
	if word == "" {
		return "", fmt.Errorf("a name or type is missing before %.40q", p.rest)
	}
	return word, nil
}

func (p *typeParser) fields(depth int) ([]*Field, error) {
	var fields []*Field
	for {
		name, err := p.word()
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(fields, func(f *Field) bool { return f.Name == name }) {
			return nil, fmt.Errorf("the field %s occurs twice", name)
		}
		p.take(":")
		f, err := p.typ(depth)
		if err != nil {
			return nil, err
		}
		f.Name, f.Source = name, name
		if fields = append(fields, f); !p.take(",") {
			return fields, nil
		}
	}
}

func (p *typeParser) typ(depth int) (*Field, error) {
	if depth > depthMax {
		return nil, fmt.Errorf("the types have more than %d levels", depthMax)
	}
	name, err := p.word()
	if err != nil {
		return nil, err
	}
	name = strings.ToLower(name)
	kind, ok := aliases[name]
	if !ok {
		kind = Kind(name)
	}
	f := &Field{Kind: kind}
	switch kind {
	case Decimal:
		arguments, rest, ok := strings.Cut(p.rest, ")")
		if !ok || !f.scalar("decimal"+strings.TrimLeft(arguments, " ")+")") {
			return nil, fmt.Errorf("want decimal(PRECISION,SCALE), with a precision of at most %d", PrecisionMax)
		}
		p.rest = rest
		return f, nil
	case Struct, List, Map:
		if !p.take("<") {
			return nil, fmt.Errorf("the type %s needs <…>", name)
		}
		if err := p.inner(f, depth+1); err != nil {
			return nil, err
		}
		if !p.take(">") {
			return nil, fmt.Errorf("the type %s has no end: add the closing >", name)
		}
		return f, nil
	case Binary, Int, Float:
	default:
		if f.scalar(string(kind)) {
			return f, nil
		}
	}
	return nil, fmt.Errorf("%q is not a type; the types are boolean, long, double, decimal(PRECISION,SCALE), date, "+
		"time, timestamp, timestamptz, uuid, string, list<TYPE>, map<string, TYPE> and struct<NAME: TYPE, …>",
		name)
}

// inner reads the types inside another type.
func (p *typeParser) inner(f *Field, depth int) (err error) {
	if f.Kind == Struct {
		f.Fields, err = p.fields(depth)
		return err
	}
	if f.Kind == Map {
		key, err := p.typ(depth)
		if err != nil {
			return err
		}
		if key.Kind != String || !p.take(",") {
			return errors.New("want map<string, TYPE>")
		}
		key.Name, key.Required = "key", true
		f.Fields = append(f.Fields, key)
	}
	value, err := p.typ(depth)
	if err != nil {
		return err
	}
	value.Name = map[Kind]string{List: "element", Map: "value"}[f.Kind]
	f.Fields = append(f.Fields, value)
	return nil
}
