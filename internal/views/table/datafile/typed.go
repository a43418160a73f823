package datafile

import (
	"errors"
	"slices"

	"chronik/internal/base/record"
	registered "chronik/internal/coord/schemas/schema"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// plan maps a field with a declared type, and its inner fields, to columns.
type plan struct {
	column *column // nil if there is none
	fields []*plan
}

func newPlan(columns []*column, f *schema.Field) *plan {
	for _, c := range columns {
		if c.Source == f.Source && c.Holds(f) {
			return fillPlan(c, f)
		}
	}
	return &plan{}
}

func fillPlan(c *column, f *schema.Field) *plan {
	p := &plan{column: c}
	for i, inner := range f.Fields {
		if c.Kind == schema.Struct {
			p.fields = append(p.fields, newPlan(c.children, inner))
		} else {
			p.fields = append(p.fields, fillPlan(c.children[i], inner))
		}
	}
	return p
}

// missing reports whether a field has no column.
func (p *plan) missing() bool {
	return p.column == nil || slices.ContainsFunc(p.fields, (*plan).missing)
}

// ErrColumns is returned by Add for a record whose schema needs more columns. Writer.Misses names
// these columns.
var ErrColumns = errors.New("the table has no columns for the schema")

// plansOf returns the plans of a decoder's columns.
func (w *Writer) plansOf(d typed.Decoder) ([]*plan, error) {
	if plans, ok := w.plans[d]; ok {
		return plans, nil
	}
	var plans []*plan
	var missing []*schema.Field
	for _, f := range d.Columns() {
		p := newPlan(w.layout.top[1:], f)
		if p.missing() {
			missing = append(missing, f)
		}
		plans = append(plans, p)
	}
	if len(missing) > 0 && !w.format.Final && w.schema.Evolve(&schema.Shape{Stated: missing}) != w.schema {
		w.misses.Stated = append(w.misses.Stated, missing...)
		return nil, ErrColumns
	}
	w.plans[d] = plans
	return plans, nil
}

// typed writes the columns of a value whose schema is known. It returns the bytes that kafka.value
// has to keep.
func (w *Writer) typed(r *record.Record) ([]byte, error) {
	d, encoded, err := w.format.Source.Find(r)
	if err != nil && !errors.Is(err, typed.ErrNoSchema) {
		return nil, err
	}
	if err == nil && d == nil {
		return w.json(r.Value, encoded), nil
	}
	var values []typed.Value
	var plans []*plan
	complete := false
	if err == nil {
		w.arena.Reset()
		values, complete, err = w.decode(d, encoded)
	}
	if err != nil {
		w.unmatched++
		w.empty()
		return r.Value, nil
	}
	if plans, err = w.plansOf(d); err != nil {
		return nil, err
	}
	columns := w.layout.top[1:]
	complete = w.fields(columns, plans, values, 0, 0) && complete
	if complete && w.filled(columns) {
		return nil, nil
	}
	w.whole++
	return r.Value, nil
}

func (w *Writer) decode(d typed.Decoder, encoded []byte) (values []typed.Value, complete bool, err error) {
	defer registered.Recover(&err)
	return d.Decode(&w.arena, encoded)
}

// fields writes the columns of a struct. It reports whether they hold all of its fields.
func (w *Writer) fields(columns []*column, plans []*plan, values []typed.Value, rep, def int) bool {
	complete := true
	for i, p := range plans {
		switch {
		case values[i].Null():
		case p.column == nil || p.column.typed != nil:
			complete = false
		default:
			p.column.typed, p.column.plan = &values[i], p
		}
	}
	for _, c := range columns {
		v := c.typed
		c.typed = nil
		if v == nil {
			w.nulls(c, rep, def)
			continue
		}
		complete = w.store(c.plan, v, rep, def) && complete
	}
	return complete
}

// store writes a value, or null, into its column.
func (w *Writer) store(p *plan, v *typed.Value, rep, def int) bool {
	c := p.column
	if v.Null() {
		w.nulls(c, rep, def)
		return true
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
		w.leaf(c, v.Scalar, rep, def)
	}
	return true
}

// Format says how values become columns.
type Format struct {
	Objects bool            // fields of JSON objects become columns
	Stated  []*schema.Field // the JSON fields that have stated types
	Source  typed.Source    // values have schemas; nil if not
	Final   bool            // values whose schema needs more columns are kept whole
}
