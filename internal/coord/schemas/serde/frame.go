package serde

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"chronik/internal/base/record"
	"chronik/internal/base/record/decoder"
	"chronik/internal/coord/schemas/avro"
	"chronik/internal/coord/schemas/jsonschema"
	"chronik/internal/coord/schemas/protobuf"
	"chronik/internal/coord/schemas/schema"
)

// ID names a schema by a number or by a GUID.
type ID struct {
	Number uint32
	GUID   [16]byte
}

// IsGUID reports whether the ID is a GUID.
func (id ID) IsGUID() bool { return id.GUID != [16]byte{} }

// String returns the ID as the REST API writes it.
func (id ID) String() string {
	if !id.IsGUID() {
		return strconv.FormatUint(uint64(id.Number), 10)
	}
	g := id.GUID
	return fmt.Sprintf("%x-%x-%x-%x-%x", g[:4], g[4:6], g[6:8], g[8:10], g[10:])
}

// Part is the key or the value of a record.
type Part uint8

// The parts of a record.
const (
	Value Part = iota
	Key
)

// String returns "key" or "value", as in the names of subjects.
func (p Part) String() string {
	if p == Key {
		return "key"
	}
	return "value"
}

// Header returns the name of the header that can have the GUID of the part's schema.
func (p Part) Header() string {
	if p == Key {
		return "__key_schema_id"
	}
	return "__value_schema_id"
}

// Chosen reports whether the user has asked for the part to be decoded with its schema.
func (p Part) Chosen(c decoder.Choice) bool {
	if p == Key {
		return c.Key == decoder.Registry
	}
	return c.Value == decoder.Registry
}

// of returns a pointer to the record's key or value.
func (p Part) of(r *record.Record) *[]byte {
	if p == Key {
		return &r.Key
	}
	return &r.Value
}

const (
	magicNumber = 0 // begins a key, a value or a header; the numeric schema ID follows
	magicGUID   = 1 // begins a header; the GUID follows
	prefixBytes = 1 + 4
	headerBytes = 1 + 16
)

// Frame is a key or value with the ID of its schema. It points into the record.
type Frame struct {
	ID ID
	// Data is the bytes after the numeric ID, or the whole key or value if the ID is in a header.
	Data []byte

	inHeader bool
	indexes  []byte // the bytes after the ID in the header
	origin   []byte // the topic that a dead letter is from; set only if MaybeNumber
}

// Unframe finds the ID of the schema of a key or value. A null has no schema. As in Confluent's
// deserializers, a header that is not null takes precedence over the prefix even if it is
// malformed, and then there is no ID. Of several such headers the last one counts.
func Unframe(r *record.Record, p Part) (Frame, bool) {
	data, name := p.of(r), p.Header()
	for _, h := range slices.Backward(r.Headers) {
		if h.Key == name && h.Value != nil {
			return UnframeBytes(*data, h.Value)
		}
	}
	f, ok := UnframeBytes(*data, nil)
	if ok && f.MaybeNumber() {
		if i := slices.IndexFunc(r.Headers, func(h record.Header) bool { return namesOrigin(h.Key) }); i >= 0 {
			f.origin = r.Headers[i].Value
		}
	}
	return f, ok
}

// UnframeBytes is like [Unframe], for a key or value and its last schema header, which is nil if
// there is none.
func UnframeBytes(data, header []byte) (f Frame, ok bool) {
	numbered := func(b []byte) bool { return len(b) >= prefixBytes && b[0] == magicNumber }
	f = Frame{Data: data, inHeader: header != nil}
	switch {
	case data == nil:
	case header == nil && numbered(data):
		f.ID.Number, f.Data = binary.BigEndian.Uint32(data[1:]), data[prefixBytes:]
	case numbered(header):
		f.ID.Number, f.indexes = binary.BigEndian.Uint32(header[1:]), header[prefixBytes:]
	case len(header) >= headerBytes && header[0] == magicGUID:
		f.ID.GUID, f.indexes = [16]byte(header[1:]), header[headerBytes:]
	}
	return f, f.ID != ID{}
}

// Message returns the message indexes and the message of a frame whose schema is Protobuf.
func (f Frame) Message() (indexes, message []byte) {
	if f.inHeader {
		indexes, _ = protobuf.SplitIndexes(f.indexes)
		return indexes, f.Data
	}
	return protobuf.SplitIndexes(f.Data)
}

// Check returns an error unless the frame has exactly one value of its schema s.
func (f Frame) Check(s schema.Schema) error {
	budget := schema.Unlimited
	return f.CheckWithin(s, &budget)
}

// bytesPerStep is the number of bytes of an Avro or Protobuf payload whose check costs one step of
// schema.Budget.
const bytesPerStep = 4

// CheckWithin is like Check, and takes its steps from a budget.
func (f Frame) CheckWithin(s schema.Schema, budget *schema.Budget) error {
	if j, ok := s.(*jsonschema.Schema); ok {
		return j.CheckWithin(f.Data, budget)
	}
	if err := budget.Spend(1 + len(f.Data)/bytesPerStep); err != nil {
		return err
	}
	if p, ok := s.(*protobuf.Schema); ok { // needs no budget: checking Protobuf takes linear time
		return p.CheckMessage(f.Message())
	}
	return s.(*avro.Schema).CheckWithin(f.Data, budget)
}

// AppendNames appends the name of the frame's record, whose schema is s. The indexes of a Protobuf
// message can have several meanings; see [protobuf.Schema.AppendNames], which also explains the
// argument fitting.
func (f Frame) AppendNames(dst []string, s schema.Schema, fitting bool) ([]string, error) {
	if p, ok := s.(*protobuf.Schema); ok {
		indexes, message := f.Message()
		return p.AppendNames(dst, indexes, message, fitting)
	}
	if names := s.Records(); len(names) > 0 {
		return append(dst, names[0]), nil
	}
	return dst, errors.New("the schema has no name or title")
}

// AppendJSON appends the frame's value, whose schema is s, as one line of JSON.
func (f Frame) AppendJSON(dst []byte, s schema.Schema) ([]byte, error) {
	if p, ok := s.(*protobuf.Schema); ok {
		indexes, message := f.Message()
		return p.AppendMessageJSON(dst, indexes, message, true)
	}
	return s.AppendJSON(dst, f.Data)
}

// AppendFields is like AppendJSON, but never names a type, so that a field always has one path,
// and has no numbers in quotes.
func (f Frame) AppendFields(dst []byte, s schema.Schema) ([]byte, error) {
	switch s := s.(type) {
	case *protobuf.Schema:
		indexes, message := f.Message()
		return s.AppendFields(dst, indexes, message)
	case *avro.Schema:
		return s.AppendFields(dst, f.Data)
	}
	return s.AppendJSON(dst, f.Data)
}

// UnframeView is like [Unframe], for a record in a batch.
func UnframeView(v *record.View, p Part) (Frame, bool) {
	var header []byte
	for name, value := range v.Headers() {
		if string(name) == p.Header() && value != nil {
			header = value
		}
	}
	data := v.Value
	if p == Key {
		data = v.Key
	}
	f, ok := UnframeBytes(data, header)
	if ok && f.MaybeNumber() {
		for name, value := range v.Headers() {
			if f.origin == nil && namesOrigin(string(name)) {
				f.origin = value
			}
		}
	}
	return f, ok
}

// OriginHeaders name the topic of the original record in the dead letters of share groups, Kafka
// Connect, Kafka Streams and Spring.
var OriginHeaders = []string{"__dlq.errors.topic", "__connect.errors.topic", "__streams.errors.topic", "kafka_dlt-original-topic"}

func namesOrigin(header string) bool { return slices.Contains(OriginHeaders, header) }

// Trusted reports whether readers decode the frame if the user has not asked for its schema.
//
// The Avro key {"id": 10001} with schema 1 has the same 8 bytes as a 64-bit number near 27 million.
// Such a frame is trusted only if its schema is in the subject of its topic, as inSubject says, or
// in that of the topic that a dead letter is from, as inSubjectOf says.
func (f Frame) Trusted(inSubject bool, inSubjectOf func(topic []byte) bool) bool {
	return !f.MaybeNumber() || inSubject || len(f.origin) > 0 && len(f.origin) <= topicNameMax && inSubjectOf(f.origin)
}

const topicNameMax = 249

// MaybeNumber reports whether the key or value could also be a plain 8-byte number, a common kind
// of key. Most such numbers begin with a zero byte, and so look like a schema ID followed by three
// bytes of payload. See [Frame.Trusted].
func (f Frame) MaybeNumber() bool { return !f.inHeader && prefixBytes+len(f.Data) == 8 }

// Subject returns the subject that serializers use for this part of a topic's records by default.
func (p Part) Subject(topic string) string { return topic + "-" + p.String() }
