package text

import (
	"bytes"
	"cmp"
	"math"
	"strconv"
)

// Different numbers can round to the same float64 and so share a place: 2^53 and 2^53+1, or 0.1 and
// 0.10000000000000000001. Such numbers are compared by their digits.

// Text returns the shortest decimal number that has this place.
func (n Number) Text() []byte { return n.appendText(nil) }

func (n Number) appendText(dst []byte) []byte {
	b := uint64(n) &^ (1 << 63)
	if n>>63 == 0 {
		b = ^uint64(n)
	}
	return strconv.AppendFloat(dst, math.Float64frombits(b), 'e', -1, 64)
}

// Rounded reports whether a number may differ from the Text of its place, for example because it
// has too many digits.
func Rounded(number []byte) bool {
	if len(number) <= exactDigits && bytes.IndexByte(number, 'e') < 0 && bytes.IndexByte(number, 'E') < 0 {
		return false
	}
	_, exact, _ := decimal(number)
	return !exact
}

// CompareAt compares two numbers that have the same place.
func CompareAt(place Number, a, b []byte) int {
	var first, second [NumberMax]byte
	x, y := digitsOf(first[:0], place, a), digitsOf(second[:0], place, b)
	if x.sign != y.sign {
		return cmp.Compare(x.sign, y.sign)
	}
	return x.sign * cmp.Or(cmp.Compare(x.exponent, y.exponent), bytes.Compare(x.digits, y.digits))
}

// scientific is the number sign · 0.digits · 10^exponent.
type scientific struct {
	sign     int    // 0 for zero and the infinities, which are equal to all others at their place
	digits   []byte // neither the first nor the last is 0
	exponent int64
}

// digitsOf reads a number that strconv accepts, and keeps its digits in buf.
func digitsOf(buf []byte, place Number, number []byte) scientific {
	if bytes.ContainsAny(number, "xX") { // hexadecimal numbers are written for a float64
		var text [32]byte
		return decimalDigits(buf, place.appendText(text[:0]))
	}
	return decimalDigits(buf, number)
}

func decimalDigits(buf, number []byte) scientific {
	s, fraction := scientific{sign: 1}, false
	if i := bytes.IndexAny(number, "eE"); i >= 0 {
		// The only possible error is out of range; ParseInt then returns the nearest exponent.
		s.exponent, _ = strconv.ParseInt(string(number[i+1:]), 10, 32)
		number = number[:i]
	}
	for _, c := range number {
		switch {
		case c == '-':
			s.sign = -1
		case c == '.':
			fraction = true
		case c < '0' || c > '9':
		case c != '0' || len(buf) > 0:
			if buf = append(buf, c); !fraction {
				s.exponent++
			}
		case fraction:
			s.exponent--
		}
	}
	if s.digits = bytes.TrimRight(buf, "0"); len(s.digits) == 0 {
		return scientific{}
	}
	return s
}
