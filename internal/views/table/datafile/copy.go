package datafile

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/views/table/schema"
)

// Copy adds the rows of another file of the same table, except those for which drop returns true; a
// nil drop keeps all rows. Columns that the file does not have are null, and the values of columns
// that were promoted since are converted. So are those of the schema's rewrites, or the error is an
// InexactError. A Writer is used with either Copy or Add, not both.
func (w *Writer) Copy(content []byte, drop func(partition int32, offset int64) bool) error {
	f, err := parquet.OpenFile(bytes.NewReader(content), int64(len(content)),
		parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true), parquet.FileCompressionCodecs(w.codec))
	if err != nil {
		return err
	}
	w.open()
	there := map[int]int{} // the file's leaf columns, by field ID
	for _, c := range leafColumns(f.Root(), nil) {
		there[c.ID()] = c.Index()
	}
	conversions := w.conversions(there)
	for _, group := range f.RowGroups() {
		rows, err := choose(group, there, drop)
		if err != nil {
			return err
		}
		for i, c := range w.layout.byLeaf {
			if conversion, ok := conversions[i]; ok {
				err = w.coalesce(i, conversion, group.ColumnChunks(), there, rows)
			} else {
				err = w.copyColumn(i, c, group, there, rows)
			}
			if err != nil {
				return fmt.Errorf("copy column %s: %w", c.Name, err)
			}
		}
		w.rows += rows.count
	}
	w.group += 3 * len(content) // about the size before compression
	if w.group < rowGroupBytes {
		return nil
	}
	w.group = 0
	return w.parquet.Flush()
}

// chosen selects which rows of a row group are copied.
type chosen struct {
	dropped []bool // whether each row is dropped; nil if none is
	count   int64
}

func choose(group parquet.RowGroup, there map[int]int, drop func(partition int32, offset int64) bool) (chosen, error) {
	rows := chosen{count: group.NumRows()}
	if drop == nil {
		return rows, nil
	}
	var partitions []int32
	chunks := group.ColumnChunks()
	err := eachPage(chunks[there[schema.PartitionID]], chosen{}, func(values []parquet.Value) error {
		for _, v := range values {
			partitions = append(partitions, v.Int32())
		}
		return nil
	})
	if err != nil {
		return rows, err
	}
	return rows, eachPage(chunks[there[schema.OffsetID]], chosen{}, func(values []parquet.Value) error {
		for _, v := range values {
			dropped := drop(partitions[len(rows.dropped)], v.Int64())
			if rows.dropped = append(rows.dropped, dropped); dropped {
				rows.count--
			}
		}
		return nil
	})
}

func leafColumns(c *parquet.Column, dst []*parquet.Column) []*parquet.Column {
	if c.Leaf() {
		return append(dst, c)
	}
	for _, child := range c.Columns() {
		dst = leafColumns(child, dst)
	}
	return dst
}

func (w *Writer) copyColumn(leaf int, c *column, group parquet.RowGroup, there map[int]int, rows chosen) error {
	chunks := group.ColumnChunks()
	if source, ok := there[c.ID]; ok {
		return eachPage(chunks[source], rows, func(values []parquet.Value) error {
			return w.copyValues(leaf, c, values)
		})
	}
	// The file lacks this column. Take the levels of its nulls from a sibling column in the nearest
	// enclosing struct that the file has.
	for parent := c.parent; parent != nil; parent = parent.parent {
		for _, neighbour := range parent.leaves {
			if source, ok := there[w.layout.byLeaf[neighbour].ID]; ok {
				return eachPage(chunks[source], rows, func(values []parquet.Value) error {
					nulls := values[:0]
					for _, v := range values {
						if v.RepetitionLevel() <= parent.repeated {
							nulls = append(nulls, parquet.Value{}.Level(v.RepetitionLevel(), min(v.DefinitionLevel(), parent.defined), leaf))
						}
					}
					_, err := w.leaves[leaf].WriteRowValues(nulls)
					return err
				})
			}
		}
	}
	nulls := make([]parquet.Value, min(rows.count, pendingValues))
	for i := range nulls {
		nulls[i] = nulls[i].Level(0, 0, leaf)
	}
	for left := rows.count; left > 0; left -= int64(len(nulls)) {
		nulls = nulls[:min(left, int64(len(nulls)))]
		if _, err := w.leaves[leaf].WriteRowValues(nulls); err != nil {
			return err
		}
	}
	return nil
}

// eachPage calls f with the values of each page, without those of dropped rows. A page holds whole
// rows.
func eachPage(chunk parquet.ColumnChunk, rows chosen, f func([]parquet.Value) error) error {
	pages := chunk.Pages()
	defer pages.Close()
	var values []parquet.Value
	row := -1
	for {
		page, err := pages.ReadPage()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		values = append(values[:0], make([]parquet.Value, page.NumValues())...)
		n, err := page.Values().ReadValues(values)
		if err == nil || errors.Is(err, io.EOF) {
			if int64(n) != page.NumValues() {
				err = io.ErrUnexpectedEOF
			} else {
				err = f(rows.filter(values, &row))
			}
		}
		parquet.Release(page)
		if err != nil {
			return err
		}
	}
}

// filter removes the values of dropped rows. row is the last row of the previous page.
func (c chosen) filter(values []parquet.Value, row *int) []parquet.Value {
	if c.dropped == nil {
		return values
	}
	kept := values[:0]
	for _, v := range values {
		if v.RepetitionLevel() == 0 {
			*row++
		}
		if !c.dropped[*row] {
			kept = append(kept, v)
		}
	}
	return kept
}
