package console

import (
	"cmp"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"chronik/internal/base/record/decoder"
	"chronik/internal/node/http/api"
	"chronik/internal/node/records/export"
)

// Limits of the columns that a visitor adds.
const columnsMax, columnNameMax = 8, 100

// look holds a visitor's display settings for records: decoders and columns. It is kept in the URL.
type look struct {
	Key, Value decoder.Name // the decoders to use; "" means guess
	Columns    []string     // named as in queries: customer.id, key.id, header.trace-id
}

// lookOf returns the look of a request. With an error, it has the parts that are valid.
func lookOf(r *request) (l look, err error) {
	choose := func(param string) decoder.Name {
		name, wrong := decoder.Parse(cmp.Or(r.param(param), string(decoder.Auto)))
		if wrong != nil {
			err = badField(param, "%v", wrong)
		}
		if name == decoder.Auto {
			return ""
		}
		return name
	}
	l.Key, l.Value = choose("key_decoder"), choose("value_decoder")
	for name := range strings.SplitSeq(r.param("columns")+","+r.param("add"), ",") {
		switch name = strings.TrimSpace(name); {
		case name == "" || slices.Contains(l.Columns, name):
		case len(l.Columns) == columnsMax:
			err = badField("Columns", "a list can have %d; %.40q is left out", columnsMax, name)
		case !isColumn(name):
			err = badField("Columns", "%.40q is too long or has control characters", name)
		default:
			l.Columns = append(l.Columns, name)
		}
	}
	return l, err
}

// isColumn reports whether a name can be in the parameter "columns".
func isColumn(name string) bool {
	return len(name) <= columnNameMax && name == strings.TrimSpace(name) &&
		!strings.Contains(name, ",") && !strings.ContainsFunc(name, unicode.IsControl)
}

// ColumnList returns the parameter "columns".
func (l look) ColumnList() string { return strings.Join(l.Columns, ",") }

// Params returns the parameters of a look.
func (l look) Params() url.Values { return paramsOf(l.on("")) }

// on adds the display settings to a URL.
func (l look) on(page string) string {
	return href(l.decoding(page), "columns", l.ColumnList())
}

// decoding adds the decoders to a URL or a path of /v1.
func (l look) decoding(path string) string {
	return href(path, "key_decoder", l.Key, "value_decoder", l.Value)
}

// asking adds to a path of /v1 the one decoder that a page cannot apply itself.
func (l look) asking(path string) string {
	if l.Key != decoder.Registry {
		l.Key = ""
	}
	if l.Value != decoder.Registry {
		l.Value = ""
	}
	return l.decoding(path)
}

// paramsOf returns the parameters of a URL from href, for the template "hidden-fields".
func paramsOf(page string) url.Values {
	_, query, _ := strings.Cut(page, "?")
	params, _ := url.ParseQuery(query) // encoded by this package
	return params
}

// Fields returns the inputs that change a look.
func (l look) Fields() []field {
	options := []option{{"", "guess"}}
	for _, name := range decoder.All[1:] {
		options = append(options, option{Value: string(name)})
	}
	return []field{
		{Name: "columns", Label: "Columns", Value: strings.Join(l.Columns, ", "), Placeholder: "customer.id, key.region, header.trace-id"},
		{Name: "key_decoder", Label: "Keys as", Kind: "select", Value: string(l.Key), Options: options},
		{Name: "value_decoder", Label: "Values as", Kind: "select", Value: string(l.Value), Options: options},
	}
}

// cut returns how many bytes of each record a list needs.
func (l look) cut() int {
	if len(l.Columns) > 0 {
		return pageBytes
	}
	return rowBytes
}

// flags returns the command-line flags that print keys and values as the given rows show them.
func (l look) flags(rows ...recordRow) (flags []string) {
	for _, row := range rows {
		if row.Key.Guessed {
			l.Key = decoder.Auto
		}
		if row.Value.Guessed {
			l.Value = decoder.Auto
		}
	}
	if l.Key != "" {
		flags = append(flags, "--key-decoder", string(l.Key))
	}
	if l.Value != "" {
		flags = append(flags, "--value-decoder", string(l.Value))
	}
	return flags
}

// cell is a field or a header in a column. Text is empty if the record lacks it.
type cell struct {
	Text    string
	Partial bool // Text is truncated, or the unread rest of the record may have more values
}

// cells returns the columns of a record, which together take at most room bytes of the page.
func (l look) cells(r *api.Record, room int) []cell {
	if len(l.Columns) == 0 {
		return nil
	}
	found := make([]fieldValues, len(l.Columns))
	var ofKey, ofValue []*fieldValues
	for i, column := range l.Columns {
		f := &found[i]
		switch part, name, _ := strings.Cut(column, "."); {
		case name != "" && strings.EqualFold(part, "header"):
			f.texts, f.partial = headerTexts(r, name), r.HeadersCut
		case name != "" && strings.EqualFold(part, "key"):
			f.name, ofKey = name, append(ofKey, f)
		case name != "" && strings.EqualFold(part, "value"):
			f.name, ofValue = name, append(ofValue, f)
		default:
			f.name, ofValue = column, append(ofValue, f)
		}
	}
	key, value := partsOf(r, look{})
	key.findFields(ofKey)
	value.findFields(ofValue)
	cells := make([]cell, len(found))
	for i, f := range found {
		text, cut := fit(strings.Join(f.texts, ", "), room/len(cells))
		cells[i] = cell{text, cut || f.partial}
	}
	return cells
}

func headerTexts(r *api.Record, wanted string) (texts []string) {
	for _, h := range r.Headers {
		if name, value := headerOf(h); name.Text == wanted {
			text := cmp.Or(value.revealed().brief(rowBytes+1).Text, value.Type)
			if value.Guessed {
				text += " (" + value.Label() + "?)"
			}
			texts = append(texts, text)
		}
	}
	return texts
}

// fieldValues collects the values of a field, which has several within arrays.
type fieldValues struct {
	name    string
	texts   []string
	partial bool // the JSON is truncated, and its rest may have more values
	within  int  // 1 + the depth of the object or array that is being read as a value; 0 for none
}

// findFields collects the values of several fields in one pass over the JSON of a key or value.
func (s shown) findFields(fields []*fieldValues) {
	if s.Type == api.TypeText && len(fields) > 0 { // it may be JSON with NaN or a byte-order mark
		standard := decoder.StandardJSON([]byte(s.Text))
		s.Text, s.Type = string(standard), api.TypeOf(standard)
	}
	if !s.isJSON() {
		return
	}
	text, arrays := s.Text[:min(len(s.Text), pageBytes)], 0 // records from a search can be longer than pageBytes
	for l := range jsonLines(text) {
		if l.Opens && l.Text == "[" {
			arrays++
		} else if l.Closes && l.Text == "]" {
			arrays--
		}
		// Outside of arrays, the first value completes a field.
		if fields = slices.DeleteFunc(fields, func(f *fieldValues) bool { return f.take(&l, s.data) && arrays == 0 }); len(fields) == 0 {
			return
		}
	}
	for _, f := range fields {
		f.partial = s.Partial || len(text) < len(s.Text)
	}
}

// take adds a line of JSON to the field's values if it belongs to the field, and reports whether
// the line completes a value. data has the bytes of the key or value.
func (f *fieldValues) take(l *jsonLine, data []byte) bool {
	switch {
	case f.within == l.Depth+1:
		f.texts, f.within = append(f.texts, readableJSON(export.WithDecimals(l.whole, data))), 0
	case f.within > 0 || l.Name == "" || !spells(l.path, f.name):
		return false
	case l.Opens:
		f.within = l.Depth + 1
		return false
	default:
		f.texts = append(f.texts, cmp.Or(strings.ToValidUTF8(unquoteJSON(l.Text), ""), `""`))
	}
	return !l.Cut
}

// spells reports whether the names of a path, joined with dots, equal text.
func spells(path []string, text string) bool {
	for i, name := range path {
		var ok bool
		if i > 0 {
			if text, ok = strings.CutPrefix(text, "."); !ok {
				return false
			}
		}
		if text, ok = strings.CutPrefix(text, name); !ok {
			return false
		}
	}
	return text == ""
}
