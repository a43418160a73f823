package jsonscan

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"math"
	"reflect"
	"strconv"
	"strings"
	"sync"
)

// Unmarshal reads the first value of a text, as a [json.Decoder] with DisallowUnknownFields does.
// The fields of into that JSON can set must be zero, and its type must not be recursive.
func Unmarshal[T any](text []byte, into *T) error {
	if TryUnmarshal(text, into, math.MaxInt) {
		return nil
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(into)
}

// TryUnmarshal is the fast part of [Unmarshal]. It reads a text that is one valid value in the
// usual form: each member has exactly the name of a field and is given once, and no slice gets more
// than listMax elements. For other texts, it returns false and leaves into unchanged.
func TryUnmarshal[T any](text []byte, into *T, listMax int) bool {
	text = bytes.TrimRight(text, " \t\r\n")
	before := *into
	if n := tryFirst(text, into, listMax); n > 0 && n == len(text) {
		return true
	}
	*into = before
	return false
}

// tryFirst reads the first value of a text, and returns where it ends. If the result is 0, into may
// have been changed.
func tryFirst(text []byte, into any, listMax int) int {
	v := reflect.ValueOf(into).Elem()
	known, ok := fillers.Load(v.Type())
	if !ok {
		known, _ = fillers.LoadOrStore(v.Type(), fillerOf(v.Type()))
	}
	in := input{text: text, listMax: listMax}
	if !known.(filler)(&in, v) {
		return 0
	}
	return in.at
}

// input is a text that has not been validated.
type input struct {
	text    []byte
	at      int
	listMax int
}

// peek skips white space, and returns the next byte; 0 at the end.
func (in *input) peek() byte {
	for ; in.at < len(in.text); in.at++ {
		if c := in.text[in.at]; !isSpace(c) {
			return c
		}
	}
	return 0
}

// take reads the next byte if it is c.
func (in *input) take(c byte) bool {
	found := in.peek() == c
	if found {
		in.at++
	}
	return found
}

// value reads the next value; nil if it is not valid. It also refuses one that is nearly too deep,
// because the levels around it count too.
func (in *input) value() []byte {
	start := skipSpace(view(in.text), in.at)
	end := validEnd(view(in.text), start, DepthMax/2)
	if end == failed {
		return nil
	}
	in.at = end
	return in.text[start:end:end]
}

// quoted reads the next value if it is a valid string.
func (in *input) quoted() []byte {
	if in.peek() != '"' {
		return nil
	}
	return in.value()
}

// filler reads the next value into v, which is zero. It returns false if encoding/json must decide.
type filler func(in *input, v reflect.Value) bool

var fillers sync.Map // by reflect.Type

func fillerOf(t reflect.Type) filler {
	if reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]()) {
		return fillUnmarshaler
	}
	fill := func(*input, reflect.Value) bool { return false }
	switch kind := t.Kind(); {
	case kind == reflect.Struct:
		fill = structFiller(t)
	case kind == reflect.Pointer:
		fill = pointerFiller(t)
	case t == reflect.TypeFor[[]byte]():
		fill = fillBytes
	case kind == reflect.Slice:
		fill = sliceFiller(t)
	case t == reflect.TypeFor[string]():
		fill = fillString
	case t == reflect.TypeFor[bool]():
		fill = fillBool
	}
	return func(in *input, v reflect.Value) bool {
		if in.peek() == 'n' { // null leaves the zero value
			return in.value() != nil
		}
		return fill(in, v)
	}
}

func fillUnmarshaler(in *input, v reflect.Value) bool {
	value := in.value()
	return value != nil && v.Addr().Interface().(json.Unmarshaler).UnmarshalJSON(value) == nil
}

func fillString(in *input, v reflect.Value) bool {
	quoted := in.quoted()
	if quoted != nil {
		v.SetString(Unquote(quoted))
	}
	return quoted != nil
}

func fillBytes(in *input, v reflect.Value) bool {
	quoted := in.quoted()
	if quoted == nil {
		return false
	}
	decoded, err := base64.StdEncoding.DecodeString(Unquote(quoted))
	v.SetBytes(decoded)
	return err == nil
}

func fillBool(in *input, v reflect.Value) bool {
	value := view(in.value())
	v.SetBool(value == "true")
	return value == "true" || value == "false"
}

func pointerFiller(t reflect.Type) filler {
	fill := fillerOf(t.Elem())
	return func(in *input, v reflect.Value) bool {
		v.Set(reflect.New(t.Elem()))
		return fill(in, v.Elem())
	}
}

func sliceFiller(t reflect.Type) filler {
	fill := fillerOf(t.Elem())
	return func(in *input, v reflect.Value) bool {
		if !in.take('[') {
			return false
		}
		v.Set(reflect.MakeSlice(t, 0, 0))
		for n := 0; !in.take(']'); n++ {
			if n == in.listMax || n > 0 && !in.take(',') {
				return false
			}
			if n == v.Cap() {
				v.Grow(max(n, 1))
			}
			v.SetLen(n + 1)
			if !fill(in, v.Index(n)) {
				return false
			}
		}
		return true
	}
}

// field is a field of a struct.
type field struct {
	quoted string // its name in JSON
	index  []int
	fill   filler
}

func structFiller(t reflect.Type) filler {
	var fields []field
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.IsExported() && !f.Anonymous && name != "-" {
			fields = append(fields, field{strconv.Quote(cmp.Or(name, f.Name)), f.Index, fillerOf(f.Type)})
		}
	}
	fields = fields[:min(len(fields), 64)] // each needs a bit in given; encoding/json reads the others
	return func(in *input, v reflect.Value) bool {
		if !in.take('{') {
			return false
		}
		var given uint64
		for !in.take('}') {
			if given != 0 && !in.take(',') {
				return false
			}
			i := in.name(fields)
			if i < 0 || given&(1<<i) != 0 || !in.take(':') || !fields[i].fill(in, v.FieldByIndex(fields[i].index)) {
				return false
			}
			given |= 1 << i
		}
		return true
	}
}

// name reads the name of a member, and returns the index of its field, or -1.
func (in *input) name(fields []field) int {
	if in.peek() != '"' {
		return -1
	}
	rest := view(in.text[in.at:])
	quoted := rest[:StringLength(rest)]
	in.at += len(quoted)
	for i := range fields {
		if fields[i].quoted == quoted {
			return i
		}
	}
	return -1
}
