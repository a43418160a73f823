package text

import (
	"bytes"
	"cmp"
	"math"
	"strconv"
	"strings"
)

// Number is a float64 mapped to an integer with the same order, called its "place". Neighbouring
// float64 values have neighbouring places, except that 0 and -0 share one.
type Number uint64

// NumberMax is the length of the longest text that is compared as a number. Integers of 256 bits
// have 78 digits.
const NumberMax = 128

// PlaceOf returns the Number for a float64 other than NaN.
func PlaceOf(n float64) Number {
	if n == 0 {
		return 1 << 63
	}
	b := math.Float64bits(n)
	if b>>63 != 0 {
		return Number(^b)
	}
	return Number(b | 1<<63)
}

// NumberOf parses a text as [strconv.ParseFloat] does. It returns false for a text that is not a
// number, and for NaN.
func NumberOf(text []byte) (Number, bool) {
	if len(text) == 0 || len(text) > NumberMax {
		return 0, false
	}
	n, exact, possible := decimal(text)
	if !exact {
		if !possible {
			return 0, false
		}
		var err error
		if n, err = strconv.ParseFloat(string(text), 64); err != nil || math.IsNaN(n) {
			return 0, false
		}
	}
	return PlaceOf(n), true
}

// exactDigits is the maximum number of digits that the function decimal converts with a single
// division. Up to that length, a float64 holds dividend and divisor exactly.
const exactDigits = 15

var powersOfTen = [exactDigits + 1]float64{1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15}

// decimal reads numbers such as -12.50. It is there for speed: nearly all numbers have this form,
// and most other texts are excluded by their first bytes. If exact is false, possible says whether
// the text may be a number in another form.
func decimal(text []byte) (n float64, exact, possible bool) {
	i := 0
	if text[0] == '-' {
		i++
	}
	digits, point, mantissa := 0, -1, uint64(0)
	for ; i < len(text); i++ {
		if d := text[i] - '0'; d <= 9 {
			mantissa = mantissa*10 + uint64(d)
			digits++
		} else if text[i] == '.' && point < 0 {
			point = digits
		} else {
			return 0, false, otherNumber(text, text[i:], digits)
		}
	}
	if digits == 0 || digits > exactDigits {
		return 0, false, digits > 0
	}
	if n = float64(mantissa); point >= 0 {
		n /= powersOfTen[digits-point]
	}
	if text[0] == '-' {
		n = -n
	}
	return n, true, true
}

// otherNumber reports whether a text may be a number in another notation, such as 1e9 or inf. rest
// begins at the first byte that is not decimal.
func otherNumber(text, rest []byte, digits int) bool {
	switch rest[0] {
	case 'e', 'E':
		return digits > 0 && len(bytes.Trim(rest[1:], "0123456789+-_")) == 0
	case 'x', 'X':
		return bytes.ContainsAny(rest, "pP")
	case 'i', 'I':
		return len(rest) == len("inf") || len(rest) == len("infinity")
	case '_':
		return true
	case '+':
		return len(text) == len(rest)
	}
	return false
}

// Different numbers can round to the same float64 and so share a place: 2^53 and 2^53+1, or 0.1 and
// 0.10000000000000000001. Such numbers are compared by their digits.

// Text returns the shortest decimal number that maps to n.
func (n Number) Text() []byte { return n.appendText(nil) }

func (n Number) appendText(dst []byte) []byte {
	b := uint64(n) &^ (1 << 63)
	if n>>63 == 0 {
		b = ^uint64(n)
	}
	return strconv.AppendFloat(dst, math.Float64frombits(b), 'e', -1, 64)
}

// Rounded reports whether a number may differ from the [Number.Text] of its float64, for example
// because it has too many digits.
func Rounded(number []byte) bool {
	if len(number) <= exactDigits && bytes.IndexByte(number, 'e') < 0 && bytes.IndexByte(number, 'E') < 0 {
		return false
	}
	_, exact, _ := decimal(number)
	return !exact
}

// CompareAt compares, by their digits, two numbers that both round to the float64 given as place.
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
	digits   []byte // neither the first nor the last digit is 0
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

// IsDecimal reports whether a text is a number such as -12.50: without a plus sign, leading zeros
// or an exponent. Texts such as +4917, 007 and 1e5 are more often identifiers than numbers.
func IsDecimal(text []byte) bool {
	if len(text) == 0 || len(text) > NumberMax {
		return false
	}
	if text[0] == '-' {
		text = text[1:]
	}
	point := -1
	for i, c := range text {
		if c == '.' && point < 0 {
			point = i
		} else if c < '0' || c > '9' {
			return false
		}
	}
	last := len(text) - 1
	if last < 0 || last > 0 && text[0] == '0' && point != 1 {
		return false
	}
	return point < 0 || point > 0 && point < last
}

// IsPlain reports whether a number is written as [Plain] writes it, apart from its sign.
func IsPlain(number []byte) bool {
	return IsDecimal(number) && (number[len(number)-1] != '0' || bytes.IndexByte(number, '.') < 0)
}

// Plain returns a decimal number without its sign, an exponent and needless zeros, such as 12.5 for
// -1.250e1. The result is empty if it would be longer than any number that is compared.
func Plain(number string) string {
	return string(decimalDigits(nil, []byte(number)).appendPlain(nil))
}

// AppendNormal appends the one spelling that equal JSON numbers share, such as -12.5 for -1.250e1.
// It appends any other literal as it is.
func AppendNormal(dst, literal []byte) []byte {
	if _, ok := NumberOf(literal); !ok || literal[len(literal)-1] > '9' { // as in Infinity
		return append(dst, literal...)
	}
	var digits [NumberMax]byte
	s := decimalDigits(digits[:0], literal)
	if s.isHuge() {
		return append(dst, literal...)
	}
	if s.sign < 0 {
		dst = append(dst, '-')
	}
	return s.appendPlain(dst)
}

// isHuge reports whether a number is too long to be written without an exponent.
func (s scientific) isHuge() bool { return max(s.exponent, -s.exponent) > NumberMax }

var zeros = strings.Repeat("0", NumberMax)

func (s scientific) appendPlain(dst []byte) []byte {
	switch whole := int(s.exponent); {
	case len(s.digits) == 0:
		return append(dst, '0')
	case s.isHuge():
		return dst
	case whole <= 0:
		dst = append(dst, "0."...)
		dst = append(dst, zeros[:-whole]...)
		return append(dst, s.digits...)
	case whole < len(s.digits):
		dst = append(dst, s.digits[:whole]...)
		dst = append(dst, '.')
		return append(dst, s.digits[whole:]...)
	default:
		dst = append(dst, s.digits...)
		return append(dst, zeros[:whole-len(s.digits)]...)
	}
}
