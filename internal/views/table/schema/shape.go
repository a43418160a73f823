package schema

import (
	"strings"

	"chronik/internal/base/jsonscan"
)

// Type is the type of a JSON value.
type Type int

// The types. A wide integer is one that fits a long, but that a double cannot hold exactly. A
// number that fits neither counts as text.
const (
	ObjectType Type = iota
	ArrayType
	LongType
	WideType
	DoubleType
	BooleanType
	TextType
	types
)

// Shape counts the types of the values of a JSON field, including its inner fields and elements.
// The zero value means that no value was seen.
type Shape struct {
	Seen    [types]int    `json:"seen,omitzero"`    // the number of values by type
	Huge    int           `json:"huge,omitempty"`   // the integers among the texts: too large for a long and a double
	Fields  []*NamedShape `json:"fields,omitempty"` // in the order in which they were seen
	Element *Shape        `json:"element,omitempty"`
	Stated  []*Field      `json:"stated,omitempty"` // fields with types that a schema or the user declares; set only in the shape of a whole value

	// The following, too, are set only in the shape of a whole value. Exact turns on the rules of
	// compat.ExactColumns, which the others need.
	Exact       bool       `json:"exact,omitempty"`
	Schemas     [][]*Field `json:"schemas,omitempty"`      // all fields of each Avro or Protobuf schema
	JSONSchemas [][]*Field `json:"json_schemas,omitempty"` // the fields to which each JSON Schema gives a type
	// Rewrites turns on the rules of compat.ColumnRewrites. Inexact has the IDs of the columns that
	// have not held a value which one of their copies has got.
	Rewrites bool  `json:"rewrites,omitempty"`
	Inexact  []int `json:"inexact,omitempty"`

	byName map[string]*Shape
}

// NamedShape is the shape of an object's field.
type NamedShape struct {
	Name string `json:"name"`
	Shape
}

// Field returns the shape of a field, which it adds if it is new.
func (s *Shape) Field(name string) *Shape {
	if s.byName == nil {
		s.byName = map[string]*Shape{}
		for _, f := range s.Fields {
			s.byName[f.Name] = &f.Shape
		}
	}
	if f := s.byName[name]; f != nil {
		return f
	}
	name = strings.Clone(name) // it may be part of a record
	f := &NamedShape{Name: name}
	s.Fields = append(s.Fields, f)
	s.byName[name] = &f.Shape
	return &f.Shape
}

// Elements returns the shape of a list's elements.
func (s *Shape) Elements() *Shape {
	if s.Element == nil {
		s.Element = new(Shape)
	}
	return s.Element
}

// shapeFieldsMax limits the fields of a shape. Values with further fields are not lost: they stay
// whole in kafka.value.
const shapeFieldsMax = 2 * LeavesMax

// Observe adds a value, with its contents down to depth levels.
func (s *Shape) Observe(v jsonscan.Value, depth int) {
	switch v.Kind() {
	case jsonscan.Boolean:
		s.Seen[BooleanType]++
	case jsonscan.Number:
		t := numberType(v.Raw())
		if s.Seen[t]++; t == TextType && !strings.ContainsAny(v.Raw(), ".eE") {
			s.Huge++
		}
	case jsonscan.String:
		s.Seen[TextType]++
	case jsonscan.Object:
		s.Seen[ObjectType]++
		if depth > 0 {
			for member := range v.Items {
				if name := member.Name(); len(s.Fields) < shapeFieldsMax || s.byName[name] != nil {
					s.Field(name).Observe(member, depth-1)
				}
			}
		}
	case jsonscan.Array:
		s.Seen[ArrayType]++
		if depth > 0 {
			for value := range v.Items {
				s.Elements().Observe(value, depth-1)
			}
		}
	}
}

// fitNumbers returns the fields of a JSON Schema with the types that their first values need. A
// number is a double, but generators also use that type for IDs of 19 digits.
func (s *Shape) fitNumbers(stated []*Field) []*Field {
	stated = copies(stated)
	for _, seen := range s.Fields {
		if f := bySource(stated, seen.Name); f != nil {
			seen.fitNumber(f)
		}
	}
	return stated
}

func (s *Shape) fitNumber(f *Field) {
	switch {
	case f.Kind == Struct:
		f.Fields = s.fitNumbers(f.Fields)
	case f.Kind == List && s.Element != nil:
		s.Element.fitNumber(f.Fields[0])
	case f.Kind == Map:
		values := new(Shape)
		for _, seen := range s.Fields {
			values.Merge(&seen.Shape)
		}
		values.fitNumber(f.Fields[1])
	case f.Kind == Double && s.Huge > 0:
		f.Kind = String
	case f.Kind == Double && s.Seen[WideType] > 0:
		f.Kind = Long
	}
}

// Merge adds the counts and fields of another shape.
func (s *Shape) Merge(o *Shape) {
	for t, n := range o.Seen {
		s.Seen[t] += n
	}
	for _, f := range o.Fields {
		if len(s.Fields) < shapeFieldsMax || s.byName[f.Name] != nil {
			s.Field(f.Name).Merge(&f.Shape)
		}
	}
	if o.Element != nil {
		s.Elements().Merge(o.Element)
	}
	s.Huge += o.Huge
	s.Inexact = append(s.Inexact, o.Inexact...)
	s.Stated = append(s.Stated, o.Stated...)
	s.Schemas = append(s.Schemas, o.Schemas...)
	s.JSONSchemas = append(s.JSONSchemas, o.JSONSchemas...)
}

func numberType(text string) Type {
	_, integer := AsLong(text)
	_, exact := AsDouble(text)
	switch {
	case integer && exact:
		return LongType
	case integer:
		return WideType
	case exact:
		return DoubleType
	}
	return TextType
}
