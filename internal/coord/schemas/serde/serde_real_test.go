//go:build integration

package serde

import (
	"testing"

	"chronik/internal/base/clock"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/schema"
)

func TestCodec(t *testing.T) {
	avro := &schema.Source{Type: schema.Avro, Text: `"string"`}
	proto := &schema.Source{Type: schema.Protobuf, Text: `syntax = "proto3"; message A {} message B { int32 n = 1; }`}
	guid := ID{GUID: [16]byte([]byte("0123456789abcdef"))}
	for _, tc := range []struct {
		source             *schema.Source
		id                 ID
		part               Part
		json, data, header string
	}{
		{avro, ID{Number: 258}, Value, `"a"`, "\x00\x00\x00\x01\x02\x02a", ""},
		{avro, guid, Key, `"a"`, "\x02a", "__key_schema_id=\x010123456789abcdef"},
		{proto, ID{Number: 1}, Key, `{"n":7}`, "\x00\x00\x00\x00\x01\x02\x02\x08\x07", ""},
		{proto, guid, Value, `{"n":0}`, "", "__value_schema_id=\x010123456789abcdef\x02\x02"},
	} {
		c := NewCodec(registryFunc(func(id ID) (*schema.Source, error) {
			if id != tc.id {
				return nil, ErrNotFound
			}
			return tc.source, nil
		}), clock.System{}, 0)
		ctx, r, header := t.Context(), new(record.Record), ""
		s, err := c.Get(ctx, tc.id)
		if err != nil {
			t.Fatal(err)
		}
		if err := Encode(r, tc.part, tc.id, s, []byte(tc.json), "B"); err != nil {
			t.Fatal(err)
		}
		for _, h := range r.Headers {
			header += h.Key + "=" + string(h.Value)
		}
		if data := string(r.Key) + string(r.Value); data != tc.data || header != tc.header {
			t.Errorf("%s became %q with the header %q", tc.json, data, header)
		}
		f, ok := Unframe(r, tc.part)
		if !ok || f.ID != tc.id {
			t.Fatalf("%s has the frame %v, %v", tc.json, f, ok)
		}
		if got, err := f.AppendJSON(nil, s); string(got) != tc.json {
			t.Errorf("%s became %s: %v", tc.json, got, err)
		}
		if other, ok := Unframe(r, Key-tc.part); ok {
			t.Errorf("the other part has the frame %v", other)
		}
		if n := testing.AllocsPerRun(20, func() {
			f, ok := Unframe(r, tc.part)
			if s, err := c.Get(ctx, f.ID); !ok || err != nil || f.Check(s) != nil {
				t.Errorf("%s is refused", tc.json)
			}
		}); n > 0 {
			t.Errorf("%s: finding and checking allocate %v times", tc.json, n)
		}
	}
}
