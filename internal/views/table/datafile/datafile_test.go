package datafile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/schema"
)

// write returns a file with the values, under a schema that holds them, beginning with s.
func write(t testing.TB, s *schema.Schema, first int, values ...string) (*File, *schema.Schema) {
	t.Helper()
	return writeAs(t, s, Format{Objects: true}, first, values...)
}

func writeAs(t testing.TB, s *schema.Schema, format Format, first int, values ...string) (*File, *schema.Schema) {
	t.Helper()
	for range 10 {
		w := NewWriter(s, format)
		for i, v := range values {
			if err := w.Add(1, &record.Record{Offset: kafka.Offset(first + i), Timestamp: 1, Value: []byte(v)}); err != nil {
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

// rows returns the rows of a file as text: all values with their levels.
func rows(t testing.TB, content []byte) []string {
	t.Helper()
	f, err := parquet.OpenFile(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		t.Fatal(err)
	}
	columns := f.Schema().Columns()
	var all []string
	for _, group := range f.RowGroups() {
		r := group.Rows()
		buffer := make([]parquet.Row, 16)
		for {
			n, err := r.ReadRows(buffer)
			for _, row := range buffer[:n] {
				var b strings.Builder
				for _, v := range row {
					fmt.Fprintf(&b, "%s=%v/%d/%d ", strings.Join(columns[v.Column()], "."), v, v.RepetitionLevel(), v.DefinitionLevel())
				}
				all = append(all, b.String())
			}
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		_ = r.Close()
	}
	return all
}

func TestValues(t *testing.T) {
	const whole = "kept whole"
	for _, tc := range []struct{ value, want string }{
		{`{"a":1}`, "a=1/0/1"},
		{`{"a":"x\u00e9\ud83d\ude00\n"}`, "a=xé😀\n/0/1"},
		{`{"a":"\ud800"}`, whole},
		{"{\"a\":\"\xff\"}", whole},
		{`{"a":1,"a":2}`, whole},
		{`{"a":1,"b":{}}`, whole},
		{`{"a":1,"b":[]}`, whole},
		{`{"a":1,"b":null}`, "a=1/0/1"},
		{`{"a":null}`, whole},
		{`{}`, whole},
		{` {"a" : [1, null, 2]} `, "a.list.element=1/0/3 a.list.element=<null>/1/2 a.list.element=2/1/3"},
		{`{"a":{"b":{"c":[{"d":[1,2]},{"d":[]},{}]}}}`, "a.b.c.list.element.d.list.element=1/0/8 a.b.c.list.element.d.list.element=2/2/8 a.b.c.list.element.d.list.element=<null>/1/6 a.b.c.list.element.d.list.element=<null>/1/5"},
		{`{"a":[{"x":1},5]}`, `a.list.element={"x":1}/0/3 a.list.element=5/1/3`},
		{`{"a":1} trailing`, whole},
		{`{"a":01}`, whole},
		{`{"a":nan}`, whole},
		{`{a:1}`, whole},
		{`[1]`, whole},
		{`"text"`, whole},
		{``, whole},
	} {
		f, _ := write(t, schema.First(), 0, tc.value)
		row := rows(t, f.Content)[0]
		kept := "kafka.value=" + tc.value + "/0/1"
		switch {
		case tc.want == whole && !strings.Contains(row, kept):
			t.Errorf("%q is not kept whole: %s", tc.value, row)
		case tc.want != whole && (!strings.HasPrefix(row, tc.want) || strings.Contains(row, kept)):
			t.Errorf("%q:\n got %s\nwant %s", tc.value, row, tc.want)
		}
	}
}

// TestCopy merges files with fewer columns than the table has by now. The result must be the file
// that a writer with all columns writes.
func TestCopy(t *testing.T) {
	for seed := range testkit.Seeds(t, 40, 10) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s := schema.First()
		var files [][]byte
		var values []string
		for range 2 + rng.IntN(4) {
			part := make([]string, 1+rng.IntN(20))
			for i := range part {
				part[i] = randomObject(rng, 3)
			}
			var f *File
			f, s = write(t, s, len(values), part...)
			files = append(files, f.Content)
			values = append(values, part...)
		}
		merged := NewWriter(s, Format{Objects: true})
		for _, f := range files {
			if err := merged.Copy(f, nil); err != nil {
				t.Fatal(err)
			}
		}
		f, err := merged.Close()
		if err != nil {
			t.Fatal(err)
		}
		direct, same := write(t, s, 0, values...)
		if same != s {
			t.Fatalf("seed %d: the values need more columns than before", seed)
		}
		got, want := rows(t, f.Content), rows(t, direct.Content)
		if len(got) != len(want) || f.Rows != int64(len(want)) {
			t.Fatalf("seed %d: %d rows (%d counted), want %d", seed, len(got), f.Rows, len(want))
		}
		for i := range want {
			if got[i] != want[i] {
				t.Fatalf("seed %d: row %d, %s:\n got %s\nwant %s", seed, i, values[i], got[i], want[i])
			}
		}
	}
}

// TestRewrite rewrites files in which the same numbers are split over two columns, at any depth and
// over many pages. The result must be the file that a writer with the new columns writes.
func TestRewrite(t *testing.T) {
	for seed := range testkit.Seeds(t, 12, 4) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s := schema.First()
		var files [][]byte
		var values []string
		for file := range 3 {
			part := make([]string, 1+rng.IntN(20))
			for i := range part {
				part[i] = randomObject(rng, 2)
				if file == 0 || rng.IntN(3) > 0 {
					part[i] = strings.ReplaceAll(part[i], ".5", "")
				} else {
					part[i] = strings.Replace(part[i], ".5", "", rng.IntN(3))
				}
				part[i] = strings.ReplaceAll(part[i], `"id":7`, []string{`"l":[1,null,2]`, `"l":[3,0.5]`, `"id":7`}[rng.IntN(1+min(file, 1)*2)])
			}
			for i := 0; file == 2 && seed == 1 && i < 24; i++ {
				part = append(part, `{"l":[`+strings.Repeat("1,", pendingValues/5)+[]string{"2", "2", "0.5"}[i%3]+"]}")
			}
			var f *File
			f, s = writeAs(t, s, Format{Objects: true, Exact: true}, len(values), part...)
			files, values = append(files, f.Content), append(values, part...)
		}
		wide := s.BeginRewrites(schema.Rules{}).Rewritten()
		if len(wide.Rewrites) == 0 || len(wide.Splits(nil)) > 0 {
			t.Fatalf("seed %d: %d rewrites, and still split: %v", seed, len(wide.Rewrites), wide.Splits(nil))
		}
		w := NewWriter(wide, Format{})
		for _, f := range files {
			if err := w.Copy(f, nil); err != nil {
				t.Fatal(err)
			}
		}
		f, err := w.Close()
		if err != nil {
			t.Fatal(err)
		}
		direct, _ := writeAs(t, wide, Format{Objects: true, Exact: true}, 0, values...)
		got, want := readRows(t, wide, f.Content), readRows(t, wide, direct.Content)
		if len(got) != len(want) {
			t.Fatalf("seed %d: %d rows, want %d", seed, len(got), len(want))
		}
		for i := range want {
			if got, want := text(wide.Fields, got[i]), text(wide.Fields, want[i]); got != want {
				t.Fatalf("seed %d: row %d, %s:\n got %s\nwant %s", seed, i, values[i], got, want)
			}
		}
	}
}

// randomObject returns an object whose fields always have the same types, so that it fits its
// columns.
func randomObject(rng *rand.Rand, depth int) string {
	fields := []string{`"id":7`}
	for _, name := range []string{"a", "b", "c"} {
		switch {
		case rng.IntN(2) == 0:
		case name == "a":
			fields = append(fields, fmt.Sprintf(`"a":%d.5`, rng.IntN(9)))
		case depth > 0 && name == "b":
			fields = append(fields, `"b":`+randomObject(rng, depth-1))
		case depth > 0:
			elements := []string{randomObject(rng, depth-1)}
			for range rng.IntN(3) {
				elements = append(elements, []string{"null", randomObject(rng, depth-1)}[rng.IntN(2)])
			}
			fields = append(fields, `"c":[`+strings.Join(elements, ",")+`]`)
		}
	}
	return "{" + strings.Join(fields, ",") + "}"
}

func TestStats(t *testing.T) {
	long := strings.Repeat("é", 20)
	f, s := write(t, schema.First(), 5, `{"n":-3,"f":0.0,"s":"b"}`, `{"n":7,"f":-1.5,"s":"`+long+`"}`, `{"s":"c"}`)
	if f.Rows != 3 {
		t.Errorf("%d rows", f.Rows)
	}
	want := map[string]string{
		"offset": "3 0 0500000000000000 0700000000000000", "n": "3 1 fdffffffffffffff 0700000000000000",
		"f": "3 1 000000000000f8bf 0000000000000000", "s": "3 0 62 " + fmt.Sprintf("%x", strings.Repeat("é", 15)+"ê"),
	}
	names := map[int]string{schema.OffsetID: "offset"}
	for _, c := range s.Columns() {
		names[c.ID] = c.Name
	}
	for _, c := range f.Columns {
		if w := want[names[c.ID]]; w != "" {
			delete(want, names[c.ID])
			if got := fmt.Sprintf("%d %d %x %x", c.Values, c.Nulls, c.Lower, c.Upper); got != w {
				t.Errorf("%s: %s, want %s", names[c.ID], got, w)
			}
		}
	}
	if len(want) > 0 {
		t.Errorf("no statistics of %v", want)
	}
	if got := raiseBytes(bytes.Repeat([]byte{0xff}, 20)); got != nil {
		t.Errorf("an upper bound of the greatest bytes: %x", got)
	}
	if got := raiseText([]byte(strings.Repeat("\U0010ffff", 20))); got != nil {
		t.Errorf("an upper bound of the greatest text: %x", got)
	}
}

func BenchmarkAdd(b *testing.B) {
	value := []byte(`{"id":123456,"customer":{"name":"Ann Smith","city":"Berlin"},"price":12.5,"items":[{"sku":"a-17","qty":2},{"sku":"b-3","qty":1}],"paid":true}`)
	_, s := write(b, schema.First(), 0, string(value))
	b.SetBytes(int64(len(value)))
	b.ReportAllocs()
	w := NewWriter(s, Format{Objects: true})
	for i := range b.N {
		if w.Size() > 32<<20 {
			w = NewWriter(s, Format{Objects: true})
		}
		if err := w.Add(0, &record.Record{Offset: kafka.Offset(i), Timestamp: int64(i), Value: value}); err != nil {
			b.Fatal(err)
		}
	}
}
