package produce

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/human"
	"chronik/internal/base/record/recordjson"
	"chronik/internal/cli/output"
	"chronik/internal/cli/produce/rows"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/http/api"
	"chronik/internal/node/records/export"
)

// readTable sends each row of CSV or TSV as a record. It reuses the record and its bytes.
func (p *produceFlags) readTable(cmd *cobra.Command, text io.Reader, name string, send sender) error {
	t := &tableRecords{produceFlags: p, cmd: cmd, name: name, table: rows.NewTable(text, p.maxRecord)}
	err := t.open()
	for err == nil {
		var r *kgo.Record
		if r, err = t.next(); err != nil {
			break
		}
		if err := send(r, t.place()); err != nil {
			return err
		}
	}
	if errors.Is(err, io.EOF) {
		t.noteLostRows()
		return nil
	}
	return p.explain(err, t.place())
}

// tableRecords makes records of the rows of a table.
type tableRecords struct {
	*produceFlags
	cmd    *cobra.Command
	name   string
	table  *rows.Table
	layout *rows.Layout // nil for an export of whole records

	keyColumn, valueColumn, timestampColumn int // -1 for none

	record                 kgo.Record
	keyBuffer, valueBuffer []byte
	unescaped              bool // an apostrophe has been removed
}

func (t *tableRecords) place() place { return place{t.name, t.table.Line} }

// readHeader reads the header, unless --columns replaces it.
func (t *tableRecords) readHeader() error {
	if t.columns != nil {
		err := t.table.SetHeader(t.delimiter, t.columns)
		if t.table.Confirmed {
			output.Note(t.cmd, "%v looks like a header, but --columns makes it a record", t.place())
		}
		return err
	}
	if err := t.table.ReadHeader(t.delimiter, t.headerLine); err != nil {
		return err
	}
	if names := t.table.Header; t.delimiter != "" && t.headerLine == 0 && len(names) == 1 && strings.ContainsAny(names[0], ",;\t") {
		return fmt.Errorf("the header %.40q has no %q: use --format csv without --delimiter, or confirm the single column with --header-line %d",
			names[0], t.delimiter, t.table.Line)
	}
	if t.table.Title != "" {
		output.Note(t.cmd, "%v is the header; skipped the title %.40q above it (--header-line)", t.place(), t.table.Title)
	}
	if t.table.MayBeTitle {
		output.Note(t.cmd, "%v is used as the header; if it is a title, set --header-line", t.place())
	}
	switch {
	case t.headerLine > 0 || t.table.Confirmed || t.expectsHeader():
	case t.table.Data != "":
		return fmt.Errorf("%.40q looks like data, not like the name of a column: name the columns with --columns NAME,..., "+
			"or confirm this header with --header-line %d", t.table.Data, t.table.Line)
	case !t.table.MayBeTitle:
		output.Note(t.cmd, "%v is used as the header (%s); if the file has none, name the columns with --columns; "+
			"if it is a title, set --header-line", t.place(), output.Printable(human.List(t.table.Header, 5)))
	}
	return nil
}

// expectsHeader reports whether the header is that of an export, or has a name that a flag or the
// schema has too.
func (t *tableRecords) expectsHeader() bool {
	fieldAt := t.schemas[serde.Value].fields()
	return slices.Equal(t.table.Header, export.WholeHeader) || slices.ContainsFunc(t.table.Header, func(name string) bool {
		isName := func(field string) bool { return strings.EqualFold(field, name) }
		return name != "" && (slices.ContainsFunc([]string{t.keyField, t.valueField, t.timestampField}, isName) ||
			fieldAt != nil && fieldAt([]string{name}) != schema.Field{})
	})
}

func (t *tableRecords) noteLostRows() {
	if line := t.table.MergedAt; line > 0 {
		output.Note(t.cmd, "%v: one record has several lines that look like rows; if they are, remove the stray quote or make the line ends equal",
			place{t.name, line})
	}
	if line := t.table.EmptyAt; line > 0 {
		output.Note(t.cmd, "%v: skipped this empty row, and any others", place{t.name, line})
	}
}

// open reads the header, and finds the columns of the flags.
func (t *tableRecords) open() (err error) {
	if err := t.readHeader(); err != nil {
		return err
	}
	if slices.Equal(t.table.Header, export.WholeHeader) && t.keyField+t.valueField+t.timestampField == "" {
		return nil
	}
	if t.schemas[serde.Key].name != "" && t.key+t.keyField == "" {
		return errors.New("--key-schema needs keys: set --key-field")
	}
	if t.keyColumn, err = t.column("--key-field", t.keyField); err != nil {
		return err
	}
	if t.valueColumn, err = t.column("--value-field", t.valueField); err != nil {
		return err
	}
	if t.timestampColumn, err = t.column("--timestamp-field", t.timestampField); err != nil {
		return err
	}
	notation := t.notation
	notation.Semicolons = t.table.Delimiter() == ';'
	t.layout = rows.NewLayout(t.table.Header, notation, t.schemas[serde.Value].fields(), t.keyColumn, t.timestampColumn)
	return nil
}

// fields returns the function that describes the schema's fields; nil without a schema.
func (e *encoder) fields() func(path []string) schema.Field {
	typed, ok := e.schema.(schema.Typed)
	if !ok {
		return nil
	}
	return func(path []string) schema.Field { return typed.Field(path, e.message) }
}

func (t *tableRecords) column(flag, name string) (int, error) {
	if name == "" {
		return -1, nil
	}
	for _, spelling := range []string{name, strings.Trim(strings.TrimPrefix(name, "value."), `"`)} { // also as in queries
		if i := slices.Index(t.table.Header, spelling); i >= 0 {
			return i, nil
		}
	}
	if i := slices.IndexFunc(t.table.Header, func(column string) bool { return strings.EqualFold(column, name) }); i >= 0 {
		return i, nil
	}
	return 0, fmt.Errorf("%s: there is no column %q, only %s; if that is not the header, set --header-line, --columns or --delimiter",
		flag, name, output.Printable(human.List(t.table.Header, 20)))
}

func (t *tableRecords) next() (*kgo.Record, error) {
	cells, err := t.table.Next()
	if err != nil {
		return nil, err
	}
	if t.layout == nil {
		return t.restore(cells)
	}
	if !t.keepApostrophes {
		t.unescape(cells)
	}
	r := &t.record
	*r = kgo.Record{Partition: -1}
	if t.keyColumn >= 0 {
		r.Key = bytesOf(cells[t.keyColumn], &t.keyBuffer)
		if err := t.checkInteger(serde.Key, cells[t.keyColumn].Text); err != nil {
			return nil, err
		}
	}
	if t.timestampColumn >= 0 {
		if r.Timestamp, err = t.timestamp(cells[t.timestampColumn].Text); err != nil {
			return nil, fmt.Errorf("%s: %w", t.timestampField, err)
		}
	}
	if t.valueColumn >= 0 {
		r.Value = bytesOf(cells[t.valueColumn], &t.valueBuffer)
		return r, t.checkInteger(serde.Value, cells[t.valueColumn].Text)
	}
	t.valueBuffer, err = t.layout.Append(t.valueBuffer[:0], cells)
	r.Value = t.valueBuffer
	return r, err
}

func (t *tableRecords) timestamp(cell string) (time.Time, error) {
	if err := rows.CheckInteger(cell); err != nil {
		return time.Time{}, err
	}
	return t.notation.Dates.Timestamp(cell)
}

// checkInteger is [rows.CheckInteger] for a cell that is a whole key or value with a schema.
func (t *tableRecords) checkInteger(part serde.Part, cell string) error {
	err := rows.CheckInteger(cell)
	if err == nil {
		return nil
	}
	if fieldAt := t.schemas[part].fields(); fieldAt == nil || !fieldAt(nil).Integer() {
		return nil
	}
	return fmt.Errorf("%v: %w", part, err)
}

func bytesOf(cell rows.Cell, buffer *[]byte) []byte {
	if cell.IsNull() {
		return nil
	}
	*buffer = append(slices.Grow((*buffer)[:0], 1), cell.Text...) // never nil
	return *buffer
}

func (t *tableRecords) unescape(cells []rows.Cell) {
	for i, cell := range cells {
		cells[i].Text = export.Unescape(cell.Text)
		if len(cells[i].Text) < len(cell.Text) && !t.unescaped {
			t.unescaped = true
			output.Note(t.cmd, "%v: removing the ' that protects cells such as %.40q in spreadsheets (--keep-apostrophes)", t.place(), cell.Text)
		}
	}
}

// restore returns the record of a row in an export of whole records.
func (t *tableRecords) restore(cells []rows.Cell) (*kgo.Record, error) {
	cell := func(name string) string { return cells[slices.Index(export.WholeHeader, name)].Text }
	r, err := withHeaders(cell("headers"))
	if err != nil {
		return nil, err
	}
	t.origin = origin{topic: cell("topic"), offset: cell("offset")}
	if text := cell("partition"); text != "" {
		partition, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return nil, fmt.Errorf("partition: want a number, not %.40q", text)
		}
		r.Partition = int32(partition)
	}
	r.Timestamp = time.UnixMilli(export.NoTimestamp)
	if text := cell("timestamp"); text != "" {
		if r.Timestamp, err = t.timestamp(text); err != nil {
			return nil, fmt.Errorf("timestamp: %w", err)
		}
	}
	if r.Key, err = t.restorePart(serde.Key, cell("key"), cell("key_type")); err != nil {
		return nil, err
	}
	r.Value, err = t.restorePart(serde.Value, cell("value"), cell("value_type"))
	return r, err
}

func (t *tableRecords) restorePart(part serde.Part, cell, typeName string) ([]byte, error) {
	if typeName == api.TypeSchema && t.schemas[part].name == "" {
		return nil, fmt.Errorf("the %v was decoded with a schema: set %s to encode it again", part, schemaFlags[part])
	}
	data, err := export.Restore(cell, typeName)
	if err != nil {
		return nil, fmt.Errorf("%v: %w", part, cmp.Or(rows.CheckInteger(cell), err))
	}
	return data, t.checkInteger(part, cell)
}

// withHeaders returns a record with the headers in a cell.
func withHeaders(cell string) (*kgo.Record, error) {
	if cell == "" {
		return &kgo.Record{Partition: -1}, nil
	}
	var input recordjson.Input
	text, err := export.Restore(cell, api.TypeJSON)
	if err == nil {
		err = json.Unmarshal(text, &input.Headers)
	}
	if err != nil {
		return nil, fmt.Errorf("headers: %w", err)
	}
	return clientRecord(&input)
}
