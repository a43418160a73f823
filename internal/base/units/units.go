package units

import (
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"
	"unicode"
)

// Unit is the unit of a key's or flag's plain number, such as milliseconds or bytes.
type Unit struct {
	name  string
	scale int64 // the size of the unit, in nanoseconds or bytes
	size  bool
	rate  bool // the unit is a rate per second
	parts bool // the number may have a fraction
}

// The units of keys and flags.
var (
	Milliseconds   = Unit{name: "milliseconds", scale: int64(time.Millisecond)}
	Seconds        = Unit{name: "seconds", scale: int64(time.Second)}
	Minutes        = Unit{name: "minutes", scale: int64(time.Minute)}
	Hours          = Unit{name: "hours", scale: int64(time.Hour)}
	Days           = Unit{name: "days", scale: day}
	Bytes          = Unit{name: "bytes", scale: 1, size: true}
	BytesPerSecond = Unit{name: "bytes per second", scale: 1, size: true, rate: true}
	Mebibytes      = Unit{name: "MiB", scale: 1 << 20, size: true}
	Gigabytes      = Unit{name: "GB", scale: 1e9, size: true, parts: true}
)

const day = int64(24 * time.Hour)

// timeScales are the units of durations. They are case-sensitive, because M could mean month or
// minute. Months are not supported, because they have no fixed length.
var timeScales = map[string]int64{
	"ns": 1, "us": 1e3, "µs": 1e3, "ms": 1e6, "s": 1e9, "sec": 1e9, "second": 1e9, "seconds": 1e9,
	"m": 60e9, "min": 60e9, "minute": 60e9, "minutes": 60e9, "h": 3600e9, "hour": 3600e9, "hours": 3600e9,
	"d": day, "day": day, "days": day, "w": 7 * day, "week": 7 * day, "weeks": 7 * day,
}

// sizeScales are matched in lower case. K, M and G are missing: they are powers of 1000 for
// Kubernetes, and of 1024 for Java and Docker.
var sizeScales = map[string]int64{
	"b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12, "pb": 1e15,
	"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40, "pib": 1 << 50,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40, "pi": 1 << 50,
}

// textMax limits the length of a value, and so the cost of exact arithmetic on it.
const textMax = 64

// sum adds the terms of a text such as "1h 30m". It returns nil if the text is anything else.
func sum(text string, scales map[string]int64, terms int) *big.Rat {
	if text = strings.TrimSpace(text); text == "" || len(text) > textMax {
		return nil
	}
	total := new(big.Rat)
	for ; text != ""; terms-- {
		rest := strings.TrimLeft(text, "0123456789.")
		n, ok := new(big.Rat).SetString(text[:len(text)-len(rest)])
		rest = strings.TrimSpace(rest)
		text = strings.TrimLeftFunc(rest, unicode.IsLetter)
		scale := scales[rest[:len(rest)-len(text)]]
		if !ok || scale == 0 || terms == 0 {
			return nil
		}
		total.Add(total, n.Mul(n, big.NewRat(scale, 1)))
		text = strings.TrimSpace(text)
	}
	return total
}

// ParseDuration is like [time.ParseDuration], but also takes days and weeks, and the durations that
// the console prints, such as "2 h 5 min".
func ParseDuration(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	if n := sum(text, timeScales, textMax); n != nil {
		if whole := new(big.Int).Quo(n.Num(), n.Denom()); whole.IsInt64() {
			return time.Duration(whole.Int64()), nil
		}
		return 0, errors.New("want a duration of at most 292 years")
	}
	return 0, errors.New("want a duration with a unit, such as 500ms, 30s, 5m, 2h or 7d")
}

// Plain converts a duration or size such as "7d" to a plain number in the unit u. Text that does
// not both begin with a digit and end with a letter is returned unchanged, for the caller's own
// parser. Fractions of a byte are dropped; any other value must be a whole number of u, unless u is
// Gigabytes.
func (u Unit) Plain(text string) (string, error) {
	amount := strings.TrimSpace(text)
	if digits := strings.TrimLeft(amount, "+-."); digits == "" || !unicode.IsDigit(rune(digits[0])) ||
		strings.TrimRightFunc(amount, unicode.IsLetter) == amount {
		return text, nil
	}
	n, want := sum(amount, timeScales, textMax), "a duration such as 500ms, 30s, 5m, 2h or 7d"
	if u.size {
		if amount = strings.ToLower(amount); u.rate {
			amount = strings.TrimSuffix(amount, "/s")
		}
		n, want = sum(amount, sizeScales, 1), "a size such as 64KiB, 100MB or 2GiB"
	}
	if n == nil {
		return "", fmt.Errorf("%.80q is neither a number of %s nor %s", text, u.name, want)
	}
	n.Quo(n, big.NewRat(u.scale, 1))
	if u.parts {
		return n.FloatString(9), nil
	}
	whole := new(big.Int).Quo(n.Num(), n.Denom())
	if !n.IsInt() && (u.scale > 1 || whole.Sign() == 0) {
		return "", fmt.Errorf("%q is not a whole number of %s", text, u.name)
	}
	return whole.String(), nil
}

// Plain applies [Unit.Plain] to the value of a configuration key, a quota or a field of JSON. The
// unit follows from the name. The values of other names are returned as they are.
func Plain(name, value string) (string, error) {
	if u, ok := Of(name); ok {
		return u.Plain(value)
	}
	return value, nil
}

// Of returns the unit that the name of a key implies, such as milliseconds for retention.ms.
func Of(name string) (u Unit, ok bool) {
	words := strings.Split(strings.ReplaceAll(name, "_", "."), ".")
	ends := func(suffixes ...string) bool {
		all := "." + strings.Join(words, ".")
		return slices.ContainsFunc(suffixes, func(s string) bool { return strings.HasSuffix(all, "."+s) })
	}
	switch {
	case ends("ms", "millis"):
		return Milliseconds, true
	case ends("seconds", "secs"):
		return Seconds, true
	case ends("minutes"):
		return Minutes, true
	case ends("hours"):
		return Hours, true
	case ends("bytes.per.second", "byte.rate", "throttled.rate"):
		return BytesPerSecond, true
	case slices.Contains(words, "bytes"), ends("buffer.size", "receive.size"):
		return Bytes, true
	}
	return u, false
}
