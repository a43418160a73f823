package datafile

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/record"
	"chronik/internal/views/table/schema"
)

func statedFormat(t *testing.T, types string) (*schema.Schema, Format) {
	t.Helper()
	stated, err := schema.ParseTypes(types)
	if err != nil {
		t.Fatal(err)
	}
	return schema.First().Evolve(&schema.Shape{Stated: stated}), Format{Objects: true, Stated: stated}
}

func TestTimesInISO8601(t *testing.T) {
	eight := time.Date(2026, 12, 24, 8, 0, 0, 0, time.UTC)
	at := func(d time.Duration) string { return fmt.Sprint("v=", eight.Add(d).UnixMicro()) }
	for kind, cases := range map[string]map[string]string{ // "": the text is in a column beside
		"timestamptz": {
			"2026-12-24T08:00:00Z": at(0), "2026-12-24T08:00Z": at(0), "2026-12-24T08Z": at(0), "2026-12-24t08:00:00z": at(0),
			"2026-12-24T09:00:00+0100": at(0), "2026-12-24T09:00:00+01": at(0), "2026-12-24 09:00:00+01:00": at(0),
			"2026-12-24 09:00:00 +0100": at(0), "2026-12-24T04:30-03:30": at(0), "20261224T090000+0100": at(0),
			"2026-12-24T08:00:00,5Z": at(time.Second / 2), "2026-12-23T24:00Z": at(-8 * time.Hour),
			"2026-12-24T08:00:00.000001000000Z": at(time.Microsecond),
			"2026-12-24T08:00:00.123456789Z":    at(123456*time.Microsecond) + " v_nanos=789",
			"1969-12-31T23:59:59.999999999Z":    "v=-1 v_nanos=999",
			"2026-12-24T08:00:00":               "", "2026-12-24": "", "2026-12-24T08:00:00+1": "", "2026-12-24T08:00:00+01:": "",
			"2026-12-24T08:60Z": "", "2026-12-24T24:01Z": "", "2026-12-31T23:59:60Z": "", "2026-12-24T08:00:00.Z": "",
			"2026-1224T08:00Z": "", "2026-12-24T08:00ZZ": "", "0001-01-01T00:00+01": "", "9999-12-31T23:59-01": "",
		},
		"timestamp": {"2026-12-24T08:00": at(0), "2026-12-24 08:00:00.000000001": at(0) + " v_nanos=1", "2026-12-24T08:00Z": ""},
		"time":      {"00:01": "v=60000000", "T000001": "v=1000000", "00:00:00.000001002": "v=1 v_nanos=2", "24:00": "", "x": ""},
		"date":      {"19700103": "v=2", "2024-02-29": "v=19782", "2026-02-29": "", "2026-00-10": "", "2026-01-00": "", "0000-01-01": ""},
	} {
		s, f := statedFormat(t, "v "+kind)
		for value, want := range cases {
			if want == "" {
				want = "v_text=" + value
			}
			if got, _ := writeJSON(t, s, f, fmt.Sprintf(`{"v":%q}`, value)); got != want {
				t.Errorf("%s %s: %s; want %s", kind, value, got, want)
			}
		}
	}
}

func TestNanosecondsAtAnyDepth(t *testing.T) {
	const instant = `"1970-01-01T00:00:00.000001002Z"`
	for _, tc := range []struct{ types, value, want string }{
		{"a struct<at: timestamptz>", `{"a":{"at":@}}`, "a={at=1 at_nanos=2}"},
		{"a list<struct<at: timestamptz>>", `{"a":[{"at":@},{"at":"1970-01-01T00:00Z"}]}`, "a=[{at=1 at_nanos=2} {at=0}]"},
		{"a map<string, struct<at: timestamptz>>", `{"a":{"k":{"at":@}}}`, "a=<k:{at=1 at_nanos=2}>"},
		{"at timestamptz, at_nanos string", `{"at":@,"at_nanos":"x"}`, "at=1 at_nanos=x at_nanos_2=2"},
		{"a list<timestamptz>", `{"a":[@]}`, "whole"},
		{"at timestamptz", `{"at":@,"at.nanos":5}`, "whole"},
	} {
		s, f := statedFormat(t, tc.types)
		if got, _ := writeJSON(t, s, f, strings.ReplaceAll(tc.value, "@", instant)); got != tc.want {
			t.Errorf("%s: %s; want %s", tc.types, got, tc.want)
		}
	}
}

// TestNanosecondsWithoutColumn: the time has its column, and kafka.value has all digits.
func TestNanosecondsWithoutColumn(t *testing.T) {
	s, f := statedFormat(t, "a list<timestamptz>")
	w := NewWriter(s, f)
	if err := w.Add(0, &record.Record{Value: []byte(`{"a":["1970-01-01T00:00:00.000001002Z"]}`)}); err != nil {
		t.Fatal(err)
	}
	file, err := w.Close()
	if err != nil {
		t.Fatal(err)
	}
	if row := rows(t, file.Content)[0]; !strings.Contains(row, "a.list.element=1/") || !strings.Contains(row, ".000001002Z") {
		t.Error(row)
	}
}

// TestDialectsOfJSON: the fields beside a NaN or after a byte-order mark fill their columns, and
// kafka.value keeps the value.
func TestDialectsOfJSON(t *testing.T) {
	s, f := statedFormat(t, "price double, note string")
	for value, want := range map[string]string{
		`{"price": 9.5, "weight": NaN}`:       "price=9.5",
		`{"price": -Infinity, "note": "NaN"}`: "note=NaN",
		"\ufeff" + `{"price": 9.5}`:           "price=9.5",
	} {
		w := NewWriter(s, f)
		if err := w.Add(0, &record.Record{Timestamp: 1, Value: []byte(value)}); err != nil {
			t.Fatal(err)
		}
		if s.Evolve(w.Misses()) != s {
			t.Errorf("%s asks for another column", value)
		}
		file, err := w.Close()
		if err != nil {
			t.Fatal(err)
		}
		got := text(s.Columns(), readRows(t, s, file.Content)[0])
		if got != want || file.Whole != 1 || file.Unmatched != 0 {
			t.Errorf("%s: %s, %d whole, %d unmatched; want %s, 1, 0", value, got, file.Whole, file.Unmatched, want)
		}
	}
}
