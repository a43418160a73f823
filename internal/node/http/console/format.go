package console

import (
	"fmt"
	"html/template"
	"math"
	"net/http"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"chronik/internal/base/human"
	"chronik/internal/node/http/api"
)

// functions returns the functions of templates. Those for numbers take any numeric type, or a
// pointer to one; nil is shown as a dash.
func functions() template.FuncMap {
	return template.FuncMap{
		"href":      href,      // href "topic" "topic" .Name
		"command":   command,   // command "topic" "list"
		"commandOn": commandOn, // commandOn "topic describe" .Name
		"size":      size,      // 1.5 MiB
		"count":     count,     // 1,234,567
		"compact":   compact,   // 1.2M
		"counted":   counted,   // counted 2 "topic": 2 topics
		"lag":       lag,       // lag .Lag .Uncommitted: 5, or 5 to 782
		"duration":  duration,  // formats a time.Duration: 2 h 5 min
		"seconds":   seconds,   // like duration, for a number of seconds
		"millis":    millis,    // like duration, for a number of milliseconds
		"utc":       utc,       // 2026-12-24 08:00:00 UTC
		"ago":       ago,       // 5 min ago
		"join":      join,      // the elements of any slice, with commas
		"sentence":  sentence,  // an error or a text, with a period
		"bar":       newBar,    // bar VALUE TOTAL TONE, for the template "bar"
		"empty":     newEmpty,  // empty TITLE TEXT [COMMAND], for the template "empty"
		"refused":   refused,   // whether an error is a lack of permission

		"groupBadge": groupBadge, // the state of an api.GroupRow, for the template "badge"
	}
}

// unknown stands for a missing value.
const unknown = "–"

// numeric returns the value of a number, or of a pointer to a number, and false for nil and NaN.
func numeric(v any) (float64, bool) {
	switch n := reflect.Indirect(reflect.ValueOf(v)); {
	case n.CanInt():
		return float64(n.Int()), true
	case n.CanUint():
		return float64(n.Uint()), true
	case n.CanFloat():
		return n.Float(), !math.IsNaN(n.Float())
	}
	return 0, false
}

func size(bytes any) string {
	n, ok := numeric(bytes)
	if !ok || n < 0 {
		return unknown
	}
	return human.Size(n)
}

func compact(v any) string {
	n, ok := numeric(v)
	if !ok {
		return unknown
	}
	return human.Rounded(n)
}

// count shows an integer exactly, and rounds other numbers.
func count(v any) string {
	f, ok := numeric(v)
	switch n := reflect.Indirect(reflect.ValueOf(v)); {
	case !ok || math.IsInf(f, 0):
		return unknown
	case n.CanInt():
		return human.Number(n.Int())
	case n.CanUint():
		return human.Number(n.Uint())
	}
	return human.Number(int64(math.Round(f)))
}

// lag shows the records that a group may have left to read; see api.GroupRow.
func lag(committed, uncommitted int64) string {
	if committed = max(committed, 0); uncommitted > 0 {
		return count(committed) + " to " + count(committed+uncommitted)
	}
	return count(committed)
}

func counted(n any, thing string) string {
	f, _ := numeric(n) // an unknown number takes the plural
	return count(n) + " " + human.Plural(int64(math.Round(f)), thing)
}

func duration(d time.Duration) string { return seconds(d.Seconds()) }

func millis(v any) string {
	n, ok := numeric(v)
	if !ok {
		return unknown
	}
	return seconds(n / 1000)
}

func seconds(v any) string {
	s, ok := numeric(v)
	if !ok || s < 0 || math.IsInf(s, 0) {
		return unknown
	}
	return human.Seconds(s)
}

// instant returns the value of a time.Time, a *time.Time or milliseconds since 1970, and false for
// a missing time.
func instant(v any) (time.Time, bool) {
	switch t := v.(type) {
	case time.Time:
		return t, !t.IsZero()
	case *time.Time:
		if t != nil {
			return instant(*t)
		}
	case int64:
		return time.UnixMilli(t), t >= 0
	}
	return time.Time{}, false
}

func utc(v any) string {
	t, ok := instant(v)
	if !ok {
		return unknown
	}
	return t.UTC().Format(time.DateTime) + " UTC"
}

func ago(v any) string {
	t, ok := instant(v)
	switch d := time.Since(t).Truncate(time.Second); {
	case !ok:
		return unknown
	case d < 0:
		return "in " + duration(-d)
	case d == 0:
		return "just now"
	case d > time.Minute:
		return duration(d.Truncate(time.Minute)) + " ago"
	default:
		return duration(d) + " ago"
	}
}

func join(list any) string {
	var texts []string
	for _, element := range reflect.ValueOf(list).Seq2() {
		texts = append(texts, fmt.Sprint(element))
	}
	return strings.Join(texts, ", ")
}

// sentence turns a message of /v1 into a sentence. A first word that may be a name or a key keeps
// its case.
func sentence(v any) string {
	text := fmt.Sprint(v)
	if word, _, _ := strings.Cut(text, " "); word != "" && word != "chronik" && !strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsLetter(r) }) {
		first, n := utf8.DecodeRuneInString(text)
		text = string(unicode.ToUpper(first)) + text[n:]
	}
	if text != "" && !strings.ContainsAny(text[len(text)-1:], ".?!") {
		text += "."
	}
	return text
}

func refused(err error) bool {
	return api.Status(err) == http.StatusForbidden || api.Status(err) == http.StatusUnauthorized
}

// empty is the data of the template for an empty list: why it is empty, and what to do.
type empty struct {
	Title, Text string
	Commands    []string
}

func newEmpty(title, text string, commands ...string) empty { return empty{title, text, commands} }

// lazyRegexp compiles an expression at its first use, so that a start does not pay for it.
func lazyRegexp(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}
