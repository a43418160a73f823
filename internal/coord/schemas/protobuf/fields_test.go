package protobuf

import (
	"encoding/base64"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"chronik/internal/coord/schemas/jsontree"
)

const wellKnown = proto3 + `import "google/protobuf/any.proto"; import "google/protobuf/struct.proto";
	import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto"; import "google/protobuf/wrappers.proto";
	import "google/protobuf/field_mask.proto"; import "confluent/type/decimal.proto";
	message M { google.protobuf.Timestamp at = 1; google.protobuf.Duration took = 2; google.protobuf.Value value = 3;
		repeated google.protobuf.Any packed = 4; google.protobuf.Int64Value wrapped = 5; google.protobuf.FieldMask mask = 6;
		confluent.type.Decimal price = 7; N n = 8; }
	message N { int64 long = 1; map<sint32, string> names = 2; repeated float floats = 3; bytes data = 4; repeated E e = 5; }
	enum E { ZERO = 0; }`

// Where protojson can write a message, the two differ only in numbers.
func TestFieldsAreTheJSONMapping(t *testing.T) {
	s := mustParse(t, wellKnown)
	payload, err := s.AppendPayload(nil, []byte(`{"at":"1969-07-20T20:17:40.5Z","took":"-1.5s","value":{"b":[1,null,true],"a":"\n"},
		"packed":[{},{"@type":"x/N","long":2},{"@type":"x/google.protobuf.Duration","value":"1s"}],"wrapped":"-3","mask":"aB,c",
		"price":{"value":"+x4=","scale":2},
		"n":{"long":-5,"names":{"10":"a","-2":"b","9":"c"},"floats":[0.1,1e30,"NaN","-Infinity"],"data":"/w==","e":[0,7]}}`), "")
	if err != nil {
		t.Fatal(err)
	}
	standard, err := s.AppendJSON(nil, payload)
	if err != nil {
		t.Fatal(err)
	}
	const price = `{"value":"+x4=","precision":0,"scale":2}`
	want := strings.NewReplacer(`"2"`, "2", `"-3"`, "-3", `"-5"`, "-5", price, "[-12.50,"+price+"]").Replace(string(standard))
	indexes, message := SplitIndexes(payload)
	if got, err := s.AppendFields(nil, indexes, message); err != nil || string(got) != want {
		t.Errorf("got  %s (%v)\nwant %s", got, err, want)
	}
}

func TestOddValuesAreRead(t *testing.T) {
	field := func(number protowire.Number, content []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag([]byte{0}, number, protowire.BytesType), content)
	}
	pair := func(seconds, nanos int64) []byte {
		return protowire.AppendVarint(append(protowire.AppendVarint([]byte{8}, uint64(seconds)), 16), uint64(nanos))
	}
	s := mustParse(t, wellKnown)
	for want, payload := range map[string][]byte{
		`"at":"1969-12-31T23:59:54.750Z"`:            field(1, pair(-5, -250_000_000)),
		`"at":"1970-01-01T00:00:02.500Z"`:            field(1, pair(1, 1_500_000_000)),
		`"at":{"seconds":"1798099200000","nanos":0}`: field(1, pair(1798099200000, 0)),
		`"took":"-0.750s"`:                           field(2, pair(-1, 250_000_000)),
		`"value":null`:                               field(3, nil),
		`"mask":{"paths":["aB"]}`:                    field(6, []byte("\n\x02aB")),
	} {
		if got, err := s.AppendJSON(nil, payload); err != nil || !strings.Contains(string(got), want) {
			t.Errorf("got %s (%v), want %s", got, err, want)
		}
	}

	latin1 := field(1, []byte("caf\xe9"))
	old := mustParse(t, proto2+"message M { optional string s = 1; }")
	if got, err := old.AppendJSON(nil, latin1); err != nil || string(got) != "{\"s\":\"caf\ufffd\"}" {
		t.Errorf("a string of proto2: %s, %v", got, err)
	}
	if err := old.Check(latin1); err == nil || !strings.Contains(err.Error(), "field s: the string is not UTF-8") {
		t.Errorf("validation: %v", err)
	}
	if got, err := mustParse(t, proto3+"message M { string s = 1; }").AppendJSON(nil, latin1); err == nil {
		t.Errorf("a string of proto3: %s", got)
	}
}

func TestDecimalsRoundTrip(t *testing.T) {
	for _, tc := range []struct {
		number   string
		declared int
		want     string
	}{
		{"12.50", 0, "12.50"}, {"12.5", 2, "12.50"}, {"12.500", 2, "12.50"}, {"12.505", 2, "12.505"}, {"-1.28", 0, "-1.28"},
		{"-129", 0, "-129"}, {"128", 0, "128"}, {"0", 2, "0.00"}, {"-0.05", 0, "-0.05"}, {"1.5e3", 0, "1500"},
		{"123456789012345678901234567890.1", 0, "123456789012345678901234567890.1"}, {"", 2, ""}, {"1x", 0, ""}, {"1e999", 0, ""},
	} {
		got := ""
		if object, ok := DecimalJSON(tc.number, tc.declared); ok {
			fields := jsontree.Scan(object)
			value, _ := base64.StdEncoding.DecodeString(fields.Member("value").Text())
			scale, _ := strconv.ParseInt(fields.Member("scale").Text(), 10, 32)
			got = DecimalText(value, scale)
		}
		if got != tc.want {
			t.Errorf("%q with the scale %d becomes %q, want %q", tc.number, tc.declared, got, tc.want)
		}
	}
}
