package table

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/iceberg"
)

// TestSchemaHistories changes a schema at random in compatible ways, and writes records of its last
// version and of earlier ones, in enough commits to cause merges. Each field must have one column
// for good, which has all of its values and no others. Incremental readers and jobs with earlier
// schemas must find them too.
func TestSchemaHistories(t *testing.T) {
	for _, format := range []string{"avro", "protobuf", "json schema", "json"} {
		t.Run(format, func(t *testing.T) {
			for seed := range testkit.Seeds(t, 4, 1) {
				bubble(t, func(t *testing.T) {
					m := &model{format: format, rng: rand.New(rand.NewPCG(seed, 0)), owners: map[string]int{}}
					m.run(t)
					if t.Failed() {
						t.Logf("seed %d", seed)
					}
				})
			}
		})
	}
}

// model makes the versions of a schema, and their values. No two values are equal.
type model struct {
	format string
	rng    *rand.Rand
	n      int            // the last number of a field or value
	owners map[string]int // the field of each value
	values []string       // of the current record
}

// field is a field of the model, or a branch of a union.
type field struct {
	number    int
	name      string
	aliases   []string
	kind      string // long, float, double, decimal, string, record or union
	precision int
	repeated  bool
	fields    []*field
}

func (m *model) run(t *testing.T) {
	value := "registry"
	if m.format == "json" {
		value = "json"
	}
	f := newFeed(t, compat.Newest, "value", value)
	versions := []*field{m.newRecord(2)}
	want := map[position][]string{}
	for range 14 {
		next := versions[len(versions)-1].clone()
		for range 3 {
			m.change(next, 2)
		}
		versions = append(versions, next)
		partition := m.rng.IntN(2)
		for _, version := range []*field{next, versions[1+m.rng.IntN(len(versions)-1)]} {
			m.values = nil
			text, _ := json.Marshal(m.value(version))
			want[position{int32(partition), kafka.Offset(len(f.mu.logs[partition]))}] = m.values
			f.produce(partition, f.encode(m.schema(version), string(text)))
		}
		time.Sleep(6 * time.Second)
	}
	last := f.last()
	if !slices.ContainsFunc(last.Meta.Snapshots, func(s iceberg.Snapshot) bool { return s.Summary["operation"] == "replace" }) {
		t.Error("no files were merged")
	}
	rows := f.read(last, last.Meta.Snapshot())
	for _, r := range rows {
		dropCopies(r, last.Meta.Schema())
	}
	m.check(t, rows, want)
	f.checkReaders(last)
}

func (m *model) check(t *testing.T, rows map[position]row, want map[position][]string) {
	columns, fields := map[int]string{}, map[string]int{}
	for at, values := range want {
		var got []string
		for path, all := range rows[at] {
			if strings.HasPrefix(path, "kafka.") {
				continue
			}
			got = append(got, all...)
			for _, v := range all {
				owner := m.owners[v]
				if other, ok := columns[owner]; ok && other != path {
					t.Fatalf("field %d is in the columns %s and %s", owner, path, other)
				}
				if other, ok := fields[path]; ok && other != owner {
					t.Fatalf("column %s has the fields %d and %d", path, owner, other)
				}
				columns[owner], fields[path] = path, owner
			}
		}
		if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(values))) {
			t.Fatalf("%v has %v, want the values %v", at, rows[at], values)
		}
	}
}

func (f *field) clone() *field {
	c := *f
	c.aliases, c.fields = slices.Clone(f.aliases), lists.Map(f.fields, (*field).clone)
	return &c
}

func (m *model) named(kind string) *field {
	m.n++
	return &field{number: m.n, name: fmt.Sprint("f", m.n), kind: kind, precision: 5}
}

func (m *model) newRecord(depth int) *field {
	r := m.named("record")
	r.fields = []*field{m.newField(depth), m.newField(depth)}
	return r
}

func (m *model) newField(depth int) *field {
	kinds := []string{"long", "float", "string"}
	if m.format == "avro" {
		kinds = append(kinds, "decimal")
	}
	f := m.named(kinds[m.rng.IntN(len(kinds))])
	switch n := m.rng.IntN(4); {
	case depth > 0 && n == 0:
		f = m.newRecord(depth - 1)
	case depth > 0 && n == 1 && m.format == "avro":
		f.kind, f.fields = "union", []*field{m.newBranch(), m.newBranch()}
	}
	f.repeated = m.rng.IntN(3) == 0
	return f
}

// newBranch returns a record that looks like all other branches.
func (m *model) newBranch() *field {
	r, amount := m.named("record"), m.named("float")
	amount.name, r.fields = "amount", []*field{amount}
	return r
}

// change changes a record or a union, or one inside it.
func (m *model) change(r *field, depth int) {
	at := m.rng.IntN(len(r.fields))
	f := r.fields[at]
	switch n := m.rng.IntN(6); {
	case f.fields != nil && m.rng.IntN(2) == 0:
		m.change(f, depth-1)
	case n == 0 && r.kind == "union":
		r.fields = slices.Insert(r.fields, at, m.newBranch())
	case n == 0:
		r.fields = slices.Insert(r.fields, at, m.newField(depth))
	case n == 1 && len(r.fields) > 2:
		r.fields = slices.Delete(r.fields, at, at+1)
	case n == 2 && m.format == "protobuf":
		f.name, r.fields[0].name = r.fields[0].name, f.name
	case n == 2:
		slices.Reverse(r.fields)
	case n == 3 && (m.format == "protobuf" || m.format == "avro"):
		f.aliases, f.name = append(f.aliases, f.name), m.named("").name
	case f.kind == "float", f.kind == "long":
		f.kind = "double"
	case f.kind == "decimal":
		f.precision = min(f.precision+7, 38)
	}
}

// value returns a field's value in the JSON encoding of the format.
func (m *model) value(f *field) any {
	if f.repeated {
		one := *f
		one.repeated = false
		return []any{m.value(&one), m.value(&one)}
	}
	object := map[string]any{}
	switch f.kind {
	case "union":
		branch := f.fields[m.rng.IntN(len(f.fields))]
		return map[string]any{branch.name: m.value(branch)}
	case "record":
		for _, inner := range f.fields {
			object[inner.name] = m.value(inner)
		}
		return object
	}
	m.n++
	n := float64(-m.n)
	if (f.kind == "float" || f.kind == "double") && m.rng.IntN(3) == 0 {
		n -= 0.5
	}
	m.values, m.owners[numberText(n)] = append(m.values, numberText(n)), f.number
	switch f.kind {
	case "string":
		return numberText(n)
	case "decimal": // its bytes, one in each character
		return string(lists.Map(binary.BigEndian.AppendUint16(nil, uint16(int16(n))), func(b byte) rune { return rune(b) }))
	}
	return n
}

func (m *model) schema(r *field) string {
	var tree any
	switch m.format {
	case "json":
		return ""
	case "protobuf":
		return r.message()
	case "avro":
		tree = r.avro(&field{name: "Root"})
	default:
		tree = r.jsonSchema()
	}
	text, _ := json.Marshal(tree)
	return string(text)
}

// avro returns a type. A record has the name and the aliases of named.
func (f *field) avro(named *field) any {
	var t any = f.kind
	switch f.kind {
	case "decimal":
		t = map[string]any{"type": "bytes", "logicalType": "decimal", "precision": f.precision}
	case "union":
		t = lists.Map(f.fields, func(b *field) any { return b.avro(b) })
	case "record":
		fields := lists.Map(f.fields, func(c *field) any {
			return map[string]any{"name": c.name, "aliases": append([]string{}, c.aliases...),
				"type": c.avro(&field{name: fmt.Sprint("R", c.number)})}
		})
		t = map[string]any{"type": "record", "name": named.name, "aliases": append([]string{}, named.aliases...), "fields": fields}
	}
	if f.repeated {
		return map[string]any{"type": "array", "items": t}
	}
	return t
}

func (f *field) message() string {
	var fields, nested strings.Builder
	for _, c := range f.fields {
		t := strings.Replace(c.kind, "long", "int64", 1)
		if c.kind == "record" {
			t = fmt.Sprint("M", c.number)
			nested.WriteString(c.message())
		}
		if c.repeated {
			t = "repeated " + t
		}
		fmt.Fprintf(&fields, "%s %s = %d; ", t, c.name, c.number)
	}
	return fmt.Sprintf("message M%d { %s} %s", f.number, &fields, &nested)
}

func (f *field) jsonSchema() any {
	types := map[string]string{"long": "integer", "float": "number", "double": "number", "string": "string", "record": "object"}
	s := map[string]any{"type": types[f.kind]}
	if f.fields != nil {
		s["properties"] = maps.Collect(func(yield func(string, any) bool) {
			for _, c := range f.fields {
				yield(c.name, c.jsonSchema())
			}
		})
	}
	if f.repeated {
		return map[string]any{"type": "array", "items": s}
	}
	return s
}
