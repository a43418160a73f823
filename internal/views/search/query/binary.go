package query

import (
	"bytes"

	"chronik/internal/base/record/decoder"
	"chronik/internal/views/search/text"
)

// A list shows the key 00 00 12 67 as the number 4711, so the query key=4711 must find it. Instead
// of decoding every record, the parser encodes the query's text, and adds the alternative that the
// key is exactly those bytes. The index needs to know nothing about decoders.

// orBinary extends the condition for a text to the binary data that is shown as that text.
func (p *parser) orBinary(c condition, name *fieldOf, given string) condition {
	all := withBinary{or: or{c}}
	add := func(field text.FieldName, with decoder.Name) {
		for _, data := range with.Spellings(given) {
			all.or = append(all.or, newEqual(field, string(data)))
			all.addNeedle(data)
		}
	}
	if !name.known() || name.forms[0] == text.Key {
		add(text.Key, p.decoders.Key)
	}
	if !name.known() || name.forms[0] == text.Value {
		add(text.Value, p.decoders.Value)
	}
	if name.header {
		add(name.forms[0], decoder.Auto)
	}
	if len(all.or) == 1 {
		return c
	}
	return all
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
