package typed

import (
	"github.com/parquet-go/parquet-go"

	"chronik/internal/views/table/schema"
)

// Query engines support only the years 1 to 9999.
const (
	firstDay, lastDay = -719162, 2932896
	dayMicros         = 24 * 3600 * 1_000_000
)

// Date converts days since 1970, and reports whether they are in range.
func Date(days int64) (parquet.Value, bool) {
	return parquet.Int32Value(int32(days)), days >= firstDay && days <= lastDay
}

// Time converts microseconds since midnight, and reports whether they are in range.
func Time(micros int64) (parquet.Value, bool) {
	return parquet.Int64Value(micros), micros >= 0 && micros < dayMicros
}

// Millis converts milliseconds since 1970, and reports whether they are in range.
func Millis(millis int64) (parquet.Value, bool) {
	return parquet.Int64Value(millis * 1000), millis >= firstDay*(dayMicros/1000) && millis < (lastDay+1)*(dayMicros/1000)
}

// Micros converts microseconds since 1970, and reports whether they are in range.
func Micros(micros int64) (parquet.Value, bool) {
	return parquet.Int64Value(micros), micros >= firstDay*dayMicros && micros < (lastDay+1)*dayMicros
}

// NanosSuffix is appended to the Source of a time for the column with its nanoseconds.
const NanosSuffix = ".nanos"

// NanosField returns the column for the nanoseconds of the time in another column.
func NanosField(name, source string) *schema.Field {
	return &schema.Field{Name: name + "_nanos", Source: source + NanosSuffix, Kind: schema.Long}
}

// Nanos returns the Part for a time with nanoseconds, which tables do not have. A second column,
// such as created_nanos, has the nanoseconds beyond the microsecond; it is null if there are none.
// split returns the microseconds since 1970 and the nanoseconds after them.
func Nanos[V any](b *Budget, name string, kind schema.Kind, split func(v V) (micros, nanos int64)) Part[V] {
	b.columns += 2
	columns := []*schema.Field{{Name: name, Source: name, Kind: kind}, NanosField(name, name)}
	return Part[V]{Columns: columns, Put: func(_ *Arena, v V, columns []Value) bool {
		micros, nanos := split(v)
		scalar, ok := Micros(micros)
		if !ok || nanos < 0 || nanos > 999 {
			return false
		}
		columns[0].Scalar = scalar
		if nanos > 0 {
			columns[1].Scalar = parquet.Int64Value(nanos)
		}
		return true
	}}
}
