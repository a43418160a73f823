package jsonscan

import (
	"math"
	"slices"
	"strings"
	"unicode/utf8"
	"unsafe"
)

// Tree is a parsed text. It only notes where the values are, in memory that the next text reuses,
// so parsing allocates nothing. The zero value is ready for use.
type Tree struct {
	// ValuesMax bounds the tree's memory; 0 does not. An array or object that would take the tree
	// beyond this number of values is checked, but has no items; see [Value.Cut].
	ValuesMax int

	text    string
	nodes   []node
	limit   int  // ValuesMax, or the largest int
	escapes bool // a string has a backslash
	wide    bool // a string has bytes beyond ASCII
	utf8    bool
	bare    bool // the text is only checked, and gets no nodes
}

// ValueBytes is the memory of a value in a tree.
const ValueBytes = int(unsafe.Sizeof(node{}))

// Grow makes room for a text with that many values. Growing step by step would take several times
// the memory.
func (t *Tree) Grow(values int) { t.nodes = slices.Grow(t.nodes[:0], values) }

// node is a value, which is followed by the nodes inside it.
type node struct {
	start, end         uint32 // in Tree.text
	nameStart, nameEnd uint32 // of an object's member, with the quotes
	after              uint32 // the index of the next node that is not inside this one
	items              uint32
	kind               Kind
	escaped            bool
	nameEscaped        bool
	cut                bool
}

// Kind is the type of a value.
type Kind uint8

// The kinds of values.
const (
	Null Kind = iota
	Boolean
	Number
	String
	Array
	Object
)

// Parse replaces the tree, and reports whether the text is [Valid]. The values share the text's
// memory, even those that are strings: clone a string to keep it after the text changes.
func (t *Tree) Parse(text []byte) bool { return t.ParseString(view(text)) }

// ParseString is like Parse.
func (t *Tree) ParseString(text string) bool {
	*t = Tree{ValuesMax: t.ValuesMax, text: text, nodes: t.nodes[:0], limit: t.ValuesMax}
	if t.limit <= 0 {
		t.limit = math.MaxInt
	}
	if uint64(len(text)) > math.MaxUint32 {
		return false
	}
	end := t.value(skipSpace(text, 0), DepthMax)
	t.utf8 = !t.wide || utf8.ValidString(text)
	return end != failed && skipSpace(text, end) == len(text)
}

// Root returns the value of a valid text.
func (t *Tree) Root() Value { return Value{tree: t} }

// Len returns the number of values, at any depth.
func (t *Tree) Len() int { return len(t.nodes) }

// IsUTF8 reports whether a valid text is UTF-8.
func (t *Tree) IsUTF8() bool { return t.utf8 }

// HasEscapes reports whether a valid text has a backslash.
func (t *Tree) HasEscapes() bool { return t.escapes }

// Value is a value in a tree, and is valid until the next Parse. The zero value is absent.
type Value struct {
	tree  *Tree
	index uint32
}

func (v Value) node() *node { return &v.tree.nodes[v.index] }

// Absent reports whether v is the zero value, whose only other method is Is.
func (v Value) Absent() bool { return v.tree == nil }

// Is reports whether the value is present, and of a kind.
func (v Value) Is(k Kind) bool { return !v.Absent() && v.Kind() == k }

// Kind returns the value's type.
func (v Value) Kind() Kind { return v.node().kind }

// Raw returns the value as it is written.
func (v Value) Raw() string {
	n := v.node()
	return v.tree.text[n.start:n.end]
}

// Text returns the content of a string, as [Unquote] does, and other values as they are written.
func (v Value) Text() string {
	if n := v.node(); n.kind == String {
		return v.tree.unquote(n.start, n.end, n.escaped)
	}
	return v.Raw()
}

// Bytes is like Text. The result must not be changed.
func (v Value) Bytes() []byte {
	text := v.Text()
	return unsafe.Slice(unsafe.StringData(text), len(text))
}

// Name returns the name of an object's member.
func (v Value) Name() string {
	n := v.node()
	return v.tree.unquote(n.nameStart, n.nameEnd, n.nameEscaped)
}

func (t *Tree) unquote(start, end uint32, escaped bool) string {
	if escaped || !t.utf8 {
		return Unquote(t.text[start:end])
	}
	return t.text[start+1 : end-1]
}

// Cut reports whether the items of an array or object were left out, because of [Tree.ValuesMax].
func (v Value) Cut() bool { return v.node().cut }

// Empty reports whether the value has no items.
func (v Value) Empty() bool { return v.node().after == v.index+1 }

// Len returns the number of items.
func (v Value) Len() int { return int(v.node().items) }

// First returns the first item of a value that is not empty.
func (v Value) First() Value { return Value{v.tree, v.index + 1} }

// Member returns the last member with a name. It is absent if there is none, or v is no object.
func (v Value) Member(name string) (last Value) {
	if v.Kind() != Object {
		return last
	}
	for m := range v.Items {
		if m.Name() == name {
			last = m
		}
	}
	return last
}

// MemberText returns the member with a name if it is a string.
func (v Value) MemberText(name string) (string, bool) {
	if m := v.Member(name); m.Is(String) {
		return m.Text(), true
	}
	return "", false
}

// String returns the start of the value, for an error.
func (v Value) String() string {
	const shownMax, readMax = 60, 4 << 10
	raw := v.Raw()
	text := Compact(raw[:min(len(raw), readMax)])
	if len(text) > shownMax || len(raw) > readMax {
		return strings.ToValidUTF8(text[:min(len(text), shownMax)], "") + "..."
	}
	return text
}

// Items yields the elements of an array, or the members of an object, in order and with
// repetitions.
func (v Value) Items(yield func(Value) bool) {
	end := v.node().after
	for i := v.index + 1; i < end && yield(Value{v.tree, i}); {
		i = v.tree.nodes[i].after
	}
}
