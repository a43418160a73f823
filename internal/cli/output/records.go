package output

import (
	"encoding/json"
	"io"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/lists"
	"chronik/internal/base/record/decoder"
	"chronik/internal/cli/exit"
	"chronik/internal/node/http/api"
)

// RecordPrinter returns a function that prints records in the given format.
func RecordPrinter(format string) (func(io.Writer, Decoded) error, error) {
	switch format {
	case "json":
		return func(w io.Writer, r Decoded) error {
			e := json.NewEncoder(w)
			e.SetEscapeHTML(false) // so that people and grep find <, > and &
			j := RecordOf(r.Record)
			j.KeyJSON, j.ValueJSON = r.KeyJSON, r.ValueJSON
			j.NewestFirst = r.NewestFirst
			return e.Encode(j)
		}, nil
	case "value":
		format = `%j\n`
	case "key-value":
		format = `%J\t%j\n`
	}
	if !strings.ContainsAny(format, `%\`) {
		return nil, exit.Usagef("--format %q: want value, key-value, json, csv, or a pattern with %%s for the value", format)
	}
	return pattern(format)
}

// Decodes reports whether a format prints keys as JSON, and whether it prints values as JSON.
func Decodes(format string) (keys, values bool) {
	both, fields := format == "json" || format == "key-value", strings.ReplaceAll(format, "%%", "")
	return both || strings.Contains(fields, "%J"), both || format == "value" || strings.Contains(fields, "%j")
}

// pattern compiles a format like that of kcat.
func pattern(format string) (func(io.Writer, Decoded) error, error) {
	var parts []func([]byte, Decoded) []byte
	literal := func(s string) {
		parts = append(parts, func(b []byte, _ Decoded) []byte { return append(b, s...) })
	}
	fields := map[byte]func([]byte, Decoded) []byte{
		't': func(b []byte, r Decoded) []byte { return append(b, r.Topic...) },
		'p': func(b []byte, r Decoded) []byte { return strconv.AppendInt(b, int64(r.Partition), 10) },
		'o': func(b []byte, r Decoded) []byte { return strconv.AppendInt(b, r.Offset, 10) },
		'T': func(b []byte, r Decoded) []byte { return strconv.AppendInt(b, r.Timestamp.UnixMilli(), 10) },
		'k': func(b []byte, r Decoded) []byte { return append(b, r.Key...) },
		's': func(b []byte, r Decoded) []byte { return append(b, r.Value...) },
		'J': func(b []byte, r Decoded) []byte {
			key, _ := r.Readable()
			return append(b, key...)
		},
		'j': func(b []byte, r Decoded) []byte {
			_, value := r.Readable()
			return append(b, value...)
		},
		'S': func(b []byte, r Decoded) []byte { return strconv.AppendInt(b, int64(len(r.Value)), 10) },
		'h': func(b []byte, r Decoded) []byte {
			for i, h := range r.Headers {
				if i > 0 {
					b = append(b, ',')
				}
				b = append(append(append(b, h.Key...), '='), h.Value...)
			}
			return b
		},
		'%': func(b []byte, _ Decoded) []byte { return append(b, '%') },
	}
	escapes := map[byte]string{'n': "\n", 't': "\t", 'r': "\r", '0': "\x00", '\\': "\\"}
	for i := 0; i < len(format); i++ {
		switch c := format[i]; {
		case c == '%' && i+1 < len(format) && fields[format[i+1]] != nil:
			i++
			parts = append(parts, fields[format[i]])
		case c == '%':
			return nil, exit.Usagef("--format %q: unknown field %q; want one of %%t %%p %%o %%T %%k %%s %%S %%h %%J %%j %%%%", format, format[i:min(i+2, len(format))])
		case c == '\\' && i+1 < len(format) && escapes[format[i+1]] != "":
			i++
			literal(escapes[format[i]])
		default:
			literal(string(c))
		}
	}
	var buf []byte
	return func(w io.Writer, r Decoded) error {
		buf = buf[:0]
		for _, part := range parts {
			buf = part(buf, r)
		}
		_, err := w.Write(buf)
		return err
	}, nil
}

// Record is a record in the output of `consume --format json`, one per line. Produce reads it
// back unchanged (package produce). Bytes that are not valid UTF-8 are in the *_base64 fields.
type Record struct {
	Topic       string            `json:"topic,omitempty"`
	Partition   int32             `json:"partition"`
	Offset      int64             `json:"offset"`
	Timestamp   int64             `json:"timestamp"` // ms since 1970; -1 for none
	Key         *string           `json:"key"`
	KeyBase64   string            `json:"key_base64,omitempty"`
	Value       *string           `json:"value"`
	ValueBase64 string            `json:"value_base64,omitempty"`
	KeyJSON     json.RawMessage   `json:"key_json,omitempty"`
	ValueJSON   json.RawMessage   `json:"value_json,omitempty"`
	Headers     []api.FoundHeader `json:"headers,omitempty"`
	NewestFirst bool              `json:"newest_first,omitempty"` // tells produce to reverse the lines
}

// Decoded is a record with its key and value as JSON. Each is nil unless it has a schema.
type Decoded struct {
	*kgo.Record
	KeyJSON, ValueJSON []byte
	NewestFirst        bool // the record is printed before older ones

	keyText, valueText       []byte          // set by [Decoders]; plain text, without the quotes of the JSON form
	keyReading, valueReading decoder.Reading // set by [Decoders]
}

// Readable returns the key and the value, as JSON if they have a schema, or as a decoder reads
// them.
func (d Decoded) Readable() (key, value []byte) {
	if key, value = d.Key, d.Value; d.KeyJSON != nil {
		key = d.KeyJSON
	}
	if d.ValueJSON != nil {
		value = d.ValueJSON
	}
	if d.keyText != nil {
		key = d.keyText
	}
	if d.valueText != nil {
		value = d.valueText
	}
	return key, value
}

// RecordOf returns the JSON form of a record.
func RecordOf(r *kgo.Record) Record {
	j := Record{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp.UnixMilli()}
	j.Key, j.KeyBase64 = api.Text(r.Key)
	j.Value, j.ValueBase64 = api.Text(r.Value)
	j.Headers = lists.Map(r.Headers, func(h kgo.RecordHeader) api.FoundHeader { return api.HeaderOf([]byte(h.Key), h.Value) })
	return j
}
