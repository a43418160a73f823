package query

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/record/decoder"
	"chronik/internal/testing/vfstest"
	"chronik/internal/views/search/index"
	"chronik/internal/views/search/text"
)

// indexOf returns an index with one block.
func indexOf(t *testing.T, values []string) *index.Range {
	var b index.Builder
	var words text.Splitter
	for i, value := range values {
		v := record.View{Offset: kafka.Offset(i), Value: []byte(value)}
		words.Split(&v)
		b.Add(&v, &words)
	}
	b.End(kafka.Offset(len(values)))
	fs := vfstest.NewMem(0)
	f, err := fs.Create("index")
	if err == nil {
		err = b.Write(f, kafka.TopicPartition{}, 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	file, err := index.Open(fs, "index")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	return file
}

// expect checks which values each query finds, by their positions, and that the index agrees.
func expect(t *testing.T, values []string, queries map[string]string) {
	t.Helper()
	b := record.NewBuilder()
	for _, value := range values {
		b.Add(1, nil, []byte(value))
	}
	batch, file := record.Batch(b.Build()), indexOf(t, values)
	for query, want := range queries {
		q, err := Parse(query, decoder.Choice{})
		if err != nil {
			t.Fatalf("%s: %v", query, err)
		}
		var got []string
		err = (&Scanner{Query: q}).Scan(batch, batch.Records(), 0, math.MaxInt64, func(v *record.View) { got = append(got, fmt.Sprint(v.Offset)) })
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s finds %v (%v), want [%s]", query, got, err, want)
		}
		if blocks, err := file.Matching(q.Expression(0)); err != nil || want != "" && blocks[0]&1 == 0 {
			t.Errorf("%s: the index excludes the records (%v)", query, err)
		}
	}
}

func TestLargeNumbers(t *testing.T) {
	var values []string
	for i := range 10 { // more texts than the index keeps of a field, all at one place
		values = append(values, fmt.Sprintf(`{"id":123456789012345678%d,"n":-123456789012345678%[1]d,"wei":"1%077d"}`, i, i))
	}
	expect(t, values, map[string]string{
		"id:1234567890123456785..1234567890123456785":         "5",
		"id:>1234567890123456788":                             "9",
		"id:>=1234567890123456788":                            "8 9",
		"id:<1234567890123456781":                             "0",
		"id:<=1.234567890123456781e18":                        "0 1",
		"id:>1234567890123456783 AND id:<1234567890123456785": "4",
		"id:>1234567890123456783 AND n:>-1234567890123456785": "4",
		"NOT id:>=1234567890123456781":                        "0",
		"NOT id:<=1234567890123456788":                        "9",
		"NOT id:<1234567890123456800 OR NOT n:<0":             "",
		"n:<-1234567890123456788":                             "9",
		fmt.Sprintf("wei:>1%077d", 8):                         "9",
	})
	values = nil
	for i := range 10 {
		values = append(values, fmt.Sprintf(`{"n":%d}`, i+2))
	}
	expect(t, append(values, `{"n":1.99999999999999999999}`), map[string]string{"n:<2": "10", "NOT n:>=2": "10", "n:2..2": "0"})
	expect(t, values, map[string]string{"n:<2.00000000000000000001": "0", "NOT n:>=2.00000000000000000001": "0"})
}

func TestFieldExists(t *testing.T) {
	values := []string{`{"error":{"code":5}}`, `{"error":[{"code":5}]}`, `{"error":[]}`, `{"error":{}}`, `{"a":{"error":[[]]}}`, `{"error":{},broken`}
	expect(t, values, map[string]string{"error:*": "0 1 2 3", "NOT error:*": "4 5", "error.code:*": "0 1", "a.error:*": "4", `error=""`: "", "error:code": ""})
	expect(t, []string{`{"error":null}`, `{"error":{}}`}, map[string]string{"error:*": "0 1", "NOT error:*": ""})
}

func TestDeepDocuments(t *testing.T) {
	deep := func(n int) string { return strings.Repeat(`{"a":[`, n) + `"x\ny"` + strings.Repeat("]}", n) }
	values := []string{`{"id":7,"a":` + deep(40) + `}`, `{"a":` + deep(5000) + `,"id":7}`, `{"r":{"attributes":{"k8s.pod.name":"web"}}}`}
	expect(t, values, map[string]string{"id:7": "0 1", "y": "0 1", strings.Repeat("a.", 40) + "a:x": "0", "r.attributes.k8s.pod.name:web": "2"})
}

func TestFullCaseFolding(t *testing.T) {
	values := []string{"Straße", "STRASSE", `{"STRA\u1e9eE":"stra\u00dfe"}`, "İstanbul", "I\u0307STANBUL", "istanbul", "DİYARBAKIR", "Diyarbakır", "oﬃce", "ΑΊΜΑ αι\u0301μα"}
	expect(t, values, map[string]string{
		"strasse": "0 1 2", "STRAẞE": "0 1 2", "stras*": "0 1 2", "off*": "8", "strasse:STRASSE": "2", "value=Straße": "0",
		"istanbul": "3 4 5", "İSTANBUL": "3 4 5", "diyarbakır": "6 7", "office": "8", `"αίμα αίμα"`: "9",
	})
}

// Each character that folds to ASCII is found at each position, plain and escaped.
func TestBeforeHidden(t *testing.T) {
	for r := rune(utf8.RuneSelf); r < 0x10000; r++ {
		if folded := text.Fold([]byte(string(r))); folded[0] >= utf8.RuneSelf && r != '\u0307' {
			continue
		}
		for _, at := range []int{0, 7, 4093, 4095, 4096, 9000} {
			for _, hider := range []string{string(r), fmt.Sprintf(`\u%04x`, r)} {
				for _, after := range []int{0, 40} {
					data := strings.Repeat("é", at/2) + strings.Repeat("x", at%2) + hider + strings.Repeat("x", after)
					if got := beforeHidden([]byte(data), hidingLeads("i"+string(r))); got != at {
						t.Fatalf("%+q at %d is found at %d", hider, at, got)
					}
				}
			}
		}
	}
}

func TestBeginningsOfTimes(t *testing.T) {
	values := []string{`{"at":"2026-12-24T08:00:00Z"}`, `{"at":"2026-12-24 08:00:00"}`, `{"at":"2026-12-25T08:00:00.120Z"}`, `{"at":"2026-12-24T08:01Z"}`, "2026-12-245"}
	expect(t, values, map[string]string{
		"2026-12-24": "0 1 3", "at:2026-12-24": "0 1 3", `"2026-12-25"`: "2", "NOT at:2026-12-24": "2 4", "at:2026-12": "0 1 2 3", "2026-12-02": "",
		"2026-12-24T08:00:00": "0", "at:2026-12-24T08:01": "3", "at:2026-12-24T08": "0 3", "2026-12-25T08:00:00.120": "2", "at=2026-12-24": "",
	})
}

func TestHints(t *testing.T) {
	for query, want := range map[string]string{
		"a or b": "capital letters", "level:(a Or b)": "capital letters", "not a": "capital letters",
		"a -b": "write NOT b", "a !b": "write NOT b", "a -level:info": "write NOT level:info",
		"n!=5": "write NOT n=5", "n !=5": "write NOT FIELD=5", "n<>5": "write NOT n=5", "n==5": "write n=5",
		"n>5": "write n:>5", "n<=5": "write n:<=5", "n:[1 TO 5]": "amount:5..9",
		"n:!=5": "write NOT n:5", "o.level:-info": "write NOT o.level:info", "n:-5": "write n:-5..-5", "n:-5..-5": "",
		`a OR b`: "", `a "or" b`: "", `a "-b"`: "", "gateway-7 -5": "", "state:or": "", "n:>=5": "", `"n!"=5`: "", "a->b": "", "id=YQ==": "",
	} {
		q, err := Parse(query, decoder.Choice{})
		if err != nil {
			t.Fatalf("%s: %v", query, err)
		}
		found := slices.ContainsFunc(q.hints, func(h string) bool { return strings.Contains(h, want) })
		if found != (want != "") {
			t.Errorf("%s has the hints %q, want %q", query, q.hints, want)
		}
	}
}

func TestMinusBeforeGroup(t *testing.T) {
	for _, query := range []string{`a -"b c"`, "a -(b OR c)", "!(a)"} {
		if _, err := Parse(query, decoder.Choice{}); err == nil || !strings.Contains(err.Error(), "write NOT") {
			t.Errorf("%s: %v", query, err)
		}
	}
}

func TestNumbersByValue(t *testing.T) {
	var values []string
	for _, n := range []string{`5`, `-5`, `5.25`, `12.5`, `5.00`, `0.5e1`, `"5 kg"`, `"-5"`, `"5"`, `[1,50e-1]`, `9007199254740993`} {
		values = append(values, `{"n":`+n+`}`)
	}
	expect(t, values, map[string]string{
		"n:5": "0 4 5 6 8 9", "n:5.0": "0 4 5 9", "n:-5": "1 6 7", "n:12.50": "3", "n:25": "",
		"NOT n:5": "1 2 3 7 10",
		"n=5":     "0 4 5 8 9", `n="5"`: "0 8", `n:"5"`: "0 1 2 3 4 6 7 8", "n:(12.5 OR 5.25)": "2 3",
		"n:9007199254740992": "", "n:9007199254740993": "10",
	})
	// The block has too many texts to list them, and the number's words are in none of its records.
	many := []string{`{"n":1}`, `{"n":2}`, `{"n":3}`, `{"n":4}`, `{"n":5}`, `{"n":6}`, `{"n":7}`, `{"n":8}`, `{"n":4.2e1}`, `{"n":100}`}
	expect(t, many, map[string]string{"n:42": "8", "n=42": "8", "n:1e2": "9"})
	// The index lists a text without saying whether it had quotes.
	expect(t, []string{`{"n":"5.0"}`}, map[string]string{"NOT n=5": "0"})
	expect(t, []string{`{"n":-5}`}, map[string]string{"NOT n:5": "0"})
	expect(t, []string{`{"n":5.0}`}, map[string]string{"n=5": "0"})
}

func TestDialectsOfJSON(t *testing.T) {
	values := []string{`{"s":"paid","n":NaN}`, "\ufeff" + `{"s":"paid"}`, "\x00\x00\x00\x00\x09\ufeff" + `{"s":"p\u0061id"}`,
		`{"n":[Infinity,-Infinity],"s":"paid"}`, `{"s":"paid","n":Nanny}`}
	expect(t, values, map[string]string{"s:paid": "0 1 2 3", "n:NaN": "0", "n:>5": "3"})
}

func TestDecimalStrings(t *testing.T) {
	var values []string
	for _, n := range strings.Fields("5 -5 12.50 5.99 0.5 5.00 +4917 4917 01234 1234 1e5 5.1.2") {
		values = append(values, `{"amount":"`+n+`"}`)
	}
	expect(t, values, map[string]string{
		"amount:5": "0 5 11", "amount:12.50": "2", "amount:12": "", "amount:99": "", "amount:0.5": "4",
		"amount:12.5": "", "amount:12.5..12.5": "2", "amount:-5": "1 11",
		"amount:4917": "6 7", "amount:01234": "8", "amount:1234": "9", "amount:100000": "", "amount:1e5": "10",
		`amount:"5"`: "0 1 3 4 5 11", "amount=5": "0", "amount=12.5": "", "99": "3",
	})
	expect(t, []string{`{"amount":"-5"}`}, map[string]string{"NOT amount:5": "0"})
	expect(t, []string{"-5"}, map[string]string{"value:5": "0"})
}

// A string's value only narrows what its words find, so the release "1.10" is not 1.1.
func TestDecimalStringsNeedTheWords(t *testing.T) {
	var values []string
	for _, n := range []string{`"1.1"`, `"1.10"`, `"2.0"`, `"1.2"`, `1.10`} {
		values = append(values, fmt.Sprintf(`{"release":%s}`, n))
	}
	expect(t, values, map[string]string{
		"release:1.1": "0 4", "release:1.10": "1 4", "release:2": "2", "NOT release:1.1": "1 2 3",
	})
	q, err := Parse("price:19.9", decoder.Choice{})
	if err != nil {
		t.Fatal(err)
	}
	hints := fmt.Sprint(q.HintsAfter(false))
	if !strings.Contains(hints, "price:19.9..19.9") || q.HintsAfter(true) != nil {
		t.Errorf("the hints are %s without a result, and %s with one", hints, q.HintsAfter(true))
	}
}

func TestJSONInsideStrings(t *testing.T) {
	inside := func(name, document string) string { return fmt.Sprintf(`{%q:%q,"op":"c"}`, name, document) }
	const document = `{"id": 7, "note": "first line\ntimeout", "place": "caf\u00e9", "o": {"s": "\u006fpen"}}`
	values := []string{
		inside("after", document), inside("outer", inside("after", document)), fmt.Sprintf("%q", document),
		inside("tags", `["a\tbee",{"n":1}]`), inside("after", `{"id": 8, "note": "C:\new`),
	}
	expect(t, values, map[string]string{
		"timeout": "0 1 2", "ntimeout": "", "café": "0 1 2", `"line timeout"`: "0 1 2", "open": "0 1 2",
		"after:timeout": "0", "after.o.s=open": "0", "after.id:7": "0", "after.id:>6": "0", "after.o:*": "0",
		"outer.after.id:7.0": "1", "id:7": "2", "op:c": "0 1 3 4", "after=" + Quote(document): "0",
		"tags:bee": "3", "tags.n:1": "3", "tags=" + Quote("a\tbee"): "", "after.id:8": "", "after:new": "4",
	})
	expect(t, []string{document}, map[string]string{"value=" + Quote(document): "0"})
	expect(t, []string{inside("after", `{"id":7}`)}, map[string]string{"after.id:>6": "0"})
}

func TestEqualNumbersAreOneValue(t *testing.T) {
	field, err := ParseField("n")
	if err != nil {
		t.Fatal(err)
	}
	v := record.View{Value: []byte(`{"n":[5.0,0.5e1,-0.0,-12.50,1E3,1e-3,9007199254740993,"1.10",-Infinity,1e-200,null]}`)}
	s := Scanner{Query: &Query{}}
	values := s.AppendValues(nil, field, &v)
	const want = "[5 5 0 -12.5 1000 0.001 9007199254740993 1.10 -Infinity 1e-200 null]"
	if got := fmt.Sprintf("%s", values); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
