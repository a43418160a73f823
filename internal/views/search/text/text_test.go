package text

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/record"
)

// describe lists the words and fields of a record as text.
func describe(s *Splitter, names map[FieldName]string) string {
	var b strings.Builder
	var words []string
	for _, w := range s.Words {
		word := "|"
		if w.Hash != 0 {
			word = string(Fold(s.text(w.from, w.to)))
			if w.Hash != hashOf([]byte(word)) || w.Head != Head([]byte(word)) {
				word += "(wrong hash)"
			}
		}
		words = append(words, word)
	}
	fmt.Fprintln(&b, strings.Join(words, " "))
	for _, f := range s.Fields {
		name := names[f.Name]
		if name == "" {
			name = "?"
		}
		fmt.Fprintf(&b, "%s = %s %q\n", name, words[f.From:f.To], s.TextOf(&f))
	}
	return b.String()
}

func TestSplit(t *testing.T) {
	names := map[FieldName]string{Key: "key", Value: "value", FieldName(0): "root", Key.Of([]byte("id")): "key.id"}
	for _, name := range []string{"a", "b", "c", "é"} {
		names[FieldName(0).Of([]byte(name))] = name
		for _, inner := range []string{"b", "c"} {
			names[FieldName(0).Of([]byte(name)).Of([]byte(inner))] = name + "." + inner
		}
	}
	var s Splitter
	for _, tc := range []struct{ name, key, value, want string }{
		{"text", "4711", "Timeout while connecting to gateway-7, RETRY", `
4711 | timeout while connecting to gateway 7 retry
key = [4711] "4711"
value = [timeout while connecting to gateway 7 retry] "Timeout while connecting to gateway-7, RETRY"`},
		{"object", "", `{"a": 42, "b":{"c":"X Y"}, "c":[1,"z",{"b":true}, null]}`, `
a 42 b c x y c 1 z b true null
value = [a 42 b c x y c 1 z b true null] "{\"a\": 42, \"b\":{\"c\":\"X Y\"}, \"c\":[1,\"z\",{\"b\":true}, null]}"
a = [42] "42"
b.c = [x y] "X Y"
c = [1] "1"
c = [z] "z"
c.b = [true] "true"
c = [null] "null"`},
		{"escapes", "", `{"a":"caf\u00e9\n\"tea\" \ud83d\ude00","\u00c9":"b\\"}`, `
a café tea é b
value = [a café tea é b] "{\"a\":\"caf\\u00e9\\n\\\"tea\\\" \\ud83d\\ude00\",\"\\u00c9\":\"b\\\\\"}"
a = [café tea] "café\n\"tea\" 😀"
é = [b] "b\\"`},
		{"no document", "", `[2026-12-24] path "C:\new\table" missing`, `
2026 12 24 path c new table missing
value = [2026 12 24 path c new table missing] "[2026-12-24] path \"C:\\new\\table\" missing"`},
		{"truncated document", "", `{"a":"b c`, `
a b c
value = [a b c] "{\"a\":\"b c"`},
		{"empty containers", "", `{"a":{},"b":[],"c":""}`, `
a b c
value = [a b c] "{\"a\":{},\"b\":[],\"c\":\"\"}"
c = [] ""`},
		{"registry", "", "\x00\x00\x00\x00\x07{\"a\":1}", `
a 1
value = [a 1] "\x00\x00\x00\x00\a{\"a\":1}"
a = [1] "1"`},
		{"JSON key", `{"id":"x"}`, "y", `
id x | y
key = [id x] "{\"id\":\"x\"}"
key.id = [x] "x"
value = [y] "y"`},
		{"scripts", "", "ΣΊΣΥΦΟΣ Straße ПРИВЕТ 東京都 e\u0301te\u0301—ÉTÉ \u212a", `
σίσυφοσ strasse привет 東 京 都 été été k
value = [σίσυφοσ strasse привет 東 京 都 été été k] "ΣΊΣΥΦΟΣ Straße ПРИВЕТ 東京都 ` + "e\u0301te\u0301" + `—ÉTÉ ` + "\u212a" + `"`},
		{"binary", "", "\xff\xfehello\x00world\x80wide", `
hello world wide
value = [hello world wide] "\xff\xfehello\x00world\x80wide"`},
	} {
		v := record.View{Value: []byte(tc.value)}
		if tc.key != "" {
			v.Key = []byte(tc.key)
		}
		s.Split(&v)
		if got, want := describe(&s, names), strings.TrimPrefix(tc.want, "\n")+"\n"; got != want {
			t.Errorf("%s:\n%s\nwant\n%s", tc.name, got, want)
		}
	}
}

// The words of a text do not depend on where it is in memory and what follows it.
func TestWordsAtAnyPosition(t *testing.T) {
	text := strings.Repeat("a bc, defg-hijklmno PQRSTUVWXYZ0123456789 é ", 5)
	want := strings.FieldsFunc(strings.ToLower(text), func(r rune) bool { return strings.ContainsRune(" ,-", r) })
	for shift := range 70 {
		var s Splitter
		s.Split(&record.View{Value: []byte(strings.Repeat(".", shift) + text)})
		var got []string
		for _, w := range s.Words {
			got = append(got, string(Fold(s.text(w.from, w.to))))
			if w.Hash != hashOf([]byte(got[len(got)-1])) {
				t.Errorf("shift %d: wrong hash of %s", shift, got[len(got)-1])
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("shift %d: %q\nwant %q", shift, got, want)
		}
	}
}

// Any bytes can be split, and the words do not depend on the records before.
func FuzzSplit(f *testing.F) {
	for _, seed := range []string{`{"a":[1,{"b":"\\u00e9\\n"}],"c":null}`, `{"a`, `"\\`, "[[[[", "é\xff{}", "{\"a\":1,}"} {
		f.Add([]byte(seed))
	}
	var used Splitter
	f.Fuzz(func(t *testing.T, b []byte) {
		var fresh Splitter
		v := record.View{Key: b, Value: b}
		fresh.Split(&v)
		used.Split(&v)
		if !slices.Equal(fresh.Words, used.Words) || !slices.Equal(fresh.Fields, used.Fields) {
			t.Errorf("%q: %v\n%v", b, fresh, used)
		}
		for _, field := range fresh.Fields {
			if field.From > field.To || int(field.To) > len(fresh.Words) {
				t.Errorf("%q: field %+v of %d words", b, field, len(fresh.Words))
			}
			_ = fresh.TextOf(&field)
		}
		for _, w := range fresh.Words {
			if word := Fold(fresh.text(w.from, w.to)); w.Hash != 0 && (len(word) == 0 || w.Hash != hashOf(word)) {
				t.Errorf("%q: wrong hash of %q", b, word)
			}
		}
	})
}
