package query

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/views/search/text"
)

// fieldOf is a field that a query names. The zero value stands for the whole record.
type fieldOf struct {
	partition bool
	header    bool
	forms     []text.FieldName // the forms of the field's path; see formsOf
	name      []byte           // the field's name as it appears in a JSON document; see endOfName
	document  text.FieldName   // text.Key or text.Value for a field of a JSON document; otherwise 0
}

func (f *fieldOf) known() bool { return len(f.forms) > 0 }

func (f *fieldOf) inDocument() bool { return f.document != 0 }

// on calls the function in for each form of the field's path, and returns the OR of the results.
func (f *fieldOf) on(in func(text.FieldName) condition) condition {
	switch len(f.forms) {
	case 0:
		return in(anywhere)
	case 1:
		return in(f.forms[0])
	}
	var all inForms
	for _, form := range f.forms {
		all.or = append(all.or, in(form))
	}
	return all
}

// inForms is an OR of several spellings of one condition, such as the forms of a field's path.
type inForms struct{ or }

// needles returns the needles of the first form only. The other forms contain the same names and
// words.
func (f inForms) needles() []clause { return f.or[0].needles() }

// formsMax is the longest path for which all forms are tried. In a longer path, only the last
// dottedMax names may be joined by dots.
const (
	formsMax  = 4
	dottedMax = 16
)

// formsOf returns all fields that a path can mean within an object. Names may contain dots:
// log.level means both {"log":{"level":1}} and {"log.level":1}.
func formsOf(object text.FieldName, path []string) (forms []text.FieldName) {
	for ; len(path) > dottedMax; path = path[1:] {
		object = object.Of([]byte(path[0]))
	}
	if len(path) > formsMax {
		return append(formsOf(object.Of([]byte(path[0])), path[1:]), object.Of([]byte(strings.Join(path, "."))))
	}
	for i := range path {
		inner := object.Of([]byte(strings.Join(path[:i+1], ".")))
		if i+1 == len(path) {
			return append(forms, inner)
		}
		forms = append(forms, formsOf(inner, path[i+1:])...)
	}
	return forms
}

// nameOf returns the field with a path. key, value, header and partition are parts of the record;
// all other names refer to the value's JSON document.
func (p *parser) nameOf(start int, path []string) (fieldOf, error) {
	f, inner := text.FieldName(0), path
	switch strings.ToLower(path[0]) {
	case "partition":
		if len(path) == 1 {
			return fieldOf{partition: true}, nil
		}
	case "key":
		f, inner = text.Key, path[1:]
	case "value":
		if inner = path[1:]; len(inner) == 0 {
			f = text.Value
		}
	case "header":
		if len(path) == 1 || len(path) == 2 && path[1] == "" {
			return fieldOf{}, p.fail(start, "the header's name is missing; write header.NAME:value")
		}
		f, inner = text.Header([]byte(strings.Join(path[1:], "."))), nil
	}
	if slices.Contains(inner, "") {
		return fieldOf{}, p.fail(start, "a part of the field's name is empty; write for example order.customer:42")
	}
	n := len(inner)
	if n == 0 {
		return fieldOf{forms: []text.FieldName{f}, header: f != text.Key && f != text.Value}, nil
	}
	return fieldOf{forms: formsOf(f, inner), name: endOfName(inner[n-1]), document: cmp.Or(f, text.Value)}, nil
}

// fieldValue parses the operator and the value after a field's name. prefix is the name with the
// colon or equals sign.
func (p *parser) fieldValue(name fieldOf, prefix string) (condition, error) {
	operator := p.text[p.at]
	p.at++
	start := p.at
	if name.partition {
		number, err := strconv.ParseInt(p.run(), 10, 32)
		if err != nil || number < 0 {
			return nil, p.fail(start, "want the number of a partition, such as partition:0")
		}
		return inPartition(number), nil
	}
	p.readsValue = p.readsValue || name.document == text.Value || name.forms[0] == text.Value
	if name.inDocument() && !slices.Contains(p.documents, name.document) {
		p.documents = append(p.documents, name.document)
	}
	if operator == '=' {
		return p.equalTo(&name)
	}
	p.name = name
	defer func() { p.name, p.field = fieldOf{}, "" }()
	if start < len(p.text) && p.text[start] == '(' {
		p.field = prefix
		return p.group()
	}
	return p.value()
}

// equalTo reads the exact text of a field.
func (p *parser) equalTo(name *fieldOf) (condition, error) {
	start, given := p.at, ""
	asText := func(field text.FieldName) textCondition { return newEqual(field, given) }
	if p.at < len(p.text) && p.text[p.at] == '"' {
		var err error
		if given, err = p.quoted(); err != nil {
			return nil, err
		}
	} else if given = p.run(); given == "" {
		return nil, p.fail(start, "a value is missing after the equals sign; for example key=4711, or key=\"\" for an empty key")
	} else if c := name.number('=', given, asText); c != nil {
		return c, nil
	}
	c := name.on(func(field text.FieldName) condition { return newEqual(field, given) })
	return p.orBinary(c, name, given), nil
}

func newEqual(field text.FieldName, given string) *equal {
	e := &equal{field: field, text: []byte(given)}
	if words := text.Words(given); len(words) > 0 {
		e.words = newPhrase(field, words, false)
	}
	return e
}
