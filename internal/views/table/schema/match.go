package schema

import (
	"cmp"
	"slices"
	"strings"
)

// Key identifies a field across the versions of a schema. typ is the full name of its record or
// message, and id its name in Avro or its number in Protobuf.
func Key(typ, id string) string { return typ + "#" + id }

func splitKey(key string) (typ, id string) {
	typ, id, _ = strings.Cut(key, "#")
	return typ, id
}

// key returns the key of a decoder's field; "" if it has none.
func (f *Field) key() string { return first(f.Keys) }

func first(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return names[0]
}

// Holds reports whether a column can store all values of a field with a stated type as they are: a
// type that a schema or the user has declared. A struct always can: its fields are checked one by
// one.
func (f *Field) Holds(stated *Field) bool { return f.fit(stated) == holds }

// fit says how well the type of a column suits a field. Lower is better.
type fit int

const (
	holds    fit = iota
	converts     // the writer converts a float to a double, or a time to text
	promotes     // the column needs a wider type, to which Iceberg can promote it
	clashes
)

func (f *Field) fit(stated *Field) fit {
	switch {
	case f.Kind == Double && stated.Kind == Float, f.Kind == String && stated.Kind == Time:
		return converts
	case f.Kind == Float && stated.Kind == Double:
		return promotes
	case f.Kind != stated.Kind, f.Scale != stated.Scale:
		return clashes
	case f.Precision < stated.Precision:
		return promotes
	}
	worst := holds
	for i, inner := range f.contents() {
		worst = max(worst, inner.fit(stated.Fields[i]))
	}
	return worst
}

// Place returns the index of the column to which a writer has to write each field, or -1. Below
// compat.ExactColumns, only names and types count.
func Place(columns, stated []*Field, exact bool) []int {
	if !exact {
		places := make([]int, len(stated))
		for i, want := range stated {
			places[i] = find(columns, want, holds)
		}
		return places
	}
	places := Match(columns, stated)
	for i, at := range places {
		if at >= 0 && columns[at].fit(stated[i]) == promotes {
			places[i] = -1
		}
	}
	return places
}

// find returns the index of the first column with a field's name and that fit, or -1.
func find(columns []*Field, stated *Field, wanted fit) int {
	return slices.IndexFunc(columns, func(f *Field) bool {
		return f.Source == stated.Source && f.fit(stated) == wanted
	})
}

// Match returns the index of the column of each field of one record or message, or -1 for a field
// that needs a new one. The column may have to be promoted.
//
// Names alone are not enough. Suppose that the column price holds field 1 of the message Order, and
// a later version calls that field cost, and adds a field 2 named price. The column has noted the
// key Order#1, so cost finds it. Two fields of one record never share a column, so the new price
// gets its own. Likewise, the column of a union's branch notes the name of its record.
//
// All pairs of a field and a column are ranked, and the best are chosen first. So the result does
// not depend on the order of the fields.
func Match(columns, stated []*Field) []int {
	type pair struct {
		field, column int
		rank          [4]int
	}
	var pairs []pair
	for i, want := range stated {
		for at, c := range columns {
			identity := columns[mainOf(columns, at)].identity(want)
			if identity == unrelated {
				continue
			}
			record, fit, tie := c.record(want), c.fit(want), at
			if fit == promotes && c.CopyOf == 0 {
				tie = -at // if an older release has split the field, the last column is in use
			}
			if record != otherRecord && fit != clashes {
				pairs = append(pairs, pair{i, at, [4]int{record, identity, int(fit), tie}})
			}
		}
	}
	slices.SortStableFunc(pairs, func(a, b pair) int { return slices.Compare(a.rank[:], b.rank[:]) })
	places := slices.Repeat([]int{-1}, len(stated))
	owners := map[int][2]string{} // the scalar types of one union can share a column
	for _, p := range pairs {
		want := stated[p.field]
		claim := [2]string{cmp.Or(want.key(), want.Source), first(want.Records)}
		main := mainOf(columns, p.column)
		if owner, taken := owners[main]; places[p.field] < 0 && (!taken || owner == claim) {
			places[p.field], owners[main] = p.column, claim
		}
	}
	return places
}

// mainOf returns the index of the column of which the one at i is a copy; i for other columns. Only
// that column says which field both hold.
func mainOf(columns []*Field, i int) int {
	if id := columns[i].CopyOf; id != 0 {
		return slices.IndexFunc(columns, func(f *Field) bool { return f.ID == id })
	}
	return i
}

// The evidence that a column holds a field, from the strongest on.
const (
	sameNameAndKey = iota // or the column has no keys: older releases went by names
	sameKey
	sameName // such as the field amount of two types of events
	sameAlias
	unrelated
)

func (f *Field) identity(want *Field) int {
	typ, id := splitKey(want.key())
	named := f.Source == want.Source || want.Records != nil && f.isNamed(id, want)
	keyed := slices.Contains(f.Keys, want.key())
	switch {
	case named && (keyed || f.Keys == nil):
		return sameNameAndKey
	case keyed:
		return sameKey
	case named && !f.renamedIn(typ):
		return sameName
	case slices.Contains(f.Aliases, want.key()):
		return sameAlias
	}
	for _, alias := range want.Aliases {
		if _, name := splitKey(alias); f.isNamed(name, want) || slices.Contains(f.Keys, alias) {
			return sameAlias
		}
	}
	return unrelated
}

// isNamed reports whether the column was made for a field with that name. For an Avro record, that
// includes the columns of a union's branches, whose sources are such as event.Refunded.
func (f *Field) isNamed(name string, want *Field) bool {
	rest, ok := strings.CutPrefix(f.Source, name)
	return ok && (rest == "" || want.Records != nil && rest[0] == '.')
}

// renamedIn reports whether the column holds a field of that type which has had another name. The
// column's name then says nothing about other fields of the type.
func (f *Field) renamedIn(typ string) bool {
	return slices.ContainsFunc(f.Aliases, func(alias string) bool { return strings.HasPrefix(alias, Key(typ, "")) })
}

// The evidence that a column holds an Avro record, from the strongest on.
const (
	sameRecord    = iota // or the field is no record
	renamedRecord        // by an alias, or into another namespace
	samePosition         // older releases gave the field's name to the first record of a union
	sameSuffix           // and appended the names of the others
	onlyRecord           // a field without branches needs no column for each name of its record
	otherRecord
)

func (f *Field) record(want *Field) int {
	if want.Records == nil || slices.Contains(f.Records, want.Records[0]) {
		return sameRecord
	}
	_, id := splitKey(want.key())
	_, suffix, _ := strings.Cut(f.Source, ".")
	asBefore := f.Source == want.Source || suffix == strings.TrimPrefix(strings.TrimPrefix(want.Source, id), ".")
	switch {
	case slices.ContainsFunc(want.Records, f.hasRecord):
		return renamedRecord
	case f.Records == nil && asBefore:
		return samePosition
	case f.Records == nil && suffix == unqualified(want.Records[0]):
		return sameSuffix
	case !want.Branch && asBefore:
		return onlyRecord
	}
	return otherRecord
}

// hasRecord reports whether the column holds a record with that name in any namespace, as Avro
// resolves names.
func (f *Field) hasRecord(name string) bool {
	return slices.ContainsFunc(f.Records, func(r string) bool { return unqualified(r) == unqualified(name) })
}

func unqualified(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

// notesMax bounds each kind of notes of a column, which many types can share. Further fields find
// the column by its name.
const notesMax = 100

// bind notes in a column what Match needs to find it for later versions of the field. It reports
// whether there is anything new.
func (f *Field) bind(want *Field) (changed bool) {
	add := func(names *[]string, name string) {
		if len(*names) < notesMax && !slices.Contains(*names, name) {
			*names, changed = append(slices.Clip(*names), name), true
		}
	}
	typ, id := splitKey(want.key())
	// The key of an Avro field that was never renamed says no more than the column's source.
	plain := f.isNamed(id, want) && want.Aliases == nil
	if want.Keys != nil && !plain && !slices.Contains(f.Aliases, want.key()) {
		add(&f.Keys, want.key())
		for _, alias := range want.Aliases {
			add(&f.Aliases, alias)
		}
		if want.Aliases == nil && want.Records == nil && f.Source != want.Source {
			add(&f.Aliases, Key(typ, want.Source))
		}
	}
	if f.Records == nil || f.record(want) <= renamedRecord {
		for _, name := range want.Records {
			if !f.hasRecord(name) {
				add(&f.Records, name)
			}
		}
	}
	if want.isIntegers() && !f.Long {
		f.Long, changed = true, true
	}
	return changed
}
