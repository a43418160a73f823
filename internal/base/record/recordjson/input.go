package recordjson

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"reflect"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/jsonscan"
	"chronik/internal/base/record"
	"chronik/internal/base/record/dates"
)

// Input is a record as a JSON object. Decode it with package jsonscan, which refuses unknown
// fields, because their values would be lost.
type Input struct {
	Partition   wholeNumber `json:"partition"`
	Timestamp   wholeNumber `json:"timestamp"`
	TS          wholeNumber `json:"ts"` // kcat's name for the timestamp
	Key         jsonBytes   `json:"key"`
	KeyBase64   string      `json:"key_base64"`
	Value       jsonBytes   `json:"value"`
	ValueBase64 string      `json:"value_base64"`
	Payload     jsonBytes   `json:"payload"` // kcat's name for the value
	Headers     jsonHeaders `json:"headers"`

	// The decoded key and value, as `chronik consume` prints them; see PreferJSON.
	KeyJSON   json.RawMessage `json:"key_json"`
	ValueJSON json.RawMessage `json:"value_json"`

	// NewestFirst marks the output of `chronik search`; see [OldestFirst].
	NewestFirst bool `json:"newest_first"`

	// The origin of the record, which is not produced.
	Topic  json.RawMessage `json:"topic"`
	Offset json.RawMessage `json:"offset"`
	Broker json.RawMessage `json:"broker"` // printed by kcat
	TSType json.RawMessage `json:"tstype"` // printed by kcat

	// Details that the HTTP API adds to a record that it returns.
	KeyInfo    json.RawMessage `json:"key_info"`
	ValueInfo  json.RawMessage `json:"value_info"`
	Cut        bool            `json:"cut"`
	HeadersCut bool            `json:"headers_cut"`

	TransactionState json.RawMessage `json:"transaction_state"` // likewise; it is ignored

	// Dates reads a timestamp that is not a number; nil if the user cannot choose a notation.
	Dates *dates.Notation `json:"-"`
}

// wholeNumber is a number that some programs write as text or with a fraction of zero: 3, "3" or
// 3.0. Null is the same as no number.
type wholeNumber struct{ json.RawMessage }

// ErrNotWhole is wrapped by the error for a partition or timestamp that is not a whole number.
var ErrNotWhole = errors.New("want a whole number")

// value returns the number, up to highest. given is false if there is none.
func (w wholeNumber) value(field string, highest int64) (n int64, given bool, err error) {
	text := string(bytes.Trim(w.RawMessage, `"`))
	if text == "" || text == "null" {
		return 0, false, nil
	}
	if n, err = strconv.ParseInt(text, 10, 64); err != nil {
		f, _, err := big.ParseFloat(text, 10, 128, big.ToNearestEven)
		if err != nil || !f.IsInt() {
			return 0, false, fmt.Errorf("%s: %w, not %s", field, ErrNotWhole, w.RawMessage)
		}
		var exact big.Accuracy
		if n, exact = f.Int64(); exact != big.Exact {
			n = math.MaxInt64
		}
	}
	if n > highest {
		return 0, false, fmt.Errorf("%s: %s is too large", field, text)
	}
	return n, true, nil
}

// jsonBytes is a key or value: a string, null, or any other JSON value, which is used as text.
type jsonBytes struct {
	given  bool
	bytes  []byte
	isJSON bool // bytes is a JSON text as it was written, not the content of a string
}

func (b *jsonBytes) UnmarshalJSON(raw []byte) error {
	b.given = true
	switch raw[0] {
	case 'n':
		return nil
	case '"':
		text, replacement := jsonscan.AppendUnquoted(make([]byte, 0, len(raw)), raw), []byte("\uFFFD")
		if bytes.Contains(text, replacement) && !bytes.Contains(raw, replacement) &&
			!bytes.Contains(bytes.ToLower(raw), []byte(`\ufffd`)) {
			return fmt.Errorf("%s has an incomplete surrogate pair", raw)
		}
		*b = jsonBytes{given: true, bytes: text}
		return nil
	}
	*b = jsonBytes{given: true, bytes: bytes.Clone(raw), isJSON: true}
	return nil
}

// with returns the bytes in a spacing.
func (b jsonBytes) with(spacing Spacing) []byte {
	if b.isJSON && spacing == Compact {
		return jsonscan.Compact(b.bytes)
	}
	return b.bytes
}

// or returns the decoded bytes of encoded, the base64 form of the field, or b's own bytes if
// encoded is empty. It is an error if both are given.
func (b jsonBytes) or(field, encoded string, spacing Spacing) ([]byte, error) {
	if encoded == "" {
		return b.with(spacing), nil
	}
	if b.bytes != nil {
		return nil, fmt.Errorf("%s and %s_base64 exclude each other", field, field)
	}
	decoded, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return nil, fmt.Errorf("%s_base64: %w", field, err)
	}
	return decoded, nil
}

// Record is a decoded Input.
type Record struct {
	record.Record
	Partition    int32 // -1 if the input has none
	HasTimestamp bool
}

// Spacing says what happens to the white space of a key or value that is not a string.
type Spacing bool

const (
	Compact  Spacing = false // white space is removed
	Verbatim Spacing = true  // white space is kept
)

// Empty reports whether the input mentions no key, value or header.
func (j *Input) Empty() bool {
	return !j.Key.given && !j.Value.given && !j.Payload.given && len(j.Headers.list) == 0 &&
		j.KeyBase64 == "" && j.ValueBase64 == "" && j.KeyJSON == nil && j.ValueJSON == nil
}

// Record returns the record to produce, without KeyJSON and ValueJSON; see [PreferJSON].
func (j *Input) Record(spacing Spacing) (r Record, err error) {
	if j.Cut || j.HeadersCut {
		return r, errors.New("the record was cut short by the request that read it: read it again without the parameter cut")
	}
	r.Partition, r.Headers = -1, j.Headers.list
	if r.Key, err = j.Key.or("key", j.KeyBase64, spacing); err != nil {
		return r, err
	}
	if j.Value.given && j.Payload.given {
		return r, errors.New("value and payload exclude each other")
	}
	value := j.Value
	if j.Payload.given {
		value = j.Payload
	}
	if r.Value, err = value.or("value", j.ValueBase64, spacing); err != nil {
		return r, err
	}
	partition, given, err := j.Partition.value("partition", math.MaxInt32)
	if err != nil {
		return r, err
	}
	if given {
		if r.Partition = int32(partition); partition < 0 {
			return r, fmt.Errorf("partition %d: want 0 or more", partition)
		}
	}
	ms, given, err := j.millis("timestamp", j.Timestamp)
	if err == nil && !given {
		ms, given, err = j.millis("ts", j.TS)
	}
	if given {
		r.Timestamp, r.HasTimestamp = ms, true
		if nano := time.UnixMilli(ms).UnixNano(); nano/1e6 != ms { // clients that count nanoseconds would overflow
			return r, fmt.Errorf("timestamp %d is after the year 2262: want milliseconds since 1970", ms)
		}
	}
	return r, err
}

// millis returns a timestamp that is milliseconds since 1970, or a date.
func (j *Input) millis(field string, w wholeNumber) (ms int64, given bool, err error) {
	ms, given, err = w.value(field, math.MaxInt64)
	if !errors.Is(err, ErrNotWhole) || w.RawMessage[0] != '"' {
		return ms, given, err
	}
	text := jsonscan.Unquote(w.RawMessage)
	if _, notNumber := strconv.ParseFloat(text, 64); notNumber == nil {
		return 0, false, err
	}
	t, unclear := cmp.Or(j.Dates, &dates.Notation{}).Timestamp(text)
	switch {
	case unclear == nil:
		return t.UnixMilli(), true, nil
	case j.Dates == nil:
		return 0, false, fmt.Errorf("%w; a time with a zone, such as 2026-12-24T08:00:00Z, also works", err)
	}
	return 0, false, fmt.Errorf("%s: %w", field, unclear)
}

// jsonHeaders are the headers of a record in one of these forms:
//
//	[{"name": "a", "value": "1"}]      chronik; also with name_base64 and value_base64
//	[{"key": "a", "value": "1"}]       rpk
//	["a", "1", "b", "2"]               kcat -J
//	{"a": "1", "b": ["2", "3"]}        a list is several headers with one name
type jsonHeaders struct {
	list []record.Header
	// Admit may be nil. It gets the number of headers as they are decoded, and can end that.
	Admit func(count int) error
}

func (h *jsonHeaders) UnmarshalJSON(raw []byte) error {
	switch raw[0] {
	case 'n':
		return nil
	case '{':
		return h.object(raw)
	case '[':
	default:
		return fmt.Errorf("headers: want a list or an object, not %s", raw)
	}
	if bytes.HasPrefix(bytes.TrimSpace(raw[1:]), []byte(`"`)) {
		return h.flat(raw)
	}
	for item := range jsonscan.Elements(raw) {
		header, err := headerOf(item)
		if err != nil {
			return fmt.Errorf("headers: %w", err)
		}
		if err := h.put(header); err != nil {
			return err
		}
	}
	return nil
}

func (h *jsonHeaders) put(header record.Header) error {
	h.list = append(h.list, header)
	if h.Admit == nil {
		return nil
	}
	return h.Admit(len(h.list))
}

func headerOf(item []byte) (record.Header, error) {
	var in struct {
		Name        jsonBytes `json:"name"`
		Key         jsonBytes `json:"key"`
		NameBase64  string    `json:"name_base64"`
		Value       jsonBytes `json:"value"`
		ValueBase64 string    `json:"value_base64"`
	}
	if err := jsonscan.Unmarshal(item, &in); err != nil {
		return record.Header{}, Explain(err)
	}
	if in.Name.bytes == nil {
		in.Name = in.Key
	}
	name, err := in.Name.or("name", in.NameBase64, Compact)
	if err != nil {
		return record.Header{}, err
	}
	value, err := in.Value.or("value", in.ValueBase64, Compact)
	if err != nil {
		return record.Header{}, err
	}
	if name == nil || !in.Value.given && in.ValueBase64 == "" {
		return record.Header{}, fmt.Errorf("%s: want a name and a value", item)
	}
	return record.Header{Key: string(name), Value: value}, nil
}

func (h *jsonHeaders) flat(raw []byte) (err error) {
	var name string
	items := 0
	for item := range jsonscan.Elements(raw) {
		switch items++; {
		case err != nil: // an odd number of items is the likelier mistake, so count on
		case items%2 == 0:
			err = h.add(name, item)
		default:
			name, err = headerName(item)
		}
	}
	if items%2 != 0 {
		return fmt.Errorf("headers: %d items: want a value after each name", items)
	}
	return err
}

func headerName(item []byte) (name string, _ error) {
	if err := jsonscan.Unmarshal(item, &name); err != nil {
		return "", fmt.Errorf("headers: want a name, not %s", item)
	}
	return name, nil
}

func (h *jsonHeaders) add(name string, raw []byte) error {
	var value jsonBytes
	if err := value.UnmarshalJSON(raw); err != nil {
		return err
	}
	return h.put(record.Header{Key: name, Value: value.with(Compact)})
}

// object reads {"a": "1"} in order, including repeated names.
func (h *jsonHeaders) object(raw []byte) error {
	for name, value := range jsonscan.Members(raw) {
		if value[0] != '[' {
			if err := h.add(name, value); err != nil {
				return err
			}
			continue
		}
		for one := range jsonscan.Elements(value) {
			if err := h.add(name, one); err != nil {
				return err
			}
		}
	}
	return nil
}

const unknownField = "json: unknown field "

// IsUnknownField reports whether a decoder's error is about a field that the type does not have.
func IsUnknownField(err error) bool { return strings.HasPrefix(err.Error(), unknownField) }

// Explain returns a decoder's error without the names of Go's types.
func Explain(err error) error {
	var kind *json.UnmarshalTypeError
	var syntax *json.SyntaxError
	switch {
	case errors.As(err, &syntax) && syntax.Error() == "unexpected end of JSON input": // Go 1.27 reports a truncated array this way
		return io.ErrUnexpectedEOF
	case errors.As(err, &kind) && kind.Field == "":
		return fmt.Errorf(`want objects such as {"key": "a", "value": "b"}, not %s`, kind.Value)
	case errors.As(err, &kind) && kind.Type.Kind() == reflect.String:
		return fmt.Errorf("%s: want text, not %s", kind.Field, kind.Value)
	case errors.As(err, &kind):
		return fmt.Errorf("%s: want a whole number, not %s", kind.Field, kind.Value)
	case IsUnknownField(err):
		return errors.New(strings.TrimPrefix(err.Error(), "json: "))
	}
	return err
}

// PreferJSON sets a key or value to text, which is the field key_json or value_json, if the record
// will be encoded with a schema. Otherwise it keeps the raw bytes, so that a copy of a topic is
// exact. If only the JSON form was given, it then returns an error with the message needs.
func PreferJSON(data *[]byte, text json.RawMessage, encodes bool, needs string) error {
	switch {
	case text != nil && encodes:
		*data = text
	case text != nil && *data == nil:
		return errors.New(needs)
	}
	return nil
}
