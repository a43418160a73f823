package avro

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"chronik/internal/base/cursor"
	"chronik/internal/coord/schemas/schema"
)

const (
	cents  = `{'type':'bytes','logicalType':'decimal','precision':10,'scale':2}`
	events = `[{'type':'record','name':'x.Raised','fields':[{'name':'n','type':'int'}]},
		{'type':'record','name':'x.Lowered','fields':[{'name':'n','type':'int'}]},
		{'type':'record','name':'Moved','fields':[{'name':'n','type':'int'},{'name':'to','type':'int','default':0}]}]`

	unclear, invalid = "ambiguous", "invalid" // in place of a payload
)

func outcome(payload []byte, err error) string {
	switch {
	case errors.Is(err, schema.ErrAmbiguous):
		return unclear
	case err != nil:
		return invalid
	}
	return string(payload)
}

func TestAmbiguousDecimalNamesBothReadings(t *testing.T) {
	const fixed = `{'type':'fixed','name':'F','size':2,'logicalType':'decimal','precision':4,'scale':2}`
	for _, tc := range []struct{ schema, text, want string }{
		{cents, `"12"`, ""},
		{`['null','string',` + cents + `]`, `{"bytes":"12"}`, ""},
		// A union's value without its type name is not Avro's JSON encoding.
		{`['null',` + cents + `]`, `"12"`, "the number 12, or the bytes of 125.94"},
		{`['null',` + fixed + `]`, `{"F":"\u00002"}`, ""},
		{`['null',` + strings.NewReplacer(":2,", ":3,", ":4,", ":6,").Replace(fixed) + `]`,
			`{"F":"1.5"}`, "without quotes"},
	} {
		_, err := mustParse(t, tc.schema).AppendStandard(nil, []byte(tc.text))
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s as %s: %v, want %q", tc.text, tc.schema, err, tc.want)
		}
	}
}

func TestStandardDecimalsAreBytes(t *testing.T) {
	s := mustParse(t, cents)
	for unscaled := range 1 << 16 {
		high, low := byte(unscaled>>8), byte(unscaled)
		got, err := s.AppendStandard(nil, fmt.Appendf(nil, `"\u%04x\u%04x"`, high, low))
		if want := []byte{high, low}; err != nil || string(got) != string(want) {
			t.Fatalf("the bytes %q became %q: %v", want, got, err)
		}
	}
}

func TestTwoEncodings(t *testing.T) {
	optional := record(`{'name':'a','type':`+cents+`}`, `{'name':'b','type':['null','int'],'default':null}`)
	for _, tc := range []struct{ schema, text, standard, ours string }{
		{cents, `"09"`, "09", unclear},
		{cents, `"A2"`, "A2", invalid},
		{cents, `".125"`, ".125", invalid},
		{cents, `"2"`, "2", "\x00\xc8"},
		{cents, `"\u0007Ï"`, "\x07\xcf", invalid},
		{cents, `123.45`, "09", "09"},
		{cents, `"123.45"`, unclear, "09"},
		{cents, `"1.234"`, unclear, invalid}, // beyond the scale as a number, and beyond the precision as bytes
		{`['null',` + cents + `]`, `{"bytes":"1234567890123"}`, unclear, invalid},
		{`['null',` + cents + `]`, `{"bytes":"2"}`, "\x02\x022", unclear},
		{`['null',` + cents + `]`, `{"bytes":"A"}`, "\x02\x02A", invalid},
		{`['string',` + cents + `]`, `{"string":"2"}`, "\x00\x022", "\x00\x022"},
		{`['null',` + cents + `]`, `"2"`, unclear, "\x02\x04\x00\xc8"},
		{`{'type':'fixed','name':'F','size':2,'logicalType':'decimal','precision':4}`, `"12"`, unclear, "\x00\x0c"},
		{`{'type':'fixed','name':'F','size':2,'logicalType':'decimal','precision':4}`, `"\u00002"`, "\x002", invalid},
		{optional, `{"a":"2","b":null}`, "\x022\x00", "\x04\x00\xc8\x00"},
		{optional, `{"a":"2"}`, unclear, "\x04\x00\xc8\x00"},
		{optional, `{"a":0.5,"b":1}`, "\x022\x02\x02", "\x022\x02\x02"},
		{`{'type':'fixed','name':'U','size':16,'logicalType':'uuid'}`, `"0123456789abcdef"`, "0123456789abcdef", invalid},
		{`{'type':'fixed','name':'D','size':12,'logicalType':'duration'}`, `"0123456789ab"`, "0123456789ab", invalid},
		{`{'type':'int','logicalType':'date'}`, `"1970-01-02"`, "\x02", "\x02"},
		{`'long'`, `1.0E1`, "\x14", invalid},
		{`'long'`, `1.5`, invalid, invalid},
		{`'double'`, `"NaN"`, "\x00\x00\x00\x00\x00\x00\xf8\x7f", "\x00\x00\x00\x00\x00\x00\xf8\x7f"},
		{`'string'`, `"\ud83d\ude00\\ud800"`, "\x14😀\\ud800", "\x14😀\\ud800"},
		{`'string'`, `"\ud83d"`, invalid, invalid},
		{withField(`'int'`), `{"a":1,"b":2}`, "\x02", invalid},
		{withField(`'int'`), `{"a":1,"a":2}`, invalid, invalid},
		{withField(`'int'`), `{"b":2,"a":1}`, invalid, invalid},
		{`['string',{'type':'map','values':'string'}]`, `{"string":"a"}`, "\x00\x02a", unclear},
		{`['int','long']`, `1`, unclear, "\x00\x02"},
		{`['int','long']`, `{"long":1}`, "\x02\x02", "\x02\x02"},
		{events, `{"n":1}`, unclear, unclear},
		{events, `{"x.Lowered":{"n":1}}`, "\x02\x02", "\x02\x02"},
		{events, `{"Lowered":{"n":1}}`, "\x02\x02", "\x02\x02"},
		{strings.Replace(events, "x.Raised", "y.Lowered", 1), `{"Lowered":{"n":1}}`, invalid, invalid},
		{events, `{"n":1,"to":1}`, "\x04\x02\x02", "\x04\x02\x02"},
	} {
		s := mustParse(t, tc.schema)
		if got := outcome(s.AppendStandard(nil, []byte(tc.text))); got != tc.standard {
			t.Errorf("%s as Avro's JSON of %s: %q, want %q", tc.text, tc.schema, got, tc.standard)
		}
		if got := outcome(s.AppendPayload(nil, []byte(tc.text), "")); got != tc.ours {
			t.Errorf("%s as our JSON of %s: %q, want %q", tc.text, tc.schema, got, tc.ours)
		}
	}
}

func TestWrappersOnlyWhereNeeded(t *testing.T) {
	for _, tc := range []struct{ schema, payload, typed, fields string }{
		{events, "\x00\x02", `{"x.Raised":{"n":1}}`, `{"n":1}`},
		{events, "\x02\x02", `{"x.Lowered":{"n":1}}`, `{"n":1}`},
		{events, "\x04\x02\x00", `{"n":1,"to":0}`, `{"n":1,"to":0}`},
		{`['int','long']`, "\x00\x02", `1`, `1`},
		{`['int','long']`, "\x02\x02", `{"long":1}`, `1`},
		{`['null',{'type':'map','values':'int'}]`, "\x02\x02\x06map\x02\x00", `{"map":1}`, `{"map":1}`},
		{`['int',{'type':'map','values':'int'}]`, "\x02\x02\x06int\x02\x00", `{"map":{"int":1}}`, `{"int":1}`},
	} {
		s := mustParse(t, tc.schema)
		typed, err := s.AppendJSON(nil, []byte(tc.payload))
		if fields, _ := s.AppendFields(nil, []byte(tc.payload)); string(typed) != tc.typed || string(fields) != tc.fields {
			t.Errorf("%q of %s: %s and %s, %v", tc.payload, tc.schema, typed, fields, err)
		}
	}
}

// At each level the key could be a wrapper, and to try both readings doubles the work.
func TestTrialsShareOneLimit(t *testing.T) {
	text := `'int'`
	for range 100 {
		text = `['null',{'type':'map','values':` + text + `}]`
	}
	item := strings.Repeat("\x02\x02\x06map", 100) + "\x02" + strings.Repeat("\x00", 100)
	s := mustParse(t, `{'type':'array','items':`+text+`}`)
	d := decoder{Cursor: cursor.LittleEndian([]byte("\x04" + item + item + "\x00")), end: schema.JSONBytesMax, wraps: true}
	d.trial.steps = 1000
	if out := d.value(nil, s.root); d.trial.steps >= 0 || strings.Count(string(out), "map") < 300 {
		t.Errorf("with %d steps left: %s", d.trial.steps, out)
	}
}

// A value that is too large for a trial gets a wrapper only where a small one does.
func TestWrappersDoNotDependOnSize(t *testing.T) {
	const (
		texts = `['null','string',{'type':'map','values':'string'}]`
		note  = `['null',{'type':'record','name':'Note','fields':[{'name':'Note','type':%s}]}]`
		body  = `{'type':'record','name':'Body','fields':[{'name':'text','type':'string'}]}`
	)
	for _, tc := range []struct{ schema, text string }{
		{texts, `{"string":"…","b":"c"}`},
		{texts, `{"map":"…"}`},
		{texts, `{"map":{"string":"…"}}`},
		{fmt.Sprintf(note, `'string'`), `{"Note":"…"}`},
		{fmt.Sprintf(note, `{'type':'array','items':'string'}`), `{"Note":["…"]}`},
		{fmt.Sprintf(note, body), `{"Note":{"text":"…"}}`},
	} {
		s := mustParse(t, tc.schema)
		for _, size := range []int{1, trialBytesMax} {
			text := strings.Replace(tc.text, "…", strings.Repeat("x", size), 1)
			payload, err := s.AppendPayload(nil, []byte(text), "")
			if err != nil {
				t.Fatalf("%s with %d bytes: %v", tc.text, size, err)
			}
			if got, err := s.AppendJSON(nil, payload); err != nil || string(got) != text {
				t.Errorf("%s with %d bytes became %.40s: %v", tc.text, size, got, err)
			}
		}
	}
}
