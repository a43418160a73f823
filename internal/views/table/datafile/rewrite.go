package datafile

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/views/table/schema"
)

// A field whose type has changed has copies of its column; see [schema.Schema.Rewritten]. Add
// writes a value to each of them that can hold it, and Copy fills the new column of a file that
// lacks it.

// InexactError is returned by Copy for a value that the new column of a rewrite cannot hold.
type InexactError struct{ Rewrite schema.Rewrite }

func (e *InexactError) Error() string {
	return fmt.Sprintf("a value of %s does not convert exactly to %s", e.Rewrite.Path, e.Rewrite.New.TypeName())
}

// link sets column.main and column.also in the fields of a struct.
func (l *layout) link(columns []*column) {
	copies := map[int][]*column{} // by the ID of the field's first column, which they begin with
	for _, c := range columns {
		c.main = l.byID[c.CopyOf]
		id := cmp.Or(c.CopyOf, c.ID)
		copies[id] = append(copies[id], c)
	}
	for _, c := range columns {
		for _, o := range copies[cmp.Or(c.CopyOf, c.Replaces, c.ID)] {
			if o != c {
				c.also = append(c.also, o)
			}
		}
	}
}

// missed notes that a value of c is not in another column of its field.
func (w *Writer) missed(c, other *column) {
	if other == c.main && !other.Inexact && !slices.Contains(w.misses.Inexact, other.ID) {
		w.misses.Inexact = append(w.misses.Inexact, other.ID)
	}
}

// mirror writes the last value of c to another column of its field, or null if that cannot hold it.
// The value begins at starts in the pending values of the leaves.
func (w *Writer) mirror(c, to *column, starts []int, rep, def int) {
	ok := c.nestsLike(to)
	for i := len(c.leaves) - 1; ok && i >= 0; i-- { // the keys of a map always convert, so they are last
		from, leaf := c.leaves[i], to.leaves[i]
		values := w.values[from][starts[i]:]
		w.values[leaf], ok = appendExact(w.values[leaf], values, w.layout.byLeaf[from], w.layout.byLeaf[leaf])
		w.pending += len(values)
	}
	if !ok {
		w.nulls(to, rep, def)
		w.missed(c, to)
	}
}

// nestsLike reports whether two columns differ only in the type of their innermost values.
func (c *column) nestsLike(o *column) bool {
	if c.children == nil || o.children == nil {
		return c.children == nil && o.children == nil
	}
	last := len(c.children) - 1
	return c.Kind == o.Kind && (last == 0 || c.children[0].Kind == o.children[0].Kind) &&
		c.children[last].nestsLike(o.children[last])
}

// conversion says how a leaf column gets its values from other columns of a file.
type conversion struct {
	*schema.Rewrite
	position int  // of the leaf among those of its column
	partial  bool // the column has another type than the new one, and takes the values that it can hold
}

// conversions returns the leaves, by their index, that Copy has to fill for a file with the leaf
// columns in there.
func (w *Writer) conversions(there map[int]int) map[int]conversion {
	all := map[int]conversion{}
	for i := range w.schema.Rewrites {
		r := &w.schema.Rewrites[i]
		_, hasOld := there[r.Old.LeafID()]
		if _, hasNew := there[r.New.LeafID()]; hasNew || !hasOld {
			continue
		}
		for _, id := range []int{r.New.ID, r.Twin} {
			for position, leaf := range w.layout.byID[id].leaves {
				all[leaf] = conversion{Rewrite: r, position: position}
			}
		}
		for _, id := range r.Sources {
			// A map's keys cannot know whether its values convert, and a time has lost its text.
			c := w.layout.byID[id]
			if leaf := c.leaves[0]; id != r.Twin && len(c.leaves) == 1 && w.layout.byLeaf[leaf].Kind != schema.String {
				all[leaf] = conversion{Rewrite: r, partial: true}
			}
		}
	}
	return all
}

// source reads one of the columns from which a conversion takes its values.
type source struct {
	field, leaf *column
	optional    bool // a value that does not convert stays out
	page        []parquet.Value
	nextPage    func() ([]parquet.Value, bool)
	err         error
}

var errStopped = errors.New("the reader needs no more pages")

// open starts to read a column. Call stop afterwards.
func (s *source) open(chunk parquet.ColumnChunk, rows chosen) (stop func()) {
	s.nextPage, stop = iter.Pull(func(yield func([]parquet.Value) bool) {
		s.err = eachPage(chunk, rows, func(page []parquet.Value) error {
			if len(page) > 0 && !yield(page) {
				return errStopped
			}
			return nil
		})
	})
	return stop
}

// next returns the field's next value, with those that continue its list or map; nil at the end.
func (s *source) next() []parquet.Value {
	if len(s.page) == 0 {
		if s.page, _ = s.nextPage(); s.page == nil {
			return nil
		}
	}
	repeated := 0 // the highest level at which another value of the field can begin
	if s.field.parent != nil {
		repeated = s.field.parent.repeated
	}
	n := 1
	for n < len(s.page) && s.page[n].RepetitionLevel() > repeated {
		n++
	}
	value := s.page[:n]
	s.page = s.page[n:]
	return value
}

// coalesce writes a leaf column of a rewrite. Its sources are fields of one struct, so they have
// the same levels, and the same number of values, lists or maps. Only their pages differ.
func (w *Writer) coalesce(leaf int, c conversion, chunks []parquet.ColumnChunk, there map[int]int, rows chosen) error {
	var sources []*source
	for i, id := range slices.Concat(c.Sources, c.Texts) {
		field := w.layout.byID[id]
		s := &source{field: field, leaf: w.layout.byLeaf[field.leaves[c.position]]}
		s.optional = c.partial || i >= len(c.Sources)
		if at, ok := there[s.leaf.ID]; ok {
			defer s.open(chunks[at], rows)()
			sources = append(sources, s)
		}
	}
	to := w.layout.byLeaf[leaf]
	var merged []parquet.Value
	for value := sources[0].next(); value != nil; value = sources[0].next() {
		if len(merged) >= pendingValues && value[0].RepetitionLevel() == 0 {
			if err := w.copyValues(leaf, to, merged); err != nil {
				return err
			}
			merged = merged[:0]
		}
		var err error
		if merged, err = c.appendFirst(merged, value, sources, to); err != nil {
			return err
		}
	}
	if err := sources[0].err; err != nil || len(merged) == 0 {
		return err
	}
	return w.copyValues(leaf, to, merged)
}

// appendFirst appends the next value of the first source that has one, or null. value is that of
// the first source.
func (c conversion) appendFirst(dst, value []parquet.Value, sources []*source, to *column) ([]parquet.Value, error) {
	level := min(value[0].DefinitionLevel(), sources[0].field.defined-1)
	null := parquet.Value{}.Level(value[0].RepetitionLevel(), level, to.leaves[0])
	found := false
	for i, s := range sources {
		if i > 0 {
			value = s.next()
		}
		if value == nil {
			return nil, errors.Join(io.ErrUnexpectedEOF, s.err)
		}
		if found || value[0].DefinitionLevel() < s.field.defined {
			continue
		}
		if dst, found = appendExact(dst, value, s.leaf, to); !found && !s.optional {
			return nil, &InexactError{Rewrite: *c.Rewrite}
		}
	}
	if !found {
		dst = append(dst, null)
	}
	return dst, nil
}
