package datafile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/views/table/schema"
)

// InexactError is returned by Copy for an integer of a widened column that no double is equal to.
type InexactError struct {
	Column int // [schema.Widening.Wide]
	Value  int64
}

func (e *InexactError) Error() string { return fmt.Sprintf("a double cannot hold %d", e.Value) }

// copyValues writes whole rows of a column from another file.
func (w *Writer) copyValues(leaf int, c *column, values []parquet.Value) error {
	size := 0
	if c.Kind == schema.Decimal && c.Precision > int64Digits {
		size = decimalBytes(c.Precision)
	}
	for i, v := range values {
		converted := v
		switch {
		case v.IsNull():
		case c.Kind == schema.Double && v.Kind() == parquet.Int64:
			f, exact := schema.LongAsDouble(v.Int64())
			if !exact {
				return &InexactError{Column: c.ID, Value: v.Int64()}
			}
			converted = parquet.DoubleValue(f)
		case c.Kind == schema.Double:
			converted = c.convert(v)
		case c.Kind == schema.Decimal:
			converted = widerDecimal(v, c.Precision, size)
		}
		values[i] = converted.Level(v.RepetitionLevel(), v.DefinitionLevel(), leaf)
	}
	_, err := w.leaves[leaf].WriteRowValues(values)
	return err
}

// widerDecimal returns a stored decimal in the form for a precision that is at least its own. size
// is the number of bytes of that form, or 0 if it is an integer.
func widerDecimal(v parquet.Value, precision, size int) parquet.Value {
	if v.Kind() == parquet.FixedLenByteArray {
		return parquet.FixedLenByteArrayValue(resize(v.ByteArray(), size))
	}
	n := v.Int64()
	if v.Kind() == parquet.Int32 {
		n = int64(v.Int32())
	}
	switch {
	case precision <= int32Digits:
		return v
	case precision <= int64Digits:
		return parquet.Int64Value(n)
	}
	return parquet.FixedLenByteArrayValue(resize(binary.BigEndian.AppendUint64(nil, uint64(n)), size))
}

// redirect applies the format's widenings to there, a file's leaf columns by field ID: a new column
// is copied from the one that it replaces, and the extra column counts as absent. It returns the
// file's extra columns, by the ID of the new column that takes over their values.
func (w *Writer) redirect(there map[int]int) map[int]int {
	doubles := map[int]int{}
	for _, widening := range w.format.Widenings {
		long, ok := there[widening.Long]
		if !ok { // the extra column is younger, so the file lacks it too
			continue
		}
		there[widening.Wide] = long
		if double, ok := there[widening.Double]; ok {
			doubles[widening.Wide] = double
			delete(there, widening.Double)
		}
	}
	return doubles
}

var errStopped = errors.New("the reader needs no more pages")

// coalesce writes a widened column: the value of the extra column where that has one, and otherwise
// the integer. Both are fields of one struct, so they have the same levels, and the same number of
// values or lists. Only their pages differ.
func (w *Writer) coalesce(leaf int, c *column, longs, doubles parquet.ColumnChunk, rows chosen) error {
	field := c
	if c.parent != nil && c.parent.Kind == schema.List {
		field = c.parent
	}
	repeated := 0 // the highest level at which the field's next value or list can begin
	if field.parent != nil {
		repeated = field.parent.repeated
	}
	var failed error
	nextPage, stop := iter.Pull(func(yield func([]parquet.Value) bool) {
		failed = eachPage(doubles, rows, func(page []parquet.Value) error {
			if len(page) > 0 && !yield(page) {
				return errStopped
			}
			return nil
		})
	})
	defer stop()
	var extra, merged []parquet.Value
	return eachPage(longs, rows, func(page []parquet.Value) error {
		for merged = merged[:0]; len(page) > 0; {
			if len(extra) == 0 {
				var ok bool
				if extra, ok = nextPage(); !ok {
					return errors.Join(io.ErrUnexpectedEOF, failed)
				}
			}
			long, double := firstOf(page, repeated), firstOf(extra, repeated)
			page, extra = page[len(long):], extra[len(double):]
			if double[0].DefinitionLevel() >= field.defined {
				merged = append(merged, double...)
			} else {
				merged = append(merged, long...)
			}
		}
		return w.copyValues(leaf, c, merged)
	})
}

// firstOf returns the first value, with those that continue its list.
func firstOf(values []parquet.Value, repeated int) []parquet.Value {
	n := 1
	for n < len(values) && values[n].RepetitionLevel() > repeated {
		n++
	}
	return values[:n]
}
