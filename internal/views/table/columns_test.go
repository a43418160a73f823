package table

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/twmb/avro"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/registry"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed/protobuf"
)

// feed is a table with a registry. Node 1 coordinates it, and node 2 leads its second partition.
type feed struct {
	*cluster
	sources sync.Map // by ID
	ids     map[string]uint32
}

const beforeExact, beforeRewrites compat.Level = 17, 18

// newFeed starts the nodes, which the test's end stops. settings are pairs of keys and values.
func newFeed(t *testing.T, level compat.Level, settings ...string) *feed {
	keys := map[string]string{"chronik.table.interval.ms": "5000"}
	for pair := range slices.Chunk(settings, 2) {
		keys["chronik.table."+pair[0]] = pair[1]
	}
	f := &feed{cluster: newClusterAt(t, buckettest.NewMem(clock.System{}, 1), 2, keys, level), ids: map[string]uint32{}}
	f.schemas = f
	f.lead(1, 2)
	f.start(2)
	f.start(1)
	t.Cleanup(func() {
		f.kill(1)
		f.kill(2)
	})
	return f
}

func (f *feed) Schema(_ context.Context, id registry.ID) (*registry.Schema, error) {
	if s, ok := f.sources.Load(id.Number); ok {
		return s.(*registry.Schema), nil
	}
	return nil, registry.ErrNotFound
}

func (f *feed) upgrade() {
	f.meta.Apply(&pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(compat.Newest)}}})
}

// encode converts a value from JSON to the format of its schema, which it registers. An empty
// schema stands for plain JSON.
func (f *feed) encode(text, value string) record.Record {
	f.t.Helper()
	if text == "" {
		return json1("%s", value)
	}
	source, payload := &registry.Schema{Type: "JSON", Text: text}, []byte(value)
	var err error
	switch {
	case strings.HasPrefix(text, "message"):
		source.Type, source.Text = "PROTOBUF", `syntax = "proto3"; import "google/protobuf/timestamp.proto"; `+text
		payload, err = encodeProtobuf(source.Text, payload)
	case strings.Contains(text, `"record"`):
		source.Type = "AVRO"
		s := avro.MustParse(text)
		var v any
		if err = s.DecodeJSON(payload, &v, avro.TaggedUnions()); err == nil {
			payload, err = s.Encode(v)
		}
	}
	if err != nil {
		f.t.Fatalf("%s as %s: %v", value, text, err)
	}
	if f.ids[text] == 0 {
		f.ids[text] = uint32(len(f.ids) + 1)
		f.sources.Store(f.ids[text], source)
	}
	return record.Record{Timestamp: time.Now().UnixMilli(), Value: append(binary.BigEndian.AppendUint32([]byte{0}, f.ids[text]), payload...)}
}

// encodeProtobuf returns the first message of a schema, with its index.
func encodeProtobuf(text string, value []byte) ([]byte, error) {
	file, err := protobuf.Compile(text, nil)
	if err != nil {
		return nil, err
	}
	d, err := file.Decoder("")
	if err != nil {
		return nil, err
	}
	m := dynamicpb.NewMessage(d.Message())
	if err := protojson.Unmarshal(value, m); err != nil {
		return nil, err
	}
	return proto.MarshalOptions{}.MarshalAppend([]byte{0}, m)
}

// send produces values to partition 1, and waits for their commit.
func (f *feed) send(text string, values ...string) {
	f.t.Helper()
	for _, v := range values {
		f.produce(1, f.encode(text, v))
	}
	time.Sleep(6 * time.Second)
}

func (c *cluster) last() *iceberg.Table {
	c.t.Helper()
	last, err := iceberg.Load(c.t.Context(), c.bucket, c.directory())
	if err != nil {
		c.t.Fatal(err)
	}
	return last
}

// row has the values that are not null, by the path of their column. Numbers are written as
// doubles, whatever their type.
type row map[string][]string

// read returns the rows of a snapshot as a query engine finds them.
func (c *cluster) read(table *iceberg.Table, s *iceberg.Snapshot) map[position]row {
	c.t.Helper()
	at := slices.IndexFunc(table.Meta.Schemas, func(o *schema.Schema) bool { return o.ID == s.SchemaID })
	return c.readFiles(table, table.Meta.Schemas[at], c.files(table, s))
}

func (c *cluster) files(table *iceberg.Table, s *iceberg.Snapshot) []iceberg.DataFile {
	c.t.Helper()
	files, err := table.Files(c.t.Context(), s)
	if err != nil {
		c.t.Fatal(err)
	}
	return files
}

// byID returns the columns of a schema, at any depth, and their paths.
func byID(s *schema.Schema) (map[int]*schema.Field, map[int]string) {
	paths, columns := map[int]string{}, map[int]*schema.Field{}
	var index func(prefix string, fields []*schema.Field)
	index = func(prefix string, fields []*schema.Field) {
		for _, f := range fields {
			paths[f.ID], columns[f.ID] = prefix+f.Name, f
			index(prefix+f.Name+".", f.Fields)
		}
	}
	index("", s.Fields)
	return columns, paths
}

// readFiles returns rows with the columns of a schema, which it finds by their field IDs.
func (c *cluster) readFiles(table *iceberg.Table, s *schema.Schema, files []iceberg.DataFile) map[position]row {
	c.t.Helper()
	columns, paths := byID(s)
	rows := map[position]row{}
	for _, f := range files {
		content, err := bucket.ReadAll(c.t.Context(), c.bucket, table.Key(f.Path), 1<<30)
		if err != nil {
			c.t.Fatal(err)
		}
		for _, values := range valuesByID(c.t, content) {
			r := row{}
			for id, all := range values {
				if id > table.Meta.LastColumnID {
					c.t.Fatalf("%s has values with the field ID %d, which the table may assign again", f.Path, id)
				}
				if columns[id] != nil {
					r[paths[id]] = lists.Map(all, func(v parquet.Value) string { return valueText(columns[id], v) })
				}
			}
			at := position{values[schema.PartitionID][0].Int32(), kafka.Offset(values[schema.OffsetID][0].Int64())}
			if rows[at] != nil {
				c.t.Errorf("%v is in the table twice", at)
			}
			rows[at] = r
		}
	}
	return rows
}

func valuesByID(t testing.TB, content []byte) (rows []map[int][]parquet.Value) {
	f, err := parquet.OpenFile(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		t.Fatal(err)
	}
	ids := lists.Map(f.Schema().Columns(), func(path []string) int {
		c := f.Root()
		for _, name := range path {
			c = c.Column(name)
		}
		return c.ID()
	})
	for _, group := range f.RowGroups() {
		reader, buffer := group.Rows(), make([]parquet.Row, 64)
		for n := 0; !errors.Is(err, io.EOF); {
			if n, err = reader.ReadRows(buffer); err != nil && !errors.Is(err, io.EOF) {
				t.Fatal(err)
			}
			for _, r := range buffer[:n] {
				values := map[int][]parquet.Value{}
				for _, v := range r {
					if !v.IsNull() {
						values[ids[v.Column()]] = append(values[ids[v.Column()]], v.Clone())
					}
				}
				rows = append(rows, values)
			}
		}
		err = reader.Close()
	}
	return rows
}

func valueText(c *schema.Field, v parquet.Value) string {
	unscaled := new(big.Rat)
	switch {
	case v.Kind() == parquet.Float:
		return numberText(float64(v.Float()))
	case v.Kind() == parquet.Double:
		return numberText(v.Double())
	case c.Kind != schema.Decimal:
		return v.String()
	case v.Kind() == parquet.Int32:
		unscaled.SetInt64(int64(v.Int32()))
	case v.Kind() == parquet.Int64:
		unscaled.SetInt64(v.Int64())
	default:
		unscaled = avro.RatFromBytes(v.ByteArray(), 0)
	}
	n, _ := unscaled.Float64()
	for range c.Scale {
		n /= 10
	}
	return numberText(n)
}

func numberText(n float64) string { return strconv.FormatFloat(n, 'f', -1, 64) }

// want compares the table with its columns, and with its rows in partition 1. Of the struct kafka,
// a row shows the value and the columns that it names.
func (f *feed) want(columns string, rows ...string) {
	f.t.Helper()
	last := f.last()
	got := lists.Map(last.Meta.Schema().Columns(), func(c *schema.Field) string { return c.Name + " " + c.TypeName() })
	if strings.Join(got, ", ") != columns {
		f.t.Errorf("the columns are %s\nwant %s", strings.Join(got, ", "), columns)
	}
	all := f.read(last, last.Meta.Snapshot())
	if len(all) != len(rows) {
		f.t.Fatalf("%d rows, want %d", len(all), len(rows))
	}
	for i, want := range rows {
		r := all[position{1, kafka.Offset(i)}]
		var got []string
		for _, path := range slices.Sorted(maps.Keys(r)) {
			if !strings.HasPrefix(path, "kafka.") || path == "kafka.value" || strings.Contains(want, path+"=") {
				got = append(got, path+"="+strings.Join(r[path], ","))
			}
		}
		if strings.Join(got, " ") != want {
			f.t.Errorf("row %d is %s, want %s", i, strings.Join(got, " "), want)
		}
	}
}

func (f *feed) settings() *config.Topic {
	t, _ := config.Default().ResolveTopic(f.meta.Image().Topic("orders").Config)
	return &t
}

func (f *feed) splits() []schema.Split {
	return Splits(f.last().Meta.Schema(), f.settings(), f.meta.Image().Has(compat.ColumnRewrites))
}

func (f *feed) wantSplits(want string) {
	f.t.Helper()
	splits := lists.Map(f.splits(), func(s schema.Split) string { return fmt.Sprintf("{%s %v}", s.Field, s.Columns) })
	if got := fmt.Sprint(splits); got != want {
		f.t.Errorf("the split fields are %s, want %s", got, want)
	}
}

// avroRecord returns a schema. fields are pairs of names and types.
func avroRecord(name string, fields ...string) string {
	var all []string
	for pair := range slices.Chunk(fields, 2) {
		all = append(all, fmt.Sprintf(`{"name": %q, "type": %s}`, pair[0], pair[1]))
	}
	return fmt.Sprintf(`{"type": "record", "name": %q, "fields": [%s]}`, name, strings.Join(all, ", "))
}

func avroUnion(names ...string) string {
	return "[" + strings.Join(lists.Map(names, func(name string) string { return avroRecord(name, "n", `"long"`) }), ", ") + "]"
}

func TestBranchesKeepTheirColumns(t *testing.T) {
	for _, level := range []compat.Level{beforeExact, compat.Newest} {
		bubble(t, func(t *testing.T) {
			f := newFeed(t, level, "value", "registry")
			f.send(avroRecord("E", "e", avroUnion("Paid", "Refunded")), `{"e": {"Paid": {"n": 1}}}`, `{"e": {"Refunded": {"n": 2}}}`)
			f.upgrade()
			f.send(avroRecord("E", "e", avroUnion("Cancelled", "Refunded", "Paid")),
				`{"e": {"Paid": {"n": 3}}}`, `{"e": {"Cancelled": {"n": 4}}}`, `{"e": {"Refunded": {"n": 5}}}`)
			f.send(avroRecord("E", "e", avroRecord("Refunded", "n", `"long"`)), `{"e": {"n": 6}}`)
			f.want("e struct<n: long>, e_Refunded struct<n: long>, e_Cancelled struct<n: long>",
				"e.n=1", "e_Refunded.n=2", "e.n=3", "e_Cancelled.n=4", "e_Refunded.n=5", "e_Refunded.n=6")
		})
	}
}

func TestRenamedFieldKeepsItsColumn(t *testing.T) {
	for _, level := range []compat.Level{beforeExact, compat.Newest} {
		bubble(t, func(t *testing.T) {
			f := newFeed(t, level, "value", "registry")
			f.send("message M { int64 price = 1; google.protobuf.Timestamp at = 2; int32 n = 4; }", `{"price": 1, "n": 7}`)
			f.upgrade()
			f.send("message M { int64 cost = 1; google.protobuf.Timestamp time = 2; int64 price = 3; int64 n = 5; }",
				`{"cost": 2, "price": 3, "time": "1970-01-01T00:00:00.000004005Z", "n": 8}`)
			f.send("message Other { int64 other = 1; int64 price = 2; }", `{"other": 4, "price": 5}`)
			f.want("price long, at timestamptz, at_nanos long, n long, price_2 long, other long",
				"n=7 price=1", "at=4 at_nanos=5 n=8 price=2 price_2=3", "other=4 price=5")
			f.wantSplits("[]")
		})
	}
}

// What an older release has split stays so, and each field fills the column that it has filled.
func TestColumnsOfOlderRelease(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, beforeExact, "value", "registry")
		const millis = `{"type": "int", "logicalType": "time-millis"}`
		older := avroRecord("E", "e", avroUnion("Paid", "Refunded"), "x", `"float"`, "t", millis)
		newer := avroRecord("E", "e", avroUnion("Refunded", "Paid"), "x", `"double"`, "t", millis)
		f.send(older, `{"e": {"Paid": {"n": 1}}, "x": 1, "t": 1}`)
		f.send(newer, `{"e": {"Paid": {"n": 2}}, "x": 2, "t": 2}`)
		f.send("message M { int64 price = 1; }", `{"price": 3}`)
		f.send("message M { int64 cost = 1; }", `{"cost": 4}`)
		text, err := json.Marshal(f.last().Meta.Schema())
		if err != nil || f.last().Meta.Schema().HasOrigin() || bytes.Contains(text, []byte("; ")) {
			t.Errorf("an older release could not use these columns: %s, %v", text, err)
		}
		f.upgrade()
		f.send(newer, `{"e": {"Paid": {"n": 5}}, "x": 5, "t": 5}`, `{"e": {"Refunded": {"n": 6}}, "x": 6, "t": 6}`)
		f.send("message M { int64 cost = 1; }", `{"cost": 7}`)
		f.want("e struct<n: long>, e_Refunded struct<n: long>, x float, t time, e_Paid struct<n: long>, x_double double, price long, cost long",
			"e.n=1 t=1000 x=1", "e_Paid.n=2 t=2000 x_double=2", "price=3", "cost=4",
			"e_Paid.n=5 t=5000 x_double=5", "e.n=6 t=6000 x_double=6", "cost=7")
		f.wantSplits("[{e [e e_Refunded e_Paid]} {x [x x_double]} {price [price cost]}]")
	})
}

// Parquet stores decimals of these precisions in four different ways. The tenth commit merges them.
func TestMergeConvertsPromotedColumns(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "value", "registry")
		for i, precision := range []int{3, 9, 3, 10, 18, 19, 19, 30, 38, 5} {
			decimal := fmt.Sprintf(`{"type": "bytes", "logicalType": "decimal", "precision": %d, "scale": 1}`, precision)
			float := []string{`"float"`, `"double"`}[i/3%2]
			f.send(avroRecord("R", "d", decimal, "x", `{"type": "array", "items": `+float+"}"), `{"d": "\u00f1", "x": [0.5]}`)
		}
		f.want("d decimal(38, 1), x list<double>", slices.Repeat([]string{"d=-1.5 x.element=0.5"}, 10)...)
		if files := f.last().Meta.Total("total-data-files"); files > 2 {
			t.Errorf("%d files were not merged", files)
		}
	})
}

func TestRowsTellTheirType(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "value", "registry")
		f.send(avroRecord("shop.Paid", "n", `"long"`), `{"n": 1}`)
		f.send("message Refunded { int64 n = 1; }", `{"n": 2}`)
		f.send(`{"title": "Sent", "properties": {"n": {"type": "integer"}}}`, `{"n": 3}`)
		f.send(avroUnion("A", "B"), `{"B": {"n": 4}}`)
		f.want("n long, value struct<n: long>, value_B struct<n: long>",
			"kafka.record_type=shop.Paid kafka.schema_id=1 n=1", "kafka.record_type=Refunded kafka.schema_id=2 n=2",
			"kafka.record_type=Sent kafka.schema_id=3 n=3", "kafka.record_type=B kafka.schema_id=4 value_B.n=4")
	})
}

func TestTimesOfDay(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "value", "registry")
		f.send(avroRecord("R", "t", `{"type": "int", "logicalType": "time-millis"}`), `{"t": 28800500}`)
		f.send(avroRecord("R", "t", `{"type": "long", "logicalType": "time-micros"}`,
			"l", `{"type": "array", "items": {"type": "int", "logicalType": "time-millis"}}`), `{"t": 1, "l": [0]}`)
		f.want("t string, l list<string>", "t=08:00:00.500000", "l.element=00:00:00.000000 t=00:00:00.000001")
	})
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "schema", "t time")
		f.send("", `{"t": "00:00:01.000000002"}`)
		f.want("t time, t_nanos long", "t=1000000 t_nanos=2")
		if times := schema.Times(f.last().Meta.Schema().Fields); !slices.Equal(times, []string{"t"}) {
			t.Errorf("the columns that shut Spark out are %v", times)
		}
	})
}

func TestColumnsOfJSONSchema(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "value", "registry")
		const text = `{"oneOf": [{"$ref": "#/definitions/order"}, {"properties": {"unused": {"enum": ["a", "b"]}}}],
			"definitions": {"order": {"type": "object", "properties": {
				"price": {"type": ["number", "null"]}, "count": {"type": "%s"}, "any": {"type": ["string", "boolean"]},
				"labels": {"type": "object", "additionalProperties": {"type": "number"}}, "next": {"$ref": "#/definitions/order"},
				"items": {"type": "array", "items": {"type": "object", "properties": {"p": {"type": "number"}, "q": {}}}}}}}}`
		f.send(fmt.Sprintf(text, "integer"), `{"price": 4, "count": 2.0, "any": true, "labels": {"a": 1}, "items": [{"p": 1, "q": 2}], "next": {"count": 1}}`)
		f.send(fmt.Sprintf(text, "integer"), `{"price": 9.5, "count": 0.5}`)
		const columns = "count %s, items list<struct<p: double, q: long>>, labels map<string, double>, price double, unused string, " +
			"any boolean, next struct<count: long>, count_double double"
		const first = "any=true count=2 items.element.p=1 items.element.q=2 labels.key=a labels.value=1 next.count=1 price=4"
		f.want(fmt.Sprintf(columns, "long"), first, "count_double=0.5 price=9.5")
		f.send(fmt.Sprintf(text, "number"), `{"count": 1.5}`)
		f.want(fmt.Sprintf(columns, "double")+", count_long long",
			strings.Replace(first, "count=2", "count=2 count_double=2 count_long=2", 1),
			"count=0.5 count_double=0.5 price=9.5", "count=1.5 count_double=1.5")
	})
}

// Two schemas that disagree about a field must not change its column back and forth, with a commit
// each time.
func TestAvroBesideJSONSchema(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "value", "registry")
		var rows []string
		for range 5 {
			f.produce(1, f.encode(avroRecord("R", "n", `"long"`), `{"n": 1}`), f.encode(`{"properties": {"n": {"type": "number"}}}`, `{"n": 0.5}`))
			rows = append(rows, "n=1", "n_double=0.5")
		}
		f.send("")
		f.want("n long, n_double double", rows...)
		if version := f.last().Version; version > 3 {
			t.Errorf("%d commits", version)
		}
	})
}

func TestHugeJSONSchemaLeavesRoom(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "value", "registry")
		properties := map[string]any{}
		for i := range schema.LeavesMax + 1 {
			properties[fmt.Sprintf("f%04d", i)] = map[string]string{"type": "boolean"}
		}
		text, _ := json.Marshal(map[string]any{"properties": properties})
		f.send(string(text), `{"f1000": true}`)
		last := f.last()
		if r := f.read(last, last.Meta.Snapshot())[position{1, 0}]; r["f1000"] == nil {
			t.Errorf("the row is %v", r)
		}
	})
}
