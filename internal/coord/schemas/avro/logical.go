package avro

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
)

// logical is a valid logical type. The specification says to ignore all others.
type logical struct {
	name             string
	precision, scale int    // set only for a decimal
	layout           string // the text format of a date, time or timestamp
	perSecond        int64  // units per second of a time or timestamp
}

const (
	layoutTime  = "15:04:05.999999"
	layoutLocal = "2006-01-02T15:04:05.999999999"

	secondsPerDay = 24 * 60 * 60
	// Only the years 0 to 9999 are written as text; other values are written as numbers.
	secondsMin, secondsEnd = -62167219200, 253402300800

	// digitsMax limits the length of the decimals that are converted, because conversion takes more
	// than linear time.
	digitsMax = 2000
)

func logicalOf(n *node, v value) logical {
	name, _ := v.MemberText("logicalType")
	l := logical{name: name}
	cut := strings.LastIndexByte(name, '-') + 1
	switch name[cut:] {
	case "millis":
		l.perSecond = 1e3
	case "micros":
		l.perSecond = 1e6
	case "nanos":
		l.perSecond = 1e9
	}
	var valid bool
	switch {
	case name == "decimal":
		var hasScale bool
		l.precision, _ = integer(v.Member("precision"))
		l.scale, hasScale = integer(v.Member("scale"))
		valid = l.precision > 0 && l.scale <= l.precision && (hasScale || v.Member("scale").Absent()) &&
			(n.kind == kindBytes || n.kind == kindFixed && float64(l.precision) <= float64(8*n.size-1)*math.Log10(2))
	case name == "uuid":
		valid = n.kind == kindString || n.kind == kindFixed && n.size == 16
	case name == "duration":
		valid = n.kind == kindFixed && n.size == 12
	case name == "date":
		l.layout, valid = time.DateOnly, n.kind == kindInt
	case name == "time-millis":
		l.layout, valid = layoutTime, n.kind == kindInt
	case name == "time-micros":
		l.layout, valid = layoutTime, n.kind == kindLong
	case name[:cut] == "timestamp-":
		l.layout, valid = time.RFC3339Nano, n.kind == kindLong && l.perSecond > 0
	case name[:cut] == "local-timestamp-":
		l.layout, valid = layoutLocal, n.kind == kindLong && l.perSecond > 0
	}
	if !valid {
		return logical{}
	}
	return l
}

// appendInteger appends an int or a long as JSON.
func (l *logical) appendInteger(dst []byte, i int64) []byte {
	var seconds, nanos int64
	if l.perSecond > 0 {
		seconds, nanos = i/l.perSecond, i%l.perSecond*(1e9/l.perSecond)
	} else {
		seconds = i * secondsPerDay
	}
	if l.layout == "" || seconds < secondsMin || seconds == secondsMin && nanos < 0 || seconds >= secondsEnd ||
		l.layout == layoutTime && (i < 0 || seconds >= secondsPerDay) {
		return strconv.AppendInt(dst, i, 10)
	}
	return append(time.Unix(seconds, nanos).UTC().AppendFormat(append(dst, '"'), l.layout), '"')
}

// parseTime is the inverse of appendInteger. It refuses a time that is more precise than the type
// allows.
func (l *logical) parseTime(text string) (int64, bool) {
	t, err := time.Parse(l.layout, text)
	if err != nil {
		return 0, false
	}
	seconds := t.Unix()
	if l.perSecond == 0 {
		return seconds / secondsPerDay, true
	}
	if l.layout == layoutTime {
		seconds -= secondsMin
	}
	unit, nanos := 1e9/l.perSecond, int64(t.Nanosecond())
	i := seconds*l.perSecond + nanos/unit
	return i, time.Unix(i/l.perSecond, i%l.perSecond*unit).Equal(time.Unix(seconds, nanos))
}

func (l *logical) isDecimal() bool { return l.name == "decimal" && l.precision <= digitsMax }

// holds reports whether the bytes of a decimal have no more digits than its precision.
func (l *logical) holds(b []byte) bool {
	if len(b) == 0 || len(b) > digitsMax {
		return false
	}
	return len(bytes.TrimPrefix(new(logical).appendDecimal(nil, b), []byte("-"))) <= l.precision
}

// appendBytes appends a value of the Avro type bytes or fixed as JSON.
func (l *logical) appendBytes(dst, b []byte) []byte {
	switch {
	case l.isDecimal():
		return l.appendDecimal(dst, b)
	case l.name == "uuid":
		return fmt.Appendf(dst, `"%x-%x-%x-%x-%x"`, b[:4], b[4:6], b[6:8], b[8:10], b[10:])
	case l.name == "duration":
		le := binary.LittleEndian
		return fmt.Appendf(dst, `{"months":%d,"days":%d,"milliseconds":%d}`, le.Uint32(b), le.Uint32(b[4:]), le.Uint32(b[8:]))
	}
	dst = append(dst, '"')
	for _, c := range b {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			dst = jsontree.AppendEscape(dst, rune(c))
		} else {
			dst = append(dst, c)
		}
	}
	return append(dst, '"')
}

// parseBytes is the inverse of appendBytes. size is the length of a fixed, or 0.
func (l *logical) parseBytes(v *scalar, size int) (b []byte, ok bool) {
	switch {
	case l.isDecimal():
		return l.parseDecimal(v.Text, size)
	case l.name == "uuid":
		b, err := hex.DecodeString(strings.ReplaceAll(v.Text, "-", ""))
		return b, err == nil && v.Kind == jsonscan.String
	case l.name == "duration":
		if v.Kind != jsonscan.Object || v.object.Len() != 3 {
			return nil, false
		}
		for _, key := range []string{"months", "days", "milliseconds"} {
			m := v.object.Member(key)
			if m.Absent() {
				return nil, false
			}
			i, err := strconv.ParseUint(m.Text(), 10, 32)
			if b = binary.LittleEndian.AppendUint32(b, uint32(i)); err != nil {
				return nil, false
			}
		}
		return b, true
	}
	for _, r := range v.Text {
		if b = append(b, byte(r)); r > math.MaxUint8 {
			return nil, false
		}
	}
	return b, v.Kind == jsonscan.String
}

func (l *logical) appendDecimal(dst, b []byte) []byte {
	i := new(big.Int).SetBytes(b)
	if len(b) > 0 && b[0] >= 0x80 {
		i.Sub(new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))), i)
		dst = append(dst, '-')
	}
	digits := i.Text(10)
	if l.scale == 0 {
		return append(dst, digits...)
	}
	digits = strings.Repeat("0", max(0, l.scale+1-len(digits))) + digits
	point := len(digits) - l.scale
	return append(append(append(dst, digits[:point]...), '.'), digits[point:]...)
}

// parseDecimal refuses a number that exceeds the precision or the scale.
func (l *logical) parseDecimal(text string, size int) ([]byte, bool) {
	digits, exponent, scientific := strings.Cut(strings.ToLower(text), "e")
	whole, fraction, _ := strings.Cut(digits, ".")
	shift := l.scale - len(fraction)
	if scientific {
		e, err := strconv.ParseInt(exponent, 10, 13)
		if shift += int(e); err != nil {
			return nil, false
		}
	}
	if len(text) > 2*digitsMax {
		return nil, false
	}
	i, ok := new(big.Int).SetString(whole+fraction, 10)
	if !ok {
		return nil, false
	}
	power := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(max(shift, -shift))), nil)
	if shift >= 0 {
		i.Mul(i, power)
	} else if _, rest := i.QuoRem(i, power, new(big.Int)); rest.Sign() != 0 {
		return nil, false
	}
	if len(strings.TrimPrefix(i.Text(10), "-")) > l.precision || size > digitsMax {
		return nil, false
	}
	if i.Sign() >= 0 {
		return i.FillBytes(make([]byte, max(size, i.BitLen()/8+1))), true
	}
	b := i.Not(i).FillBytes(make([]byte, max(size, i.BitLen()/8+1)))
	for j := range b {
		b[j] = ^b[j]
	}
	return b, true
}
