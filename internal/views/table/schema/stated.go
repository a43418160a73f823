package schema

import (
	"slices"
	"strings"
)

// Holds reports whether a column can store all values of a field with a stated type: a type that a
// schema or the user has declared. A struct always can: its fields are checked one by one.
func (f *Field) Holds(stated *Field) bool {
	switch {
	case f.Kind != stated.Kind:
		return false
	case f.Kind == Decimal:
		return f.Scale == stated.Scale && f.Precision >= stated.Precision
	case f.Kind == List:
		return f.Fields[0].Holds(stated.Fields[0])
	case f.Kind == Map:
		return f.Fields[0].Holds(stated.Fields[0]) && f.Fields[1].Holds(stated.Fields[1])
	}
	return true
}

// Find returns the index of the first column for a field with a stated type, or -1.
func Find(columns []*Field, stated *Field) int {
	return slices.IndexFunc(columns, func(f *Field) bool { return f.Source == stated.Source && f.Holds(stated) })
}

// state returns fields, extended by the columns that the stated fields need.
func (e *evolution) state(prefix string, fields, stated []*Field) []*Field {
	fields = slices.Clone(fields)
	for _, want := range stated {
		if i := Find(fields, want); i >= 0 {
			fields[i] = e.extend(prefix, fields[i], want)
			continue
		}
		name := want.Name
		if slices.ContainsFunc(fields, func(f *Field) bool { return f.Source == want.Source }) {
			name += "_" + strings.Replace(string(want.Kind), string(String), "text", 1)
		}
		if len(name) > nameMaxBytes {
			continue
		}
		name = e.name(prefix, name)
		if f := e.create(prefix, name, want); f != nil {
			e.paths[prefix+strings.ToLower(name)] = true
			fields = append(fields, f)
		}
	}
	return fields
}

// extend returns f plus the inner fields of stated that f lacks, at any depth.
func (e *evolution) extend(prefix string, f, stated *Field) *Field {
	if f.Fields == nil {
		return f
	}
	prefix += strings.ToLower(f.Name) + "."
	deeper := *f
	if f.Kind == Struct {
		deeper.Fields = e.state(prefix, f.Fields, stated.Fields)
		return &deeper
	}
	deeper.Fields = slices.Clone(f.Fields)
	for i := range deeper.Fields {
		deeper.Fields[i] = e.extend(prefix, deeper.Fields[i], stated.Fields[i])
	}
	return &deeper
}

// create returns a new column with a stated type, or nil if the limit of columns is reached.
func (e *evolution) create(prefix, name string, stated *Field) *Field {
	before := *e
	f := *stated
	f.ID, f.Name, f.Stated = e.nextID, name, true
	e.nextID++
	prefix += strings.ToLower(name) + "."
	complete := true
	switch f.Kind {
	case Struct:
		f.Fields = e.state(prefix, nil, stated.Fields)
		complete = len(f.Fields) > 0
	case List, Map:
		f.Fields = make([]*Field, len(stated.Fields))
		for i, inner := range stated.Fields {
			f.Fields[i] = e.create(prefix, inner.Name, inner)
			complete = complete && f.Fields[i] != nil
		}
	default:
		e.leaves++
		complete = e.leaves <= LeavesMax
	}
	if !complete {
		e.nextID, e.leaves, e.changed = before.nextID, before.leaves, before.changed
		return nil
	}
	e.changed = true
	return &f
}
