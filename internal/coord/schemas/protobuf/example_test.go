package protobuf

import (
	"errors"
	"testing"

	"pgregory.net/rapid"

	"chronik/internal/coord/schemas/schema"
)

func acceptedExample(t fataler, source string) string {
	s := mustParse(t, source)
	text, err := s.Example()
	var payload []byte
	if err == nil {
		payload, err = s.AppendPayload(nil, text, "")
	}
	if err == nil {
		err = s.Check(payload)
	}
	if err != nil {
		t.Fatalf("%s has the example %s: %v", source, text, err)
	}
	return string(text)
}

func TestExamplesAreAccepted(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		fields := rapid.SliceOfN(rapid.Custom(drawField), 1, 5).Draw(t, "fields")
		if f := &fields[0]; f.label != "required" && rapid.Bool().Draw(t, "recursive") {
			f.sample[0] = "M"
		}
		acceptedExample(t, fileOf(fields))
	})
}

func TestExamples(t *testing.T) {
	const head = `syntax = "proto3"; import "google/protobuf/any.proto"; import "google/protobuf/struct.proto";
		import "google/protobuf/timestamp.proto"; import "google/protobuf/field_mask.proto"; `
	for fields, want := range map[string]string{
		"int64 a = 1; repeated string b = 2; map<int32, bool> c = 3;":                                    `{"a":"0","b":["text"],"c":{"0":false}}`,
		"oneof o { M a = 1; float b = 2; string c = 3; }":                                                `{"b":0}`,
		"repeated M a = 1; map<string, M> b = 2; M c = 3;":                                               `{"a":[],"b":{}}`,
		"google.protobuf.Any a = 1; google.protobuf.Struct b = 2;":                                       `{"a":{},"b":{"text":null}}`,
		"google.protobuf.Timestamp a = 1; google.protobuf.FieldMask b = 2; google.protobuf.Value c = 3;": `{"a":"1970-01-01T00:00:00Z","b":"text","c":null}`,
	} {
		if got := acceptedExample(t, head+"message M { "+fields+" }"); got != want {
			t.Errorf("%s: %s, want %s", fields, got, want)
		}
	}
	if text, err := mustParse(t, proto2+"message M { required M m = 1; }").Example(); !errors.Is(err, schema.ErrNoExample) {
		t.Errorf("a message that requires itself: %s, %v", text, err)
	}
}
