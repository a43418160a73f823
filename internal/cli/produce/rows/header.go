package rows

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"chronik/internal/base/lists"
)

// A file without a header would lose its first row, so the rows below must confirm a header. They
// do if a column has values of a recognizable form, such as numbers, under a cell that lacks that
// form. They refute it if a cell of the header resembles the values below it. A table of plain
// words does neither: "name,city" and "Ada,London" look alike.

// Evidence is what the rows below a header say about it.
type Evidence struct {
	Data      string // a cell of the header that looks like data; "" for none
	Confirmed bool
}

// weigh returns the evidence about row i as the header.
func (s *sample) weigh(i int) (e Evidence) {
	header := s.rows[i]
	below := lists.Filter(s.rows[i+1:], func(r sampleRow) bool { return !slices.Equal(r.cells, header.cells) })
	suspect := "" // a cell that is data, unless another column confirms the header
	years := header.hasOnlyYears()
	for column, cell := range header.cells {
		name, values := strings.TrimSpace(cell.Text), valuesOf(below, column)
		formed := len(values) > 0 && !slices.ContainsFunc(values, isWord)
		switch {
		case name == "":
		case years && yearOrMonth().MatchString(name) && len(values) > 0 && !slices.ContainsFunc(values, yearOrMonth().MatchString):
		case isValue(name) && (column == 0 || len(values) == 0 || slices.ContainsFunc(values, isValue)), continuesSeries(name, values):
			return Evidence{Data: name}
		case slices.Contains(values, name), isMissing(name) && formed:
			suspect = name
		case !isValue(name) && formed:
			e.Confirmed = true
		}
	}
	if !e.Confirmed {
		e.Data = suspect
	}
	return e
}

// looksLikeHeader reports whether the rows below row i support it as their header.
func (s *sample) looksLikeHeader(i int) bool {
	if i+1 >= len(s.rows) {
		return false
	}
	e := s.weigh(i)
	return e.Data == "" && (e.Confirmed || s.rows[i].hasOnlyYears())
}

// valuesOf returns the cells of a column that have a value.
func valuesOf(rows []sampleRow, column int) (values []string) {
	for _, r := range rows {
		if column < len(r.cells) && !isMissing(r.cells[column].Text) {
			values = append(values, strings.TrimSpace(r.cells[column].Text))
		}
	}
	return values
}

func isMissing(text string) bool {
	return slices.Contains([]string{"", "-", `\n`, "null", "nil", "none", "na", "n/a", "nan", "unknown"}, strings.ToLower(strings.TrimSpace(text)))
}

var valueForms = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)^(` + strings.Join([]string{
		`[-+(]?\p{Sc}? ?[-+]?\d[\d.,' ]*(e[-+]?\d+)? ?[\p{Sc}%]?\)?`, // an amount
		`\d{1,4}[-./]\w{1,3}[-./]\d{1,4}\b.*|\d{4}-\d\d-\d\dT.*`,     // a date, perhaps with a time
		`\{?[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}\}?|[\da-f]{16,}`,  // a UUID or a hash
		`[^@\s]+@[^@\s]+\.\w+|\w+://\S+`,                             // an address
		`true|false|\{".*\}`,
	}, "|") + `)$`)
})

// isValue reports whether text has a form that names rarely have.
func isValue(text string) bool { return Cell{Text: text}.isNumeric() || valueForms().MatchString(text) }

func isWord(text string) bool { return !isValue(text) }

// continuesSeries reports whether most values differ from name only in their digits, as ORD-17 and
// ORD-18 do.
func continuesSeries(name string, values []string) bool {
	withoutDigits := func(text string) string {
		return strings.Join(strings.FieldsFunc(" "+text+" ", func(r rune) bool { return '0' <= r && r <= '9' }), "0")
	}
	alike := lists.Filter(values, func(v string) bool { return withoutDigits(v) == withoutDigits(name) })
	return strings.ContainsAny(name, digits) && 2*len(alike) > len(values)
}
