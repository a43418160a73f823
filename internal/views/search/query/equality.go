package query

import (
	"errors"
	"strings"

	"chronik/internal/base/record/decoder"
	"chronik/internal/views/search/text"
)

// Equality returns the condition for a selector NAME=VALUE: the field is exactly that text. No
// character of the value is syntax. The name is written as in a query. Errors do not repeat the
// selector, which may identify a person.
func Equality(selector string) (string, error) {
	p := parser{text: selector}
	if !strings.HasPrefix(selector, `"`) {
		p.at = len(fieldBefore(selector))
	} else if _, err := p.quoted(); err != nil {
		return "", errors.New("the quote of the name is not closed")
	}
	name := selector[:p.at]
	value, found := strings.CutPrefix(selector[p.at:], "=")
	if !found || name == "" {
		return "", errors.New("want NAME=VALUE, such as customer.id=c42; put a name with spaces in double quotes")
	}
	if value == "" {
		return "", errors.New("the value is empty")
	}
	f, err := ParseField(name)
	switch {
	case err != nil, f.IsPartition():
		return "", errors.New("want a field such as customer.id, key.id or header.NAME")
	case f.Is(text.Key):
		return "", errors.New("select a whole key as a key, not as a field")
	}
	condition := name + "=" + Quote(value)
	if _, err := Parse(condition, decoder.Choice{}); err != nil {
		return "", errors.New("the value is too long, or not valid UTF-8")
	}
	return condition, nil
}
