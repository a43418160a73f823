package jsonscan

import (
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"
)

// decoded returns a value as encoding/json does with UseNumber.
func decoded(v Value) any {
	switch v.Kind() {
	case Boolean:
		return v.Raw() == "true"
	case Number:
		return json.Number(v.Raw())
	case String:
		return string(v.Bytes())
	case Array:
		elements := []any{}
		for e := range v.Items {
			elements = append(elements, decoded(e))
		}
		return elements
	case Object:
		members := map[string]any{}
		for m := range v.Items {
			members[m.Name()] = decoded(m)
		}
		return members
	}
	return nil
}

// TestTreeIsLikeTheLibrary compares both on valid texts with up to two random changes.
func TestTreeIsLikeTheLibrary(t *testing.T) {
	valid := []string{`{"a":1,"b":[true,false,null,[],{}],"c":{"d":"x\n\u00e9","e\"":-1.5e3},"a":""}`, `[[1,2],{"":0}]`,
		`"a long text, with Zoë and ~ ! # [ ] in it"`, ` 10.25E+2 `}
	pieces := append(strings.Fields(`{ } [ ] , : " \ \u \ud800 0 - e . null "k" "k":1 é`), "", " ", "\n", "\x01", "\x1f", "\xff")
	r := rand.New(rand.NewPCG(1, 0))
	var tree Tree
	small := Tree{ValuesMax: 3}
	accepted := 0
	for range 50_000 {
		text := valid[r.IntN(len(valid))]
		for range r.IntN(3) {
			at := r.IntN(len(text))
			text = text[:at] + pieces[r.IntN(len(pieces))] + text[at+r.IntN(2):]
		}
		ok := json.Valid([]byte(text))
		if tree.Parse([]byte(text)) != ok || small.ParseString(text) != ok {
			t.Fatalf("%q: the library says that its validity is %v", text, ok)
		}
		if !ok {
			continue
		}
		accepted++
		var want any
		library := json.NewDecoder(strings.NewReader(text))
		library.UseNumber()
		if err := library.Decode(&want); err != nil || !reflect.DeepEqual(decoded(tree.Root()), want) {
			t.Fatalf("%q is read as %v, want %v (%v)", text, decoded(tree.Root()), want, err)
		}
		if tree.IsUTF8() != utf8.ValidString(text) || tree.HasEscapes() != strings.Contains(text, `\`) {
			t.Fatalf("%q: UTF-8: %v, escapes: %v", text, tree.IsUTF8(), tree.HasEscapes())
		}
	}
	if accepted < 10_000 || accepted > 40_000 {
		t.Errorf("%d texts were valid", accepted)
	}
}

func TestTreeDepth(t *testing.T) {
	for _, depth := range []int{DepthMax, DepthMax + 1} {
		for _, brackets := range [][2]string{{"[", "]"}, {`{"a":`, "}"}} {
			text := strings.Repeat(brackets[0], depth) + "1" + strings.Repeat(brackets[1], depth)
			if ok := new(Tree).ParseString(text); ok != json.Valid([]byte(text)) {
				t.Errorf("%d times %s: accepted: %v", depth, brackets[0], ok)
			}
		}
	}
}

func TestTreeCutsOnlyTheLongList(t *testing.T) {
	list := "[" + strings.Repeat(`{"x":[1]},`, 1000) + "2]"
	tree := Tree{ValuesMax: 100}
	if !tree.ParseString(`{"a":[1],"b":`+list+`,"c":[3]}`) || cap(tree.nodes) > 2*tree.ValuesMax {
		t.Fatalf("invalid, or %d nodes", cap(tree.nodes))
	}
	for m := range tree.Root().Items {
		if long := m.Name() == "b"; m.Cut() != long || m.Empty() != long || long && m.Raw() != list {
			t.Errorf("%s: cut: %v, %d items", m.Name(), m.Cut(), m.Len())
		}
	}
	if tree.Root().Len() != 3 {
		t.Errorf("%d members", tree.Root().Len())
	}
}

func TestMembers(t *testing.T) {
	var tree Tree
	long := strings.Repeat("é", 40)
	if !tree.ParseString(`{"a": 1, "list": [[1, 2], "x"], "\u0061": "last", "long": "` + long + `"}`) {
		t.Fatal("the text is refused")
	}
	root := tree.Root()
	list := root.Member("list")
	if text, ok := root.MemberText("a"); !ok || text != "last" || root.Len() != 4 {
		t.Errorf("a is %q, of %d members", text, root.Len())
	}
	if _, ok := root.MemberText("list"); ok || !list.Member("").Absent() || root.Member("b").Is(Null) {
		t.Error("a member was found that does not exist, or is no string")
	}
	if list.Len() != 2 || list.First().String() != "[1,2]" {
		t.Errorf("%v has %d items, and begins with %v", list, list.Len(), list.First())
	}
	if got, want := root.Member("long").String(), `"`+strings.Repeat("é", 29)+"..."; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
