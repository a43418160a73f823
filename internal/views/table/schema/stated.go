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
			}
		}
		if i >= 0 {
			fields[i] = e.keep(prefix, fields[i], want, r)
		} else if f := e.sibling(prefix, fields, want, r); f != nil {
			fields = append(fields, f)
		}
	}
	return fields
}

// keep returns a field's column, with the changes that the field needs.
func (e *evolution) keep(prefix string, column, want *Field, r rule) *Field {
	f := *column
	if r == byIdentity && f.bind(want) {
		e.changed = true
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
		want.Name += "_" + strings.Replace(string(r.kind(&want)), string(String), "text", 1)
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
	f.Integer = r == ifNew && want.hasIntegers()
	e.index(prefix, []*Field{f})
	return f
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
