package protobuf

import (
	"encoding/base64"
	"encoding/binary"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
)

func TestMessageIndexes(t *testing.T) {
	const (
		nested   = `message Created { string user = 1; } message Deleted { map<string, int32> m = 1; message Why { string why = 1; } }`
		short    = `syntax = "proto3"; package p; message Outer { map<string, string> my_labels = 1; ` + nested + ` }`
		group    = `syntax = "proto2"; message Outer { optional group G = 1 { optional int32 g = 2; } message Created { optional string user = 1; } }`
		explicit = `syntax = "proto3"; package p; message Outer { repeated .p.Outer.MyLabelsEntry my_labels = 1;
			message MyLabelsEntry { option map_entry = true; string key = 1; string value = 2; } ` + nested + ` }`
	)
	file, err := Compile(short, nil)
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := proto.Marshal(protodesc.ToFileDescriptorProto(file.compiled.Files()[0]))
	if err != nil {
		t.Fatal(err)
	}
	descriptor := base64.StdEncoding.EncodeToString(encoded)
	for i, tc := range []struct {
		schema  string
		indexes []int
		want    string // the first column; "" if the indexes name no message
	}{
		{short, []int{0}, "my_labels map<string, string>"},
		{short, []int{0, 0}, "user string"},
		{short, []int{0, 1}, "m map<string, long>"},
		{short, []int{0, 1, 0}, "why string"},
		{short, []int{0, 2, 1}, "why string"}, // as the serializers for Go and Python count
		{short, []int{0, 3}, ""},
		{short, []int{0, -1}, ""},
		{short, nil, ""},
		{group, []int{0, 0}, "user string"},
		{explicit, []int{0}, "my_labels map<string, string>"},
		{explicit, []int{0, 0}, "user string"}, // as the serializer for JavaScript counts
		{explicit, []int{0, 1}, "user string"},
		{explicit, []int{0, 2, 0}, "why string"},
		{descriptor, []int{0, 1}, "user string"},
		{descriptor, []int{0, 2, 1}, "why string"},
	} {
		file, err := Compile(tc.schema, nil)
		if err != nil {
			t.Fatalf("%d: %v", i, err)
		}
		got, indexes, payload := "", []byte(nil), "\x0a\x01x" // fits no map
		if tc.indexes != nil {
			indexes = binary.AppendVarint(nil, int64(len(tc.indexes)))
		}
		for _, index := range tc.indexes {
			indexes = binary.AppendVarint(indexes, int64(index))
		}
		if strings.HasPrefix(tc.want, "m ") {
			payload = "\x0a\x03\x10\xff\x01" // fits no string
		}
		if m, err := file.Message(indexes, []byte(payload)); err == nil {
			d := file.DecoderOf(m)
			got = d.Columns()[0].Name + " " + d.Columns()[0].TypeName()
		}
		if got != tc.want {
			t.Errorf("%d: the indexes %v name a message with %q, want %q", i, tc.indexes, got, tc.want)
		}
	}
	importing := `syntax = "proto3"; import "outer.proto"; message M { p.Outer o = 1; }`
	if _, err := Compile(importing, map[string]string{"outer.proto": explicit}); err != nil {
		t.Errorf("declared entries in a reference: %v", err)
	}
	if _, err := Compile(strings.Replace(explicit, "string value = 2;", "", 1), nil); err == nil {
		t.Error("an entry without a value was accepted")
	}
}
