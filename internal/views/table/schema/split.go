package schema

import (
	"slices"
	"strings"
)

// leaf returns the element of a list, and any other column itself.
func (f *Field) leaf() *Field {
	if f.Kind == List {
		return f.Fields[0]
	}
	return f
}

func (f *Field) hasIntegers() bool { return f.leaf().Kind == Long }
func (f *Field) hasDoubles() bool  { return f.leaf().Kind == Double }

// Widening replaces a column of integers by one of doubles, which also takes over the values of the
// field's extra column. For lists, the IDs are those of the elements.
type Widening struct {
	Path   string // of the column
	Long   int    // the ID of the replaced column
	Double int    // the ID of the extra column, which stays and becomes null
	Wide   int    // the ID of the new column
}

// Widen returns a schema in which the JSON fields that began as integers, and have had fractions
// since, have one column again; s if there are none. Iceberg cannot promote a long to a double, so
// the new columns have new IDs, and every file must be rewritten.
//
// It leaves out the fields that the user has declared, and the columns whose IDs are in spared.
func (s *Schema) Widen(declared []*Field, spared map[int]bool) (*Schema, []Widening) {
	w := widener{nextID: s.LastID() + 1, spared: spared}
	columns := w.fields("", s.Columns(), declared)
	if w.all == nil {
		return s, nil
	}
	return &Schema{ID: s.ID + 1, Fields: append(s.Fields[:1:1], columns...)}, w.all
}

type widener struct {
	nextID int
	spared map[int]bool
	all    []Widening
}

func (w *widener) fields(prefix string, fields, declared []*Field) []*Field {
	result := slices.Clone(fields)
	for i, column := range fields {
		sameSource := func(o *Field) bool { return o.Source == column.Source }
		stated := slices.IndexFunc(declared, sameSource)
		f := *column
		switch {
		case f.leaf().Kind == Struct && stated >= 0:
			f.Fields = w.fields(prefix+f.Name+".", f.Fields, declared[stated].Fields)
		case f.leaf().Kind == Struct:
			f.Fields = w.fields(prefix+f.Name+".", f.Fields, nil)
		case f.hasIntegers() && !f.Integer && !f.Long && stated < 0 && !w.spared[f.leaf().ID] &&
			slices.IndexFunc(fields, sameSource) == i:
			w.widen(prefix, &f, fields)
		}
		result[i] = &f
	}
	return result
}

// widen changes a column of integers if its field has an extra column with doubles from JSON.
func (w *widener) widen(prefix string, f *Field, siblings []*Field) {
	extra := slices.IndexFunc(siblings, func(o *Field) bool {
		return o.Source == f.Source && o.hasDoubles() && (o.Kind == List) == (f.Kind == List) && !o.Stated
	})
	if extra < 0 {
		return
	}
	widening := Widening{Path: prefix + f.Name, Long: f.leaf().ID, Double: siblings[extra].leaf().ID}
	if f.Kind == List {
		element := *f.leaf()
		f.ID, f.Fields = w.nextID, []*Field{&element}
		w.nextID++
	}
	widening.Wide = w.nextID
	f.leaf().ID, f.leaf().Kind = w.nextID, Double
	w.nextID++
	w.all = append(w.all, widening)
}

// Split is a field whose values are in several columns.
type Split struct {
	Field   string
	Columns []string
}

// Splits returns the fields that have several columns, each with its path.
func (s *Schema) Splits() []Split { return splits("", s.Columns()) }

func splits(prefix string, fields []*Field) (all []Split) {
	listed := make([]bool, len(fields))
	for i, f := range fields {
		columns := []string{prefix + f.Name}
		for j := i + 1; j < len(fields) && !listed[i]; j++ {
			if !listed[j] && f.splitsInto(fields[j]) {
				columns, listed[j] = append(columns, prefix+fields[j].Name), true
			}
		}
		if len(columns) > 1 {
			all = append(all, Split{Field: prefix + f.fieldName(), Columns: columns})
		}
		inner := f.Fields
		if f.Kind == Map {
			inner = inner[1:] // like the value, the key has no source
		}
		all = append(all, splits(prefix+f.Name+".", inner)...)
	}
	return all
}

// splitsInto reports whether a later column has values of the same field.
func (f *Field) splitsInto(later *Field) bool {
	switch {
	case slices.ContainsFunc(f.Keys, func(key string) bool { return slices.Contains(later.Keys, key) }):
		return true
	case f.Source == later.Source:
		// An equal column belongs to another field with this name, or Widen has emptied it.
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
