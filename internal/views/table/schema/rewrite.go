package schema

import (
	"slices"
	"strings"

	"chronik/internal/base/lists"
)

// Iceberg cannot change a long to a double, or a string to a timestamp. A field whose type changes
// so needs a column with a new ID, and every file must be rewritten. Suppose that price is the long
// column 12, and that 9.5 has brought the extra column price_double, 13:
//
//  1. BeginRewrites notes in column 13 that it replaces 12, and reserves the ID 14. Readers see no
//     difference.
//  2. Files are written, and rewritten, with the columns of Rewritten. There, price is the double
//     column 14, and 12 is named price_long. Readers ignore 14, which the table's schema lacks.
//  3. When all files have 14, the result of Rewritten becomes the table's schema.
//
// 12 and 13 stay as copies of 14: each goes on getting the values that its type can hold. So a job
// that has fixed its schema, or a query that names price_double, misses nothing that it had before.

// Rules are what BeginRewrites needs to know of a topic's settings.
type Rules struct {
	Declared []*Field // the JSON fields whose types the user has declared
	// JSONSchemas says that a double column may have been made for a JSON Schema's number, before
	// the field had any values.
	JSONSchemas bool
}

// Rewrite describes how a file that lacks a field's new column gets it. The numbers are the IDs of
// whole columns, also for lists and maps.
type Rewrite struct {
	Path     string // of the field's column
	Old, New *Field
	Twin     int // the column that has had the new type before, and gets all values too
	// Sources are the columns whose values must all convert exactly. The first that is not null in
	// a row has the value.
	Sources []int
	Texts   []int // extra columns of strings, whose values are taken if they convert
	// IfEmpty says that the old column must have no values: it keeps its type once it has had some.
	IfEmpty bool
}

// BeginRewrites returns a schema in which each field that should get another type is being
// rewritten; s itself if there is nothing new.
func (s *Schema) BeginRewrites(r Rules) *Schema {
	p := planner{Rules: r, nextID: s.LastID() + 1}
	columns := p.fields(s.Columns(), r.Declared)
	if !p.changed {
		return s
	}
	return s.next(columns)
}

type planner struct {
	Rules
	nextID  int
	changed bool
}

func (p *planner) fields(fields, declared []*Field) []*Field {
	fields = copies(fields)
	for _, f := range fields {
		want := bySource(declared, f.Source)
		switch inner := f.leaf(); {
		case inner.Kind == Struct && want != nil:
			inner.Fields = p.fields(inner.Fields, want.leaf().Fields)
		case inner.Kind == Struct:
			inner.Fields = p.fields(inner.Fields, nil)
		case bySource(fields, f.Source) == f && f.CopyOf == 0 && (f.Replaces == 0 || f.Replaces == f.ID):
			p.begin(f, p.successor(f, fields, want), fields)
		}
	}
	return fields
}

// successor returns the column whose type a field should have instead of that of its first column;
// nil if there is none.
func (p *planner) successor(first *Field, fields []*Field, declared *Field) *Field {
	if declared != nil {
		if i := find(fields, declared, holds); i >= 0 && (fields[i] != first || first.Replaces != 0) {
			return fields[i]
		}
		return nil
	}
	var kind Kind
	switch {
	case first.Long || first.Integer:
	case first.hasIntegers():
		kind = Double
	case first.hasDoubles() && p.JSONSchemas:
		kind = Long
	}
	return firstOf(fields, func(o *Field) bool {
		inferred := o.Source == first.Source && !o.Stated && o.CopyOf == 0 && o.leaf().Kind == kind
		return (inferred || o.Replaces == first.ID) && !o.Inexact && first.convertsTo(o)
	})
}

func (p *planner) begin(first, successor *Field, fields []*Field) {
	busy := slices.ContainsFunc(fields, func(o *Field) bool { return o.Pending && o.Replaces == first.ID })
	if successor == nil || successor.Inexact || busy {
		return
	}
	if successor.Replaces != first.ID { // the first column gets its values even without a rewrite
		successor.Replaces, p.changed = first.ID, true
	}
	// A time or a number has lost its text, but the string column that it has replaced has that.
	if !first.convertsTo(successor) && successor.CopyOf != first.ID {
		return
	}
	if leaf := successor.leaf(); leaf.Kind == Float { // it would not hold integers of eight digits
		leaf.Kind = Double
	}
	successor.Next, successor.Pending = p.nextID, true
	p.nextID += successor.size()
	p.changed = true
}

// convertsTo reports whether values of the column can be equal to values of another, and a rewrite
// can tell which.
func (f *Field) convertsTo(to *Field) bool {
	numbers := []Kind{Long, Float, Double, Decimal}
	switch f.Kind {
	case List:
		return to.Kind == List && f.Fields[0].convertsTo(to.Fields[0])
	case Map:
		return to.Kind == Map && f.Fields[0].TypeName() == to.Fields[0].TypeName() &&
			f.Fields[1].convertsTo(to.Fields[1])
	case String:
		return slices.Contains([]Kind{Decimal, Date, Time, Timestamp, LocalTimestamp, UUID}, to.Kind)
	}
	return slices.Contains(numbers, f.Kind) && slices.Contains(numbers, to.Kind)
}

// Rewriting reports whether a rewrite has begun, and has neither ended nor been given up.
func (s *Schema) Rewriting() bool {
	return anyField(s.Fields, func(f *Field) bool { return f.Pending })
}

// Rewritten returns the schema that the table has after its rewrites, with which new files are
// written meanwhile; s itself if there are none.
func (s *Schema) Rewritten() *Schema {
	if !s.Rewriting() {
		return s
	}
	r := rewriter{names: newEvolution(s)}
	done := s.next(r.fields("", s.Columns()))
	done.Rewrites, done.current = r.all, s
	return done
}

// Current returns the schema of which s is the result of Rewritten, and otherwise s.
func (s *Schema) Current() *Schema {
	if s.current == nil {
		return s
	}
	return s.current
}

// Final returns the result of Rewritten as the table's next schema.
func (s *Schema) Final() *Schema { return &Schema{ID: s.ID, Fields: s.Fields} }

type rewriter struct {
	names *evolution
	all   []Rewrite
}

func (r *rewriter) fields(prefix string, fields []*Field) []*Field {
	fields = copies(fields)
	for _, f := range slices.Clone(fields) {
		if inner := f.leaf(); inner.Kind == Struct {
			inner.Fields = r.fields(prefix+f.leafPath()+".", inner.Fields)
		} else if f.Pending {
			fields = r.replace(prefix, fields, f)
		}
	}
	return fields
}

// replace puts a new column in the place of the one that twin replaces, and moves that to the end.
func (r *rewriter) replace(prefix string, fields []*Field, twin *Field) []*Field {
	at := slices.IndexFunc(fields, func(f *Field) bool { return f.ID == twin.Replaces })
	old, main := fields[at], twin.renumbered(twin.Next)
	main.Name, main.Source, main.Stated = old.Name, old.Source, twin.Stated
	main.Keys, main.Aliases = union(old.Keys, twin.Keys), union(old.Aliases, twin.Aliases)
	rewrite := Rewrite{Path: prefix + old.Name, Old: old, New: main, Twin: twin.ID, Sources: []int{twin.ID},
		IfEmpty: old.hasDoubles() && twin.hasIntegers() && !twin.Stated && twin.CopyOf == 0}
	for _, f := range fields {
		switch source := old.sharesField(f) && f.convertsTo(main); {
		case f == twin:
		case f == old || source && f.leaf().Kind != String:
			rewrite.Sources = append(rewrite.Sources, f.ID)
		case source && f.Kind == String:
			rewrite.Texts = append(rewrite.Texts, f.ID)
		}
	}
	for _, f := range fields {
		if slices.Contains(rewrite.Sources, f.ID) || f.CopyOf == old.ID {
			f.CopyOf, f.Replaces = main.ID, 0
			f.Pending, f.Inexact = false, false
		} else if f.Replaces == old.ID {
			f.Replaces = main.ID
		}
	}
	lower := strings.ToLower(prefix)
	old.Name = r.names.name(lower, old.Name+"_"+suffixOf(old.leaf().Kind), old.contents())
	r.names.index(lower, []*Field{old})
	fields[at], r.all = main, append(r.all, rewrite)
	return append(fields, old)
}

// sharesField reports whether a column has values of the field whose first column is f.
func (f *Field) sharesField(o *Field) bool {
	if o.CopyOf != 0 || o.Replaces != 0 {
		return o.CopyOf == f.ID || o.Replaces == f.ID
	}
	return f.sharesKey(o) || o.Source == f.Source && o.Keys == nil && f.Aliases == nil
}

func (f *Field) sharesKey(o *Field) bool {
	return slices.ContainsFunc(f.Keys, func(key string) bool { return slices.Contains(o.Keys, key) })
}

// renumbered returns a column with the type of f, and with IDs from id on.
func (f *Field) renumbered(id int) *Field {
	n := &Field{ID: id, Name: f.Name, Required: f.Required, Kind: f.Kind, Precision: f.Precision, Scale: f.Scale}
	for _, inner := range f.Fields {
		n.Fields = append(n.Fields, inner.renumbered(id+n.size()))
	}
	return n
}

// size returns the number of IDs in a column.
func (f *Field) size() int {
	n := 1
	for _, inner := range f.Fields {
		n += inner.size()
	}
	return n
}

// spare notes that the columns with these IDs do not hold all values of their fields, which ends
// the rewrites that would make them.
func (e *evolution) spare(fields []*Field, ids []int) []*Field {
	fields = copies(fields)
	for _, f := range fields {
		if inner := f.leaf(); inner.Kind == Struct {
			inner.Fields = e.spare(inner.Fields, ids)
		} else if f.Pending && slices.Contains(ids, f.Next) || !f.Inexact && slices.Contains(ids, f.ID) {
			f.Pending, f.Inexact, e.changed = false, true, true
		}
	}
	return fields
}

// Predates reports whether a field has got a new column in a later schema, which files that were
// written under s lack.
func (s *Schema) Predates(later *Schema) bool {
	return s.ID != later.ID && predates(s.Fields, later.Fields, s.LastID())
}

func predates(fields, later []*Field, lastID int) bool {
	byName := make(map[string]*Field, len(fields))
	for _, f := range fields {
		byName[f.Name] = f
	}
	return slices.ContainsFunc(later, func(l *Field) bool {
		f := byName[l.Name]
		return f != nil && (l.ID > lastID || l.Fields != nil && predates(f.Fields, l.Fields, lastID))
	})
}

// Column returns the column with an ID, at any depth; nil if there is none.
func (s *Schema) Column(id int) (found *Field) {
	anyField(s.Fields, func(f *Field) bool {
		if f.ID == id {
			found = f
		}
		return found != nil
	})
	return found
}

// LeafID returns the ID under which files have the values of a scalar, list or map.
func (f *Field) LeafID() int { return f.leaf().ID }

// leaf returns the elements of a list and the values of a map, at any depth, and any other column
// itself.
func (f *Field) leaf() *Field {
	for f.Kind == List || f.Kind == Map {
		f = f.Fields[len(f.Fields)-1]
	}
	return f
}

func (f *Field) leafPath() string {
	if f.Kind != List && f.Kind != Map {
		return f.Name
	}
	return f.Name + "." + f.Fields[len(f.Fields)-1].leafPath()
}

func (f *Field) hasIntegers() bool { return f.leaf().Kind == Long }
func (f *Field) hasDoubles() bool  { return f.leaf().Kind == Double }

// isIntegers reports whether the type is one that fractions in JSON can widen.
func (f *Field) isIntegers() bool {
	return f.Kind == Long || f.Kind == List && f.Fields[0].Kind == Long
}

// copies returns columns that can be changed, down to their leaves. The fields of structs are
// shared.
func copies(fields []*Field) []*Field {
	return lists.Map(fields, func(f *Field) *Field {
		c := *f
		if inner := f.contents(); inner != nil {
			c.Fields = copies(inner)
		}
		return &c
	})
}

func anyField(fields []*Field, test func(*Field) bool) bool {
	return slices.ContainsFunc(fields, func(f *Field) bool { return test(f) || anyField(f.Fields, test) })
}

func firstOf(fields []*Field, test func(*Field) bool) *Field {
	if i := slices.IndexFunc(fields, test); i >= 0 {
		return fields[i]
	}
	return nil
}

func bySource(fields []*Field, source string) *Field {
	return firstOf(fields, func(f *Field) bool { return f.Source == source })
}

func union(a, b []string) []string {
	for _, name := range b {
		if !slices.Contains(a, name) {
			a = append(slices.Clip(a), name)
		}
	}
	return a
}
