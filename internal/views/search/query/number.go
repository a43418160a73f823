package query

import (
	"regexp"
	"sync"

	"chronik/internal/views/search/index"
	"chronik/internal/views/search/text"
)

// byValue matches a JSON number by its value, and any other scalar as a text. So amount:5 finds 5.0
// and "5 kg", but neither -5 nor 12.5.
type byValue struct {
	value  between
	asText textCondition
	// decimals requires the value of a string such as "12.5" too, as in a cell of an imported CSV
	// file. The value alone is not enough, because the release "1.10" is not 1.1.
	decimals bool
}

// textCondition is a condition on the text of a field.
type textCondition interface {
	condition
	// holds tests one occurrence of the field.
	holds(*text.Splitter, *text.Field) bool
}

var decimalNumber = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?$`)
})

// number returns the condition for a text without quotes after the operator : or =, if that is a
// number and the field is one of a JSON document. Otherwise it returns nil.
func (f *fieldOf) number(operator byte, given string, asText func(text.FieldName) textCondition) condition {
	if !f.inDocument() || len(given) > text.NumberMax || !decimalNumber().MatchString(given) {
		return nil
	}
	b, ok := boundOf(given, false)
	if !ok {
		return nil
	}
	return f.on(func(field text.FieldName) condition {
		value := between{field: field, name: f.name, low: b, high: b}
		return &byValue{value: value, asText: asText(field), decimals: operator == ':'}
	})
}

func (n *byValue) matches(s *text.Splitter, _ int32) bool {
	for i := range s.Fields {
		if f := &s.Fields[i]; f.Name == n.value.field && n.holds(s, f) {
			return true
		}
	}
	return false
}

func (n *byValue) holds(s *text.Splitter, f *text.Field) bool {
	switch value := s.TextOf(f); {
	case f.Bare:
		return n.value.has(value)
	case n.decimals && text.IsDecimal(value) && !n.value.has(value):
		return false
	}
	return n.asText.holds(s, f)
}

func (n *byValue) expression(partition int32) index.Expression {
	return index.NumberIn(n.value.field, string(n.value.low.number), n.asText.expression(partition), alone(n))
}

func (n *byValue) fieldsOnly() bool { return n.asText.fieldsOnly() }

func (n *byValue) needles() []clause { return or{n.asText, &n.value}.needles() }
