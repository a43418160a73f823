package datafile

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"unicode/utf8"

	"github.com/parquet-go/parquet-go/format"

	"chronik/internal/views/table/schema"
)

// boundMax is the length to which bounds are cut, as Iceberg does by default: in characters for
// texts, in bytes otherwise.
const boundMax = 16

// stats returns the statistics of a written file. Columns inside lists have only a size.
func (l *layout) stats(m *format.FileMetaData) []ColumnStats {
	all := make([]ColumnStats, len(l.byLeaf))
	bounded := make([]bool, len(l.byLeaf)) // every row group has bounds or no value
	for i, c := range l.byLeaf {
		all[i].ID, bounded[i] = c.ID, c.repeated == 0
	}
	for _, group := range m.RowGroups {
		for i := range group.Columns {
			meta, s := &group.Columns[i].MetaData, &all[i]
			s.Size += meta.TotalCompressedSize
			s.Values += meta.NumValues
			s.Nulls += meta.Statistics.NullCount
			if meta.NumValues == meta.Statistics.NullCount {
				continue
			}
			low, high := meta.Statistics.MinValue, meta.Statistics.MaxValue
			if low == nil || high == nil {
				bounded[i] = false
				continue
			}
			kind := l.byLeaf[i].physical()
			if nan(kind, low) {
				continue // Iceberg's bounds ignore NaN
			}
			if s.Lower == nil || compare(kind, low, s.Lower) < 0 {
				s.Lower = low
			}
			if s.Upper == nil || compare(kind, high, s.Upper) > 0 {
				s.Upper = high
			}
		}
	}
	for i := range all {
		s := &all[i]
		if !bounded[i] || s.Lower == nil {
			s.Lower, s.Upper = nil, nil
			continue
		}
		s.Lower, s.Upper = l.byLeaf[i].bounds(s.Lower, s.Upper)
	}
	return all
}

// physical returns the type whose values compare as those of the column.
func (c *column) physical() schema.Kind {
	switch {
	case c.Kind == schema.Date, c.Kind == schema.Decimal && c.Precision <= int32Digits:
		return schema.Int
	case c.Kind == schema.Time, c.Kind == schema.Timestamp, c.Kind == schema.LocalTimestamp, c.Kind == schema.Decimal && c.Precision <= int64Digits:
		return schema.Long
	}
	return c.Kind
}

// compare compares two plain Parquet values.
func compare(kind schema.Kind, a, b []byte) int {
	le := binary.LittleEndian
	switch kind {
	case schema.Int:
		return cmp.Compare(int32(le.Uint32(a)), int32(le.Uint32(b)))
	case schema.Long:
		return cmp.Compare(int64(le.Uint64(a)), int64(le.Uint64(b)))
	case schema.Float:
		return cmp.Compare(math.Float32frombits(le.Uint32(a)), math.Float32frombits(le.Uint32(b)))
	case schema.Double:
		return cmp.Compare(math.Float64frombits(le.Uint64(a)), math.Float64frombits(le.Uint64(b)))
	case schema.Decimal:
		return compareSigned(a, b)
	}
	return bytes.Compare(a, b)
}

func nan(kind schema.Kind, v []byte) bool {
	switch kind {
	case schema.Float:
		return math.IsNaN(float64(math.Float32frombits(binary.LittleEndian.Uint32(v))))
	case schema.Double:
		return math.IsNaN(math.Float64frombits(binary.LittleEndian.Uint64(v)))
	}
	return false
}

// bounds returns Iceberg's form of the least and the greatest value.
func (c *column) bounds(low, high []byte) (lower, upper []byte) {
	le := binary.LittleEndian
	switch c.Kind {
	case schema.String:
		return cutText(low), raiseText(high)
	case schema.Binary:
		return bytes.Clone(low[:min(len(low), boundMax)]), raiseBytes(high)
	case schema.UUID: // readers disagree about their order
		return nil, nil
	case schema.Decimal:
		return decimalBound(low, c.Precision), decimalBound(high, c.Precision)
	case schema.Float: // -0 is less than 0 for Iceberg, but not for Parquet
		if math.Float32frombits(le.Uint32(low)) == 0 {
			low = le.AppendUint32(nil, 1<<31)
		}
		if math.Float32frombits(le.Uint32(high)) == 0 {
			high = le.AppendUint32(nil, 0)
		}
	case schema.Double:
		if math.Float64frombits(le.Uint64(low)) == 0 {
			low = le.AppendUint64(nil, 1<<63)
		}
		if math.Float64frombits(le.Uint64(high)) == 0 {
			high = le.AppendUint64(nil, 0)
		}
	}
	return bytes.Clone(low), bytes.Clone(high)
}

func cutText(b []byte) []byte {
	end := 0
	for n := 0; n < boundMax && end < len(b); n++ {
		_, size := utf8.DecodeRune(b[end:])
		end += size
	}
	return bytes.Clone(b[:end])
}

// raiseText returns an upper bound of b with at most boundMax characters; nil if there is none.
func raiseText(b []byte) []byte {
	cut := cutText(b)
	if len(cut) == len(b) {
		return cut
	}
	for len(cut) > 0 {
		r, size := utf8.DecodeLastRune(cut)
		cut = cut[:len(cut)-size]
		if r++; r == 0xd800 {
			r = 0xe000
		}
		if r <= utf8.MaxRune {
			return utf8.AppendRune(cut, r)
		}
	}
	return nil
}

func raiseBytes(b []byte) []byte {
	if len(b) <= boundMax {
		return bytes.Clone(b)
	}
	cut := bytes.Clone(b[:boundMax])
	for i := len(cut) - 1; i >= 0; i-- {
		if cut[i]++; cut[i] != 0 {
			return cut[:i+1]
		}
	}
	return nil
}
