package restproxy

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"chronik/internal/base/jsonscan"
	"chronik/internal/base/record"
	"chronik/internal/base/record/recordjson"
	"chronik/internal/base/textfile"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/producer"
)

// Client is the sender of one request. It may write to the topic in the request's path.
type Client interface {
	ClusterID() string
	Body() Body
	// Timestamp returns the time for records that have none.
	Timestamp() time.Time
	// Size returns a new counter of the records' memory, with the node's limit.
	Size() producer.Size
	Produce(producer.Request) ([]producer.Result, error)
	Encoder(producer.SchemaRef) (*producer.Encoder, error)
	// Recheck returns an error if the client's login has ended.
	Recheck() error
	// Refused reports whether an error is the server's refusal of the client, and records it.
	Refused(err error) (status int, ok bool)
	// Closing is closed when the server stops.
	Closing() <-chan struct{}
}

// Body is the body of a request. Read fails once too many bytes were read and not released.
type Body interface {
	io.Reader
	Release()
}

// Serves reports whether a path belongs to the REST Proxy.
func Serves(path string) bool {
	return path == "/topics" || strings.HasPrefix(path, "/topics/") || strings.HasPrefix(path, "/v3/")
}

// WithoutSlash returns a request without the slash at the end of its path, which Confluent's proxy
// ignores.
func WithoutSlash(r *http.Request) *http.Request {
	path := strings.TrimRight(r.URL.Path, "/")
	if !strings.HasSuffix(r.URL.EscapedPath(), "/") || !Serves(path) {
		return r
	}
	r = r.Clone(r.Context())
	r.URL.Path, r.URL.RawPath = path, strings.TrimRight(r.URL.RawPath, "/")
	return r
}

// checkQuery refuses the dry-run parameter of /v1, which these routes would otherwise ignore.
func checkQuery(r *http.Request) error {
	if r.URL.Query().Has("dry_run") {
		return badRequest.with("the REST Proxy has no dry_run; use /v1/topics/TOPIC/records")
	}
	return nil
}

// recordList is the body of a request with a list of records.
type recordList interface{ count() int }

// readBody decodes a whole body. The argument invalid is the error code for malformed content.
func readBody[T recordList](c Client, into *T, invalid code) error {
	text, err := io.ReadAll(c.Body())
	if err != nil {
		return err
	}
	text = textfile.TrimMark(text)
	if utf8.Valid(text) && jsonscan.TryUnmarshal(text, into, producer.RecordsMax) && (*into).count() > 0 {
		return nil
	}
	// encoding/json has no limit for a list, so count the records first: decoded, they can be 30
	// times as large as their text. Lists of empty structs take no memory.
	var lists struct{ Records, Entries []struct{} }
	if e, malformed := errors.AsType[*json.SyntaxError](json.Unmarshal(text, &lists)); malformed {
		return badRequest.with("the body is not valid JSON: %v, at byte %d", e, e.Offset)
	}
	n := len(lists.Records) + len(lists.Entries)
	if n <= producer.RecordsMax {
		if err := decode(text, into, invalid); err != nil || n > 0 {
			return err
		}
	}
	return invalid.with("want 1 to %d records, not %d", producer.RecordsMax, n)
}

// number is an integer that may be in quotes, as Confluent's proxy allows.
type number int32

func (n *number) UnmarshalJSON(text []byte) error {
	if json.Unmarshal(bytes.Trim(text, `"`), (*int32)(n)) != nil {
		return fmt.Errorf("want a whole number for a partition, a schema ID or a version, not %.40s", text)
	}
	return nil
}

// decode decodes one JSON value. Unknown fields are errors, as in Confluent's proxy.
func decode[T any](text []byte, into *T, invalid code) error {
	if !utf8.Valid(text) { // the decoder would replace the invalid bytes
		return badRequest.with("the body is not UTF-8")
	}
	err := jsonscan.Unmarshal(text, into)
	if kind, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return invalid.with("unexpected %s in the field %q", kind.Value, kind.Field)
	} else if err != nil {
		return invalid.with("%v", recordjson.Explain(err))
	}
	return nil
}

// The formats of keys and values, with the names of v3.
const (
	formatBinary     = "BINARY"
	formatString     = "STRING"
	formatJSON       = "JSON"
	formatAvro       = "AVRO"
	formatJSONSchema = "JSONSCHEMA"
	formatProtobuf   = "PROTOBUF"
)

func isNull(data json.RawMessage) bool { return data == nil || string(data) == "null" }

// serialize sets the key or the value of a record. e is nil for the formats without a schema.
func serialize(r *record.Record, part serde.Part, format string, e *producer.Encoder, data json.RawMessage) error {
	out := &r.Value
	if part == serde.Key {
		out, data = &r.Key, respell(data)
	}
	switch {
	case isNull(data):
		return nil
	case e != nil:
		return e.EncodeStandard(r, data)
	case format == formatJSON:
		*out = jsonscan.Compact(data) // Confluent's proxy writes no white space
		return nil
	case data[0] != '"':
		return errors.New("want a string")
	}
	*out = jsonscan.AppendUnquoted(make([]byte, 0, len(data)), data)
	if format == formatString {
		return nil
	}
	var err error
	if *out, err = base64.RawStdEncoding.AppendDecode([]byte{}, bytes.TrimRight(*out, "=")); err != nil {
		return errors.New("want a string in base64")
	}
	return nil
}

// respell re-escapes the strings in valid JSON the way Confluent's proxy does. Clients differ in
// what they escape, and the bytes of a key decide its partition.
func respell(text []byte) (out []byte) {
	out = slices.Grow(out, len(text))
	for {
		start := bytes.IndexByte(text, '"')
		if start < 0 {
			return append(out, text...)
		}
		end := start + jsonscan.Length(text[start:])
		out = jsontree.AppendWireString(append(out, text[:start]...), jsonscan.Unquote(text[start:end]))
		text = text[end:]
	}
}

func reply(w http.ResponseWriter, contentType string, status int, v any) {
	begin(w, contentType, status)
	_ = json.NewEncoder(w).Encode(v) // an error means that the client has disconnected
}

func begin(w http.ResponseWriter, contentType string, status int) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests {
		w.Header().Set("Retry-After", "1")
	}
	w.WriteHeader(status)
}
