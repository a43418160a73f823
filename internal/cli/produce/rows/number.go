package rows

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/parquet-go/jsonlite"

	"chronik/internal/base/record/dates"
)

const digits = "0123456789"

// Notation says how a file writes numbers and times. With a zero field, text that depends on the
// field is refused.
type Notation struct {
	Decimal string // point or comma
	Dates   dates.Notation

	// Semicolons says that the file's delimiter is that of countries with a decimal comma, where
	// 1.234 can mean 1234.
	Semicolons bool
}

// number returns a cell as a JSON number with the same digits, or "" if it is no number.
func (n *Notation) number(cell string) (string, error) {
	text := strings.TrimPrefix(cell, "+")
	sign := ""
	if rest, ok := strings.CutPrefix(strings.Replace(text, "−", "-", 1), "-"); ok {
		sign = "-"
		text = rest
	}
	exponent := ""
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		exponent = text[i:]
		text = text[:i]
	}
	if !strings.ContainsAny(text, digits) {
		return "", nil
	}
	withPoint := plainNumber(text, ".", ",")
	withComma := plainNumber(text, ",", ".")
	number := withPoint
	if n.Decimal == "comma" {
		number = withComma
	}
	doubtful := withPoint == "" || n.Semicolons || strings.Contains(text, ",")
	switch {
	case n.Decimal == "" && doubtful && withComma != "" && withComma != withPoint:
		return "", fmt.Errorf("the value of %.40q depends on the decimal separator: set --decimal comma or --decimal point", cell)
	case number == "" && withPoint+withComma != "":
		return "", fmt.Errorf("%.40q is not a number with --decimal %s", cell, n.Decimal)
	case number == "" || exponent != "" && !jsonlite.Valid(number+exponent):
		return "", nil
	}
	return sign + number + exponent, nil
}

// shortened matches how a spreadsheet saves a number of 12 digits or more, such as 1.23457E+15.
var shortened = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^-?\d(?:[.,](\d+))?E\+(\d{2,3})$`) })

// CheckInteger returns an error if a cell is a long integer of which a spreadsheet has dropped
// digits. Its value would be a valid integer, but not the one that was meant.
func CheckInteger(cell string) error {
	const exponentMin = 11
	if !strings.Contains(cell, "E+") {
		return nil
	}
	parts := shortened().FindStringSubmatch(strings.TrimSpace(cell))
	if parts == nil {
		return nil
	}
	exponent, _ := strconv.Atoi(parts[2]) // the pattern has checked the digits
	if exponent < exponentMin || len(parts[1]) >= exponent {
		return nil
	}
	return fmt.Errorf("%.40q is an integer that Excel or another spreadsheet has rounded, so its last digits are lost: "+
		"export the data again with this column formatted as text, or write all digits", cell)
}

// plainNumber removes leading zeros and the separators of thousands. It returns "" unless text is a
// number with these separators, or with spaces or apostrophes between thousands.
func plainNumber(text, decimal, thousands string) string {
	whole, fraction, _ := strings.Cut(text, decimal)
	if !allDigits(whole) {
		groups := strings.FieldsFunc(whole, func(r rune) bool { return strings.ContainsRune(thousands+" '’\u00a0\u202f", r) })
		for i, group := range groups {
			if len(group) > 3 || i > 0 && len(group) < 3 {
				return ""
			}
		}
		if len(groups) < 2 || whole[0] == '0' {
			return ""
		}
		whole = strings.Join(groups, "")
	}
	if !allDigits(whole) || !allDigits(fraction) {
		return ""
	}
	whole = cmp.Or(strings.TrimLeft(whole, "0"), "0")
	if fraction == "" {
		return whole
	}
	return whole + "." + fraction
}

func allDigits(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < '0' || r > '9' })
}
