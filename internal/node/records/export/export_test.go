package export

import (
	"strings"
	"testing"

	"chronik/internal/node/http/api"
)

func TestCellsAreNoFormulas(t *testing.T) {
	for _, text := range []string{"=1+1", "+1", "-1", "@SUM(A1)", "\t1", "\r1", "\n1", "'quoted", " =1", "＝1"} {
		info := &api.PartInfo{Type: api.TypeText}
		row := wholeRow(&api.Record{Topic: "-t", Key: &text, Value: &text, KeyInfo: info, ValueInfo: info})
		if row[0] != "'-t" || row[4] != "'"+text || row[6] != "'"+text || len(row) != len(WholeHeader) {
			t.Errorf("%q: %q", text, row)
		}
	}
	for text, want := range map[string]string{
		"a;=1+1;b": "a;'=1+1;b", "\t=1": "'\t'=1", "\r=1": "'\r'=1", "\n=1": "'\n'=1", "a\r\n@b": "a\r\n'@b",
		`a; "=1"`: `a;' "=1"`, "a;'b": "a;''b", "a=1;b,-2;": "a=1;b,-2;", "": "",
	} {
		if got := inWhole.escape(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestTableIsSafeWithSemicolons(t *testing.T) {
	f := File{CSV: true}
	text, info := "Zürich;=1", &api.PartInfo{}
	r := &api.Record{Key: &text, ValueJSON: []byte(`"a;=1"`), KeyInfo: info, ValueInfo: info, Headers: []api.FoundHeader{{Name: &text, Value: &text}}}
	file := f.AppendFailure(f.Append(f.AppendHeader(nil), *r), text)
	if got := string(file); !strings.HasPrefix(got, "\xef\xbb\xbftopic,") || strings.Count(got, ";'=1") != 5 {
		t.Errorf("got %q", got)
	}
}

func TestColumns(t *testing.T) {
	key := `{"id": 7}`
	value := `{"n": 18446744073709551617, "debt": -1.50, "a": {"b": "x\"}", "c": [1, 2]}, "log.level": "=1", "e": "", "z": null,
	"items": [{"name": "tea"}, {}, [], {"name": "é"}], "offset": "own", "p, q": true, "\u006b": "'tis",
	"after": " {\"status\": \"open\", \"n\": \"[{\\\"x\\\": 1}]\"}", "cut": "{\"status\": 1"}`
	info := &api.PartInfo{Type: api.TypeJSON}
	r := api.Record{Topic: "t", Offset: 3, Key: &key, Value: &value, KeyInfo: info, ValueInfo: info, Headers: []api.FoundHeader{
		api.HeaderOf([]byte("h.1"), []byte{0xff}), api.HeaderOf([]byte("h"), []byte("a")), api.HeaderOf([]byte("h"), nil),
	}}
	for _, tc := range []struct{ columns, csv, json string }{
		{"n, debt", "18446744073709551617,-1.50", `{"n":18446744073709551617,"debt":-1.50}`},
		{"a.b,a.c", `"x""}","[1,2]"`, `{"a.b":"x\"}","a.c":[1,2]}`},
		{`log.level,"a.b","p, q",k`, "'=1,,true,'tis", `{"log.level":"=1","p, q":true,"k":"'tis"}`},
		{"none,e,z,n.x", `,"",,`, `{"e":"","z":null}`},
		{"items.name", `"[""tea"",""é""]"`, `{"items.name":["tea","é"]}`},
		{"after.status,after.n.x,cut.status", "open,[1],", `{"after.status":"open","after.n.x":[1]}`},
		{"offset,value.offset,key.id", "3,own,7", `{"offset":3,"value.offset":"own","key.id":7}`},
		{"key,timestamp", `"{""id"":7}",1970-01-01T00:00:00.000Z`, `{"key":{"id":7},"timestamp":"1970-01-01T00:00:00.000Z"}`},
		{"header.h.1,header.h", `/w==,"[""a"",null]"`, `{"header.h.1":"/w==","header.h":["a",null]}`},
	} {
		columns, err := ParseColumns(tc.columns)
		if err != nil {
			t.Fatal(err)
		}
		got := File{CSV: true, Columns: columns}.Append(nil, r)
		got = File{Columns: columns}.Append(got, r)
		if want := tc.csv + "\n" + tc.json + "\n"; string(got) != want {
			t.Errorf("%s: got\n%swant\n%s", tc.columns, got, want)
		}
	}
	for _, bad := range []string{"", "a,,b", "a,a", "a.", `"a`, "header."} {
		if _, err := ParseColumns(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}
