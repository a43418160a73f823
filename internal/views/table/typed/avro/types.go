package avro

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/parquet-go/parquet-go"
	"github.com/twmb/avro"

	"chronik/internal/base/lists"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

type compiler struct {
	budget typed.Budget
	open   []string // the names of the records that contain the current type
	tagged bool     // values of unions are decoded with the names of their types
	err    error
}

// part returns how values of a type become columns.
func (c *compiler) part(name string, n *avro.SchemaNode) typed.Part[any] {
	switch n.Type {
	case "null":
		return typed.Part[any]{Put: func(*typed.Arena, any, []typed.Value) bool { return true }}
	case "record", "error", "array", "map":
		return c.nested(name, n)
	case "union":
		return c.union(name, n)
	case "boolean", "int", "long", "float", "double", "string", "bytes", "fixed", "enum":
		return c.scalar(name, n)
	}
	s, err := n.Schema(plain()...) // a reference to a named type
	if err != nil {
		c.err = fmt.Errorf("type %s of field %s: %w", n.Type, name, err)
		return typed.Part[any]{}
	}
	return c.part(name, s.Root())
}

// nested returns the Part for a type with inner types. A type that contains itself, or is too deep,
// becomes JSON text.
func (c *compiler) nested(name string, n *avro.SchemaNode) typed.Part[any] {
	full := fullName(n)
	defer c.budget.Leave()
	if !c.budget.Enter() || full != "" && slices.Contains(c.open, full) {
		return c.text(name, n)
	}
	c.open = append(c.open, full)
	defer func() { c.open = c.open[:len(c.open)-1] }()
	switch n.Type {
	case "array":
		return typed.List(name, c.element(n.Items), length, element)
	case "map":
		key := typed.Scalar(&c.budget, "key", schema.Field{Kind: schema.String}, text)
		return typed.Map(name, key, c.element(n.Values), entries)
	}
	fields, names := c.record(n)
	p := typed.Struct(&c.budget, name, fields, fieldOf(names))
	p.Columns[0].Records = append([]string{full}, n.Aliases...)
	return p
}

// value returns the Part for a type that is no field of a record.
func (c *compiler) value(n *avro.SchemaNode) typed.Part[any] {
	return c.part(valueName, n).Identify(valueName, schema.Key("", valueName))
}

// element returns the Part for the elements of an array or a map. It has a column even if all
// values are null.
func (c *compiler) element(n *avro.SchemaNode) typed.Part[any] {
	p := c.value(n)
	if len(p.Columns) == 0 {
		return typed.Scalar(&c.budget, "value", schema.Field{Kind: schema.Boolean}, func(any) (parquet.Value, bool) { return parquet.Value{}, true })
	}
	return p
}

func (c *compiler) record(n *avro.SchemaNode) (fields []typed.Part[any], names []string) {
	full := fullName(n)
	if !slices.Contains(c.open, full) {
		c.open = append(c.open, full)
		defer func() { c.open = c.open[:len(c.open)-1] }()
	}
	names = []string{}
	for i := range n.Fields {
		f := &n.Fields[i]
		aliases := lists.Map(f.Aliases, func(alias string) string { return schema.Key(full, alias) })
		fields = append(fields, c.part(f.Name, &f.Type).Identify(f.Name, schema.Key(full, f.Name), aliases...))
		names = append(names, f.Name)
	}
	return fields, names
}

// fullName returns the name of a named type with its namespace, as it appears in the tags of
// unions; "" for other types.
func fullName(n *avro.SchemaNode) string {
	switch n.Type {
	case "record", "error", "enum", "fixed":
		if n.Namespace != "" && !strings.Contains(n.Name, ".") {
			return n.Namespace + "." + n.Name
		}
		return n.Name
	}
	return ""
}

func length(list any) int { return len(list.([]any)) }

func element(list any, i int) (any, bool) {
	e := list.([]any)[i]
	return e, e != nil
}

func entries(v any) (int, iter.Seq2[any, bool]) {
	m := v.(map[string]any)
	return len(m), func(yield func(any, bool) bool) {
		for k, e := range m {
			if !yield(k, true) || !yield(e, e != nil) {
				return
			}
		}
	}
}

// replacement is the character that the JSON encoder writes for invalid UTF-8.
var replacement = []byte("\uFFFD")

// text returns the Part for a type that becomes JSON text.
func (c *compiler) text(name string, n *avro.SchemaNode) typed.Part[any] {
	s, err := n.Schema(plain()...)
	if err != nil {
		c.err = fmt.Errorf("type %s of field %s: %w", n.Type, name, err)
		return typed.Part[any]{}
	}
	// Decode unions with the names of their types. Otherwise a map whose only key is the name of a
	// type would look like a union's value of that type.
	c.tagged = true
	return typed.Scalar(&c.budget, name, schema.Field{Kind: schema.String}, func(v any) (parquet.Value, bool) {
		b, err := s.EncodeJSON(v)
		return parquet.ByteArrayValue(b), err == nil && json.Valid(b) && !bytes.Contains(b, replacement)
	})
}

// branch is a type of a union.
type branch struct {
	put     func(a *typed.Arena, v any, columns []typed.Value) bool
	columns []int // indexes into the union's columns
}

// union returns the Part for a union. Each type has its own column, except that types with equal
// columns share one. If there are several records, the first gets the field's name. For the other
// records, and for records without fields, the record's name is appended. These names apply to new
// columns: a record that already has one keeps it; see [schema.Match].
func (c *compiler) union(name string, n *avro.SchemaNode) typed.Part[any] {
	types := make([]*avro.SchemaNode, 0, len(n.Branches))
	for i := range n.Branches {
		if t := &n.Branches[i]; t.Type != "null" {
			types = append(types, t)
		}
	}
	if len(types) == 1 {
		p := c.part(name, types[0])
		inner, tagged := p.Put, &c.tagged
		p.Put = func(a *typed.Arena, v any, columns []typed.Value) bool {
			if *tagged {
				_, v = untag(v)
			}
			return inner(a, v, columns)
		}
		return p
	}
	c.tagged = c.tagged || len(types) > 0
	var columns []*schema.Field
	branches := map[string]branch{}
	for _, t := range types {
		t, tag := c.resolve(t)
		p := c.part(name, t)
		b := branch{put: p.Put}
		for _, f := range p.Columns {
			f.Branch = f.Records != nil
			another := slices.ContainsFunc(columns, func(o *schema.Field) bool { return o.Kind == schema.Struct && o.Source == f.Source })
			if t.Type == "record" && (f.Kind == schema.Boolean || f.Kind == schema.Struct && another) {
				record := t.Name
				if slices.ContainsFunc(columns, func(o *schema.Field) bool { return o.Source == f.Source+"."+record }) {
					record = tag // the other record is in another namespace
				}
				f.Source, f.Name = f.Source+"."+record, f.Name+"_"+record[strings.LastIndexByte(record, '.')+1:]
			}
			i := slices.IndexFunc(columns, func(o *schema.Field) bool { return o.Source == f.Source && o.Holds(f) && f.Holds(o) && f.Fields == nil })
			if i < 0 {
				i = len(columns)
				columns = append(columns, f)
			}
			b.columns = append(b.columns, i)
		}
		branches[tag] = b
	}
	return typed.Part[any]{Columns: columns, Put: func(a *typed.Arena, v any, columns []typed.Value) bool {
		tag, v := untag(v)
		b, ok := branches[tag]
		if !ok {
			return false
		}
		own := a.Make(len(b.columns))
		complete := b.put(a, v, own)
		for i, at := range b.columns {
			columns[at] = own[i]
		}
		return complete
	}}
}

// resolve resolves a branch of a union to its type, and returns the tag that the branch has in
// decoded values.
func (c *compiler) resolve(n *avro.SchemaNode) (*avro.SchemaNode, string) {
	switch n.Type {
	case "boolean", "int", "long", "float", "double", "string", "bytes", "fixed", "enum", "record", "error", "array", "map":
		return n, cmp.Or(fullName(n), n.Type)
	}
	s, err := n.Schema(plain()...)
	if err != nil {
		c.err = err
		return n, n.Type
	}
	n = s.Root()
	return n, fullName(n)
}

// untag splits a decoded value of a union into its tag and its content.
func untag(v any) (string, any) {
	for tag, value := range v.(map[string]any) {
		return tag, value
	}
	return "", nil
}
