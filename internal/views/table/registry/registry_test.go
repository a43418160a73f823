package registry

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/known/durationpb"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/views/table/typed"
)

// machine is a simulated network on which clients of registries dial.
type machine struct{ *simnet.Process }

func newMachine(t *testing.T) machine {
	m, before := machine{simnet.Loopback()}, http.DefaultTransport
	http.DefaultTransport = &http.Transport{DialContext: m.Dial} // serde.NewClient clones it
	t.Cleanup(func() {
		m.Kill()
		http.DefaultTransport = before
	})
	return m
}

func (m machine) start(t *testing.T, h http.Handler) *httptest.Server {
	l, err := m.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	s.Start()
	t.Cleanup(s.Close)
	return s
}

// serve returns the configuration of a registry with these responses by path. Unknown schemas get
// its own error, other paths that of a proxy.
func (m machine) serve(t *testing.T, responses map[string]string) config.Registry {
	s := m.start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		text, ok := responses[r.URL.EscapedPath()]
		switch {
		case user != "ann" || password != "a:b":
			w.WriteHeader(http.StatusUnauthorized)
		case ok:
			_, _ = fmt.Fprint(w, text)
		case strings.HasPrefix(r.URL.Path, "/schemas/"):
			w.WriteHeader(http.StatusNotFound)
			_, _ = fmt.Fprint(w, `{"error_code": 40403, "message": "Schema not found"}`)
		default:
			http.NotFound(w, r)
		}
	}))
	return config.Registry{URLs: []string{s.URL}, User: "ann:a:b"}
}

func value(id uint32, payload string) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, id), payload...)
}

func TestFind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := protodesc.ToFileDescriptorProto(durationpb.File_google_protobuf_duration_proto)
		for _, f := range file.GetMessageType()[0].GetField() {
			f.JsonName = nil // as in generated code
		}
		descriptor, err := proto.Marshal(file)
		if err != nil {
			t.Fatal(err)
		}
		const guid = "0011223344556677a899aabbccddeeff"
		client, err := serde.NewClient(newMachine(t).serve(t, map[string]string{
			"/schemas/ids/1": `{"schema": "{\"type\": \"record\", \"name\": \"A\", \"fields\": [{\"name\": \"b\", \"type\": \"x.B\"}, {\"name\": \"c\", \"type\": \"x.C\"}]}",
			"references": [{"name": "x.B", "subject": "a/b", "version": 3}, {"name": "x.C", "subject": "c", "version": 1}]}`,
			"/subjects/a%2Fb/versions/3": `{"schema": "{\"type\": \"record\", \"name\": \"x.B\", \"fields\": [{\"name\": \"c\", \"type\": \"x.C\"}]}",
			"references": [{"name": "x.C", "subject": "c", "version": 1}]}`,
			"/subjects/c/versions/1": `{"schema": "{\"type\": \"record\", \"name\": \"x.C\", \"fields\": [{\"name\": \"n\", \"type\": \"int\"}]}"}`,
			"/schemas/ids/2": `{"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; import \"other.proto\"; message M { message N { Other o = 1; } int32 n = 1; } message L {}",
			"references": [{"name": "other.proto", "subject": "other", "version": 1}]}`,
			"/subjects/other/versions/1": `{"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; message Other { string s = 1; }"}`,
			"/schemas/ids/3":             `{"schemaType": "JSON", "schema": "{}"}`,
			"/schemas/ids/4":             `{"schema": "{\"type\": \"nonsense\"}"}`,
			"/schemas/ids/5":             `{"schemaType": "PROTOBUF", "schema": "` + base64.StdEncoding.EncodeToString(descriptor) + `"}`,
			"/schemas/ids/6":             `{"schema": "{\"type\": \"bytes\"}"}`,
			"/schemas/guids/00112233-4455-6677-a899-aabbccddeeff": `{"schema": "\"string\""}`,
		}))
		if err != nil {
			t.Fatal(err)
		}
		d := NewDecoders(client, clock.System{}, slog.New(slog.DiscardHandler))
		id, _ := hex.DecodeString(guid)
		for _, tc := range []struct {
			name    string
			record  record.Record
			columns string // those of the schema; none for JSON, - for bytes
			encoded string
		}{
			{"Avro with references", record.Record{Value: value(1, "\x02\x04")}, "b struct<c: struct<n: long>>, c struct<n: long>, ", "\x02\x04"},
			{"Protobuf", record.Record{Value: value(2, "\x00\x08\x01")}, "n long, ", "\x08\x01"},
			{"nested Protobuf", record.Record{Value: value(2, "\x04\x00\x00x")}, "o struct<s: string>, ", "x"},
			{"second message", record.Record{Value: value(2, "\x02\x02x")}, "", "x"},
			{"no such message", record.Record{Value: value(2, "\x02\x20x")}, "-", ""},
			{"indexes without an end", record.Record{Value: value(2, "\xff\xff\xff\xff\xff\xff\xff")}, "-", ""},
			{"nothing after the ID", record.Record{Value: value(2, "")}, "-", ""},
			{"JSON", record.Record{Value: value(3, "{}")}, "JSON", "{}"},
			{"a schema that cannot be read", record.Record{Value: value(4, "x")}, "-", ""},
			{"a descriptor", record.Record{Value: value(5, "\x00x")}, "seconds long, nanos long, ", "x"},
			{"bytes", record.Record{Value: value(6, "\x02xyz")}, "value binary, ", "\x02xyz"},
			{"no such schema", record.Record{Value: value(404, "x")}, "-", ""},
			{"no ID", record.Record{Value: []byte("text")}, "-", ""},
			{"GUID in a header", record.Record{Value: []byte("\x02x"), Headers: []record.Header{{Key: "__value_schema_id", Value: append([]byte{1}, id...)}}}, "value string, ", "\x02x"},
		} {
			found, err := d.Find(&tc.record)
			if m := (*MissingError)(nil); errors.As(err, &m) {
				if err := d.Load(t.Context(), m.ID); err != nil {
					t.Fatalf("%s: %v", tc.name, err)
				}
				found, err = d.Find(&tc.record)
			}
			decoder, encoded := found.Decoder, found.Encoded
			columns := "JSON"
			if decoder != nil {
				columns = ""
				for _, f := range decoder.Columns() {
					columns += f.Name + " " + f.TypeName() + ", "
				}
			}
			if errors.Is(err, typed.ErrNoSchema) {
				columns, encoded = "-", nil
			}
			if tc.name == "bytes" {
				if v, complete, err := decoder.Decode(new(typed.Arena), encoded); err != nil || !complete || string(v[0].Scalar.ByteArray()) != tc.encoded {
					t.Errorf("bytes without a length: %v, complete: %v, %v", v, complete, err)
				}
			}
			if columns != tc.columns || string(encoded) != tc.encoded {
				t.Errorf("%s: %s, encoded %q: %v; want %s, %q", tc.name, columns, encoded, err, tc.columns, tc.encoded)
			}
		}
	})
}

func TestUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t)
		good := m.serve(t, map[string]string{"/schemas/ids/1": `{"schema": "\"int\""}`})
		closed := m.start(t, http.NotFoundHandler())
		closed.Close()
		away := m.start(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }))
		for _, tc := range []struct {
			name string
			c    config.Registry
			err  string
		}{
			{"others respond", config.Registry{URLs: []string{closed.URL, away.URL, good.URLs[0]}, User: good.User}, ""},
			{"none responds", config.Registry{URLs: []string{closed.URL, away.URL}}, "503"},
			{"wrong path", config.Registry{URLs: []string{good.URLs[0] + "/nowhere"}, User: good.User}, "404"},
			{"wrong password", config.Registry{URLs: good.URLs, User: "ann:x"}, "basic.auth"},
			{"no address", config.Registry{}, "schema.registry.url"},
		} {
			client, err := serde.NewClient(tc.c)
			if err != nil {
				t.Fatal(err)
			}
			d := NewDecoders(client, clock.System{}, slog.New(slog.DiscardHandler))
			err = d.Load(t.Context(), ID{Number: 1})
			if err == nil && tc.err != "" || err != nil && (tc.err == "" || !strings.Contains(err.Error(), tc.err)) {
				t.Errorf("%s: %v, want %q", tc.name, err, tc.err)
			}
			if _, err := d.Find(&record.Record{Value: value(1, "")}); (err == nil) != (tc.err == "") || errors.Is(err, typed.ErrNoSchema) {
				t.Errorf("%s: Find after Load: %v", tc.name, err)
			}
		}
	})
}

func TestCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		responses := map[string]string{}
		for i := range serde.CacheSchemasMax + 11 {
			responses[fmt.Sprint("/schemas/ids/", i)] = `{"schema": "\"int\""}`
		}
		client, err := serde.NewClient(newMachine(t).serve(t, responses))
		if err != nil {
			t.Fatal(err)
		}
		d := NewDecoders(client, clock.System{}, slog.New(slog.DiscardHandler))
		for i := range uint32(serde.CacheSchemasMax + 10) {
			if err := d.Load(t.Context(), ID{Number: i + 1}); err != nil {
				t.Fatal(err)
			}
			if _, err := d.Find(&record.Record{Value: value(1, "")}); err != nil {
				t.Fatalf("the schema in use was dropped after %d others: %v", i, err)
			}
		}
		if n := d.cache.Len(); n != serde.CacheSchemasMax {
			t.Errorf("%d schemas in memory, limit %d", n, serde.CacheSchemasMax)
		}
	})
}
