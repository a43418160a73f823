package avro

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/avro"

	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// branch is a type of a union.
type branch struct {
	put     func(a *typed.Arena, v any, columns []typed.Value) bool
	columns []int // of the union's columns
}

// union returns the Part for a union. Each type has its own column, except that types with equal
// columns share one. If there are several records, the first gets the field's name. For the other
// records, and for records without fields, the record's name is appended.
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
			another := slices.ContainsFunc(columns, func(o *schema.Field) bool { return o.Kind == schema.Struct && o.Source == f.Source })
			if t.Type == "record" && (f.Kind == schema.Boolean || f.Kind == schema.Struct && another) {
				record := t.Name
				if slices.ContainsFunc(columns, func(o *schema.Field) bool { return o.Source == f.Source+"."+record }) {
					record = tag // the other record is of another namespace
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
