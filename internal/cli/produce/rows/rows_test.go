package rows

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	_ "time/tzdata"
)

// tableText returns the objects of a table, followed by its error.
func tableText(text string, headerLine int) string {
	table := NewTable(strings.NewReader(text), 1<<20)
	err := table.ReadHeader("", headerLine)
	layout := NewLayout(table.Header, Notation{}, nil)
	var out []byte
	for err == nil {
		var cells []Cell
		if cells, err = table.Next(); err == nil {
			out, err = layout.Append(out, cells)
		}
	}
	return withError(string(out), table.Line, err)
}

func objectsText(text string) string {
	objects := NewObjects(strings.NewReader(text), 1<<20)
	var out strings.Builder
	for {
		object, err := objects.Next()
		if err != nil {
			return withError(out.String(), objects.Line, err)
		}
		out.WriteString(object)
	}
}

func withError(out string, line int, err error) string {
	if err == io.EOF {
		return out
	}
	return fmt.Sprintf("%sline %d: %v", out, line, err)
}

func TestTablesAsPeopleSaveThem(t *testing.T) {
	const clean = "id~name~note\n007~\"a,\"\"b\"\"\nc\"~\n8~Zoë~5\" disk\n"
	const want = `{"id":"007","name":"a,\"b\"\nc","note":""}{"id":"8","name":"Zoë","note":"5\" disk"}`
	for _, title := range []string{"", "\n\n", "sep=~\n", "Orders\n", "Orders~~\n~~\n", "Orders, March\n", "A\nB\nC\nD\nFrom~2026-01-01\n\n"} {
		for _, delimiter := range []string{",", ";", "\t", "|"} {
			for _, lineEnd := range []string{"\n", "\r\n", "\r"} {
				for _, body := range []string{clean, clean + "~~\n \n", strings.TrimSpace(clean), strings.Replace(clean, "\n8", "~~\n\n8", 1)} {
					file := strings.NewReplacer("~", delimiter, "\n", lineEnd).Replace(title + body)
					if got := tableText(file, 0); got != want {
						t.Errorf("%q: %s", file, got)
					}
				}
			}
		}
	}
}

func TestOddTables(t *testing.T) {
	for file, want := range map[string]string{
		"a;b\nx;1,5\ny;2,5\n":                     `{"a":"x","b":"1,5"}`,
		"a, b\nx, y\n":                            `{"a":"x","b":"y"}`,
		"a,b\nx, y\n\"\",\n":                      `{"a":"x","b":" y"}{"a":"","b":""}`,
		"\"a\",\"b\"\nw,x\n\"\",\"\"\ny,z":        `"x"}{"a":"y"`,
		",a\n0,x\n":                               `{"column1":"0","a":"x"}`,
		"a\tb\n\"x\" y\tz\n":                      `{"a":"\"x\" y","b":"z"}`,
		"a\nx;y\nz\n\"\"\n":                       `{"a":"x;y"}{"a":"z"}{"a":""}`,
		"a,b\n\"x\ny\",1\n2\n":                    "line 4: the row has 1 cell",
		"a,b\n1,2,3\n4,5,6\n":                     "line 2: the row has 3 cells",
		"a,b\nu,v,w\nx,y,z\n":                     "line 2: the row has 3 cells",
		"amount\n1,5\n2,5\n":                      "line 2: the row has 2 cells",
		"a,b\n1,\"x\n2,y\n":                       "line 2: a cell starts with a quote",
		"a,b\n1,\"x\"y\n":                         "line 2: text follows",
		"a;b,c\n1;2,3\n":                          "set --delimiter",
		"Report,Q1\n\nid,n\n1,x\n":                `{"id":"1","n":"x"}`,
		"id,n\n\nu,v\nw,x\n":                      `{"id":"u","n":"v"}`,
		"Sales,,\narea,2024,2025\nN,1,2\n":        `{"area":"N","2024":"1","2025":"2"}`,
		"a,a\n":                                   "two columns",
		"a,b\n1,2\na,b\n":                         "line 3: the header is repeated",
		"a\nerror: the export is incomplete: x\n": "line 2: the file is an incomplete export",
		"a\n\"" + strings.Repeat("x\n", 1<<20):    "line 2: line too long",
	} {
		if got := tableText(file, 0); !strings.Contains(got, want) {
			t.Errorf("%.40q: got %.200s, want %s", file, got, want)
		}
	}
	if got := tableText("a,b\n1,2\nx,y\n", 2); got != `{"1":"x","2":"y"}` {
		t.Errorf("--header-line: %s", got)
	}
}

func TestEvidenceAboutHeaders(t *testing.T) {
	for want, files := range map[string][]string{
		"data": {
			"1,x\n2,y", "x,11.99\ny,12.99", "x,1", "1f2a1c9e-1111-4222-8333-444455556666,x\nff2a1c9e-1111-4222-8333-444455556666,y",
			"Ada,ada@example.org\nBo,bo@example.org", "x,2024-01-01T08:00:00Z\ny,2024-01-02T08:00:00Z", "x;12,50 €\ny;3 €", "x,true\ny,false",
			"Ada,N/A\nBo,5",
			"ORD-17,x\nORD-18,y", "Ada,paid\nBo,open\nCy,paid", "Ada,NULL,5\nBo,1,6", "Ada,1990,2020\nBo,1985,2015", "x,01-Jan-24\ny,02-Feb-24",
		},
		"header": {"id,n\n1,x", "name,Q1,Q2\nx,1,2", "area,2024,2025,sum\nN,1,2,3", "type,n\ntype,1", "mail\nada@example.org", "a,b\n1,2\na,b"},
		"open":   {"name,city\nAda,London", "Ada,London", "col1,col2\nv1,v2", "area,2024,2025\nN,1,2"},
	} {
		for _, file := range files {
			table := NewTable(strings.NewReader(file), 1<<20)
			err := table.ReadHeader("", 0)
			got := "open"
			if table.Data != "" {
				got = "data"
			} else if table.Confirmed {
				got = "header"
			}
			if err != nil || got != want {
				t.Errorf("%q: %s, want %s: %v", file, got, want, err)
			}
		}
	}
}

func TestWindowMayEndAnywhere(t *testing.T) {
	for shift := range 50 {
		long := strings.Repeat("x", windowBytes-shift)
		want := `{"a":"` + long + `","b":"1"}{"a":"p\n\"q\"","b":"\\"}`
		if got := tableText("a;b\r\n"+long+";1\r\n\"p\r\n\"\"q\"\"\";\"\\\"\r\n", 0); got != want {
			t.Errorf("CSV, %d: %s", shift, strings.Replace(got, long, "", 1))
		}
		if got := objectsText("[" + strings.Replace(want, "}{", "},\n{ ", 1) + "]"); got != want {
			t.Errorf("JSON, %d: %s", shift, strings.Replace(got, long, "", 1))
		}
	}
}

func TestObjects(t *testing.T) {
	for file, want := range map[string]string{
		"[\n {\"a\": 1.10,\n \"b\": \"} \"},\n {}\n][]\n{}": `{"a":1.10,"b":"} "}{}{}`,
		"{\n}\n{\n\"a\": 1 2\n}":                            "line 4: invalid character '2'",
		"{\"a\":1\n{}\n":                                    "line 2: invalid character '{'",
		"[{},\n]":                                           "line 2: want a JSON object",
		"[{}\n{}]":                                          "line 2: want a comma",
		"[{},":                                              "truncated",
		`{"a":"`:                                            "truncated",
		`{"a":` + strings.Repeat("[", 1<<19):                "levels",
	} {
		if got := objectsText(file); !strings.Contains(got, want) {
			t.Errorf("%.40q: got %s, want %s", file, got, want)
		}
	}
}

func TestObjectsAgreeWithEncodingJSON(t *testing.T) {
	const alphabet = "{}[]\",:\\ \n\t\x00\f01-+.eun"
	random := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		text := []byte(`{"a": [1, -0.5e3, {"b\\": null}], "long text": "é \"\u00e9", "c": true}`)
		for range 2 {
			text[1+random.IntN(len(text)-1)] = alphabet[random.IntN(len(alphabet))]
		}
		objects := Objects{window: window{text: string(text), err: io.EOF, limit: len(text)}}
		got, err := objects.Next()
		var want bytes.Buffer
		valid := json.Compact(&want, text) == nil
		if valid != (err == nil && isBlank(objects.text)) || valid && got != want.String() {
			t.Fatalf("%q: %q, %v", text, got, err)
		}
	}
}

func TestNumbers(t *testing.T) {
	comma := Notation{Decimal: "comma"}
	for notation, cases := range map[Notation]map[string]string{
		{}:                 {"007": "7", "+.50": "0.50", "−1 234.5E+3": "-1234.5E+3", "1.234": "1.234", "1,234.5": "1234.5", "1,5": "refused", "1,234": "refused", "1-2": "", "NaN": ""},
		{Semicolons: true}: {"1.234": "refused", "0.234": "0.234", "1.23": "1.23"},
		{Decimal: "point"}: {"1,234": "1234", "1,5": "refused"},
		comma:              {"1.234,50": "1234.50", "1.5": "refused", "18446744073709551617": "18446744073709551617"},
	} {
		for cell, want := range cases {
			got, err := notation.number(cell)
			if err != nil && strings.Contains(err.Error(), "--decimal") {
				got = "refused"
			}
			if got != want {
				t.Errorf("%q with %+v: got %q, want %q", cell, notation, got, want)
			}
		}
	}
}

func TestRoundedIntegers(t *testing.T) {
	for cell, rounded := range map[string]bool{
		"1.23457E+15": true, "-1,2E+11": true, " 1E+18": true, "1E+10": false, "1.23456789012E+11": false, "1e+15": false, "123": false,
	} {
		if err := CheckInteger(cell); (err != nil) != rounded {
			t.Errorf("%q: %v", cell, err)
		}
	}
}
