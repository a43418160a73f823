package datafile

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"
	lib "github.com/twmb/avro"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
	"chronik/internal/views/table/typed/avro"
)

// writeTyped returns a file with the values, under a schema that has all columns that the source's
// decoders need, beginning with s.
func writeTyped(t testing.TB, s *schema.Schema, source typed.Source, values ...[]byte) (*File, *schema.Schema) {
	t.Helper()
	for range 10 {
		w := NewWriter(s, Format{Source: source})
		for i, v := range values {
			if err := w.Add(1, &record.Record{Offset: kafka.Offset(i), Timestamp: 1, Value: v}); err != nil && !errors.Is(err, ErrColumns) {
				t.Fatal(err)
			}
		}
		if next := s.Evolve(w.Misses()); next != s {
			s = next
			continue
		}
		f, err := w.Close()
		if err != nil {
			t.Fatal(err)
		}
		return f, s
	}
	t.Fatal("the schema does not settle")
	return nil, nil
}

// TestAvroRoundTrip writes random values of random schemas, of which each is a change of the one
// before, into one table, and makes values of its rows again.
func TestAvroRoundTrip(t *testing.T) {
	for seed := range testkit.Seeds(t, 300, 40) {
		rng := rand.New(rand.NewPCG(seed, 0))
		g := &avroTypes{rng: rng}
		s := schema.First()
		for version := range 3 {
			text, _ := json.Marshal(g.record(3))
			parsed, err := lib.Parse(string(text))
			if err != nil {
				t.Fatalf("seed %d: %v\n%s", seed, err, text)
			}
			root := parsed.Root()
			var values [][]byte
			for range 4 {
				b, err := parsed.Encode(g.value(root))
				if err != nil {
					t.Fatalf("seed %d: %v\n%s", seed, err, text)
				}
				values = append(values, b)
			}
			d, err := avro.New(string(text))
			if err != nil {
				t.Fatalf("seed %d: %v\n%s", seed, err, text)
			}
			var f *File
			f, s = writeTyped(t, s, typed.One{Decoder: d}, values...)
			if f.Unmatched > 0 {
				t.Errorf("seed %d: %d values do not match %s", seed, f.Unmatched, text)
			}
			for i, row := range readRows(t, s, f.Content) {
				if kept := row[schema.KafkaID].(map[int]any)[schema.ValueID]; kept != nil {
					if string(kept.(parquet.Value).ByteArray()) != string(values[i]) {
						t.Errorf("seed %d: kafka.value has %v, want %x", seed, kept, values[i])
					}
					g.whole++
					continue
				}
				restored, err := parsed.Encode(restoreRecord(root, s.Columns(), row))
				if err != nil {
					t.Fatalf("seed %d: %v\n%s\n%v", seed, err, text, restoreRecord(root, s.Columns(), row))
				}
				var got, want any
				for b, v := range map[*[]byte]*any{&restored: &got, &values[i]: &want} {
					if _, err := parsed.Decode(*b, v, lib.TaggedUnions()); err != nil {
						t.Fatal(err)
					}
				}
				if !reflect.DeepEqual(got, want) {
					t.Fatalf("seed %d, version %d: %s\ncolumns %s\n got %#v\nwant %#v", seed, version, text, describe(s), got, want)
				}
				g.complete++
			}
		}
		if g.complete == 0 {
			t.Errorf("seed %d: no row has all of its value in columns", seed)
		}
	}
}

func describe(s *schema.Schema) string {
	var b strings.Builder
	for _, c := range s.Columns() {
		fmt.Fprintf(&b, "%s %s, ", c.Name, c.TypeName())
	}
	return b.String()
}

// avroTypes makes random schemas and values.
type avroTypes struct {
	rng             *rand.Rand
	names           int
	whole, complete int
}

type object = map[string]any

func (g *avroTypes) record(depth int) object {
	g.names++
	record := fmt.Sprint("R", g.names)
	fields := []object{}
	for _, name := range []string{"a", "b", "c", "d", "Price"} {
		if g.rng.IntN(3) > 0 {
			fields = append(fields, object{"name": name, "type": g.typ(depth - 1)})
		}
	}
	if len(fields) > 0 && !slices.ContainsFunc(fields, func(f object) bool { return f["type"] != any("null") }) {
		fields = append(fields, object{"name": "e", "type": "int"}) // what has only nulls is like a record without fields
	}
	if g.names%2 == 0 {
		return object{"type": "record", "name": "x.y." + record, "namespace": "without.effect", "fields": fields}
	}
	return object{"type": "record", "name": record, "namespace": "x.y", "fields": fields}
}

func (g *avroTypes) typ(depth int) any {
	n := 26
	if depth <= 0 {
		n = 19
	}
	g.names++
	name := fmt.Sprint("N", g.names)
	switch g.rng.IntN(n) {
	case 0:
		return "boolean"
	case 1:
		return "int"
	case 2, 3:
		return "long"
	case 4:
		return "float"
	case 5:
		return "double"
	case 6, 7:
		return "string"
	case 8:
		return "bytes"
	case 9:
		return object{"type": "enum", "name": name, "symbols": []string{"A", "B"}}
	case 10:
		return object{"type": "fixed", "name": name, "size": 3}
	case 11:
		return object{"type": "int", "logicalType": "date"}
	case 12:
		return object{"type": "long", "logicalType": []string{"timestamp-millis", "timestamp-micros", "timestamp-nanos", "local-timestamp-micros", "time-micros"}[g.rng.IntN(5)]}
	case 13:
		return object{"type": "bytes", "logicalType": "decimal", "precision": []int{5, 12, 30}[g.rng.IntN(3)], "scale": g.rng.IntN(4)}
	case 14:
		return object{"type": "fixed", "name": name, "size": 9, "logicalType": "decimal", "precision": 20, "scale": 2}
	case 15:
		return object{"type": "string", "logicalType": "uuid"}
	case 16:
		return object{"type": "fixed", "name": name, "size": 12, "logicalType": "duration"}
	case 17:
		return object{"type": "int", "logicalType": "time-millis"}
	case 18:
		return "null"
	case 19, 20:
		return g.record(depth)
	case 21:
		return object{"type": "array", "items": g.typ(depth - 1)}
	case 22:
		return object{"type": "map", "values": g.typ(depth - 1)}
	case 23:
		return []any{"null", g.record(depth), g.record(depth), "string", "long"}
	case 24:
		return []any{object{"type": "array", "items": "int"}, object{"type": "map", "values": "null"}, object{"type": "enum", "name": name, "symbols": []string{"A", "B"}},
			object{"type": "long", "logicalType": "timestamp-nanos"}, object{"type": "bytes", "logicalType": "decimal", "precision": 7, "scale": 2}, "null", "double"}
	}
	for {
		if t := g.typ(depth - 1); t != "null" && reflect.TypeOf(t).Kind() != reflect.Slice {
			return []any{"null", t}
		}
	}
}

func (g *avroTypes) value(n *lib.SchemaNode) any {
	switch n.Type {
	case "null":
		return nil
	case "boolean":
		return g.rng.IntN(2) == 0
	case "int":
		if n.LogicalType == "time-millis" {
			return g.rng.Int32N(24 * 3600 * 1000)
		}
		return g.rng.Int32N(20000) - 10000
	case "long":
		if n.LogicalType == "time-micros" {
			return g.rng.Int64N(24 * 3600 * 1000_000)
		}
		return (g.rng.Int64() - g.rng.Int64()) >> g.rng.IntN(60)
	case "float":
		return []float32{0, 1.5, -3e38, float32(math.Inf(1)), 0.1}[g.rng.IntN(5)]
	case "double":
		return []float64{0, 1.5, -3e300, math.Inf(-1), 0.1}[g.rng.IntN(5)]
	case "string":
		if n.LogicalType == "uuid" {
			return fmt.Sprintf("%08x-0000-4000-8000-%012x", g.rng.Uint32(), g.rng.Uint32())
		}
		return []string{"", "é", "text", "\x00"}[g.rng.IntN(4)]
	case "bytes", "fixed":
		size := n.Size
		if n.Type == "bytes" {
			size = 1 + g.rng.IntN(3)
		}
		b := make([]byte, size)
		for i := range b {
			b[i] = byte(g.rng.IntN(256))
		}
		if n.LogicalType == "decimal" && n.Type == "fixed" {
			b[0] = byte(int8(b[1]) >> 7)
		}
		return b
	case "enum":
		return n.Symbols[g.rng.IntN(len(n.Symbols))]
	case "array":
		list := []any{}
		for range g.rng.IntN(4) {
			list = append(list, g.value(n.Items))
		}
		return list
	case "map":
		m := object{}
		for i := range g.rng.IntN(3) {
			m[fmt.Sprint("k", i)] = g.value(n.Values)
		}
		return m
	case "record":
		m := object{}
		for i := range n.Fields {
			m[n.Fields[i].Name] = g.value(&n.Fields[i].Type)
		}
		return m
	}
	b := &n.Branches[g.rng.IntN(len(n.Branches))]
	if b.Type == "null" {
		return nil
	}
	return object{tagOf(b): g.value(b)}
}

func tagOf(n *lib.SchemaNode) string {
	if strings.Contains(n.Name, ".") {
		return n.Name
	}
	if n.Name != "" {
		return n.Namespace + "." + n.Name
	}
	return n.Type
}

// restoreRecord returns the record that a row or struct has, as the documentation of tables
// describes it.
func restoreRecord(n *lib.SchemaNode, columns []*schema.Field, row map[int]any) any {
	m := object{}
	for i := range n.Fields {
		m[n.Fields[i].Name] = restoreField(n.Fields[i].Name, &n.Fields[i].Type, columns, row)
	}
	return m
}

// restoreField returns a field from the columns that it can have.
func restoreField(name string, n *lib.SchemaNode, columns []*schema.Field, row map[int]any) any {
	if n.Type == "union" {
		records := 0
		for i := range n.Branches {
			b, source := &n.Branches[i], name
			if b.Type == "record" && len(b.Fields) > 0 {
				records++
			}
			if b.Type == "record" && (len(b.Fields) == 0 || records > 1) && len(n.Branches) > 2 {
				source += "." + b.Name
			}
			if b.Type == "null" {
				continue
			}
			if v := restoreField(source, b, columns, row); v != nil {
				return object{tagOf(b): v}
			}
		}
		return nil
	}
	for _, c := range columns {
		if v := row[c.ID]; c.Source == name && kindOf(c) == avroKind(n) && v != nil {
			if strings.HasSuffix(n.LogicalType, "-nanos") {
				nanos := v.(parquet.Value).Int64() * 1000
				for _, rest := range columns {
					if r := row[rest.ID]; rest.Source == name+".nanos" && r != nil {
						nanos += r.(parquet.Value).Int64()
					}
				}
				return nanos
			}
			return restore(c, n, v)
		}
	}
	return nil
}

func restoreInner(c *schema.Field, n *lib.SchemaNode, v any) any {
	several := strings.HasSuffix(n.LogicalType, "-nanos") || n.Type == "union" && (len(n.Branches) > 2 || strings.HasSuffix(n.Branches[1].LogicalType, "-nanos"))
	switch {
	case v == nil:
		return nil
	case several:
		return restoreField("value", n, c.Fields, v.(map[int]any))
	case n.Type == "union":
		return object{tagOf(&n.Branches[1]): restore(c, &n.Branches[1], v)}
	}
	return restore(c, n, v)
}

func restore(c *schema.Field, n *lib.SchemaNode, v any) any {
	switch v := v.(type) {
	case []any:
		list := []any{}
		for _, e := range v {
			list = append(list, restoreInner(c.Fields[0], n.Items, e))
		}
		return list
	case [][2]any:
		m := object{}
		for _, e := range v {
			m[string(e[0].(parquet.Value).ByteArray())] = restoreInner(c.Fields[1], n.Values, e[1])
		}
		return m
	case map[int]any:
		if n.LogicalType == "duration" {
			var b []byte
			for _, unit := range []string{"months", "days", "millis"} {
				i := slices.IndexFunc(c.Fields, func(f *schema.Field) bool { return f.Source == unit && f.Kind == schema.Long })
				b = binary.LittleEndian.AppendUint32(b, uint32(v[c.Fields[i].ID].(parquet.Value).Int64()))
			}
			return b
		}
		return restoreRecord(n, c.Fields, v)
	}
	return restoreScalar(c, n, v.(parquet.Value))
}

func restoreScalar(c *schema.Field, n *lib.SchemaNode, p parquet.Value) any {
	switch {
	case n.Type == "record":
		return object{} // it has no fields
	case n.LogicalType == "decimal":
		var unscaled []byte
		switch {
		case c.Precision > 18:
			unscaled = p.ByteArray()
		case c.Precision <= 9:
			unscaled = binary.BigEndian.AppendUint32(nil, uint32(p.Int32()))
		default:
			unscaled = binary.BigEndian.AppendUint64(nil, uint64(p.Int64()))
		}
		return lib.RatFromBytes(unscaled, c.Scale)
	case n.LogicalType == "uuid":
		id := p.ByteArray()
		return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	case n.LogicalType == "date":
		return p.Int32()
	case strings.HasSuffix(n.LogicalType, "-millis"):
		if n.Type == "int" {
			return int32(p.Int64() / 1000)
		}
		return p.Int64() / 1000
	}
	switch n.Type {
	case "boolean":
		return p.Boolean()
	case "int":
		return int32(p.Int64())
	case "long":
		return p.Int64()
	case "float":
		return p.Float()
	case "double":
		return p.Double()
	case "string", "enum":
		return string(p.ByteArray())
	}
	return p.ByteArray()
}

// kindOf returns the column's type as avroKind names it.
func kindOf(c *schema.Field) string {
	switch c.Kind {
	case schema.Struct:
		return "struct"
	case schema.List:
		return "list of " + kindOf(c.Fields[0])
	case schema.Map:
		return "map of " + kindOf(c.Fields[1])
	case schema.Decimal: // one with more digits can be shared
		return fmt.Sprintf("decimal %d", c.Scale)
	}
	return c.TypeName()
}

// avroKind returns the type of the column that a type has.
func avroKind(n *lib.SchemaNode) string {
	inner := func(n *lib.SchemaNode) string {
		if n.Type == "union" && len(n.Branches) == 2 {
			n = &n.Branches[1]
		}
		if n.Type == "union" || strings.HasSuffix(n.LogicalType, "-nanos") {
			return "struct"
		}
		return avroKind(n)
	}
	switch logical := n.LogicalType; {
	case logical == "decimal":
		return fmt.Sprintf("decimal %d", n.Scale)
	case strings.HasPrefix(logical, "timestamp"):
		return "timestamptz"
	case strings.HasPrefix(logical, "local"):
		return "timestamp"
	case strings.HasPrefix(logical, "time"):
		return "time"
	case logical == "duration":
		return "struct"
	case logical != "":
		return logical
	}
	switch n.Type {
	case "record":
		if len(n.Fields) == 0 {
			return "boolean"
		}
		return "struct"
	case "array":
		return "list of " + inner(n.Items)
	case "map":
		return "map of " + inner(n.Values)
	}
	return map[string]string{"null": "boolean", "int": "long", "enum": "string", "bytes": "binary", "fixed": "binary"}[n.Type] + map[string]string{
		"boolean": "boolean", "long": "long", "float": "float", "double": "double", "string": "string"}[n.Type]
}
