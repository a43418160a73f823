package produce

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/record/dates"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cli/produce/rows"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/records/export"
)

// objectField is the field of each object that a flag names.
type objectField struct {
	flag, name string
	path       export.Path // nil if the flag is not set
	encoded    bool        // a schema encodes the field's JSON
	buffer     []byte
}

func (f *objectField) parse() (err error) {
	if f.name == "" {
		return nil
	}
	if f.path, err = export.ParsePath(f.name); err != nil {
		return exit.Usagef("%s: %w", f.flag, err)
	}
	f.buffer = []byte{} // an empty string is not null
	return nil
}

// in returns the field's bytes, which are valid until the next call; nil for null.
func (f *objectField) in(object string) ([]byte, error) {
	value := f.path.Find(object)
	if value == "" && len(f.path) > 1 && f.path[0] == "value" { // as in queries
		value = f.path[1:].Find(object)
	}
	switch {
	case value == "":
		return nil, fmt.Errorf("%s: the object has no field %q", f.flag, f.name)
	case value == "null":
		return nil, nil
	case !f.encoded:
		value = export.Text(value)
	}
	f.buffer = append(f.buffer[:0], value...)
	return f.buffer, nil
}

// objectRecords makes records of JSON objects.
type objectRecords struct {
	key, value, timestamp objectField
	notation              *dates.Notation
}

func (o *objectRecords) fill(r *kgo.Record, object string) (err error) {
	*r = kgo.Record{Partition: -1}
	if o.key.path != nil {
		if r.Key, err = o.key.in(object); err != nil {
			return err
		}
	}
	if r.Value, err = o.value.in(object); err != nil || o.timestamp.path == nil {
		return err
	}
	text, err := o.timestamp.in(object)
	if err != nil {
		return err
	}
	if r.Timestamp, err = o.notation.Timestamp(string(text)); err != nil {
		return fmt.Errorf("%s: %w", o.timestamp.name, err)
	}
	return nil
}

// readObjects sends each JSON object as the value of a record. It reuses the record and its bytes.
func (p *produceFlags) readObjects(cmd *cobra.Command, text io.Reader, name string, send sender) error {
	records := objectRecords{
		key:       objectField{flag: "--key-field", name: p.keyField, encoded: p.schemas[serde.Key].name != ""},
		value:     objectField{flag: "--value-field", name: p.valueField, encoded: p.schemas[serde.Value].name != ""},
		timestamp: objectField{flag: "--timestamp-field", name: p.timestampField},
		notation:  &p.notation.Dates,
	}
	if err := cmp.Or(records.key.parse(), records.value.parse(), records.timestamp.parse()); err != nil {
		return err
	}
	objects := rows.NewObjects(text, p.maxRecord)
	var r kgo.Record
	wrapped := "" // the field with an array of objects, while there is only one object
	for first := true; ; first = false {
		object, err := objects.Next()
		if errors.Is(err, io.EOF) {
			noteWrapped(cmd, name, wrapped)
			return nil
		}
		wrapped = ""
		if err == nil && first {
			wrapped = arrayField(object)
		}
		if err == nil {
			err = records.fill(&r, object)
		}
		at := place{name, objects.Line}
		if err != nil {
			noteWrapped(cmd, name, wrapped)
			return p.explain(err, at)
		}
		if first && p.valueField == "" && strings.HasPrefix(object, `{"topic":`) && strings.Contains(object, `,"offset":`) {
			output.Note(cmd, "%s looks like an export of whole records, but each object becomes a value; --format json restores the records", name)
		}
		unencoded := r
		err = send(&r, at)
		if mismatch, ok := errors.AsType[*mismatchError](err); ok && mismatch.part == serde.Value && p.valueField == "" {
			// The object does not fit as it is, but it may be a row of an export of columns.
			r = unencoded
			r.Value = rows.Nest(object, p.schemas[serde.Value].fields(), p.keyField, p.timestampField)
			err = send(&r, at)
		}
		if err != nil {
			noteWrapped(cmd, name, wrapped)
			return err
		}
	}
}

// arrayField returns the name of an object's first field that is an array of objects; "" if it has
// none. HTTP APIs often wrap their rows like that: {"data":[{"id":1},{"id":2}]}.
func arrayField(object string) string {
	names, values := export.Members(object)
	for i, value := range values {
		if strings.HasPrefix(value, "[{") {
			return names[i]
		}
	}
	return ""
}

func noteWrapped(cmd *cobra.Command, file, field string) {
	if field != "" {
		output.Note(cmd, "%s: the whole object is read as one record; for a record per element of %.60q, import only that array", file, field)
	}
}
