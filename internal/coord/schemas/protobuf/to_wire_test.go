package protobuf

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"testing"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
)

var spellings = strings.Fields(`null true 0 -0 1 -1 1.0 1e2 1e39 2147483648 18446744073709551615
	"1" "01" "+1" "-0" "" []
	{} [null] [1] {"1":1,"01":2} {"true":true} "true" "ONE" "UNO" "NULL_VALUE" "NaN" "YQ" "YQ==" "YQ==\n" "-_8="
	"\ud83d"
	"\ud83d\ude00" "1s" "2026-12-24T08:00:00.5+01:00" "2026-12-24T08:00:00.1234567890Z" "0000-01-01T00:00:00Z"`)

// respell changes some values, and repeats, drops, renames and moves some members.
func (g generator) respell(v jsonscan.Value) string {
	how := g.IntN(60)
	if how < 3 {
		return pick(g, spellings...)
	}
	if v.Empty() {
		return v.Raw()
	}
	var items []string
	for item := range v.Items {
		items = append(items, g.label(v, item)+g.respell(item))
	}
	switch {
	case how == 7:
		items = append(items, strings.Replace(pick(g, items...), `"a`, pick(g, `"a`, `"b`), 1))
	case how > 7 && how < 12:
		items = items[1:]
	case how < 30:
		g.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
	}
	raw := v.Raw()
	return raw[:1] + strings.Join(items, ",") + raw[len(raw)-1:]
}

// label returns what comes before an item of v.
func (g generator) label(v, item jsonscan.Value) string {
	if !v.Is(jsonscan.Object) {
		return ""
	}
	name := item.Name()
	if how := g.IntN(60); how < 3 {
		name = strings.ReplaceAll(name, "_", "")
	} else if how == 3 {
		name = strings.Replace(name, "a", "b", 1)
	}
	return string(jsonscan.AppendString(nil, name)) + ":"
}

func TestBytesFromJSONAreTheLibrarys(t *testing.T) {
	g := generator{rand.New(rand.NewPCG(3, 4))}
	direct, refused := 0, 0
	for range 100 {
		s := mustParse(t, g.schema())
		for range 80 {
			printed, err := s.AppendMessageJSON(nil, []byte{0}, g.message(s, s.first, 2), false)
			if err != nil {
				continue
			}
			text := []byte(g.respell(jsontree.Scan(string(printed))))
			want, err := s.appendMarshaled([]byte{0}, s.first, text)
			got, ok := s.appendToWire([]byte{0}, s.first, text)
			switch {
			case ok && (err != nil || !bytes.Equal(got, want)):
				t.Fatalf("%s\n%s:\ngot  %x\nwant %x, %v", s.canonical, text, got, want, err)
			case ok:
				direct++
			case err != nil:
				refused++
			}
		}
	}
	if direct < 2000 || refused < 500 {
		t.Errorf("%d texts were encoded without the library, and it refused %d", direct, refused)
	}
}
