package schema

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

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
		parts := make([]string, len(f.Fields))
		for i, c := range f.Fields {
			parts[i] = c.Name + ": " + c.TypeName()
		}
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

// If a column's name differs from its field's, the column's doc has one of these prefixes and then
// the field's name.
const (
	inferredDoc = "JSON field "
	statedDoc   = "field "
)

// MarshalJSON encodes the schema as Iceberg does.
func (s *Schema) MarshalJSON() ([]byte, error) {
	return json.Marshal(schemaJSON[any]{Type: Struct, SchemaID: s.ID, Fields: encodeFields(s.Fields)})
}

func encodeFields(fields []*Field) []fieldJSON[any] {
	out := make([]fieldJSON[any], len(fields))
	for i, f := range fields {
		out[i] = fieldJSON[any]{ID: f.ID, Name: f.Name, Required: f.Required, Type: f.encodeType()}
		if f.Source != f.Name && f.ID > lastOwnID {
			doc := inferredDoc
			if f.Stated {
				doc = statedDoc
			}
			out[i].Doc = doc + strconv.Quote(f.Source)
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
		quoted, stated := strings.CutPrefix(j.Doc, statedDoc)
		quoted, inferred := strings.CutPrefix(quoted, inferredDoc)
		if stated || inferred {
			source, err := strconv.Unquote(quoted)
			if err != nil {
				return nil, fmt.Errorf("comment %q of column %s: %w", j.Doc, j.Name, err)
			}
			f.Source, f.Stated = source, stated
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
