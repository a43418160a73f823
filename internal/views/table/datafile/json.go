package datafile

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/base/jsonscan"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// depthMax limits how deep the types within a JSON value are examined; schema.Evolve makes no
// deeper columns.
const depthMax = 6

// parseObject parses a JSON object. It reports false for other values, and for objects with text
// that columns could not store exactly.
func (w *Writer) parseObject(value []byte) bool {
	t := &w.tree
	if !t.Parse(value) || t.Root().Kind() != jsonscan.Object || !t.IsUTF8() {
		return false
	}
	return !t.HasEscapes() || !loneSurrogate(value)
}

// loneSurrogate reports whether a value has a \u escape for half a surrogate pair, which UTF-8
// cannot represent.
func loneSurrogate(value []byte) bool {
	for {
		i := bytes.Index(value, []byte(`\u`))
		if i < 0 || i+6 > len(value) {
			return false
		}
		unit, _ := strconv.ParseUint(string(value[i+2:i+6]), 16, 16)
		value = value[i+6:]
		if unit < 0xd800 || unit > 0xdfff {
			continue
		}
		if unit >= 0xdc00 || len(value) < 6 || value[0] != '\\' || value[1] != 'u' {
			return true
		}
		if low, _ := strconv.ParseUint(string(value[2:6]), 16, 16); low < 0xdc00 || low > 0xdfff {
			return true
		}
		value = value[6:]
	}
}

// object writes the columns of an object. It reports whether the columns hold the whole object.
func (w *Writer) object(parent *column, children []*column, sources *sources, v jsonscan.Value, rep, def int) bool {
	complete := true
	field := &sources.start
	for member := range v.Items {
		name := member.Name()
		if field = sources.find(name, field); member.Kind() != jsonscan.Null {
			complete = w.place(parent, field.columns, name, member) && complete
		}
	}
	for _, c := range children {
		value, nanos := c.value, c.nanos
		c.value = jsonscan.Value{}
		c.nanos = 0
		if nanos > 0 {
			w.leaf(c, parquet.Int64Value(nanos), rep, def+1)
			complete = complete && value.Absent()
			continue
		}
		complete = w.put(c, value, rep, def) && complete
	}
	return complete
}

// place gives a member of an object to those of its field's columns that have to hold it. It
// reports false if there is none, or if the object has the field twice.
func (w *Writer) place(parent *column, columns []*column, name string, v jsonscan.Value) bool {
	once := true
	var target *column
	for _, c := range columns {
		once = once && c.value.Absent()
		if target == nil && fits(c, v) {
			target = c
		}
	}
	if len(columns) > 1 && target != nil && target.Kind == schema.String && w.format.Exact && widens(columns[0], v) {
		// A number belongs with the field's other numbers, although its text column fits too.
		numeric := func(c *column) bool { return c.Kind != schema.String && fits(c, v) }
		if i := slices.IndexFunc(columns, numeric); i >= 0 {
			target = columns[i]
		} else {
			w.miss(parent, name, v)
		}
	}
	if target == nil {
		w.miss(parent, name, v)
		return false
	}
	target.value = v
	for _, c := range target.also {
		if fits(c, v) {
			c.value = v
		} else {
			w.missed(target, c)
		}
	}
	return once
}

// miss notes the value of a field that fits no column.
func (w *Writer) miss(parent *column, name string, v jsonscan.Value) {
	parent.miss(&w.misses).Field(name).Observe(v, depthMax)
}

// widens reports whether a column of integers, or of lists of them, would hold the value if it had
// doubles instead.
func widens(c *column, v jsonscan.Value) bool {
	if c.Kind == schema.List && c.children[0].Kind == schema.Long && v.Kind() == jsonscan.Array {
		for e := range v.Items {
			if e.Kind() != jsonscan.Null && !widens(c.children[0], e) {
				return false
			}
		}
		return true
	}
	if c.Kind != schema.Long || v.Kind() != jsonscan.Number {
		return false
	}
	_, ok := schema.AsDouble(v.Raw())
	return ok
}

// fits reports whether a column holds the value without loss. Objects fit a struct: their fields
// are examined one by one.
func fits(c *column, v jsonscan.Value) bool {
	switch c.Kind {
	case schema.String:
		return true
	case schema.Struct:
		return v.Kind() == jsonscan.Object
	case schema.List:
		return v.Kind() == jsonscan.Array && itemsFit(c.children[0], v)
	case schema.Map:
		if v.Kind() != jsonscan.Object || c.children[0].Kind != schema.String { // Protobuf has maps with other keys
			return false
		}
		seen := map[string]bool{}
		for member := range v.Items {
			if seen[member.Name()] {
				return false
			}
			seen[member.Name()] = true
		}
		return itemsFit(c.children[1], v)
	}
	return c.read(v)
}

func itemsFit(c *column, v jsonscan.Value) bool {
	for item := range v.Items {
		if item.Kind() != jsonscan.Null && !fits(c, item) {
			return false
		}
	}
	return true
}

// read converts a value for a scalar column other than a string, and reports whether that holds it.
// The result stays in the column, so that put need not convert the value again.
func (c *column) read(v jsonscan.Value) (ok bool) {
	c.last = v
	switch v.Kind() {
	case jsonscan.Boolean:
		c.parsed.value, ok = parquet.BooleanValue(v.Raw() == "true"), c.Kind == schema.Boolean
	case jsonscan.Number:
		c.parsed.value, ok = c.number(v.Raw())
	case jsonscan.String:
		c.parsed, ok = c.parse(v.Text())
	}
	return ok
}

// put writes a value that fits the column, or null. It reports whether the column holds the whole
// value.
func (w *Writer) put(c *column, v jsonscan.Value, rep, def int) bool {
	switch {
	case v.Absent() || v.Kind() == jsonscan.Null:
		w.nulls(c, rep, def)
		return true
	case c.Kind == schema.String:
		w.leaf(c, parquet.ByteArrayValue(v.Bytes()), rep, def+1)
		return true
	case c.children == nil:
		if c.last != v { // an element of a list, whose last element fits has read
			c.read(v)
		}
		w.leaf(c, c.parsed.value, rep, def+1)
		return (c.parsed.nanos == 0 || w.keepNanos(c, c.parsed.nanos)) && !c.parsed.finer
	case v.Cut() || c.Kind != schema.Struct && !w.hasRoom(c, v.Len()):
		w.nulls(c, rep, def)
		return false
	case c.Kind == schema.Struct:
		return w.object(c, c.children, c.sources, v, rep, def+1)
	}
	return w.items(c, v, rep, def+1)
}

// items writes a list or a map.
func (w *Writer) items(c *column, v jsonscan.Value, rep, def int) bool {
	complete := true
	if v.Empty() {
		w.nulls(c, rep, def)
	}
	for item := range v.Items {
		if c.Kind == schema.Map {
			w.leaf(c.children[0], parquet.ByteArrayValue([]byte(item.Name())), rep, def+1)
		}
		complete = w.put(c.children[len(c.children)-1], item, rep, def+1) && complete
		rep = c.repeated
	}
	return complete
}

// sources has the columns of the fields of an object.
type sources struct {
	byName map[string]*sourceField
	start  sourceField // stands before an object's first field, and for fields without columns
}

type sourceField struct {
	name    string
	columns []*column
	next    *sourceField // the field that came after this one last time
}

func newSources(columns []*column) *sources {
	s := &sources{byName: map[string]*sourceField{}}
	for _, c := range columns {
		if s.byName[c.Source] == nil {
			s.byName[c.Source] = &sourceField{name: c.Source}
		}
		s.byName[c.Source].columns = append(s.byName[c.Source].columns, c)
	}
	return s
}

// find returns the field with a name. Most objects have their fields in the same order, so it
// hardly ever needs the map.
func (s *sources) find(name string, previous *sourceField) *sourceField {
	if f := previous.next; f != nil && f.name == name {
		return f
	}
	if previous.next = s.byName[name]; previous.next == nil {
		return &s.start
	}
	return previous.next
}

// of returns the columns of a field.
func (s *sources) of(name string) []*column {
	if f := s.byName[name]; f != nil {
		return f.columns
	}
	return nil
}

// prefer reorders the columns of each field, so that those with a type that the user has declared
// come first.
func (l *layout) prefer(stated []*schema.Field) { prefer(l.fields, stated) }

func prefer(sources *sources, stated []*schema.Field) {
	for _, f := range stated {
		columns := sources.of(f.Source)
		for i, c := range columns {
			if !c.Holds(f) {
				continue
			}
			copy(columns[1:i+1], columns[:i])
			columns[0] = c
			c.prefer(f)
			break
		}
	}
}

// prefer applies the same order to the fields inside a column.
func (c *column) prefer(stated *schema.Field) {
	if c.Kind == schema.Struct {
		prefer(c.sources, stated.Fields)
		return
	}
	for i, child := range c.children {
		child.prefer(stated.Fields[i])
	}
}

// keepNanos stores the nanoseconds of the time in c in its companion column, as typed.Nanos does.
// It reports false if there is no such column, and requests one unless c is an element of a list or
// map.
func (w *Writer) keepNanos(c *column, nanos int64) bool {
	sources := w.layout.fields
	if c.parent != nil {
		sources = c.parent.sources
	}
	if sources == nil {
		return false
	}
	for _, beside := range sources.of(c.Source + typed.NanosSuffix) {
		if beside.Kind != schema.Long {
			continue
		}
		// An earlier column was already written for this row. It belongs to a JSON field that
		// happens to have the companion's name, or c is a copy.
		if beside.position < c.position {
			return c.main != nil
		}
		beside.nanos = nanos
		return true
	}
	if !c.lacksNanos && c.main == nil {
		c.lacksNanos = true
		w.misses.Merge(&schema.Shape{Stated: []*schema.Field{c.parent.around(typed.NanosField(c.Name, c.Source))}})
	}
	return false
}

// around wraps f in copies of c and its ancestors, and returns the top-level field. c is nil for
// the top level.
func (c *column) around(f *schema.Field) *schema.Field {
	for ; c != nil; c = c.parent {
		outer := *c.Field
		outer.Fields = []*schema.Field{f}
		if c.Kind == schema.Map {
			outer.Fields = slices.Insert(outer.Fields, 0, c.Fields[0])
		}
		f = &outer
	}
	return f
}
