package query

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/record"
	"chronik/internal/views/search/text"
)

// Field is a field by which records are grouped.
type Field struct {
	of fieldOf
}

// ParseField parses the name of a field, as a query has it before a colon.
func ParseField(name string) (*Field, error) {
	if len(name) > LengthMax {
		return nil, fmt.Errorf("the name is longer than %d bytes", LengthMax)
	}
	p := parser{text: name}
	path := strings.Split(name, ".")
	if strings.HasPrefix(name, `"`) {
		quoted, err := p.quoted()
		if err != nil || p.at < len(name) {
			return nil, errors.New("quotes must enclose the whole name")
		}
		path = []string{quoted}
	} else if strings.Contains(name, ",") {
		return nil, errors.New("want one field; put a name with a comma in double quotes")
	}
	of, err := p.nameOf(0, path)
	if err != nil {
		return nil, errors.New("want a field such as status, order.customer, key, header.NAME or partition")
	}
	return &Field{of: of}, nil
}

// IsPartition reports whether the field is the number of the record's partition.
func (f *Field) IsPartition() bool { return f.of.partition }

// IsHeader reports whether the field is a header.
func (f *Field) IsHeader() bool { return f.of.header }

// Is reports whether the field has the given name.
func (f *Field) Is(name text.FieldName) bool { return slices.Contains(f.of.forms, name) }

// AppendValues appends the scalars of a JSON field, which has several within arrays. Equal numbers
// get the same spelling. v must be the record that has just matched, and the values are valid as
// long as it is.
func (s *Scanner) AppendValues(values [][]byte, f *Field, v *record.View) [][]byte {
	if s.Query.root == nil { // otherwise matching has split the record
		s.words.Split(v)
	}
	s.normal = s.normal[:0]
	for i := range s.words.Fields {
		found := &s.words.Fields[i]
		if !f.Is(found.Name) {
			continue
		}
		value := s.words.TextOf(found)
		if found.Bare {
			start := len(s.normal)
			s.normal = text.AppendNormal(s.normal, value)
			value = s.normal[start:]
		}
		values = append(values, value)
	}
	return values
}

// Undecoded reports whether the key or value in which AppendValues has just looked for a field is
// not a JSON document.
func (s *Scanner) Undecoded(f *Field) bool { return slices.Contains(s.words.Opaque, f.of.document) }

// Quote returns a text in the quotes of the query language.
func Quote(given string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(given) + `"`
}
