package datafile

import (
	"errors"
	"slices"
	"time"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// plan maps a field with a declared type, and its inner fields, to columns.
type plan struct {
	column *column // nil if there is none
	fields []*plan
}

// newPlans maps the fields of a record or message to columns, whose fields are given too.
func (w *Writer) newPlans(columns []*column, fields, stated []*schema.Field) []*plan {
	plans := make([]*plan, len(stated))
	for i, at := range schema.Place(fields, stated, w.format.Exact) {
		plans[i] = &plan{}
		if at >= 0 {
			plans[i] = w.newPlan(columns[at], stated[i])
		}
	}
	return plans
}

func (w *Writer) newPlan(c *column, f *schema.Field) *plan {
	if c.Kind == schema.Struct {
		return &plan{column: c, fields: w.newPlans(c.children, c.Fields, f.Fields)}
	}
	p := &plan{column: c}
	for i, inner := range f.Fields {
		p.fields = append(p.fields, w.newPlan(c.children[i], inner))
	}
	return p
}

// missing reports whether a field has no column.
func (p *plan) missing() bool {
	return p.column == nil || slices.ContainsFunc(p.fields, (*plan).missing)
}

// ErrColumns is returned by Add for a record whose schema needs more or other columns.
// Writer.Misses names these columns.
var ErrColumns = errors.New("the table has no columns for the schema")

// require returns ErrColumns if the table's columns have to change for a record's schema.
func (w *Writer) require(needs *schema.Shape) error {
	needs.Exact, needs.Rewrites = w.format.Exact, w.format.Rewrites
	if current := w.schema.Current(); w.format.Final || current.Evolve(needs) == current {
		return nil
	}
	w.misses.Merge(needs)
	return ErrColumns
}

// plansOf maps the fields of a decoder's schema to the table's columns; see plan.
func (w *Writer) plansOf(d typed.Decoder) ([]*plan, error) {
	if plans, ok := w.plans[d]; ok {
		return plans, nil
	}
	plans := w.newPlans(w.layout.top[1:], w.schema.Columns(), d.Columns())
	var needs schema.Shape
	if w.format.Exact {
		needs.Schemas = [][]*schema.Field{d.Columns()}
	}
	for i, p := range plans {
		if !w.format.Exact && p.missing() {
			needs.Stated = append(needs.Stated, d.Columns()[i])
		}
	}
	if err := w.require(&needs); err != nil {
		return nil, err
	}
	w.plans[d] = plans
	return plans, nil
}

// origin says which schema a value has. It is zero for a value without one.
type origin struct {
	id         serde.ID
	recordType string
}

// typed writes the columns of a value whose schema is known. It returns the bytes that kafka.value
// has to keep.
func (w *Writer) typed(r *record.Record) ([]byte, origin, error) {
	found, err := w.format.Source.Find(r)
	if err != nil && !errors.Is(err, typed.ErrNoSchema) {
		return nil, origin{}, err
	}
	from := origin{id: found.ID}
	if found.JSON != nil {
		w.requireJSON(found.JSON)
		from.recordType = found.JSON.Title
		return w.json(r.Value, found.Encoded), from, nil
	}
	var values []typed.Value
	complete := false
	if err == nil {
		w.arena.Reset()
		values, complete, err = w.decode(found.Decoder, found.Encoded)
	}
	if errors.Is(err, typed.ErrTooLarge) {
		w.whole++
	} else if err != nil {
		w.unmatched++
	}
	if err != nil {
		w.empty()
		return r.Value, from, nil
	}
	plans, err := w.plansOf(found.Decoder)
	if err != nil {
		return nil, from, err
	}
	from.recordType = found.Decoder.RecordType(found.Encoded)
	columns := w.layout.top[1:]
	complete = w.fields(columns, plans, values, 0, 0) && complete
	if complete && w.filled(columns) {
		return nil, from, nil
	}
	w.whole++
	return r.Value, from, nil
}

// requireJSON notes the columns that a JSON Schema needs. The file goes on without them, although
// it has to be written again, because their types depend on the first values.
func (w *Writer) requireJSON(s *typed.JSONSchema) {
	if w.format.Exact && !w.jsonSchemas[s] {
		_ = w.require(&schema.Shape{JSONSchemas: [][]*schema.Field{s.Columns}}) // Misses has the result
		w.jsonSchemas[s] = true
	}
}

// origin writes the columns of [schema.Schema.WithOrigin], if the table has them.
func (w *Writer) origin(from origin) {
	if from.id.IsGUID() && w.guids[from.id] == "" {
		w.guids[from.id] = from.id.String()
	}
	for _, c := range w.layout.top[0].children {
		switch {
		case c.Source == "": // one of the columns that all tables have
		case c.Source == schema.SchemaIDSource && from.id.Number != 0:
			w.leaf(c, parquet.Int64Value(int64(from.id.Number)), 0, 1)
		case c.Source == schema.SchemaGUIDSource && from.id.IsGUID():
			w.leaf(c, parquet.ValueOf(w.guids[from.id]), 0, 1)
		case c.Source == schema.RecordTypeSource && from.recordType != "":
			w.leaf(c, parquet.ValueOf(from.recordType), 0, 1)
		default:
			w.nulls(c, 0, 0)
		}
	}
}

// fields writes the columns of a struct. It reports whether they hold all of its fields.
func (w *Writer) fields(columns []*column, plans []*plan, values []typed.Value, rep, def int) bool {
	complete, mirrored := true, false
	for i, p := range plans {
		switch c := p.column; {
		case values[i].Null():
		case c == nil || c.typed != nil || c.mirrors != nil:
			complete = false
		default:
			c.typed, c.plan = &values[i], p
			for _, o := range c.also {
				if o.typed == nil && o.mirrors == nil {
					o.mirrors, mirrored = c, true
				}
			}
		}
	}
	for _, c := range columns {
		v := c.typed
		c.typed = nil
		switch {
		case c.mirrors != nil:
		case v == nil:
			w.nulls(c, rep, def)
		case c.also != nil:
			complete = w.storeMirrored(c, v, rep, def) && complete
		default:
			complete = w.store(c.plan, v, rep, def) && complete
		}
	}
	for i := 0; mirrored && i < len(columns); i++ {
		columns[i].mirrors = nil
	}
	return complete
}

// storeMirrored writes a value into its column, and into those that mirror it.
func (w *Writer) storeMirrored(c *column, v *typed.Value, rep, def int) bool {
	w.starts = w.starts[:0]
	for _, leaf := range c.leaves {
		w.starts = append(w.starts, len(w.values[leaf]))
	}
	complete := w.store(c.plan, v, rep, def)
	for _, o := range c.also {
		if o.mirrors == c {
			w.mirror(c, o, w.starts, rep, def)
		}
	}
	return complete
}

// store writes a value, or null, into its column.
func (w *Writer) store(p *plan, v *typed.Value, rep, def int) bool {
	c := p.column
	if v.Null() || c.Kind != schema.Struct && v.Items != nil && !w.hasRoom(c, len(v.Items)/len(c.children)) {
		w.nulls(c, rep, def)
		return v.Null()
	}
	if !c.Required {
		def++
	}
	switch c.Kind {
	case schema.Struct:
		return w.fields(c.children, p.fields, v.Items, rep, def)
	case schema.List, schema.Map:
		if len(v.Items) == 0 {
			w.nulls(c, rep, def)
			return true
		}
		complete := true
		for i := range v.Items {
			inner := p.fields[i%len(p.fields)]
			complete = w.store(inner, &v.Items[i], rep, def+1) && complete
			if i%len(p.fields) == len(p.fields)-1 {
				rep = c.repeated
			}
		}
		return complete
	case schema.Decimal:
		w.leaf(c, decimalValue(v.Scalar.ByteArray(), c.Precision), rep, def)
	default:
		w.leaf(c, c.convert(v.Scalar), rep, def)
	}
	return true
}

// timeText is the layout of a time of day in a string column. Such texts sort as the times do.
const timeText = "15:04:05.000000"

// convert returns a float or a time of day in the form of the column that [schema.Place] has
// chosen for it, and other values as they are.
func (c *column) convert(v parquet.Value) parquet.Value {
	switch {
	case c.Kind == schema.Double && v.Kind() == parquet.Float:
		return parquet.DoubleValue(float64(v.Float()))
	case c.Kind == schema.String && v.Kind() == parquet.Int64:
		return parquet.ByteArrayValue(time.UnixMicro(v.Int64()).UTC().AppendFormat(nil, timeText))
	}
	return v
}
