package schemas

import (
	"crypto/md5"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
	"chronik/internal/testing/testkit"
)

// logOf reads records with one on each line: the key, and after a space the value.
func logOf(text string) (log []coordinator.Record) {
	for line := range strings.Lines(strings.TrimSpace(text)) {
		key, value, has := strings.Cut(strings.TrimSpace(line), " ")
		rec := coordinator.Record{Key: []byte(key)}
		if has {
			rec.Value = []byte(value)
		}
		log = append(log, rec)
	}
	return log
}

const written = `
{"keytype":"CONFIG","magic":0} {"compatibilityLevel":"NONE"}
{"keytype":"CONFIG","subject":"a","magic":0} {"subject":"a","normalize":true,"compatibilityLevel":"FULL"}
{"keytype":"SCHEMA","subject":"a","version":1,"magic":1} {"subject":"a","version":1,"id":1,"schema":"\"string\"","deleted":false}
{"keytype":"CONTEXT","tenant":"default","context":".c","magic":0} {"tenant":"default","context":".c"}
{"keytype":"SCHEMA","subject":":.c:<é\uD83D\uDE00>","version":1,"magic":1} {"subject":":.c:<é\uD83D\uDE00>","version":1,"id":1,"metadata":{"tags":{"x":["A","B"]},"properties":{"k":"v"}},"ruleSet":{"domainRules":[{"name":"r","kind":"TRANSFORM","mode":"WRITEREAD","type":"CEL","disabled":false}]},"schema":"\"int\"","deleted":false}
{"keytype":"SCHEMA","subject":"a","version":1,"magic":1} {"subject":"a","version":1,"id":1,"schema":"\"string\"","deleted":true}
{"keytype":"DELETE_SUBJECT","subject":":.c:<é\uD83D\uDE00>","magic":0} {"subject":":.c:<é\uD83D\uDE00>","version":1}
{"keytype":"NOOP","magic":0} {"highestIds":{".":1}}
{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}
{"keytype":"CONFIG","subject":"a","magic":0}
{"keytype":"MODE","magic":0} {"mode":"READONLY"}
{"keytype":"MODE","subject":"b","magic":0} {"subject":"b","mode":"IMPORT"}
`

func TestFormats(t *testing.T) {
	r := newRig(t)
	r.must(r.configure("", `{"compatibilityLevel":"none"}`))
	r.must(r.configure("a", `{"compatibilityLevel":"FULL","normalize":true}`))
	r.register("a", Request{Text: `{"type": "string"}`})
	r.register(":.c:<é😀>", Request{
		Text: `"int"`, RuleSet: &RuleSet{DomainRules: []Rule{{Name: "r", Type: "CEL"}}},
		Metadata: &Metadata{Tags: map[string][]string{"x": {"B", "A"}}, Properties: map[string]string{"k": "v"}},
	})
	r.must(r.delete("a", 1, false))
	r.must(r.delete(":.c:<é😀>", 0, false))
	r.must(r.delete("a", 1, true))
	r.must(r.setMode("", ReadOnly))
	r.must(r.setMode("b", Import))
	if got := strings.Join(lines(r.Log), "\n"); got != strings.TrimSpace(written) {
		t.Errorf("got\n%s\nwant%s", got, written)
	}
}

func TestFormatsOfCalls(t *testing.T) {
	v := newRig(t).register("s", Request{Text: `"int"`})
	for want, value := range map[string]any{
		`{"topic":` + string(AppendJSON(nil, kafka.TopicID{1})) + `,"from":2,"epoch":3,"wait":true}`: readRequest{kafka.TopicID{1}, 2, 3, true},
		`{"scope":"s","register":{"schema":"x","version":2}}`:                                        change{Scope: "s", Register: &Request{Text: "x", Version: 2}},
		`{"scope":"s","delete":{"Version":1,"Permanent":true}}`:                                      change{Scope: "s", Delete: &Deletion{Version: 1, Permanent: true}},
		`{"scope":"","setConfig":{}}`:                                                                change{SetConfig: ConfigPatch{}},
		`{"version":{"Subject":"s","Version":1,"ID":1,"Deleted":false,"GUID":"` + v.GUID.String() +
			`","Type":"AVRO","Text":"\"int\"","References":null,"Metadata":null,"RuleSet":null}}`: outcome{Version: v},
	} {
		if got, err := json.Marshal(value); err != nil || string(got) != want {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
	if got := fmt.Sprintf("%x", encodePage(&page{1, 2, []byte{3}})); got != "0000000000000001000000000000000203" {
		t.Errorf("page %s", got)
	}
}

// foreign has keys in other bytes, all types, an ID with a second meaning, and garbage.
const foreign = `
{"keytype":"NOOP","magic":0}
{"subject":"a","version":1,"magic":1,"keytype":"SCHEMA"} {"subject":"a","version":1,"id":7,"schema":"{\"type\": \"int\"}","deleted":false}
{"keytype":"CONFIG","subject":null,"magic":0} {"compatibilityLevel":"FULL"}
{"keytype":"SCHEMA","subject":"p","version":2,"magic":1} {"subject":"p","version":2,"id":8,"schemaType":"PROTOBUF","references":[{"name":"x","subject":"a","version":258}],"schema":"text","deleted":false}
{"keytype":"SCHEMA","subject":"twice","version":1,"magic":1} {"subject":"twice","version":1,"id":7,"schema":"\"long\"","deleted":false}
{"keytype":"SCHEMA","subject":"gone","version":1,"magic":1} {"subject":"gone","version":1,"id":9,"schema":"\"long\"","deleted":false}
{"keytype":"DELETE_SUBJECT","subject":"gone","magic":0} {"subject":"gone","version":1}
{"keytype":"CLEAR_SUBJECT","magic":0} {}
{"keytype":"ASSOC","tenant":"default","resourceName":"t","magic":0} {"subject":"a"}
{"keytype":"SCHEMA","subject":"broken","version":1,"magic":1} {"subject":
hello world
`

func TestForeignLog(t *testing.T) {
	r := newRig(t, logOf(foreign)...)
	view := View{r.s}
	if got := view.All(AllContexts, true); len(got) != 2 || got[0].ID != 7 || got[1].GUID != md5.Sum([]byte("textxa\x00\x00\x01\x02")) {
		t.Fatalf("versions %+v", got)
	}
	if c, _ := view.Config("", false); c.Level != "FULL" {
		t.Errorf("level %s", c.Level)
	}
	if v := r.register("a", Request{Text: `"int"`}); v.ID != 7 {
		t.Errorf("the schema in another layout got the ID %d", v.ID)
	}
	r.purge("a")
	r.must(r.do(func(tx *coordinator.Tx) error { _, err := r.m.deleteConfig(tx, ""); return err }))
	r = newRig(t, compacted(r.Log)...)
	if r.m.has("a", true) || len(r.m.configs) > 0 {
		t.Errorf("deleted records have returned:\n%s", dump(r.m.state))
	}
	if v := r.register("new", Request{Text: `"float"`}); v.ID != 10 || !strings.Contains(dump(r.m.state), "ASSOC") {
		t.Errorf("the next ID is %d, and the state\n%s", v.ID, dump(r.m.state))
	}
}

// The fast decoder agrees with encoding/json, and so does the encoder of strings.
func FuzzVersionValue(f *testing.F) {
	for _, rec := range slices.Concat(logOf(written), logOf(foreign)) {
		f.Add(rec.Value)
	}
	f.Add([]byte(`{"subject":"a\tb","version":1,"id":1,"schema":"\\\n\"` + "\u2028😀" + `","deleted":true}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		var d decoder
		fast := d.usualVersion(value)
		if fast == nil || !json.Valid(value) {
			return
		}
		for _, value := range [][]byte{value, fast.value()} {
			slow, err := d.anyVersion(key{Subject: fast.Subject, Version: fast.Version}, value)
			if err != nil || !reflect.DeepEqual(slow, fast) {
				t.Errorf("%s: %+v, %v; want %+v", value, slow, err, fast)
			}
		}
	})
}

// pagesOf returns a log with schemas of about 1 KB, five in each subject.
func pagesOf(t testing.TB, schemas int) (pages []*page) {
	fields := make([]string, 20)
	for i := range fields {
		fields[i] = fmt.Sprintf("field_number_%d:int=0", i)
	}
	text, b, p := avro(fields...).Text, record.NewBuilder(), &page{}
	for i := range int32(schemas) {
		s := &Schema{Type: "AVRO", Text: strings.Replace(text, `"R"`, fmt.Sprintf(`"R%d"`, i), 1)}
		rec := versionEntry(Version{Subject: fmt.Sprintf("topic-%d-value", i/5), Version: i%5 + 1, ID: i + 1, Schema: s}).record()
		b.Reset()
		b.Add(0, rec.Key, rec.Value)
		start := len(p.Batches)
		var err error
		if p.Batches, err = b.AppendTo(p.Batches, nil); err != nil {
			t.Fatal(err)
		}
		record.Batch(p.Batches[start:]).SetBaseOffset(kafka.Offset(i))
		if p.Next = kafka.Offset(i + 1); len(p.Batches) > pageBytes || int(i) == schemas-1 {
			pages, p = append(pages, p), &page{}
		}
	}
	return pages
}

func loadView(t testing.TB, pages []*page) *state {
	s, r := idleService(), newReader(kafka.TopicID{1}, nil)
	s.opts.Parse = nil // a load parses nothing
	for _, p := range pages {
		entries, err := r.decode(p, func(err error) { t.Fatal(err) })
		if err != nil {
			t.Fatal(err)
		}
		s.applyAll(r.state, entries)
	}
	return r.state
}

func BenchmarkLoad100000(b *testing.B) {
	pages := pagesOf(b, 100_000)
	heap := testkit.HeapOf(1, func(int) any { return [2]*state{loadView(b, pages), loadView(b, pages)} })
	for b.Loop() {
		b.StopTimer()
		testkit.HeapOf(1, func(int) any { return nil }) // collects the shared texts
		b.StartTimer()
		loadView(b, pages)
	}
	b.ReportMetric(float64(heap)/1e6, "MB-on-leader")
}
