package record

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
)

type inspectorFunc func(key, value []byte, headers RawHeaders) error

func (f inspectorFunc) Inspect(key, value []byte, headers RawHeaders) (*Exempt, error) {
	return nil, f(key, value, headers)
}

// exempting exempts records from its first call on, and keeps the values that it gets.
type exempting struct {
	exempt Exempt
	values []string
}

func (e *exempting) Inspect(_, value []byte, _ RawHeaders) (*Exempt, error) {
	e.values = append(e.values, string(value))
	return &e.exempt, nil
}

func TestInspectorExempts(t *testing.T) {
	records := []Record{
		{Value: []byte("first")}, {Value: []byte("value 1")}, {Key: []byte("key00x")}, {Value: []byte("valu")},
		{Value: []byte("valuE")}, {Key: []byte("key01"), Value: []byte("value 2")},
		{Value: []byte("value 3"), Headers: []Header{{}}}, {Value: []byte{}}, {Value: []byte("value")},
	}
	var c Codecs
	for codec := None; codec.Known(); codec++ {
		for want, keys := range map[string]Marks{
			"first,valu,valuE,value 2,value 3,": prefixes("key00"), "first,valu,valuE,value 3,": {Any: true},
		} {
			e, l := &exempting{exempt: Exempt{keys, prefixes("value")}}, inspecting(nil)
			l.Inspector = e
			_, err := c.Validate(batchIn(t, &c, codec, records), l)
			if err != nil || strings.Join(e.values, ",") != want {
				t.Errorf("%s: inspected %q, want %s; error %v", codec, e.values, want, err)
			}
		}
	}
}

func prefixes(texts ...string) (m Marks) {
	for _, text := range texts {
		m.Prefixes = append(m.Prefixes, PrefixOf([]byte(text)))
	}
	return m
}

func TestExemptByHeaders(t *testing.T) {
	long := strings.Repeat("x", 200)
	marks := prefixes("12345678", "a\x00")
	marks.Header, marks.Values = "id", [][]byte{[]byte("one"), []byte("0123456789")}
	id := func(value string) Header { return Header{"id", []byte(value)} }
	var c Codecs
	for _, tc := range []struct {
		value   string
		headers []Header
		exempt  bool
	}{
		{"12345678", nil, true},
		{"12345679", nil, false},
		{"a", nil, false}, // the next byte of the record is 0
		{"a\x00b", []Header{{"ids", nil}, {long, []byte(long)}}, true},
		{"b", []Header{{"ix", []byte("one")}}, false},
		{"b", []Header{{long, nil}, id("0123456789"), {"z", []byte(long)}}, true},
		{"b", append(make([]Header, 100), id("one")), true},
		{"a\x00b", append(make([]Header, 100), id("two")), false},
		{"a\x00b", []Header{id("012345678x")}, false},
		{"a\x00b", []Header{id("one"), id("one\x00")}, false},
		{"a\x00b", []Header{{"id", nil}, id("one")}, false},
	} {
		for codec := None; codec.Known(); codec++ {
			data := []byte(tc.value)
			for _, r := range []Record{{Key: data, Headers: tc.headers}, {Value: data, Headers: tc.headers}} {
				e, l := &exempting{exempt: Exempt{marks, marks}}, inspecting(nil)
				l.Inspector = e
				_, err := c.Validate(batchIn(t, &c, codec, []Record{{}, r}), l)
				if exempt := len(e.values) == 1; err != nil || exempt != tc.exempt {
					t.Errorf("%s, %q with %.20q: exempt is %v; error %v", codec, data, tc.headers, exempt, err)
				}
			}
		}
	}
}

func inspecting(f inspectorFunc) *Limits {
	return &Limits{MaxBatchBytes: math.MaxInt32, Codec: KeepCodec, TimestampType: LogAppendTime, Inspector: f}
}

func batchIn(t *testing.T, c *Codecs, codec Codec, records []Record) []byte {
	t.Helper()
	b := NewBuilder()
	b.Codec = codec
	for i, r := range records {
		b.Add(int64(i)*1000, r.Key, r.Value, r.Headers...)
	}
	batch, err := b.AppendTo(nil, c)
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

// The inspector gets each record as it was sent, also if the record exceeds the stream's window.
func TestInspectorSeesRecords(t *testing.T) {
	records := []Record{
		{Key: []byte{}}, {Key: []byte{}, Value: []byte{}}, {Headers: []Header{{"a", nil}, {"", []byte("b")}}},
	}
	for i := range 200 {
		records = append(records, Record{Key: fmt.Append(nil, i), Value: bytes.Repeat([]byte{byte(i)}, i*7)})
	}
	for _, size := range []int{streamWindow - 1, 3 * streamWindow, gatherShared + 1, 10} {
		records = append(records, Record{Value: bytes.Repeat([]byte("x"), size), Headers: []Header{{"h", []byte("v")}}})
	}
	c := NewCodecs(0)
	for codec := None; codec.Known(); codec++ {
		var got []Record
		_, err := c.Validate(batchIn(t, c, codec, records), inspecting(func(key, value []byte, h RawHeaders) error {
			r := Record{Key: bytes.Clone(key), Value: bytes.Clone(value)}
			for len(h) > 0 {
				var name []byte
				name, value, h = h.Next()
				r.Headers = append(r.Headers, Header{string(name), bytes.Clone(value)})
			}
			got = append(got, r)
			return nil
		}))
		if err != nil || !reflect.DeepEqual(got, records) {
			t.Errorf("%s: got %d records that differ from the %d sent: %v", codec, len(got), len(records), err)
		}
		wantIdle(t, c)
	}
}

func TestInspectorRefuses(t *testing.T) {
	var c Codecs
	for codec := None; codec.Known(); codec++ {
		calls := 0
		l := inspecting(func([]byte, []byte, RawHeaders) error { calls++; return errors.New("bad") })
		l.Compacted = true
		records := make([]Record, 1000)
		for i := range records[1:] {
			records[i+1].Key = []byte("k")
		}
		_, err := c.Validate(batchIn(t, &c, codec, records), l)
		e, ok := errors.AsType[*ValidationError](err)
		if !ok || !errors.Is(err, kafka.ErrInvalidRecord) || !strings.Contains(err.Error(), "at least 128 of") {
			t.Fatalf("%s: %v", codec, err)
		}
		// Record 0 has no key, and gets one error only.
		if calls != maxRecordErrors-1 || len(e.Records) != maxRecordErrors || e.Records[1] != (RecordError{1, "bad"}) {
			t.Errorf("%s: %d calls, errors %v", codec, calls, e.Records)
		}
	}
}

// An inspector does not change which damaged records are refused, and gets none of them.
func TestInspectorOfDamagedRecords(t *testing.T) {
	var c Codecs
	good := Batch(batchIn(t, &c, None, []Record{{Key: []byte("k"), Value: []byte("v"), Headers: []Header{{"h", nil}}},
		{Value: []byte("value")}}))
	with := inspecting(func(_, _ []byte, h RawHeaders) error {
		for len(h) > 0 {
			_, _, h = h.Next()
		}
		return nil
	})
	without := *with
	without.Inspector = nil
	for at := HeaderSize; at < len(good); at++ {
		for value := range 256 {
			for _, codec := range []Codec{None, Snappy} {
				damaged := bytes.Clone(good)
				damaged[at] = byte(value)
				out, err := c.compress(bytes.Clone(good[:HeaderSize]), codec, 0, damaged[HeaderSize:], math.MaxInt)
				if err != nil {
					t.Fatal(err)
				}
				b := Batch(out)
				b[offAttributes+1] |= byte(codec)
				b.setLength()
				b.renewCRC()
				_, want := c.Validate(bytes.Clone(b), &without)
				if _, got := c.Validate(b, with); kafka.CodeOf(got) != kafka.CodeOf(want) {
					t.Fatalf("%s, byte %d = %d: got %v, want %v", codec, at, value, got, want)
				}
			}
		}
	}
}

func TestInspectorKeepsTheLimit(t *testing.T) {
	var c Codecs
	l := inspecting(func([]byte, []byte, RawHeaders) error { return nil })
	l.MaxUncompressed = 100_000
	_, err := c.Validate(batchIn(t, &c, Zstd, []Record{{Value: make([]byte, 200_000)}}), l)
	if !errors.Is(err, kafka.ErrMessageTooLarge) {
		t.Errorf("got %v, want MESSAGE_TOO_LARGE", err)
	}
}
