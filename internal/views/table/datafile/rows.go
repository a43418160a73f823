package datafile

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/views/table/schema"
)

// Row is what a table has of a record. Unless the row has the whole value, Value is a JSON object
// with the fields under their names in the record. Times are numbers there, and bytes are text.
type Row struct {
	Partition int32
	record.Record
}

// Rows calls each for the rows of a data file of a table with these columns. A row is valid during
// the call.
func (r *Reader) Rows(content []byte, columns *schema.Schema, each func(*Row) error) error {
	o, err := r.Open(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		return err
	}
	a := &assembler{layout: newLayout(columns), there: o.leaves, values: make([][]parquet.Value, len(o.leaves))}
	for _, group := range o.file.RowGroups() {
		if err := a.group(group, each); err != nil {
			return err
		}
	}
	return nil
}

// assembler puts a row together from the values of its leaf columns.
type assembler struct {
	*layout
	there  map[int]int       // the file's leaf columns, by field ID
	values [][]parquet.Value // what is left of the row, by the file's leaf column
	row    Row
	json   []byte
}

func (a *assembler) group(group parquet.RowGroup, each func(*Row) error) error {
	rows := group.Rows()
	defer rows.Close()
	batch := make([]parquet.Row, 64)
	for {
		n, err := rows.ReadRows(batch)
		for _, row := range batch[:n] {
			for leaf, values := range row.Range {
				a.values[leaf] = values
			}
			a.assemble()
			if err := each(&a.row); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (a *assembler) assemble() {
	own := func(id int) []parquet.Value { return a.values[a.there[id]] }
	r := &a.row
	r.Partition, r.Offset = own(schema.PartitionID)[0].Int32(), kafka.Offset(own(schema.OffsetID)[0].Int64())
	r.Timestamp = own(schema.TimestampID)[0].Int64()/1000 + own(schema.MillisID)[0].Int64() // one is null, and so 0
	r.Sequence = record.NoSequence
	r.Key, r.Value = bytesOf(own(schema.KeyID)[0]), bytesOf(own(schema.ValueID)[0])
	r.Headers = r.Headers[:0]
	for i, key := range own(schema.HeaderKeyID) {
		if !key.IsNull() {
			value := bytesOf(own(schema.HeaderValueID)[i])
			r.Headers = append(r.Headers, record.Header{Key: string(key.ByteArray()), Value: value})
		}
	}
	if r.Value == nil {
		a.json = a.json[:0]
		if a.object(a.top[1:]) > 0 {
			r.Value = a.json
		}
	}
}

func bytesOf(v parquet.Value) []byte {
	switch {
	case v.IsNull():
		return nil
	case len(v.ByteArray()) == 0:
		return []byte{}
	}
	return v.ByteArray()
}

// object appends the fields that are not null, and returns their number. A field with several
// columns takes the first one that has a value.
func (a *assembler) object(columns []*column) (fields int) {
	a.json = append(a.json, '{')
	var names []string
	for _, c := range columns {
		name, before := cmp.Or(c.Source, c.Name), len(a.json)
		if len(names) > 0 {
			a.json = append(a.json, ',')
		}
		a.text([]byte(name))
		a.json = append(a.json, ':')
		if a.value(c) && !slices.Contains(names, name) {
			names = append(names, name)
		} else {
			a.json = a.json[:before]
		}
	}
	a.json = append(a.json, '}')
	return len(names)
}

// next returns the next value of some leaf below a column; false if the file has none.
func (a *assembler) next(c *column) (parquet.Value, bool) {
	for _, leaf := range c.leaves {
		if i, ok := a.there[a.byLeaf[leaf].ID]; ok && len(a.values[i]) > 0 {
			return a.values[i][0], true
		}
	}
	return parquet.Value{}, false
}

// skip drops the next value of each leaf below a column.
func (a *assembler) skip(c *column) {
	for _, leaf := range c.leaves {
		if i, ok := a.there[a.byLeaf[leaf].ID]; ok {
			a.values[i] = a.values[i][1:]
		}
	}
}

// value appends the next value of a column, and reports whether it is not null.
func (a *assembler) value(c *column) bool {
	v, ok := a.next(c)
	switch {
	case !ok || v.DefinitionLevel() < c.defined:
		a.skip(c)
		a.json = append(a.json, "null"...)
		return false
	case c.Kind == schema.Struct:
		a.object(c.children)
	case c.Kind == schema.List, c.Kind == schema.Map:
		a.items(c, v.DefinitionLevel() == c.defined)
	default:
		a.scalar(c, v)
		a.skip(c)
	}
	return true
}

// items appends a list or a map.
func (a *assembler) items(c *column, empty bool) {
	brackets := "[]"
	if c.Kind == schema.Map {
		brackets = "{}"
	}
	a.json = append(a.json, brackets[0])
	if empty {
		a.skip(c)
	}
	for more := !empty; more; {
		if c.Kind == schema.Map {
			a.mapKey(c.children[0])
		}
		a.value(c.children[len(c.children)-1])
		v, ok := a.next(c)
		if more = ok && v.RepetitionLevel() == c.repeated; more {
			a.json = append(a.json, ',')
		}
	}
	a.json = append(a.json, brackets[1])
}

func (a *assembler) mapKey(c *column) {
	start := len(a.json)
	if a.value(c); a.json[start] != '"' {
		key := slices.Clone(a.json[start:])
		a.json = a.json[:start]
		a.text(key)
	}
	a.json = append(a.json, ':')
}

func (a *assembler) scalar(c *column, v parquet.Value) {
	switch c.Kind {
	case schema.Boolean:
		a.json = strconv.AppendBool(a.json, v.Boolean())
	case schema.Int, schema.Date:
		a.json = strconv.AppendInt(a.json, int64(v.Int32()), 10)
	case schema.Float, schema.Double:
		a.float(v)
	case schema.Decimal:
		n, _ := new(big.Rat).SetString(decimalText(v, c.Scale))
		a.json = append(a.json, n.FloatString(c.Scale)...)
	case schema.UUID:
		b := v.ByteArray()
		a.json = fmt.Appendf(a.json, `"%x-%x-%x-%x-%x"`, b[:4], b[4:6], b[6:8], b[8:10], b[10:])
	case schema.String, schema.Binary:
		// A column for the values that fit no other one has objects and lists as their JSON.
		b := v.ByteArray()
		if c.Name != c.Source && strings.Contains(c.Name, "_text") && bytes.IndexAny(b, "{[") == 0 && json.Valid(b) {
			a.json = append(a.json, b...)
		} else {
			a.text(b)
		}
	default:
		a.json = strconv.AppendInt(a.json, v.Int64(), 10)
	}
}

func (a *assembler) float(v parquet.Value) {
	f, bits := v.Double(), 64
	if v.Kind() == parquet.Float {
		f, bits = float64(v.Float()), 32
	}
	if math.IsNaN(f) || math.IsInf(f, 0) {
		a.json = append(a.json, "null"...)
		return
	}
	a.json = strconv.AppendFloat(a.json, f, 'f', -1, bits)
}

func (a *assembler) text(b []byte) {
	a.json, _ = jsontext.AppendQuote(a.json, b) // invalid UTF-8 is replaced
}
