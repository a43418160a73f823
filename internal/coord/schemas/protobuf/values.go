package protobuf

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Value is a message, or one of its fields, as a [Reader] has read it.
type Value struct {
	// Number has the bits of an int64 if the type is signed, and those of a float or double as they
	// are.
	Number uint64
	Bytes  []byte // of a string or of bytes, and the encoding of a message
	// Items are the fields of a message in the order of its schema, the elements of a list, or the
	// entries of a map, which are messages.
	Items []Value

	Present bool
	Unknown bool // the message has fields that its schema lacks, or extensions
	NotUTF8 bool // of a string in proto2
	Cut     bool // the list or map has no items, because of [Reader.ValuesMax]
}

var absent Value

// Field returns the field of a message with that index in the schema.
func (v *Value) Field(i int) *Value {
	if v.Items == nil {
		return &absent
	}
	return &v.Items[i]
}

// Reader reads messages by their layout, into memory that the next message reuses. It reads what
// the library does with AllowPartial: unlike [Schema.Check], it takes a field of the wrong wire
// type for an unknown one. The zero value is ready for use.
type Reader struct {
	// ValuesMax bounds the memory for a message; 0 does not. A list or map that would take the
	// reader beyond this number of values is cut.
	ValuesMax int

	block []Value // its length is the part in use
	made  int
	root  Value
}

// ErrTooLarge is returned by [Reader.Read] if cutting lists does not make a message small enough.
var ErrTooLarge = errors.New("the message has too many fields")

// Read returns a message of a file, which shares the memory of encoded, and is valid until the next
// call.
func (r *Reader) Read(f *File, m protoreflect.MessageDescriptor, encoded []byte) (*Value, error) {
	r.Reset()
	return &r.root, r.message(f.layouts()[m.FullName()], &r.root, encoded, protowire.DefaultRecursionLimit)
}

// Reset drops the references to the last message.
func (r *Reader) Reset() {
	clear(r.block)
	r.block, r.made, r.root = r.block[:0], 0, Value{}
}

func (r *Reader) make(n int) []Value {
	if r.made += n; n > stackMax {
		return make([]Value, n)
	}
	if n > cap(r.block)-len(r.block) { // values in use keep the old memory
		r.block = make([]Value, 0, max(n, min(2*cap(r.block), stackMax), 64))
	}
	r.block = r.block[:len(r.block)+n]
	return slices.Clip(r.block[len(r.block)-n:])
}

// message reads b into v. If v is present already, both are merged.
func (r *Reader) message(l *layout, v *Value, b []byte, levels int) error {
	switch {
	case levels == 0:
		return errors.New("the message is nested too deeply")
	case r.ValuesMax > 0 && r.made > 2*r.ValuesMax:
		return ErrTooLarge
	case v.Present:
		v.Bytes = append(v.Bytes, b...)
	default:
		*v = Value{Present: true, Bytes: slices.Clip(b), Items: r.make(len(l.declared))}
	}
	for len(b) > 0 {
		number, wire, n := protowire.ConsumeTag(b)
		if n < 0 {
			return wireError(n)
		}
		if number > protowire.MaxValidNumber {
			return fmt.Errorf("the payload is not Protobuf: it has the field number %d", number)
		}
		b = b[n:]
		var err error
		if f := l.field(number); f != nil && f.index >= 0 && (wire == f.wire || wire == protowire.BytesType && f.packable) {
			n, err = r.field(l, f, v, wire, b, levels)
		} else {
			v.Unknown, n = true, protowire.ConsumeFieldValue(number, wire, b)
		}
		if n < 0 {
			return wireError(n)
		}
		if err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

// field reads one occurrence of a field of m, and returns its length, or a negative error code.
func (r *Reader) field(l *layout, f *fieldLayout, m *Value, wire protowire.Type, b []byte, levels int) (int, error) {
	var number uint64
	var content []byte
	var n int
	switch wire {
	case protowire.BytesType:
		content, n = protowire.ConsumeBytes(b)
	case protowire.StartGroupType:
		content, n = protowire.ConsumeGroup(f.number, b)
	default:
		number, n = numberOf(f, b)
	}
	v := &m.Items[f.index]
	switch {
	case n < 0:
		return n, nil
	case wire != f.wire:
		return n, r.packed(f, v, content)
	case f.list || f.isMap:
		if !r.grow(v, 1) {
			return n, nil
		}
		v = &v.Items[len(v.Items)-1]
	case f.oneof != 0:
		l.clearOneof(f, m)
	}
	if f.message != nil {
		err := r.message(f.message, v, content, levels-1)
		if f.isMap && err == nil && !v.Items[1].Present {
			v.Items[1].Number = f.message.declared[1].unset
		}
		return n, err
	}
	*v = Value{Present: true, Number: number, Bytes: content, NotUTF8: f.text && !utf8.Valid(content)}
	if v.NotUTF8 && f.onlyUTF8 {
		return n, fmt.Errorf("field %s: the string is not UTF-8", f.name)
	}
	return n, nil
}

// clearOneof removes the other members of a field's oneof from a message.
func (l *layout) clearOneof(f *fieldLayout, m *Value) {
	oneof := func(i int) int { return l.descriptor.Fields().Get(i).ContainingOneof().Index() }
	for i, other := range l.declared {
		if other != f && other.oneof == f.oneof && m.Items[i].Present && oneof(i) == oneof(f.index) {
			m.Items[i] = Value{}
		}
	}
}

// grow appends n items to a list, or cuts it and reports false.
func (r *Reader) grow(list *Value, n int) bool {
	length := len(list.Items) + n
	size := 0
	if length > cap(list.Items) {
		size = max(length, 2*cap(list.Items), 4)
	}
	if list.Cut || r.ValuesMax > 0 && r.made+size > r.ValuesMax {
		*list = Value{Cut: true}
		return false
	}
	if size > 0 {
		list.Items = append(r.make(size)[:0], list.Items...)
	}
	list.Items = list.Items[:length]
	return true
}

func (r *Reader) packed(f *fieldLayout, list *Value, b []byte) error {
	count := 0
	for rest := b; len(rest) > 0; count++ {
		n := protowire.ConsumeFieldValue(1, f.wire, rest)
		if n < 0 {
			return wireError(n)
		}
		rest = rest[n:]
	}
	if !r.grow(list, count) {
		return nil
	}
	for i := len(list.Items) - count; len(b) > 0; i++ {
		number, n := numberOf(f, b)
		list.Items[i], b = Value{Present: true, Number: number}, b[n:]
	}
	return nil
}

// Entries returns the entries of a map, with only the last one of each key.
func (v *Value) Entries() []Value {
	compare := func(a, b Value) int {
		return cmp.Or(cmp.Compare(a.Items[0].Number, b.Items[0].Number), bytes.Compare(a.Items[0].Bytes, b.Items[0].Bytes))
	}
	slices.SortStableFunc(v.Items, compare)
	distinct := v.Items[:0]
	for i, e := range v.Items {
		if i+1 == len(v.Items) || compare(e, v.Items[i+1]) != 0 {
			distinct = append(distinct, e)
		}
	}
	if len(distinct) < len(v.Items) {
		v.Items = distinct
	}
	return distinct
}
