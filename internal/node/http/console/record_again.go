package console

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/jsonscan"
	"chronik/internal/base/record/decoder"
	"chronik/internal/coord/schemas/diff"
	"chronik/internal/node/http/api"
)

// A record is produced again through the form of produce.go, filled with the original. A form
// cannot carry every byte: browsers change line ends, and JSON that is encoded again may give other
// bytes. So the original is read again when the form is sent, and each key or value that the
// visitor has not edited is taken from the original. An edited text gets its line ends back, and
// edited JSON is sent with the original bytes, to which /v1 applies only the changes.

// editRoom is the most bytes that the key, the value or the headers may each take in the form.
const editRoom = 48 << 10

// asOriginal is the format of a key or value that is too large to edit.
const asOriginal = "original"

func produceAgain(r *request) (*form, error) {
	at, err := parsePlace(r, "at")
	if err != nil {
		return nil, err
	}
	l, err := lookOf(r)
	if err != nil {
		return nil, err
	}
	var original api.Record
	if err := r.get(href(at.path(r), "cut", pageBytes), &original); err != nil {
		return nil, err
	}
	filled := againValues(&original, l)
	f := &form{
		Title: "Produce again", Verb: "Produce", Direct: true, Crumbs: topicCrumbs(at.topic),
		Back:   l.on(recordURL(at.topic, original.Partition, original.Offset, filterOf(r).Uncommitted)),
		Fields: []field{{Name: "to", Label: "Topic", Value: at.topic, Required: true}},
		Intro: fmt.Sprintf("A new record like the one at offset %d of partition %d. What you leave unchanged keeps its bytes.",
			original.Offset, original.Partition),
		Change: func() (change, error) { return planAgain(r, at, filled) },
	}
	for _, each := range produceFields(at.topic, nil) {
		each.Value = filled[each.Name]
		switch _, editable := filled[each.Name]; {
		case each.Name == "key" && strings.ContainsAny(each.Value, "\r\n"):
			each.Kind = "textarea"
		case each.Name == "partition":
			each.Help = "Leave it empty for that of the original. " +
				"With another key, topic or partitioner, the key decides."
		case each.Name == "schema":
			each.Help = "Only for a value that is encoded: SUBJECT, SUBJECT@VERSION or an ID. " +
				`Another Protobuf schema drops unknown fields, and needs "@type" in the value for any message but its first.`
		case each.Name == "headers" && !editable:
			each.Help = "Those of the original are too large to edit, and are kept. These are added, one on each line."
		case each.Value == api.TypeEmpty && each.Kind == "select":
			each.Options = append(each.Options, option{api.TypeEmpty, "Text, also if it is empty"})
		case each.Value == asOriginal && each.Kind == "select":
			each.Options = slices.Concat([]option{{asOriginal, "That of the original, which is too large to edit"}}, each.Options)
		}
		f.Fields = append(f.Fields, each)
	}
	return f, nil
}

// againValues returns the values of the form's fields for a record. "headers" is absent if they are
// too large to edit.
func againValues(r *api.Record, l look) map[string]string {
	key, value := partsOf(r, l)
	values := map[string]string{}
	values["key"], values["key_format"] = key.editable()
	values["value"], values["value_format"] = value.editable()
	// An empty text field means a null key, but an empty value. The opposite cases need an explicit
	// format.
	if key.Type == api.TypeEmpty {
		values["key_format"] = api.TypeEmpty
	}
	if value.Type == api.TypeNull {
		values["value_format"] = api.TypeNull
	}
	if values["value_format"] == "schema" {
		values["schema"] = value.SchemaID
	}
	if lines := headerLines(r.Headers); !r.HeadersCut && escapedSize(lines) <= editRoom {
		values["headers"] = lines
	}
	return values
}

// editable returns the text and the format of a key or value in the form.
func (s shown) editable() (text, format string) {
	switch text, format = s.Text, "text"; {
	case s.Partial:
		return "", asOriginal
	case s.Decoder != "":
		format = string(s.Decoder)
	case s.Type == api.TypeSchema:
		format = "schema"
		var indented bytes.Buffer
		if !jsonscan.Deeper(text, indentMax) && json.Indent(&indented, []byte(text), "", "  ") == nil &&
			indented.Len() <= editRoom/2 {
			text = indented.String()
		}
	case s.isDump(), !decoder.IsText(s.data):
		text, format = fmt.Sprintf("% x", s.data), "hex"
	default:
		text = string(s.data)
	}
	if escapedSize(text) > editRoom {
		return "", asOriginal
	}
	return text, format
}

// headerLines is the inverse of formHeaders.
func headerLines(headers []api.FoundHeader) string {
	var lines strings.Builder
	for _, h := range headers {
		name, value := string(api.Bytes(h.Name, h.NameBase64)), api.Bytes(h.Value, h.ValueBase64)
		line := name + "=" + string(value)
		if name == "" || value == nil || strings.ContainsAny(name, "={") || strings.ContainsAny(line, "\r\n") || !decoder.IsText([]byte(line)) {
			line = string(plainJSON(h))
		}
		lines.WriteString(line + "\n")
	}
	return lines.String()
}

// withLF replaces all line ends by \n, as happens to a text that is sent through a form.
func withLF(text string) string { return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text) }

// planAgain plans producing the record again. For each field that still has its initial value in
// filled, it uses the original record's bytes.
func planAgain(r *request, at place, filled map[string]string) (change, error) {
	var original api.Record
	if err := r.get(at.path(r), &original); err != nil {
		return change{}, err
	}
	sent := *r
	sent.Request = r.Clone(r.Context())
	values := sent.Form
	unchanged := func(names ...string) bool {
		return !slices.ContainsFunc(names, func(name string) bool { return withLF(r.param(name)) != withLF(filled[name]) })
	}
	keep := func(part string, data []byte) {
		text, format := string(data), "text"
		if len(data) == 0 {
			format = api.TypeOf(data)
		} else if !decoder.IsText(data) || bytes.ContainsRune(data, '\r') {
			text, format = base64.StdEncoding.EncodeToString(data), "base64"
		}
		values[part], values[part+"_format"] = []string{text}, []string{format}
	}
	to := strings.TrimSpace(r.param("to"))
	originals := map[string][]byte{
		"key": api.Bytes(original.Key, original.KeyBase64), "value": api.Bytes(original.Value, original.ValueBase64),
	}
	if unchanged("key", "key_format") && to == at.topic && partitionerOf(r) == autoPartitioner {
		values.Set("partition", cmp.Or(strings.TrimSpace(r.param("partition")), fmt.Sprint(original.Partition)))
	}
	values.Set("key_schema", original.KeyInfo.SchemaID)
	for part, data := range originals {
		format := part + "_format"
		switch {
		case unchanged(part, format) && (part == "key" || unchanged("schema")):
			keep(part, data)
		case filled[format] == "text" && unchanged(format) && r.param(part) != "" && bytes.ContainsRune(data, '\r'):
			keep(part, []byte(diff.KeepLineEnds(string(data), r.param(part))))
		}
	}
	if values.Get("value_format") != "schema" && unchanged("schema") {
		values.Del("schema")
	}
	if _, editable := filled["headers"]; !editable {
		values.Set("headers", headerLines(original.Headers)+r.param("headers"))
	}
	for _, part := range []string{"key", "value"} {
		if values.Get(part+"_format") == asOriginal {
			return change{}, badField(part, "empty the field to keep the original, or choose another format")
		}
	}
	return planProduce(&sent, to, originals)
}
