package avro

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"chronik/internal/base/cursor"
	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
)

// AppendPayload implements schema.Schema. A union's value may have Avro's wrapper, a time may be
// its number, and a field that has a default or may be null may be absent.
func (s *Schema) AppendPayload(dst, text []byte, _ string) ([]byte, error) {
	return s.convert(dst, text, func(v value, e encoder) ([]byte, error) { return s.encode(dst, v, e) })
}

// AppendStandard is like AppendPayload for the JSON encoding of Avro's specification, as Java reads
// it. It also accepts this package's own encoding, if the text has only one possible meaning.
func (s *Schema) AppendStandard(dst, text []byte) ([]byte, error) {
	return s.convert(dst, text, func(v value, e encoder) ([]byte, error) {
		e.standard = true
		out, notStandard := s.encode(dst, v, e)
		if notStandard == nil || errors.Is(notStandard, errFull) {
			return out, notStandard
		}
		e.standard, e.wary = false, true
		out, err := s.encode(dst, v, e)
		switch {
		case errors.Is(err, errFull):
		case err != nil && errors.Is(notStandard, schema.ErrAmbiguous):
			err = notStandard
		case errors.Is(err, schema.ErrAmbiguous):
			err = fmt.Errorf("in Avro's JSON encoding, %v; otherwise, %w", notStandard, err)
		}
		return out, err
	})
}

// errFull stops an encoder at the end of its output. Defaults can make that far longer than the
// text.
var errFull = schema.Limit("the value is too large")

// convert parses a text within the schema's memory, and calls encode with an encoder whose limits
// are set. The result of encode must begin with dst.
func (s *Schema) convert(dst, text []byte, encode func(value, encoder) ([]byte, error)) (out []byte, err error) {
	const doubleBytes, slack = 4, 4 << 10 // two bytes of text can be a double
	refused := s.memory.WritePayload(jsontree.TreeBytes(text), doubleBytes*len(text)+slack, func(most int) bool {
		e := encoder{steps: schema.StepsMax + valuesMax(len(text)), end: len(dst) + most}
		invalid := jsontree.Visit(text, 2*schema.ValueDepthMax, func(v value) { // union wrappers can double the depth
			if escape := halfPair(text); escape != nil {
				err = fmt.Errorf("invalid JSON: %s is half of a surrogate pair", escape)
				return
			}
			out, err = encode(v, e)
			if bad, ok := errors.AsType[*valueError](err); ok {
				bad.detach()
			}
		})
		if invalid != nil {
			err = fmt.Errorf("invalid JSON: %w", invalid)
		}
		return !errors.Is(err, errFull)
	})
	if err = cmp.Or(refused, err); err != nil {
		return dst, err
	}
	return out, nil
}

func (s *Schema) encode(dst []byte, v value, e encoder) ([]byte, error) {
	out, bad := e.value(dst, s.root, v, 0)
	if bad != nil {
		return dst, bad
	}
	if s.root.kind == kindBytes { // Confluent's serializers write no length
		_, n := binary.Varint(out[len(dst):])
		out = slices.Delete(out, len(dst), len(dst)+n)
	}
	return out, nil
}

type encoder struct {
	steps    int  // the remaining budget of steps; nested unions can multiply the attempts
	end      int  // the output length at which encoding gives up
	standard bool // the value is in Avro's JSON encoding: with wrappers and all fields, without logical types
	wary     bool // the value may be in Avro's JSON encoding, so no ambiguity is settled by convention
	wrapped  bool // the value is inside a union wrapper, which both encodings allow
	defaults bool // the value is a field's default, which has neither logical types nor union wrappers
	lax      bool // check only what Java checks in a default; the output is then unusable
	choosing bool // the value is inside a union with several possible branches
	inexact  int  // counts the values that would decode to a different JSON text
}

func ambiguous(format string, args ...any) *valueError {
	return &valueError{err: fmt.Errorf("%w: %s", schema.ErrAmbiguous, fmt.Sprintf(format, args...))}
}

// mismatch is the error for a value that is not of a type. Unions drop most such errors, so the
// text is built only when needed.
type mismatch struct {
	node  *node
	value value
}

func (m mismatch) Error() string { return fmt.Sprintf("%v is not of the type %v", m.value, m.node) }

// detach makes the error independent of the tree, which is reused.
func (e *valueError) detach() {
	if m, ok := e.err.(mismatch); ok {
		e.err = errors.New(m.Error())
	}
}

func (e *encoder) value(dst []byte, n *node, v value, depth int) ([]byte, *valueError) {
	if e.steps--; e.steps < 0 {
		return nil, &valueError{err: schema.Limit("the value takes too many steps; name the branches of its unions")}
	}
	switch kind := v.Kind(); {
	case len(dst) > e.end:
		return nil, &valueError{err: errFull}
	case n.kind == kindUnion:
		return e.union(dst, n, v, depth)
	case depth >= schema.ValueDepthMax && (n.kind == kindRecord || n.element != nil):
		return nil, &valueError{err: errDepth()}
	case n.kind == kindRecord && kind == jsonscan.Object:
		return e.record(dst, n, v, depth+1)
	case n.kind == kindArray && kind == jsonscan.Array, n.kind == kindMap && kind == jsonscan.Object:
		return e.items(dst, n, v, depth+1)
	}
	return e.scalar(dst, n, v)
}

// scalar is the JSON for a type that has no types inside it.
type scalar struct {
	Kind   jsonscan.Kind
	Text   string // empty for an array or an object
	object value  // for a duration
}

var (
	plain logical
	null  = jsontree.Scan("null")
)

func (e *encoder) scalar(dst []byte, n *node, written value) ([]byte, *valueError) {
	l := &n.logical
	if e.defaults || e.standard {
		l = &plain
	}
	v := &scalar{Kind: written.Kind(), object: written}
	if v.Kind != jsonscan.Array && v.Kind != jsonscan.Object {
		v.Text = written.Text()
	}
	e.steps -= len(v.Text) / 64
	out, ok := appendScalar(dst, n, l, v)
	if !ok && v.Kind == jsonscan.Number && !e.choosing && !e.defaults {
		out, ok = appendScalar(dst, n, l, &scalar{Kind: jsonscan.Number, Text: e.whole(v.Text)})
	}
	if v.Kind == jsonscan.String && n.logical.isDecimal() && !e.defaults && (ok || !e.choosing) && e.doubts(n, v.Text) {
		return nil, bothReadings(n, written)
	}
	if !ok && e.lax && resembles(n, v) {
		return dst, nil
	} else if !ok {
		return nil, &valueError{err: mismatch{n, written}}
	}
	if e.choosing && !e.defaults && !exact(n, v, out[len(dst):]) {
		e.inexact++
	}
	return out, nil
}

// whole converts a number such as 7.0, as data frames and spreadsheets write it, to the integer 7.
// Other numbers are returned unchanged. Java also accepts an exponent.
func (e *encoder) whole(number string) string {
	if whole, fraction, _ := strings.Cut(number, "."); strings.Trim(fraction, "0") == "" {
		number = whole
	}
	if e.standard && strings.ContainsAny(number, "eE") {
		if f, err := strconv.ParseFloat(number, 64); err == nil && math.Abs(f) <= 1<<53 && f == math.Trunc(f) {
			return strconv.FormatInt(int64(f), 10)
		}
	}
	return number
}

// doubts reports whether a string is ambiguous, because it is valid in both JSON forms of a
// decimal. This package writes digits, and Avro writes a character for each byte: "09" is 9.00 or,
// as 0x3039, 123.45.
func (e *encoder) doubts(n *node, text string) bool {
	_, isNumber := n.logical.parseDecimal(text, n.size)
	_, isBytes := decimalBytes(n, text)
	switch {
	case e.standard:
		// An encoder cannot avoid the values whose bytes happen to be digits. But "1.234" is hardly
		// meant as five bytes if they exceed the precision, even if the number exceeds the scale.
		return !isBytes && (isNumber || isNumeral(text))
	case e.wary:
		return isNumber || isBytes
	}
	return isNumber && isBytes && (e.wrapped || !json.Valid([]byte(text)))
}

// decimalBytes reads a string as the bytes of a decimal.
func decimalBytes(n *node, text string) (b []byte, ok bool) {
	b, ok = plain.parseBytes(&scalar{Kind: jsonscan.String, Text: text}, 0)
	return b, ok && (n.kind == kindBytes || len(b) == n.size) && n.logical.holds(b)
}

// isNumeral reports whether a text is a number in digits, of whatever size.
func isNumeral(text string) bool {
	_, err := strconv.ParseFloat(text, 64)
	return err == nil && strings.Trim(text, "+-.0123456789") == ""
}

// bothReadings is the error for a string that doubts has reported.
func bothReadings(n *node, v value) *valueError {
	const advice = "write each decimal of the record as a number without quotes"
	b, isBytes := decimalBytes(n, v.Text())
	_, isNumber := n.logical.parseDecimal(v.Text(), n.size)
	if isBytes && (isNumber || isNumeral(v.Text())) {
		return ambiguous("the decimal %v could be the number %.60s, or the bytes of %.60s; %s",
			v, v.Text(), n.logical.appendDecimal(nil, b), advice)
	}
	return ambiguous("the decimal %v could be a number or its bytes; %s", v, advice)
}

// resembles reports whether a scalar has the JSON type of n, whatever its size or content.
func resembles(n *node, v *scalar) bool {
	return v.Kind == jsonscan.String && (n.kind == kindBytes || n.kind == kindFixed || n.kind == kindEnum) ||
		v.Kind == jsonscan.Number && (n.kind == kindFloat || n.kind == kindDouble)
}

// exact reports whether an encoded scalar decodes to the original value, without rounding.
func exact(n *node, v *scalar, encoded []byte) bool {
	if n.kind == kindString || n.kind == kindNull || v.Kind == jsonscan.Object {
		return true
	}
	d := decoder{Cursor: cursor.LittleEndian(encoded)}
	decoded := jsontree.Scan(string(d.value(nil, n)))
	return decoded.Kind() == v.Kind && decoded.Text() == v.Text
}

func appendScalar(dst []byte, n *node, l *logical, v *scalar) ([]byte, bool) {
	switch n.kind {
	case kindNull:
		return dst, v.Kind == jsonscan.Null
	case kindBoolean:
		if v.Text == "true" {
			return append(dst, 1), v.Kind == jsonscan.Boolean
		}
		return append(dst, 0), v.Kind == jsonscan.Boolean
	case kindInt, kindLong:
		i, err := strconv.ParseInt(v.Text, 10, 64)
		ok := err == nil && v.Kind == jsonscan.Number
		if v.Kind == jsonscan.String && l.layout != "" {
			i, ok = l.parseTime(v.Text)
		}
		return binary.AppendVarint(dst, i), ok && (n.kind == kindLong || i == int64(int32(i)))
	case kindFloat:
		f, ok := parseFloat(v, 32)
		return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(f))), ok
	case kindDouble:
		f, ok := parseFloat(v, 64)
		return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f)), ok
	case kindBytes:
		b, ok := l.parseBytes(v, 0)
		return appendSized(dst, b), ok
	case kindFixed:
		b, ok := l.parseBytes(v, n.size)
		return append(dst, b...), ok && len(b) == n.size
	case kindString:
		return appendSized(dst, v.Text), v.Kind == jsonscan.String
	case kindEnum:
		i, ok := n.index[v.Text]
		return binary.AppendVarint(dst, int64(i)), ok && v.Kind == jsonscan.String
	}
	return dst, false
}

func appendSized[T string | []byte](dst []byte, b T) []byte {
	return append(binary.AppendVarint(dst, int64(len(b))), b...)
}

func parseFloat(v *scalar, bits int) (float64, bool) {
	f, err := strconv.ParseFloat(v.Text, bits)
	switch v.Text {
	case "NaN":
		return math.Float64frombits(0x7ff8 << 48), true // the NaN of Java and C; Go's differs in one bit
	case "Infinity", "-Infinity", "INF", "-INF":
		return f, true
	}
	return f, err == nil && v.Kind == jsonscan.Number
}

func (e *encoder) items(dst []byte, n *node, v value, depth int) (_ []byte, bad *valueError) {
	if !v.Empty() {
		dst = binary.AppendVarint(dst, int64(v.Len()))
	}
	for item := range v.Items {
		if n.kind == kindMap {
			dst = appendSized(dst, item.Name())
		}
		if dst, bad = e.value(dst, n.element, item, depth); bad != nil {
			return nil, bad
		}
	}
	return append(dst, 0), nil
}

func (e *encoder) record(dst []byte, n *node, v value, depth int) (_ []byte, bad *valueError) {
	e.steps -= v.Len() + len(n.fields)
	members := append(make([]value, 0, 32), make([]value, len(n.fields))...) // usually on the stack
	missing, position := len(n.fields), -1
	for m := range v.Items {
		position++
		if at, ok := n.fieldIndex(m.Name(), position); ok {
			if members[at].Absent() {
				missing--
			} else if !e.defaults { // for a duplicate field, Java takes the first value, and most other libraries the last
				return nil, &valueError{err: fmt.Errorf("the field %.60q is given twice", m.Name())}
			}
			members[at] = m
		} else if !e.defaults && (!e.standard || missing > 0) { // Java skips what follows the last field
			return nil, &valueError{err: fmt.Errorf("the record %s has no field %.60q", n.name, m.Name())}
		}
	}
	for i, m := range members {
		f := &n.fields[i]
		if !m.Absent() {
			dst, bad = e.value(dst, f.node, m, depth)
		} else {
			dst, bad = e.absent(dst, f, depth)
		}
		if bad != nil {
			bad.fields = append(bad.fields, f.name)
			return nil, bad
		}
	}
	return dst, nil
}

// fieldIndex returns the index of a record's field. Most JSON has the fields in the order of the
// schema, so it tries the member's position first.
func (n *node) fieldIndex(name string, position int) (int, bool) {
	if position < len(n.fields) && n.fields[position].name == name {
		return position, true
	}
	at, ok := n.index[name]
	return at, ok
}

func (e *encoder) absent(dst []byte, f *field, depth int) ([]byte, *valueError) {
	if e.standard {
		return nil, &valueError{err: errors.New("the field is missing")}
	}
	e.inexact++
	if was := e.defaults; f.usable || was && !f.written.Absent() {
		e.defaults = true
		defer func() { e.defaults = was }()
		return e.value(dst, f.node, f.written, depth)
	}
	if !e.defaults {
		if out, bad := e.value(dst, f.node, null, depth); bad == nil || bad.err == errFull {
			return out, bad
		}
	}
	return nil, &valueError{err: errors.New("the field is missing and has no default")}
}

// halfPair returns the first escape in valid JSON that is half of a surrogate pair, or nil. It
// stands for no character, and would be replaced.
func halfPair(text []byte) []byte {
	unit := func(text []byte) rune {
		if !bytes.HasPrefix(text, []byte(`\u`)) {
			return 0
		}
		u, _ := strconv.ParseUint(string(text[2:6]), 16, 16) // cannot fail: the text is valid JSON
		return rune(u)
	}
	for i := bytes.IndexByte(text, '\\'); i >= 0; i = bytes.IndexByte(text, '\\') {
		text = text[i:]
		switch u := unit(text); {
		case !utf16.IsSurrogate(u):
			text = text[2:]
		case utf16.DecodeRune(u, unit(text[6:])) == utf8.RuneError:
			return text[:6]
		default:
			text = text[12:]
		}
	}
	return nil
}
