package protobuf

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/base/contain"
	"chronik/internal/coord/schemas/schema"
)

// Check implements schema.Schema. It refuses wrong wire types, which Protobuf's decoders skip. It
// allocates only for an error.
//
// Unknown fields are accepted: a program forwards the fields that it has read, and with
// use.latest.version it may be newer than the schema. A payload with only unknown fields is
// refused, because it is probably another message.
func (s *Schema) Check(payload []byte) error { return s.CheckMessage(SplitIndexes(payload)) }

// CheckMessage is like Check for the results of [SplitIndexes].
func (s *Schema) CheckMessage(indexes, message []byte) error {
	_, err := s.file.check(indexes, message, false)
	return err
}

// check checks a message, and returns the checker with its findings. If decide is set, it is an
// error if the payload fits several of the messages that the indexes can name. Unknown fields
// decide nothing, because a valid record may have them.
func (f *File) check(encoded, message []byte, decide bool) (c checker, err error) {
	defer contain.Recover(&err)
	var room [4]protoreflect.MessageDescriptor
	var misfit error
	all, err := f.named(room[:0], encoded, func(m protoreflect.MessageDescriptor) bool {
		if c.root != nil && !decide {
			return false
		}
		next, err := f.checkAs(m, message, false)
		if misfit = cmp.Or(misfit, err); err == nil {
			c = next
		}
		return err == nil
	})
	if err != nil && decide {
		return f.checkLeniently(encoded, message, cmp.Or(misfit, err))
	}
	if err != nil {
		return c, cmp.Or(misfit, err)
	}
	if decide && len(all) > 1 {
		return c, disagreement(all[0], all[1])
	}
	return c, nil
}

// checkLeniently is for reading a message that has failed the check with misfit. If its type is
// certain, it may have the strings that libraries accept for proto2.
func (f *File) checkLeniently(encoded, message []byte, misfit error) (checker, error) {
	all, err := f.named(nil, encoded, func(protoreflect.MessageDescriptor) bool { return true })
	if err != nil || len(all) != 1 {
		return checker{}, misfit
	}
	return f.checkAs(all[0], message, true)
}

func (f *File) checkAs(m protoreflect.MessageDescriptor, message []byte, lenient bool) (checker, error) {
	c := checker{layouts: f.layouts(), root: m, lenient: lenient}
	c.layout = c.layouts[m.FullName()]
	err := c.whole(c.layout, message, 1)
	if err != nil && len(c.path) > 0 {
		slices.Reverse(c.path)
		err = fmt.Errorf("field %s: %w", strings.Join(c.path, "."), err)
	}
	return c, err
}

type checker struct {
	layouts layouts
	path    []string // the fields that enclose the error, the innermost first
	lenient bool     // see checkLeniently

	root      protoreflect.MessageDescriptor
	layout    *layout // of root
	jsonBytes int     // an estimate of the bytes that JSON adds to the message
	size      size
}

func wireError(code int) error {
	return fmt.Errorf("the payload is not Protobuf: %w", protowire.ParseError(code))
}

// message checks a message that fills b, or a group with that number, and returns the rest of b.
func (c *checker) message(l *layout, b []byte, group protowire.Number, depth int) (rest []byte, err error) {
	if depth > schema.ValueDepthMax {
		return nil, schema.Limit("the value is nested deeper than %d levels", schema.ValueDepthMax)
	}
	c.jsonBytes += l.jsonBytes
	c.size.addMessage(len(b) == 0)
	present := append(make([]bool, 0, 64), make([]bool, len(l.required))...)
	known, unknown := depth > 1, protowire.Number(0)
	for len(b) > 0 || group != 0 {
		number, wire, n := protowire.ConsumeTag(b)
		if n < 0 {
			return nil, wireError(n)
		}
		if b = b[n:]; wire == protowire.EndGroupType && number == group {
			break
		}
		f := l.field(number)
		switch {
		case f != nil:
			c.size.addField(f)
			if b, err = c.field(f, b, number, wire, depth); err != nil {
				if len(c.path) < 20 {
					c.path = append(c.path, string(f.name))
				}
				return nil, err
			}
			if known = true; f.required >= 0 {
				present[f.required] = true
			}
		case number > protowire.MaxValidNumber:
			return nil, fmt.Errorf("the payload is not Protobuf: it has the field number %d", number)
		default:
			if n = protowire.ConsumeFieldValue(number, wire, b); n < 0 {
				return nil, wireError(n)
			}
			b, unknown = b[n:], number
		}
	}
	if !known && unknown != 0 && !l.descriptor.ExtensionRanges().Has(unknown) {
		return nil, fmt.Errorf("the payload is not a %s: none of its field numbers, such as %d, is in the schema",
			l.descriptor.FullName(), unknown)
	}
	if i := slices.Index(present, false); i >= 0 {
		return nil, fmt.Errorf("the required field %s is missing", l.required[i])
	}
	return b, nil
}

func (c *checker) field(
	f *fieldLayout, b []byte, number protowire.Number, wire protowire.Type, depth int,
) ([]byte, error) {
	switch {
	case wire != f.wire && (wire != protowire.BytesType || !f.packable):
		return nil, fmt.Errorf("the wire type is %d instead of %d", wire, f.wire)
	case wire == protowire.StartGroupType:
		return c.message(f.message, b, number, depth+1)
	case wire != protowire.BytesType:
		return c.number(f, b)
	}
	content, n := protowire.ConsumeBytes(b)
	var err error
	switch {
	case n < 0:
		return nil, wireError(n)
	case f.text && !(c.lenient && f.anyBytes) && !utf8.Valid(content):
		err = errors.New("the string is not UTF-8")
	case f.message != nil:
		err = c.whole(f.message, content, depth+1)
	}
	for f.packable && len(content) > 0 && err == nil {
		content, err = c.number(f, content)
	}
	return b[n:], err
}

func (c *checker) number(f *fieldLayout, b []byte) ([]byte, error) {
	n := protowire.ConsumeFieldValue(1, f.wire, b)
	if n < 0 {
		return nil, wireError(n)
	}
	c.jsonBytes += f.jsonBytes
	c.size.numbers++
	return b[n:], nil
}

const anyName = "google.protobuf.Any"

// whole checks a message that fills b, and the content of an Any whose type the schema has.
func (c *checker) whole(l *layout, b []byte, depth int) error {
	if _, err := c.message(l, b, 0, depth); err != nil || l.form != anyForm {
		return err
	}
	var url, content []byte
	for len(b) > 0 {
		number, wire, n := protowire.ConsumeTag(b)
		if wire == protowire.BytesType && number == 1 {
			url, _ = protowire.ConsumeBytes(b[n:])
		} else if wire == protowire.BytesType && number == 2 {
			content, _ = protowire.ConsumeBytes(b[n:])
		}
		b = b[n+protowire.ConsumeFieldValue(number, wire, b[n:]):]
	}
	inner := c.layouts.byURL(url)
	if inner == nil {
		return nil
	}
	c.jsonBytes += len(content) // each level of nesting copies the content
	c.size.copied += len(content)
	return c.whole(inner, content, depth+1)
}
