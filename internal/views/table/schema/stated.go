package schema

import (
	"slices"
	"strings"
)

// rule says how fields with stated types get their columns.
type rule int

const (
	// byName is for the user's declarations, and for all schemas below compat.ExactColumns.
	byName rule = iota
	// byIdentity is for Avro and Protobuf; see Match.
	byIdentity
	// ifNew is for a JSON Schema. A field that has a column keeps it, whatever its type: values
	// that do not fit are treated like those of plain JSON.
	ifNew
)

// leavesMax returns the number of columns at which a rule adds no more. A JSON Schema can list
// thousands of optional fields, which must leave room for those that records really have.
func (r rule) leavesMax() int {
	if r == ifNew {
		return LeavesMax / 2
	}
	return LeavesMax
}

// state returns fields, extended by the columns that the fields with declared types (stated) need.
func (e *evolution) state(prefix string, fields, stated []*Field, r rule) []*Field {
	fields = slices.Clone(fields)
	var matched []int
	if r == byIdentity {
		matched = Match(fields, stated)
	}
	for n, want := range stated {
		var i int
		switch r {
		case byIdentity:
			i = matched[n]
		case ifNew:
			i = slices.IndexFunc(fields, func(f *Field) bool { return f.Source == want.Source })
		case byName:
			if i = find(fields, want, holds); i < 0 && e.exact {
				i = find(fields, want, promotes)
				e.regain(fields, i)
			}
		}
		if i >= 0 && r == byIdentity && fields[i].CopyOf != 0 {
			at := mainOf(fields, i)
			main := *fields[at]
			fields[at], e.changed = &main, main.bind(want) || e.changed
		}
		if i >= 0 {
			fields[i] = e.keep(prefix, fields[i], want, r)
		} else if f := e.sibling(prefix, fields, want, r); f != nil {
			i, fields = len(fields), append(fields, f)
		}
		if i >= 0 && r == byIdentity && e.rewrites {
			matched[n] = i
			e.link(fields, i, want, matched)
		}
	}
	return fields
}

// regain asks for a rewrite of the column at index i, which gets a wider type, if it may then hold
// values that have gone to its field's other columns.
func (e *evolution) regain(fields []*Field, i int) {
	if i < 0 || !e.rewrites || bySource(fields, fields[i].Source) != fields[i] {
		return
	}
	f := *fields[i]
	hasOthers := func(o *Field) bool {
		return o.ID != f.ID && f.sharesField(o) && o.convertsTo(&f) && (o.CopyOf == 0 || f.Inexact)
	}
	if slices.ContainsFunc(fields, hasOthers) {
		f.Replaces, fields[i] = f.ID, &f
	}
}

// link notes that the column at index i, which holds a field of Avro or Protobuf, has the same
// field as an earlier column. That is so if two versions of the schema have different kinds of
// numbers there. The branches of a union, which are all among matched, keep their columns.
func (e *evolution) link(fields []*Field, i int, want *Field, matched []int) {
	column := *fields[i]
	if column.CopyOf != 0 || column.Replaces != 0 || column.fineness() == 0 {
		return
	}
	for at, f := range fields[:i] {
		if f.CopyOf != 0 || f.Replaces != 0 || f.Integer || f.fineness() == 0 || f.fineness() == column.fineness() ||
			!f.convertsTo(&column) || slices.Contains(matched, at) {
			continue
		}
		switch identity := f.identity(want); {
		case identity == unrelated || identity == sameName:
			continue
		case f.fineness() < column.fineness():
			column.Replaces, fields[i] = f.ID, &column
		case column.ID >= e.firstID: // the first column has all values so far
			column.CopyOf, fields[i] = f.ID, &column
		case f.sharesField(&column) && !f.Inexact: // it has the right type, but lacks values
			first := *f
			first.Replaces, fields[at] = f.ID, &first
		default:
			continue
		}
		e.changed = true
		return
	}
}

// fineness orders the kinds of numbers that Iceberg cannot promote to each other, by their digits
// after the point. It is 0 for other types.
func (f *Field) fineness() int {
	switch leaf := f.leaf(); leaf.Kind {
	case Long:
		return 1
	case Decimal:
		return 2 + leaf.Scale
	case Float, Double:
		return 3 + PrecisionMax
	}
	return 0
}

// keep returns a field's column, with the changes that the field needs.
func (e *evolution) keep(prefix string, column, want *Field, r rule) *Field {
	f := *column
	if r == byIdentity && f.CopyOf == 0 && f.bind(want) {
		e.changed = true
	}
	if f.Inexact && f.Replaces != 0 && f.fit(want) == promotes { // the wider type may hold all values
		f.Inexact = false
	}
	if r == ifNew && f.Integer && want.hasDoubles() { // a later version allows fractions
		f.Integer, e.changed = false, true
	}
	if r == ifNew && !f.Holds(want) {
		return &f
	}
	return e.extend(prefix, &f, want, r)
}

// extend returns a column plus the inner fields of stated that it lacks, and with the promotions
// that stated needs, at any depth.
func (e *evolution) extend(prefix string, column, stated *Field, r rule) *Field {
	f := *column
	prefix += strings.ToLower(f.Name) + "."
	switch {
	case f.Kind == Struct:
		f.Fields = e.state(prefix, f.Fields, stated.Fields, r)
	case f.Fields != nil:
		f.Fields = slices.Clone(f.Fields)
		for i := range f.Fields {
			f.Fields[i] = e.extend(prefix, f.Fields[i], stated.Fields[i], r)
		}
	case f.fit(stated) == promotes:
		f.Kind, f.Precision, e.changed = stated.Kind, stated.Precision, true
	}
	return &f
}

// sibling returns a new column for a field, to stand beside others; nil if there can be none.
func (e *evolution) sibling(prefix string, others []*Field, stated *Field, r rule) *Field {
	want := *stated
	var namesakes, suitable bool
	for _, f := range others {
		namesakes = namesakes || f.Source == want.Source
		suitable = suitable || f.Source == want.Source && r == byIdentity && f.fit(&want) != clashes
	}
	_, id := splitKey(want.key())
	switch {
	case suitable && want.Branch && want.Source == id: // another record has come first
		record := unqualified(want.Records[0])
		want.Source, want.Name = want.Source+"."+record, want.Name+"_"+record
	case namesakes && !suitable:
		want.Name += "_" + suffixOf(r.kind(&want))
	}
	if len(want.Name) > nameMaxBytes {
		return nil
	}
	f := e.create(prefix, e.name(prefix, want.Name, want.contents()), &want, r)
	if f == nil {
		return nil
	}
	if r == byIdentity {
		f.bind(&want)
	}
	f.Integer = r == ifNew && want.isIntegers()
	e.index(prefix, []*Field{f})
	return f
}

// suffixOf returns the end of the name of an extra column.
func suffixOf(k Kind) string {
	if k == String {
		return "text"
	}
	return string(k)
}

// kind returns the type of a new column. Spark cannot load a table that has a time column, so only
// the user can ask for one.
func (r rule) kind(stated *Field) Kind {
	if stated.Kind == Time && r != byName {
		return String
	}
	return stated.Kind
}

// create returns a new column with the declared type of stated, or nil if the limit of columns is
// reached.
func (e *evolution) create(prefix, name string, stated *Field, r rule) *Field {
	before := *e
	f := &Field{ID: e.nextID, Name: name, Source: stated.Source, Stated: true, Required: stated.Required,
		Kind: r.kind(stated), Precision: stated.Precision, Scale: stated.Scale}
	e.nextID++
	prefix += strings.ToLower(name) + "."
	complete := true
	switch f.Kind {
	case Struct:
		f.Fields = e.state(prefix, nil, stated.Fields, r)
		complete = len(f.Fields) > 0
	case List, Map:
		f.Fields = make([]*Field, len(stated.Fields))
		for i, inner := range stated.Fields {
			f.Fields[i] = e.create(prefix, inner.Name, inner, r)
			complete = complete && f.Fields[i] != nil
		}
	default:
		e.leaves++
		complete = e.leaves <= r.leavesMax()
	}
	if !complete {
		e.nextID, e.leaves, e.changed = before.nextID, before.leaves, before.changed
		return nil
	}
	e.changed = true
	return f
}
