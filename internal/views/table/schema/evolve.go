package schema

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Limits of the columns. Values beyond these limits stay in kafka.value.
const (
	LeavesMax    = 1000 // columns in a file, apart from those that rewrites have replaced
	depthMax     = 5    // levels of structs and lists; deeper ones are JSON text
	nameMaxBytes = 200
)

// Evolve returns the schema with columns for the values that misses describes, which fitted no
// column, or s itself if no column has to be added or changed.
func (s *Schema) Evolve(misses *Shape) *Schema {
	e := newEvolution(s)
	e.exact, e.rewrites = misses.Exact, misses.Rewrites
	columns := e.state("", s.Columns(), misses.Stated, byName)
	for _, fields := range misses.Schemas {
		columns = e.state("", columns, fields, byIdentity)
	}
	for _, fields := range misses.JSONSchemas {
		columns = e.state("", columns, misses.fitNumbers(fields), ifNew)
	}
	columns = e.add("", columns, misses, 1)
	if misses.Inexact != nil {
		columns = e.spare(columns, misses.Inexact)
	}
	if !e.changed {
		return s
	}
	return s.next(columns)
}

type evolution struct {
	exact    bool // see Shape.Exact
	rewrites bool // see Shape.Rewrites
	firstID  int  // of the new columns
	nextID   int
	leaves   int
	changed  bool
	paths    map[string]bool // all columns, by their lower-case dotted path: engines look for them that way
}

func newEvolution(s *Schema) *evolution {
	e := &evolution{firstID: s.LastID() + 1, nextID: s.LastID() + 1, leaves: s.Leaves(), paths: map[string]bool{}}
	e.index("", s.Fields)
	return e
}

func (e *evolution) index(prefix string, fields []*Field) {
	for _, f := range fields {
		path := prefix + strings.ToLower(f.Name)
		e.paths[path] = true
		e.index(path+".", f.Fields)
	}
}

// add returns fields, extended by the columns that the shape's fields need.
func (e *evolution) add(prefix string, fields []*Field, s *Shape, depth int) []*Field {
	fields = slices.Clone(fields)
	for _, named := range s.Fields {
		var known []string
		// The values may fit a column that a schema has just brought. If not, they miss again.
		if slices.ContainsFunc(fields, func(f *Field) bool { return f.Source == named.Name && e.justStated(f) }) {
			continue
		}
		for i, f := range fields {
			if f.Source == named.Name {
				known = append(known, f.TypeName())
				fields[i] = e.deepen(prefix, f, &named.Shape, depth)
			}
		}
		kind := named.Shape.kind(depth)
		suffix := ""
		switch {
		case kind == "" || len(named.Name) > nameMaxBytes:
			continue
		case known == nil:
		case slices.Contains([]Kind{Boolean, Long, Double}, kind) && !slices.Contains(known, string(kind)):
			suffix = "_" + string(kind)
		case e.exact && kind == List && named.Element.common(depth+1) == Double &&
			known[0] == "list<long>" && !slices.Contains(known, "list<double>"):
			suffix = "_" + string(Double)
		default:
			kind, suffix = String, "_text"
		}
		if f := e.column(prefix, named.Name, suffix, kind, &named.Shape, depth); f != nil {
			fields = append(fields, f)
		}
	}
	return fields
}

func (e *evolution) justStated(f *Field) bool { return e.exact && f.Stated && f.ID >= e.firstID }

// deepen returns f with new fields inside its struct or its list of structs.
func (e *evolution) deepen(prefix string, f *Field, s *Shape, depth int) *Field {
	prefix += strings.ToLower(f.Name) + "."
	deeper := *f
	switch {
	case f.Kind == Struct && len(s.Fields) > 0:
		deeper.Fields = e.add(prefix, f.Fields, s, depth+1)
	case f.Kind == List && s.Element != nil:
		deeper.Fields = []*Field{e.deepen(prefix, f.Fields[0], s.Element, depth+1)}
	default:
		return f
	}
	return &deeper
}

// column returns a new column; nil if the limit of columns is reached, or if it would be a struct
// without fields.
func (e *evolution) column(prefix, source, suffix string, kind Kind, s *Shape, depth int) *Field {
	before := *e
	f := &Field{ID: e.nextID, Source: source, Kind: kind}
	var inner []*Field
	if kind == List {
		inner = []*Field{{Name: "element"}}
	}
	f.Name = e.name(prefix, source+suffix, inner)
	path := prefix + strings.ToLower(f.Name)
	e.nextID++
	switch kind {
	case Struct:
		f.Fields = e.add(path+".", nil, s, depth+1)
	case List:
		element := &Field{ID: e.nextID, Name: "element", Kind: s.Element.common(depth + 1)}
		e.nextID++
		if element.Kind == Struct {
			element.Fields = e.add(path+".element.", nil, s.Element, depth+2)
		}
		if element.Kind == Struct && len(element.Fields) == 0 {
			element.Kind, element.Fields = String, nil
		}
		f.Fields = []*Field{element}
	}
	if f.Fields == nil || kind == List && f.Fields[0].Fields == nil {
		e.leaves++
	}
	if kind == Struct && len(f.Fields) == 0 || e.leaves > LeavesMax {
		e.nextID, e.leaves, e.changed = before.nextID, before.leaves, before.changed
		return nil
	}
	e.index(prefix, []*Field{f})
	e.changed = true
	return f
}

// reserved are the names of the engines' own metadata columns.
var reserved = []string{"_file", "_pos", "_deleted", "_spec_id", "_partition", "_row_id", "_last_updated_sequence_number", "_change_type",
	"_change_ordinal", "_commit_snapshot_id"}

// name returns the name of a new column: the name of the JSON field, with a number appended if that
// name is taken. inner are the element of a list, or the key and value of a map.
func (e *evolution) name(prefix, wanted string, inner []*Field) string {
	wanted = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '_'
		}
		return r
	}, wanted)
	wanted = cmp.Or(wanted, "_")
	name := wanted
	for n := 2; e.taken(prefix+strings.ToLower(name), inner) || slices.Contains(reserved, strings.ToLower(name)); n++ {
		name = wanted + "_" + strconv.Itoa(n)
	}
	return name
}

// taken reports whether a column has the path, or that of one of the inner fields. Their names are
// fixed, so the list tags cannot stand beside a column named tags.element: Iceberg's libraries
// refuse such a table.
func (e *evolution) taken(path string, inner []*Field) bool {
	return e.paths[path] || slices.ContainsFunc(inner, func(f *Field) bool {
		return e.taken(path+"."+f.Name, f.contents())
	})
}

// contents returns the element of a list, or the key and value of a map; nil for other types.
func (f *Field) contents() []*Field {
	if f.Kind == Struct {
		return nil
	}
	return f.Fields
}

// kind returns the type of a new column: the most frequent type among the values. The other values
// get columns of their own. It is "" if the values do not reveal a type: null, {} and [].
func (s *Shape) kind(depth int) Kind {
	numbers := s.Seen[LongType] + s.Seen[WideType] + s.Seen[DoubleType]
	most, kind := 0, Kind("")
	for _, candidate := range []struct {
		count int
		kind  Kind
	}{
		{s.Seen[ObjectType], s.objectKind(depth)}, {s.Seen[ArrayType], s.listKind(depth)}, {numbers, s.numberKind()},
		{s.Seen[BooleanType], Boolean}, {s.Seen[TextType], String},
	} {
		if candidate.count > most && candidate.kind != "" {
			most, kind = candidate.count, candidate.kind
		}
	}
	return kind
}

// common returns a type that holds all elements of a list, because the elements share one column.
func (s *Shape) common(depth int) Kind {
	kind, values := s.kind(depth), 0
	for _, n := range s.Seen {
		values += n
	}
	switch holds := 0; kind {
	case Struct:
		holds = s.Seen[ObjectType]
		fallthrough
	case Boolean, Long, Double:
		holds += map[Kind]int{Boolean: s.Seen[BooleanType], Long: s.Seen[LongType] + s.Seen[WideType], Double: s.Seen[LongType] + s.Seen[DoubleType]}[kind]
		if holds == values {
			return kind
		}
	case "":
		return ""
	}
	return String
}

func (s *Shape) numberKind() Kind {
	if s.Seen[DoubleType] == 0 || s.Seen[WideType] > s.Seen[DoubleType] {
		return Long
	}
	return Double
}

func (s *Shape) objectKind(depth int) Kind {
	switch {
	case s.Seen[ObjectType] == 0:
		return ""
	case depth > depthMax:
		return String
	case slices.ContainsFunc(s.Fields, func(f *NamedShape) bool { return f.Shape.kind(depthMax+1) != "" }):
		return Struct
	}
	return ""
}

func (s *Shape) listKind(depth int) Kind {
	switch {
	case s.Seen[ArrayType] == 0:
		return ""
	case depth > depthMax:
		return String
	case s.Element != nil && s.Element.kind(depth+1) != "":
		return List
	}
	return ""
}
