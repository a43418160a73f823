//go:build integration

package protobuf

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"chronik/internal/coord/schemas/schema"
)

func TestPayloads(t *testing.T) {
	s := mustParse(t, proto2+`import "google/protobuf/any.proto"; message M { optional string my_text = 1; repeated fixed32 f = 2;
		optional M m = 3; optional group G = 4 { required int32 r = 1; } optional google.protobuf.Any any = 5; }`)
	var deep []byte
	for range schema.ValueDepthMax {
		deep = protowire.AppendBytes([]byte{0x1a}, deep)
	}
	for payload, want := range map[string]string{
		"\x00\x0a\x02<\n\x12\x04\x01\x00\x00\x00":    `{"my_text":"<\n","f":[1]}`,
		"\x00\x23\x08\x01\x24":                       `"r":1`,
		"\x00\x2a\x09\x0a\x02/M\x12\x03\x0a\x01x":    `"any":{"@type":"/M","my_text":"x"`,
		"\x00\x2a\x09\x0a\x02/M\x12\x03\x0a\x02\xff": "field any.my_text: the payload is not Protobuf",
		"":                             "message indexes",
		"\xfe\xff\xff\xff\x0f":         "message indexes",
		"\x02\x02":                     "no message with the indexes [1]",
		"\x00\x48\x01":                 "none of its field numbers, such as 9,",
		"\x00\x1a\x02\x08\x01":         "field m.my_text: the wire type",
		"\x00\x0a\xff\xff\xff\xff\x0f": "not Protobuf",
		"\x00\x12\x03abc":              "not Protobuf",
		"\x00\x23\x24":                 "the required field r",
		"\x00\x23\x08\x01":             "not Protobuf",
		"\x00" + string(deep):          "nested deeper",
	} {
		got, err := s.AppendJSON(nil, []byte(payload))
		if err != nil {
			got = []byte(err.Error())
		} else if n := testing.AllocsPerRun(5, func() { _ = s.Check([]byte(payload)) }); n > 1 {
			t.Errorf("%q: Check allocates %v times", payload, n)
		}
		if !strings.Contains(string(got), want) || (s.Check([]byte(payload)) == nil) != (err == nil) {
			t.Errorf("%.40q: %s, want %s", payload, got, want)
		}
	}
}
