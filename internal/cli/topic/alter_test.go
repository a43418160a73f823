package topic

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"chronik/internal/views/table/typed/protobuf"
)

// TestConfigFile reads schemas as editors on Windows save them, and a descriptor set unchanged.
func TestConfigFile(t *testing.T) {
	dir := t.TempDir()
	wide := func(text string) string { // UTF-16
		b := []byte{0xff, 0xfe}
		for _, c := range []byte(text) {
			b = append(b, c, 0)
		}
		return string(b)
	}
	set, err := proto.Marshal(&descriptorpb.FileDescriptorSet{File: []*descriptorpb.FileDescriptorProto{protodesc.ToFileDescriptorProto(timestamppb.File_google_protobuf_timestamp_proto)}})
	if err != nil {
		t.Fatal(err)
	}
	const (
		avro    = `{"type": "string"}`
		message = "syntax = \"proto3\";\r\nimport \"parts/line.proto\";\r\nmessage Order { Line line = 1; }\r\n"
	)
	if err := os.Mkdir(filepath.Join(dir, "parts"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{
		"marked.avsc": "\ufeff" + avro, "wide.avsc": wide(avro), "plain.avsc": avro, "set.pb": string(set),
		"marked.proto": "\ufeff" + message, "wide.proto": wide(message), "parts/line.proto": wide(`syntax = "proto3"; message Line { string sku = 1; }`),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{"marked.avsc": avro, "wide.avsc": avro, "plain.avsc": avro, "set.pb": base64.StdEncoding.EncodeToString(set)} {
		if got, err := configFile(filepath.Join(dir, name)); err != nil || got != want {
			t.Errorf("%s: %q, %v; want %q", name, got, err, want)
		}
	}
	for _, name := range []string{"marked.proto", "wide.proto"} {
		text, err := configFile(filepath.Join(dir, name))
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		f, err := protobuf.Compile(text, nil)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if d, err := f.Decoder("Order"); err != nil || d.Columns()[0].TypeName() != "struct<sku: string>" {
			t.Errorf("%s: %v", name, err)
		}
	}
}
