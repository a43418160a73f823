package dates

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestTimestamps(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	const eight = "2026-12-24T08:00:00Z"
	for notation, cases := range map[Notation]map[string]string{
		{}: {
			eight: eight, "1798099200000": eight, "2026-12-24 09:00:00+01": eight, "Dec 24, 2026 8:00 AM UTC": eight, "2026-12-24T09:00+01:00": eight,
			"24.12.2026": "2026-12-24T00:00:00Z", "01/02/2026": "--date-order", "2026-12-24 08:00": "--timezone", "1798099200": "--timestamp-unit",
			"202612240800": "--timestamp-unit", "1.2.26": "--date-order",
			"": "not a date", "1/2/26": "four-digit", "2026-02-30": "not a date", "9999-12-31": "1678 to 2262",
			"1969-12-31": "1969-12-31T00", "-14182940000": "1969-07-20T20:17:40Z", "-14182940": "--timestamp-unit", "0026-12-24": "1678 to 2262",
		},
		{DateOrder: "mdy"}:               {"01/02/2026": "2026-01-02T", "1/2/26 8:00Z": "2026-01-02T08", "1/2/70": "1970-01-02T", "24/12/2026": "not a date with --date-order mdy"},
		{DateOrder: "dmy", Zone: berlin}: {"1.7.2026 10:00": "2026-07-01T08:00:00Z", "25.10.2026 2:30": "clocks change", "29.3.2026 2:30": "clocks change"},
		{Unit: time.Second}:              {"1798099200.25": "2026-12-24T08:00:00.25Z", "-0.25": "1969-12-31T23:59:59.75Z"},
		{Unit: time.Microsecond}:         {"1798099200000000": eight},
	} {
		for text, want := range cases {
			at, err := notation.Timestamp(text)
			got := at.UTC().Format(time.RFC3339Nano)
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, want) {
				t.Errorf("%q: got %s, want %s", text, got, want)
			}
		}
	}
}
