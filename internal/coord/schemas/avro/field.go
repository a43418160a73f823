package avro

import "chronik/internal/coord/schemas/schema"

// Memory implements schema.Typed.
func (s *Schema) Memory() *schema.Memory { return s.memory }

// Until implements schema.Schema.
func (s *Schema) Until(done <-chan struct{}) schema.Schema {
	same := *s
	same.memory = s.memory.Until(done)
	return &same
}

// Field implements schema.Typed.
func (s *Schema) Field(path []string, _ string) (f schema.Field) {
	s.root.describe(&f, path)
	return f
}

// describe adds what the field at path accepts to f.
func (n *node) describe(f *schema.Field, path []string) {
	switch {
	case n.kind == kindUnion:
		for _, branch := range n.branches {
			branch.describe(f, path)
		}
	case len(path) == 0:
		n.describeValue(f)
	case n.kind == kindArray && path[0] == schema.Element:
		n.element.describe(f, path[1:])
	case n.kind == kindMap:
		f.Optional = true
		n.element.describe(f, path[1:])
	case n.kind == kindRecord:
		if i, ok := n.index[path[0]]; ok {
			f.Optional = n.fields[i].usable
			n.fields[i].node.describe(f, path[1:])
		}
	}
}

func (n *node) describeValue(f *schema.Field) {
	switch n.kind {
	case kindNull:
		f.Null = true
	case kindBoolean:
		f.Boolean = true
	case kindRecord, kindArray, kindMap:
		f.Nested = true
	case kindInt, kindLong, kindFloat, kindDouble:
		f.Number = true
		f.Fraction = f.Fraction || n.kind == kindFloat || n.kind == kindDouble
		if n.logical.layout != layoutTime {
			f.TimeLayout = n.logical.layout
		}
	default:
		f.Number = f.Number || n.logical.isDecimal()
		f.Fraction = f.Fraction || n.logical.isDecimal() && n.logical.scale > 0
		f.Text = f.Text || !n.logical.isDecimal()
	}
}
