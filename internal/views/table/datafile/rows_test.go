package datafile

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/views/table/schema"
)

// readRows returns the rows of a file by field ID: nil, a parquet.Value, []any for a list, [][2]any
// for a map and map[int]any for a struct.
func readRows(t testing.TB, s *schema.Schema, content []byte) []map[int]any {
	t.Helper()
	f, err := parquet.OpenFile(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		t.Fatal(err)
	}
	l := newLayout(s)
	var all []map[int]any
	for _, group := range f.RowGroups() {
		r := group.Rows()
		buffer := make([]parquet.Row, 16)
		for {
			n, err := r.ReadRows(buffer)
			for _, row := range buffer[:n] {
				leaves := make([][]parquet.Value, len(l.byLeaf))
				for _, v := range row {
					leaves[v.Column()] = append(leaves[v.Column()], v.Clone())
				}
				values := map[int]any{}
				for _, c := range l.top {
					values[c.ID] = assemble(c, leaves)
				}
				all = append(all, values)
			}
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		_ = r.Close()
	}
	return all
}

// assemble returns the value of a column from the values of its leaves.
func assemble(c *column, leaves [][]parquet.Value) any {
	first := leaves[c.leaves[0]][0]
	if first.DefinitionLevel() < c.defined {
		return nil
	}
	switch c.Kind {
	case schema.Struct:
		fields := map[int]any{}
		for _, child := range c.children {
			fields[child.ID] = assemble(child, leaves)
		}
		return fields
	case schema.List, schema.Map:
		list, entries := []any{}, [][2]any{}
		for first.DefinitionLevel() > c.defined {
			element, rest := make([][]parquet.Value, len(leaves)), make([][]parquet.Value, len(leaves))
			for _, i := range c.leaves {
				n := 1
				for n < len(leaves[i]) && leaves[i][n].RepetitionLevel() > c.repeated {
					n++
				}
				element[i], rest[i] = leaves[i][:n], leaves[i][n:]
			}
			if c.Kind == schema.Map {
				entries = append(entries, [2]any{assemble(c.children[0], element), assemble(c.children[1], element)})
			} else {
				list = append(list, assemble(c.children[0], element))
			}
			if leaves = rest; len(rest[c.leaves[0]]) == 0 {
				break
			}
		}
		if c.Kind == schema.Map {
			return entries
		}
		return list
	}
	return first
}
