package datafile

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"
	lib "github.com/twmb/avro"
	"google.golang.org/protobuf/encoding/protowire"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
	"chronik/internal/views/table/typed/avro"
	"chronik/internal/views/table/typed/protobuf"
)

// text returns the columns of a row that are not null, as text.
func text(columns []*schema.Field, row map[int]any) string {
	var b strings.Builder
	for _, c := range columns {
		if v := row[c.ID]; v != nil {
			fmt.Fprintf(&b, "%s=%s ", c.Name, textOf(c, v))
		}
	}
	return strings.TrimSpace(b.String())
}

func textOf(c *schema.Field, v any) string {
	switch v := v.(type) {
	case map[int]any:
		return "{" + text(c.Fields, v) + "}"
	case []any:
		var all []string
		for _, e := range v {
			all = append(all, textOf(c.Fields[0], e))
		}
		return "[" + strings.Join(all, " ") + "]"
	case [][2]any:
		var all []string
		for _, e := range v {
			all = append(all, textOf(c.Fields[0], e[0])+":"+textOf(c.Fields[1], e[1]))
		}
		slices.Sort(all)
		return "<" + strings.Join(all, " ") + ">"
	case parquet.Value:
		if c.Kind == schema.Decimal && c.Precision > 18 || c.Kind == schema.UUID {
			return fmt.Sprintf("%x", v.ByteArray())
		}
		return v.String()
	}
	return "null"
}

const event = `{"type": "record", "name": "Event", "namespace": "shop", "fields": [
	{"name": "id", "type": "int"},
	{"name": "at", "type": ["null", {"type": "long", "logicalType": "timestamp-nanos"}], "default": null},
	{"name": "payment", "type": ["null", {"type": "record", "name": "Card", "fields": [{"name": "number", "type": "string"}]},
		{"type": "record", "name": "Cash", "fields": [{"name": "currency", "type": {"type": "enum", "name": "Currency", "symbols": ["EUR", "USD"]}}]},
		{"type": "record", "name": "Free", "fields": []}, "string"]},
	{"name": "day", "type": {"type": "int", "logicalType": "date"}},
	{"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}},
	{"name": "next", "type": ["null", "Event"]}]}`

func TestAvroColumns(t *testing.T) {
	d, err := avro.New(event)
	if err != nil {
		t.Fatal(err)
	}
	const columns = "id long, at timestamptz, at_nanos long, payment struct<number: string>, payment_Cash struct<currency: string>, " +
		"payment_Free boolean, payment_text string, day date, price decimal(4, 2), next string"
	s := lib.MustParse(event)
	for _, tc := range []struct {
		change map[string]any
		want   string
		whole  int64
	}{
		{map[string]any{}, "id=7 day=1 price=1.25", 0},
		{map[string]any{"at": int64(-1)}, "id=7 at=-1 at_nanos=999 day=1 price=1.25", 0},
		{map[string]any{"payment": map[string]any{"shop.Card": map[string]any{"number": "n"}}}, "id=7 payment={number=n} day=1 price=1.25", 0},
		{map[string]any{"payment": map[string]any{"shop.Cash": map[string]any{"currency": "USD"}}}, "id=7 payment_Cash={currency=USD} day=1 price=1.25", 0},
		{map[string]any{"payment": map[string]any{"shop.Free": map[string]any{}}}, "id=7 payment_Free=true day=1 price=1.25", 0},
		{map[string]any{"payment": "x"}, "id=7 payment_text=x day=1 price=1.25", 0},
		{map[string]any{"payment": "\xff"}, "id=7 day=1 price=1.25", 1},
		{map[string]any{"day": int32(1 << 30)}, "id=7 price=1.25", 1},
		{map[string]any{"price": []byte{0x7f, 0xff}}, "id=7 day=1", 1},
	} {
		v := map[string]any{"id": int32(7), "at": nil, "payment": nil, "day": int32(1), "price": []byte{125}, "next": nil}
		for k, e := range tc.change {
			v[k] = e
		}
		b, err := s.Encode(v)
		if err != nil {
			t.Fatal(err)
		}
		f, s := writeTyped(t, schema.First(), typed.One{Decoder: d}, b)
		if got := describe(s); got != columns+", " {
			t.Fatalf("columns %s\nwant    %s", got, columns)
		}
		row := readRows(t, s, f.Content)[0]
		if got := strings.ReplaceAll(text(s.Columns(), row), "price=125", "price=1.25"); got != tc.want || f.Whole != tc.whole || f.Unmatched != 0 {
			t.Errorf("%v: %s, %d whole, %d unmatched; want %s, %d whole", tc.change, got, f.Whole, f.Unmatched, tc.want, tc.whole)
		}
	}
	// A record inside of itself is JSON text.
	inner := map[string]any{"id": int32(8), "at": nil, "payment": nil, "day": int32(2), "price": []byte{1}, "next": nil}
	b, err := s.Encode(map[string]any{"id": int32(7), "at": nil, "payment": nil, "day": int32(1), "price": []byte{125}, "next": inner})
	if err != nil {
		t.Fatal(err)
	}
	f, columnsNow := writeTyped(t, schema.First(), typed.One{Decoder: d}, b)
	row := readRows(t, columnsNow, f.Content)[0]
	var next map[string]any
	if err := json.Unmarshal(row[columnsNow.Columns()[9].ID].(parquet.Value).ByteArray(), &next); err != nil || next["id"] != 8.0 || f.Whole != 0 {
		t.Errorf("next is %v: %v, %d whole", next, err, f.Whole)
	}
	// What does not match is kept and counted.
	values := [][]byte{{}, []byte("text"), append(slices.Clone(b), 0)}
	f, columnsNow = writeTyped(t, schema.First(), typed.One{Decoder: d}, values...)
	for i, row := range readRows(t, columnsNow, f.Content) {
		if kept := row[schema.KafkaID].(map[int]any)[schema.ValueID].(parquet.Value).ByteArray(); string(kept) != string(values[i]) || f.Unmatched != 3 {
			t.Errorf("%x is %x in the table, %d unmatched", values[i], kept, f.Unmatched)
		}
	}
}

func TestProtobufColumns(t *testing.T) {
	file, err := protobuf.Compile(`syntax = "proto3";
package shop;
import "google/protobuf/struct.proto"; import "google/protobuf/empty.proto"; import "google/type/money.proto";
import "confluent/meta.proto"; import "confluent/type/decimal.proto";
message Line { string sku = 1; }
message Order {
  int64 id = 1;
  oneof payment { string card = 2; google.protobuf.Empty cash = 3; }
  google.protobuf.Struct extra = 4;
  google.type.Money total = 5;
  confluent.type.Decimal price = 6 [(confluent.field_meta) = {params: [{key: "precision", value: "9"}, {key: "scale", value: "2"}]}];
  Order parent = 7;
  map<string, Line> lines = 8;
}`, nil)
	if err != nil {
		t.Fatal(err)
	}
	d, err := file.Decoder("Order")
	if err != nil {
		t.Fatal(err)
	}
	const columns = "id long, card string, cash boolean, extra string, total struct<currency_code: string, units: long, nanos: long>, price decimal(9, 2), " +
		"parent string, lines map<string, struct<sku: string>>, "
	message := func(number protowire.Number, content ...byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), content)
	}
	for _, tc := range []struct {
		value            []byte
		want             string
		whole, unmatched int64
	}{
		{[]byte{}, "id=0 lines=<>", 0, 0},
		{message(2), "id=0 card= lines=<>", 0, 0},
		{message(3), "id=0 cash=true lines=<>", 0, 0},
		{message(4, message(1, append(message(1, 'k'), message(2, 32, 1)...)...)...), `id=0 extra={"k":true} lines=<>`, 0, 0},
		{message(5, message(1, 'E')...), "id=0 total={currency_code=E units=0 nanos=0} lines=<>", 0, 0},
		{message(6, append(message(1, 0xff), 24, 2)...), "id=0 price=-1 lines=<>", 0, 0},
		{message(6, message(1, 0xff)...), "id=0 lines=<>", 1, 0}, // its scale is another one
		{message(7, 8, 5), `id=0 parent={"id":"5"} lines=<>`, 0, 0},
		{message(8, append(message(1, 'k'), message(2, message(1, 's')...)...)...), "id=0 lines=<k:{sku=s}>", 0, 0},
		{message(99, 1), "id=0 lines=<>", 1, 0},
		{message(7, message(99, 1)...), "id=0 lines=<>", 1, 0},
		{[]byte{8}, "", 0, 1},
		{message(2, 0xff), "", 0, 1},
	} {
		f, s := writeTyped(t, schema.First(), typed.One{Decoder: d}, tc.value)
		if got := describe(s); got != columns && tc.unmatched == 0 {
			t.Fatalf("columns %s\nwant    %s", got, columns)
		}
		row := readRows(t, s, f.Content)[0]
		if got := text(s.Columns(), row); got != tc.want || f.Whole != tc.whole || f.Unmatched != tc.unmatched {
			t.Errorf("%x: %s, %d whole, %d unmatched; want %s, %d, %d", tc.value, got, f.Whole, f.Unmatched, tc.want, tc.whole, tc.unmatched)
		}
		if kept := row[schema.KafkaID].(map[int]any)[schema.ValueID] != nil; kept != (tc.whole+tc.unmatched > 0) {
			t.Errorf("%x: kafka.value has a value: %v", tc.value, kept)
		}
	}
}

// BenchmarkAddSchema writes about what BenchmarkAdd does, as Avro and as Protobuf.
func BenchmarkAddSchema(b *testing.B) {
	const line = `{"type": "record", "name": "Line", "fields": [{"name": "sku", "type": "string"}, {"name": "qty", "type": "int"}]}`
	const text = `{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"},
		{"name": "customer", "type": {"type": "record", "name": "Customer", "fields": [{"name": "name", "type": "string"}, {"name": "city", "type": "string"}]}},
		{"name": "price", "type": "double"}, {"name": "items", "type": {"type": "array", "items": ` + line + `}}, {"name": "paid", "type": ["null", "boolean"]}]}`
	inAvro, err := lib.MustParse(text).Encode(map[string]any{"id": int64(123456), "customer": map[string]any{"name": "Ann Smith", "city": "Berlin"}, "price": 12.5,
		"items": []any{map[string]any{"sku": "a-17", "qty": int32(2)}, map[string]any{"sku": "b-3", "qty": int32(1)}}, "paid": true})
	if err != nil {
		b.Fatal(err)
	}
	avroDecoder, err := avro.New(text)
	if err != nil {
		b.Fatal(err)
	}
	file, err := protobuf.Compile(`syntax = "proto3"; message Order { int64 id = 1; Customer customer = 2; double price = 3; repeated Line items = 4; bool paid = 5; }
		message Customer { string name = 1; string city = 2; } message Line { string sku = 1; int32 qty = 2; }`, nil)
	if err != nil {
		b.Fatal(err)
	}
	protobufDecoder, err := file.Decoder("")
	if err != nil {
		b.Fatal(err)
	}
	inProtobuf := []byte("\x08\xc0\xc4\x07\x12\x13\x0a\x09Ann Smith\x12\x06Berlin\x19\x00\x00\x00\x00\x00\x00\x29\x40\x22\x08\x0a\x04a-17\x10\x02\x22\x07\x0a\x03b-3\x10\x01\x28\x01")
	for name, v := range map[string]struct {
		decoder typed.Decoder
		value   []byte
	}{"avro": {avroDecoder, inAvro}, "protobuf": {protobufDecoder, inProtobuf}} {
		b.Run(name, func(b *testing.B) {
			format := Format{Source: typed.One{Decoder: v.decoder}}
			_, s := writeTyped(b, schema.First(), format.Source, v.value)
			b.ReportAllocs()
			w := NewWriter(s, format)
			for i := range b.N {
				if w.Size() > 32<<20 {
					w = NewWriter(s, format)
				}
				if err := w.Add(0, &record.Record{Offset: kafka.Offset(i), Timestamp: int64(i), Value: v.value}); err != nil {
					b.Fatal(err)
				}
			}
			if w.unmatched > 0 {
				b.Fatalf("%d values do not match", w.unmatched)
			}
		})
	}
}

// TestStatedTypes writes JSON values into columns whose types were stated.
func TestStatedTypes(t *testing.T) {
	const types = "price decimal(6,2), count decimal(6,0), big decimal(30,3), day date, at timestamptz, local timestamp, clock time, id uuid, labels map<string, long>, tags list<date>, address struct<since: date>"
	stated, err := schema.ParseTypes(types)
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ value, want string }{
		{`{"price":12.5}`, "price=1250"},
		{`{"price":"-0.01"}`, "price=-1"},
		{`{"price":1e3}`, "price=100000"},
		{`{"price":12.345}`, "price_double=12.345"},
		{`{"price":10000}`, "price_long=10000"},
		{`{"price":"cheap"}`, "price_text=cheap"},
		{`{"count":1e99999999999999999999}`, "count_text=1e99999999999999999999"},
		{`{"big":-1}`, "big=fffffffffffffffffffffffc18"},
		{`{"day":"1970-01-03"}`, "day=2"},
		{`{"day":"1970-02-30"}`, "day_text=1970-02-30"},
		{`{"at":"1970-01-01T01:00:00.000001+01:00"}`, "at=1"},
		{`{"at":"1970-01-01T00:00:00.0000001Z"}`, "at=0 at_nanos=100"},
		{`{"at":"1970-01-01T00:00:00.0000000001Z"}`, "whole"},
		{`{"local":"1970-01-01 00:00:01"}`, "local=1000000"},
		{`{"clock":"00:00:01.5"}`, "clock=1500000"},
		{`{"clock":"00:00:01.0000000005"}`, "whole"},
		{`{"id":"00112233-4455-6677-8899-aabbccddeeff"}`, "id=00112233445566778899aabbccddeeff"},
		{`{"labels":{"b":2,"a":null}}`, "labels=<a:null b:2>"},
		{`{"labels":{}}`, "labels=<>"},
		{`{"tags":["1970-01-01",null]}`, "tags=[0 null]"},
		{`{"address":{"since":"1970-01-01","city":"Rome"}}`, "address={since=0 city=Rome}"},
	} {
		s := schema.First().Evolve(&schema.Shape{Stated: stated})
		if got, _ := writeJSON(t, s, Format{Objects: true, Stated: stated}, tc.value); got != tc.want {
			t.Errorf("%s: %s; want %s", tc.value, got, tc.want)
		}
	}
}

// writeJSON returns the columns of a JSON value, and the schema with all that it needs.
func writeJSON(t *testing.T, s *schema.Schema, f Format, value string) (string, *schema.Schema) {
	t.Helper()
	for {
		w := NewWriter(s, f)
		if err := w.Add(0, &record.Record{Timestamp: 1, Value: []byte(value)}); err != nil {
			t.Fatal(err)
		}
		if next := s.Evolve(w.Misses()); next != s {
			s = next
			continue
		}
		file, err := w.Close()
		if err != nil {
			t.Fatal(err)
		}
		if file.Whole > 0 {
			return "whole", s
		}
		return text(s.Columns(), readRows(t, s, file.Content)[0]), s
	}
}

// TestStatedLater: a column with a stated type comes before older ones of the same field, also
// inside of lists.
func TestStatedLater(t *testing.T) {
	const value = `{"price":12.5,"items":[{"price":0.5}]}`
	before, s := writeJSON(t, schema.First(), Format{Objects: true}, value)
	if before != "price=12.5 items=[{price=0.5}]" {
		t.Errorf("without stated types: %s", before)
	}
	stated, err := schema.ParseTypes("price decimal(6,2), items list<struct<price: decimal(6,2)>>")
	if err != nil {
		t.Fatal(err)
	}
	s = s.Evolve(&schema.Shape{Stated: stated})
	if got, _ := writeJSON(t, s, Format{Objects: true, Stated: stated}, value); got != "items=[{price_decimal=50}] price_decimal=1250" {
		t.Errorf("with stated types: %s", got)
	}
}

// TestMapOfNumbers: the names of a JSON object are no keys for a map of numbers, which Protobuf
// has.
func TestMapOfNumbers(t *testing.T) {
	file, err := protobuf.Compile(`syntax = "proto3"; message M { map<int64, string> labels = 1; }`, nil)
	if err != nil {
		t.Fatal(err)
	}
	d, err := file.Decoder("")
	if err != nil {
		t.Fatal(err)
	}
	s := schema.First().Evolve(&schema.Shape{Stated: d.Columns()})
	if got, _ := writeJSON(t, s, Format{Objects: true}, `{"labels":{"a":"b"}}`); got != `labels_text={"a":"b"}` {
		t.Errorf("got %s", got)
	}
}
