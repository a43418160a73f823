package datafile

import (
	"bytes"
	"regexp"
	"strconv"
	"sync"
	"unicode/utf8"

	"github.com/parquet-go/jsonlite"
	"github.com/parquet-go/parquet-go"

	"chronik/internal/views/table/schema"
)

// depthMax limits how deep the shape of a value is examined; schema.Evolve makes no deeper columns.
const depthMax = 6

// parseObject parses a JSON object. It returns nil for other values, and for objects whose text
// columns could not store exactly.
func parseObject(value []byte) *jsonlite.Value {
	start := bytes.TrimLeft(value, " \t\r\n")
	if len(start) == 0 || start[0] != '{' || !utf8.Valid(value) || loneSurrogate(value) {
		return nil
	}
	v, err := jsonlite.Parse(string(value))
	if err != nil || v.Kind() != jsonlite.Object {
		return nil
	}
	return v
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
func (w *Writer) object(parent *column, children []*column, sources map[string][]*column, v *jsonlite.Value, rep, def int) bool {
	complete := true
	for name, value := range v.Object {
		if value.Kind() == jsonlite.Null {
			continue
		}
		var target *column
		for _, c := range sources[name] {
			if c.value != nil { // the object has the field twice
				complete = false
			}
			if target == nil && fits(c, value) {
				target = c
			}
		}
		if target == nil {
			complete = false
			parent.miss(&w.misses).Field(name).Observe(value, depthMax)
			continue
		}
		target.value = value
	}
	for _, c := range children {
		value, nanos := c.value, c.nanos
		c.value, c.nanos = nil, 0
		if nanos > 0 {
			w.leaf(c, parquet.Int64Value(nanos), rep, def+1)
			complete = complete && value == nil
			continue
		}
		complete = w.put(c, value, rep, def) && complete
	}
	return complete
}

// fits reports whether a column holds the value without loss. Objects fit a struct: their fields
// are examined one by one.
func fits(c *column, v *jsonlite.Value) bool {
	switch c.Kind {
	case schema.Boolean:
		return v.Kind() == jsonlite.True || v.Kind() == jsonlite.False
	case schema.Long:
		if v.Kind() != jsonlite.Number {
			return false
		}
		_, ok := schema.AsLong(string(v.Number()))
		return ok
	case schema.Double:
		if v.Kind() != jsonlite.Number {
			return false
		}
		_, ok := schema.AsDouble(string(v.Number()))
		return ok
	case schema.String:
		return true
	case schema.Struct:
		return v.Kind() == jsonlite.Object
	case schema.List:
		if v.Kind() != jsonlite.Array {
			return false
		}
		for e := range v.Array {
			if e.Kind() != jsonlite.Null && !fits(c.children[0], e) {
				return false
			}
		}
		return true
	case schema.Map:
		if v.Kind() != jsonlite.Object || c.children[0].Kind != schema.String { // Protobuf has maps with other keys
			return false
		}
		seen := map[string]bool{}
		for name, e := range v.Object {
			if seen[name] || e.Kind() != jsonlite.Null && !fits(c.children[1], e) {
				return false
			}
			seen[name] = true
		}
		return true
	case schema.Date, schema.Time, schema.Timestamp, schema.LocalTimestamp:
		_, ok := timeOf(c.Kind, v)
		return ok
	}
	_, ok := stated(c, v)
	return ok
}

// put writes a value that fits the column, or null. It reports whether the column holds the whole
// value.
func (w *Writer) put(c *column, v *jsonlite.Value, rep, def int) bool {
	if v == nil || v.Kind() == jsonlite.Null {
		w.nulls(c, rep, def)
		return true
	}
	def++
	switch c.Kind {
	case schema.Boolean:
		w.leaf(c, parquet.BooleanValue(v.Kind() == jsonlite.True), rep, def)
	case schema.Long:
		n, _ := schema.AsLong(string(v.Number()))
		w.leaf(c, parquet.Int64Value(n), rep, def)
	case schema.Double:
		f, _ := schema.AsDouble(string(v.Number()))
		w.leaf(c, parquet.DoubleValue(f), rep, def)
	case schema.String:
		text := v.JSON()
		if v.Kind() == jsonlite.String {
			text = v.String()
		}
		w.leaf(c, parquet.ValueOf(text), rep, def)
	case schema.Struct:
		return w.object(c, c.children, c.sources, v, rep, def)
	case schema.List:
		return w.list(c, v, rep, def)
	case schema.Map:
		return w.entries(c, v, rep, def)
	case schema.Date, schema.Time, schema.Timestamp, schema.LocalTimestamp:
		t, _ := timeOf(c.Kind, v)
		w.leaf(c, t.value, rep, def)
		return (t.nanos == 0 || w.keepNanos(c, t.nanos)) && !t.finer
	default:
		value, _ := stated(c, v)
		w.leaf(c, value, rep, def)
	}
	return true
}

func (w *Writer) entries(c *column, v *jsonlite.Value, rep, def int) bool {
	complete := true
	if v.Len() == 0 {
		w.nulls(c, rep, def)
	}
	for name, e := range v.Object {
		w.leaf(c.children[0], parquet.ValueOf(name), rep, def+1)
		complete = w.put(c.children[1], e, rep, def+1) && complete
		rep = c.repeated
	}
	return complete
}

func (w *Writer) list(c *column, v *jsonlite.Value, rep, def int) bool {
	complete := true
	if v.Len() == 0 {
		w.nulls(c, rep, def)
	}
	for e := range v.Array {
		complete = w.put(c.children[0], e, rep, def+1) && complete
		rep = c.repeated
	}
	return complete
}

// prefer moves the columns whose types the user has declared before other columns of the same
// field.
func (l *layout) prefer(stated []*schema.Field) { prefer(l.fields, stated) }

func prefer(sources map[string][]*column, stated []*schema.Field) {
	for _, f := range stated {
		columns := sources[f.Source]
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

var decimalText = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^-?[0-9]{1,80}(\.[0-9]{1,80})?$`)
})

// stated returns a JSON value as a decimal or a UUID. It reports false if the column cannot hold it
// without loss.
func stated(c *column, v *jsonlite.Value) (parquet.Value, bool) {
	text := ""
	switch {
	case v.Kind() == jsonlite.String:
		text = v.String()
	case v.Kind() == jsonlite.Number && c.Kind == schema.Decimal:
		text = string(v.Number())
	default:
		return parquet.Value{}, false
	}
	switch c.Kind {
	case schema.Decimal:
		if v.Kind() == jsonlite.String && !decimalText().MatchString(text) {
			return parquet.Value{}, false
		}
		unscaled, ok := schema.AsDecimal(text, c.Precision, c.Scale)
		if !ok {
			return parquet.Value{}, false
		}
		return decimalValue(unscaled, c.Precision), true
	case schema.UUID:
		id, ok := schema.AsUUID(text)
		return parquet.FixedLenByteArrayValue(id), ok
	}
	return parquet.Value{}, false
}
