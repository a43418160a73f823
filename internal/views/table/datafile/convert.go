package datafile

import (
	"encoding/binary"
	"math"
	"math/big"
	"strconv"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/views/table/schema"
)

// copyValues writes whole rows of a column from another file, in which it may have a narrower type.
func (w *Writer) copyValues(leaf int, c *column, values []parquet.Value) error {
	size := 0
	if c.Kind == schema.Decimal && c.Precision > int64Digits {
		size = decimalBytes(c.Precision)
	}
	for i, v := range values {
		converted := v
		switch {
		case v.IsNull():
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

// appendExact appends stored values of the leaf column from, as values of the leaf column to. If
// that cannot hold one of them exactly, it appends nothing and reports false.
func appendExact(dst, values []parquet.Value, from, to *column) ([]parquet.Value, bool) {
	start := len(dst)
	for _, v := range values {
		converted, ok := v, true
		if !v.IsNull() {
			converted, ok = exact(v, from, to)
		}
		if !ok {
			return dst[:start], false
		}
		dst = append(dst, converted.Level(v.RepetitionLevel(), v.DefinitionLevel(), to.leaves[0]))
	}
	return dst, true
}

// exact converts a stored value, and reports whether the result is equal to it. The result shares
// no memory with v.
func exact(v parquet.Value, from, to *column) (parquet.Value, bool) {
	switch {
	case from.Kind == to.Kind && from.Kind != schema.Decimal:
		return v.Clone(), true
	case from.Kind == schema.String:
		t, ok := to.parse(string(v.ByteArray()))
		return t.value, ok && t.nanos == 0 && !t.finer
	case from.Kind == schema.Decimal:
		return to.number(decimalText(v, from.Scale))
	case from.Kind == schema.Long && to.Kind == schema.Decimal:
		return to.number(strconv.FormatInt(v.Int64(), 10))
	case from.Kind == schema.Long:
		f, ok := schema.LongAsDouble(v.Int64())
		converted, same := to.float(f)
		return converted, ok && same
	case v.Kind() == parquet.Float:
		return to.float(float64(v.Float()))
	case v.Kind() == parquet.Double:
		return to.float(v.Double())
	}
	return parquet.Value{}, false
}

// float returns a double as a value of the column, and whether that holds it. For a decimal, it is
// the shortest number that is read as this double, which is what the JSON had.
func (c *column) float(f float64) (parquet.Value, bool) {
	const exactMax = 1 << 53 // up to here, each integer is a double
	switch {
	case c.Kind == schema.Double:
		return parquet.DoubleValue(f), true
	case c.Kind == schema.Float:
		return parquet.FloatValue(float32(f)), float64(float32(f)) == f || math.IsNaN(f)
	case c.Kind == schema.Long && math.Abs(f) <= exactMax:
		return parquet.Int64Value(int64(f)), f == math.Trunc(f)
	case math.IsNaN(f) || math.IsInf(f, 0):
		return parquet.Value{}, false
	}
	v, ok := c.number(strconv.FormatFloat(f, 'e', -1, 64))
	return v, ok && (c.Kind != schema.Long || v.Int64() == int64(f))
}

// number returns a JSON number as a value of the column, and whether that holds it.
func (c *column) number(text string) (parquet.Value, bool) {
	switch c.Kind {
	case schema.Long:
		n, ok := schema.AsLong(text)
		if !ok && c.byValue {
			n, ok = schema.AsWhole(text)
		}
		return parquet.Int64Value(n), ok
	case schema.Double:
		f, ok := schema.AsDouble(text)
		return parquet.DoubleValue(f), ok
	case schema.Decimal:
		if unscaled, ok := schema.AsDecimal(text, c.Precision, c.Scale); ok {
			return decimalValue(unscaled, c.Precision), true
		}
	}
	return parquet.Value{}, false
}

// decimalText returns a stored decimal as a JSON number.
func decimalText(v parquet.Value, scale int) string {
	unscaled := new(big.Int)
	switch v.Kind() {
	case parquet.Int32:
		unscaled.SetInt64(int64(v.Int32()))
	case parquet.Int64:
		unscaled.SetInt64(v.Int64())
	default:
		b := v.ByteArray()
		if unscaled.SetBytes(b); b[0] >= 0x80 {
			unscaled.Sub(unscaled, new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))))
		}
	}
	return unscaled.String() + "e-" + strconv.Itoa(scale)
}
