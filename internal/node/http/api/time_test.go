package api

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestParseTime(t *testing.T) {
	now := time.UnixMilli(1_000_000_000_000).UTC()
	for given, want := range map[string]int64{
		"2h": now.Add(-2 * time.Hour).UnixMilli(), "1.5d": now.Add(-36 * time.Hour).UnixMilli(), "2001-09-09T01:46:40Z": now.UnixMilli(),
		"2001-09-09T03:46+02:00": now.UnixMilli() - 40_000, "2001-09-09": 999_993_600_000, "999993600000": 999_993_600_000, "0": 0, "1000": 1000,
		"2026-12-01T08:00Z": 1796112000000, "2026-12-01T08:00:00.5Z": 1796112000500, "2026-12-01T09:00+01:00": 1796112000000,
		// As commands and the console print them:
		"2001-09-09 01:46:40.123": now.UnixMilli() + 123, " 2001-09-09 01:46:40 UTC": now.UnixMilli(), "@2001-09-09 02:46:40 +0100": now.UnixMilli(),
		"5 min ago": now.UnixMilli() - 300_000, "1h05m ago": now.UnixMilli() - 3_900_000, "1960-01-01": 0, "9000w": 0,
	} {
		if got, err := ParseTime(given, now); err != nil || got != want {
			t.Errorf("%q: %d, want %d, %v", given, got, want, err)
		}
	}
	for given, want := range map[string]string{
		"-2h": "want a time such as", "yesterday": "want a time such as", "": "want a time such as", "-5": "want a time such as",
		"1764576000": "for seconds, write 2025-12-01T08:00:00Z", "20261224": "January 1970", "1764576000000000": "centuries ahead",
		"2026-12-24 08:00:00 CET": "want a time such as", "12/01/2026": "want a time such as", "+2h": "want a time such as",
		"2026-12-24T08:00:00": "no time zone: want 2026-12-24T08:00:00Z",
		"2026-12-24 08:00":    "no time zone: want 2026-12-24T08:00:00Z",
	} {
		if got, err := ParseTime(given, now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %d, %v", given, got, err)
		}
	}
}

func TestParsePosition(t *testing.T) {
	now := time.UnixMilli(1_000_000_000_000)
	for given, want := range map[string]Position{
		"": {}, "end": {}, "-0": {}, "-5": {FromEnd, -5}, "start": {Kind: AtStart}, "010": {AtOffset, 10}, "1,234,567": {AtOffset, 1234567},
		"1000000000000": {AtOffset, 1e12}, "@1000000000000": {AtTime, 1e12}, "1s": {AtTime, 1e12 - 1000}, "2001-09-09 01:46:40": {AtTime, 1e12},
	} {
		if got, err := ParsePosition(given, now); got != want || err != nil {
			t.Errorf("%q: %v, %v", given, got, err)
		}
	}
	for _, given := range []string{"+5", "1,2", "1.500", "-2h", "@", "@-5", "0x10", "99999999999999999999"} {
		if got, err := ParsePosition(given, now); err == nil {
			t.Errorf("%q: %v", given, got)
		}
	}
}

func TestWithZone(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	for given, want := range map[string]string{
		"2026-12-24 08:00:00.123": "2026-12-24T08:00:00.123+01:00", "@2026-10-25 01:59:59": "@2026-10-25T01:59:59+02:00",
		"2026-12-24 08:00:00 UTC": "2026-12-24 08:00:00 UTC", "2026-12-24": "2026-12-24", "2h": "2h",
		"2026-10-25 02:30:00": "", "2026-03-29 02:30:00": "", // twice, and never
	} {
		if got, err := WithZone(given, berlin); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: %q, %v", given, got, err)
		}
	}
}
