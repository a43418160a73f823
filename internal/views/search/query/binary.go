package query

import (
	"bytes"
	"regexp"

	"chronik/internal/base/record/decoder"
	"chronik/internal/views/search/text"
)

// A list shows the key 00 00 12 67 as the number 4711, so the query key=4711 must find it. Instead
// of decoding every record, the parser encodes the query's text, and adds the alternative that the
// key is exactly those bytes. The index needs to know nothing about decoders.

// orBinary extends the condition for a text to the binary data that is shown as that text.
func (p *parser) orBinary(c condition, name *fieldOf, given string) condition {
	all := withBinary{or: or{c}}
	add := func(field text.FieldName, forms [][]byte) {
		for _, data := range forms {
			all.or = append(all.or, newEqual(field, string(data)))
			all.addNeedle(data)
		}
	}
	if !name.known() || name.forms[0] == text.Key {
		add(text.Key, spellings(p.decoders.Key, given))
	}
	if name.known() && name.forms[0] == text.Key && p.decoders.Key.UsesSchemas() {
		add(text.Key, p.textualIntegers(given))
	}
	if !name.known() || name.forms[0] == text.Value {
		add(text.Value, spellings(p.decoders.Value, given))
	}
	if name.header {
		add(name.forms[0], spellings(decoder.Auto, given))
	}
	if len(all.or) == 1 {
		return c
	}
	return all
}

// textualIntegers returns the encodings of an integer that happen to be text, as 1094861636 is
// ABCD. Several percent of large 32-bit keys are, so a query for a key must not miss them. It
// cannot tell them from text, and so says that it finds both.
func (p *parser) textualIntegers(given string) (all [][]byte) {
	for _, with := range []decoder.Name{decoder.Int32, decoder.Int64} {
		data, err := with.Encode(given)
		if err == nil && decoder.IsText(data) && string(with.Append(nil, data)) == given {
			p.hint("as %s, %s has the bytes of the text %q, so that key matches too", with, given, data)
			all = append(all, data)
		}
	}
	return all
}

// listedBytes matches what the console lists for binary data of no known type, such as ff 01 02. A
// single byte is left out, because it looks like a decimal number.
var listedBytes = regexp.MustCompile(`^[[:xdigit:]]{2}( [[:xdigit:]]{2})+$`)

// spellings returns the binary data that a list with a decoder shows as the given text.
func spellings(with decoder.Name, given string) [][]byte {
	if with.UsesSchemas() && listedBytes.MatchString(given) {
		if all := decoder.Hex.Spellings(given); !decoder.IsText(all[0]) {
			return all
		}
	}
	return with.Spellings(given)
}

// doubtPartial adds a hint for a range or prefix on a key or value that the user reads as binary.
func (p *parser) doubtPartial(given string) {
	var with decoder.Name
	switch {
	case !p.name.known():
	case p.name.forms[0] == text.Key:
		with = p.decoders.Key
	case p.name.forms[0] == text.Value:
		with = p.decoders.Value
	}
	if with.Size() > 0 || with == decoder.Hex {
		p.hint("%q does not apply to data decoded as %s; only whole values can be found", given, with)
	}
}

// withBinary is a condition for a text, followed by its alternatives for binary data.
type withBinary struct {
	or
	binary clause
}

// addNeedle leaves out the zeros around a number: they are frequent in any batch, and the same
// needle then serves for 32 and 64 bits.
func (w *withBinary) addNeedle(data []byte) {
	for len(data) > needleMin && data[0] == 0 {
		data = data[1:]
	}
	for len(data) > needleMin && data[len(data)-1] == 0 {
		data = data[:len(data)-1]
	}
	for _, n := range w.binary {
		if bytes.Equal(n.text, data) {
			return
		}
	}
	w.binary = append(w.binary, needle{text: data})
}

func (w withBinary) needles() []clause {
	clauses := w.or[0].needles()
	for i := range clauses {
		clauses[i] = append(clauses[i], w.binary...)
	}
	return clauses
}
