package schema

import (
	"fmt"
	"slices"
	"strings"
)

// Split is a field whose values are in several columns.
type Split struct {
	Field   string
	Columns []string
	// Becomes is the type to which the field is being rewritten. If it is empty, Why says why the
	// field stays split.
	Becomes, Why string
}

// Splits returns the fields that have several columns, each with its path. declared are the JSON
// fields whose types the user has declared.
func (s *Schema) Splits(declared []*Field) []Split { return splits("", s.Columns(), declared) }

func splits(prefix string, fields, declared []*Field) (all []Split) {
	listed := make([]bool, len(fields))
	for i, f := range fields {
		var others []*Field
		for j := i + 1; j < len(fields) && !listed[i] && f.CopyOf == 0; j++ {
			if !listed[j] && f.splitsInto(fields[j]) {
				others, listed[j] = append(others, fields[j]), true
			}
		}
		want := bySource(declared, f.Source)
		if others != nil {
			all = append(all, f.split(prefix, others, want))
		}
		if inner := f.leaf(); inner.Kind == Struct && want != nil {
			all = append(all, splits(prefix+f.leafPath()+".", inner.Fields, want.leaf().Fields)...)
		} else if inner.Kind == Struct {
			all = append(all, splits(prefix+f.leafPath()+".", inner.Fields, nil)...)
		}
	}
	return all
}

func (f *Field) split(prefix string, others []*Field, declared *Field) Split {
	s := Split{Field: prefix + f.fieldName(), Columns: []string{prefix + f.Name}}
	for _, o := range others {
		s.Columns = append(s.Columns, prefix+o.Name)
	}
	all := append([]*Field{f}, others...)
	pending := firstOf(all, func(o *Field) bool { return o.Pending })
	inexact := firstOf(all, func(o *Field) bool { return o.Inexact })
	fractions := f.hasIntegers() && slices.ContainsFunc(others, (*Field).hasDoubles)
	switch {
	case pending != nil:
		s.Becomes = pending.TypeName()
	case declared != nil && f.Holds(declared):
		s.Why = fmt.Sprintf("it is declared as %s, which does not hold all of its values", f.TypeName())
	case inexact != nil && inexact.hasIntegers() && f.hasDoubles() && !inexact.Stated:
		s.Why = "it has integers that a double cannot hold exactly"
	case inexact != nil:
		s.Why = fmt.Sprintf("%s cannot hold all of its values exactly", inexact.TypeName())
	case declared != nil:
		s.Why = fmt.Sprintf("%s does not convert to the declared %s", f.TypeName(), declared.TypeName())
	case fractions && (f.Integer || f.Long):
		s.Why = "a schema declares it as an integer"
	default:
		s.Why = "its values have different types"
	}
	return s
}

// splitsInto reports whether a later column has values of the same field that f lacks.
func (f *Field) splitsInto(later *Field) bool {
	switch {
	case later.Replaces == f.ID:
		return true
	case later.CopyOf != 0:
		return later.CopyOf == f.ID && f.Inexact && !f.Holds(later)
	case f.sharesKey(later):
		return true
	case f.Source == later.Source:
		// An equal column belongs to another field with this name, or an older release has emptied
		// it.
		return !f.Holds(later) || !later.Holds(f)
	}
	return f.fieldName() == later.fieldName()
}

// fieldName returns the column's source, without the name of the record if it is a union's branch.
func (f *Field) fieldName() string {
	if f.Stated && f.Source != f.Name && (f.Kind == Struct || f.Kind == Boolean) {
		name, _, _ := strings.Cut(f.Source, ".")
		return name
	}
	return f.Source
}

// Promotion is a column that has got a wider type without a rewrite.
type Promotion struct{ Path, From, To string }

// Promotions returns the columns whose types are wider in a later schema.
func (s *Schema) Promotions(later *Schema) []Promotion { return promotions("", s.Fields, later.Fields) }

func promotions(prefix string, fields, later []*Field) (all []Promotion) {
	for _, f := range fields {
		switch l := firstOf(later, func(l *Field) bool { return l.ID == f.ID }); {
		case l == nil:
		case f.leaf().Kind == Struct:
			all = append(all, promotions(prefix+f.leafPath()+".", f.leaf().Fields, l.leaf().Fields)...)
		case f.TypeName() != l.TypeName():
			all = append(all, Promotion{prefix + f.Name, f.TypeName(), l.TypeName()})
		}
	}
	return all
}

// Times returns the paths of the columns of the type time, with which Spark cannot load a table.
func Times(fields []*Field) []string { return times("", fields) }

func times(prefix string, fields []*Field) (paths []string) {
	for _, f := range fields {
		if f.Kind == Time {
			paths = append(paths, prefix+f.Name)
		}
		paths = append(paths, times(prefix+f.Name+".", f.Fields)...)
	}
	return paths
}
