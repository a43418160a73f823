package jsontree

import (
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"unicode/utf8"

	"chronik/internal/base/invariant"
	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/schema"
)

// Parse reads one JSON value that is nested at most depthMax levels deep.
func Parse(text []byte, depthMax int) (Value, error) {
	var t Tree
	if err := t.read(text, depthMax); err != nil {
		return Value{}, err
	}
	t.build()
	return t.Root, nil
}

// Scan reads a text that is known to be valid JSON.
func Scan(text string) Value {
	var t Tree
	if t.parsed.ParseString(text) {
		t.build()
	} else {
		invariant.Report("a JSON text was read before it was validated")
	}
	return t.Root
}

// CheckText checks the nesting and the encoding of a JSON text, but not its syntax.
func CheckText(text []byte, depthMax int) error {
	if jsonscan.Deeper(text, depthMax) {
		return schema.Limit("the JSON text is nested deeper than %d levels", depthMax)
	}
	if !utf8.Valid(text) {
		return errors.New("the text is not UTF-8")
	}
	return nil
}

// Tree is a value in memory that can be reused, for the JSON of records. Unlike the values of a
// [jsonscan.Tree], from which it is built, its values can be changed.
type Tree struct {
	Root Value

	parsed jsonscan.Tree
	block  []Value // holds the items of all arrays and objects
}

var trees = sync.Pool{New: func() any { return new(Tree) }}

// Borrow is like Parse, for a value that is needed only until [Tree.Release].
func Borrow(text []byte, depthMax int) (*Tree, error) {
	t := trees.Get().(*Tree)
	if err := t.read(text, depthMax); err != nil {
		return nil, err
	}
	t.build()
	return t, nil
}

// reusedMax is the number of values in the largest tree that is reused.
const reusedMax = 1 << 14

// Release lets another call of Borrow overwrite the tree. It need not be called.
func (t *Tree) Release() {
	if t.parsed.Len() <= reusedMax {
		trees.Put(t)
	}
}

// Visit is like Borrow, but calls f with the value as it was parsed. The strings in it stay valid.
func Visit(text []byte, depthMax int, f func(jsonscan.Value)) error {
	t := trees.Get().(*Tree)
	if err := t.read(text, depthMax); err != nil {
		return err
	}
	f(t.parsed.Root())
	t.Release()
	return nil
}

func (t *Tree) read(text []byte, depthMax int) error {
	if err := CheckText(text, depthMax); err != nil || t.parsed.ParseString(string(text)) {
		return err
	}
	return json.Unmarshal(text, new(json.RawMessage)) // for its error
}

func (t *Tree) build() {
	t.block = slices.Grow(t.block[:0], t.parsed.Len()-1)
	t.Root = t.value(t.parsed.Root())
}

func (t *Tree) value(v jsonscan.Value) Value {
	kind := v.Kind()
	if kind != Array && kind != Object {
		return Value{Kind: kind, Text: v.Text()}
	}
	start := len(t.block)
	t.block = t.block[:start+v.Len()]
	items := t.block[start:start:len(t.block)]
	for item := range v.Items {
		built := t.value(item)
		if kind == Object {
			built.Key = item.Name()
		}
		items = append(items, built)
	}
	return Value{Kind: kind, Items: items}
}
