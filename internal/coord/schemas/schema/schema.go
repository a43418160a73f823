package schema

import "errors"

// Type is the language of a schema, as the REST API names it.
type Type string

// The types of schemas.
const (
	Avro     Type = "AVRO"
	Protobuf Type = "PROTOBUF"
	JSON     Type = "JSON"
)

// Source is the text of a schema, with the schemas that it refers to.
type Source struct {
	Type       Type
	Text       string
	References []Reference
	Origin     string // names the schema in errors; may be empty
	// Stored says that a registry has the schema already. Other registries accept Avro defaults of
	// the wrong type, and Protobuf options that no import declares. In a stored schema these count
	// as absent, as do such defaults in any reference.
	Stored bool
	// Memory is the budget within which the schema converts and checks payloads; nil for none.
	Memory *Memory
}

// Reference is a schema under the name by which another one refers to it. References to the same
// version of a subject share one Source, so that a parser can visit each once.
type Reference struct {
	Name   string
	Source *Source
}

// Schema is a parsed schema. It is safe for concurrent use.
type Schema interface {
	// Canonical returns the text that the registry stores and compares. Texts that differ only in
	// their layout have the same canonical text.
	Canonical() string
	// Normalized is like Canonical, but also qualifies names and sorts the parts whose order has no
	// meaning.
	Normalized() string
	// Identity returns the texts that a look-up compares.
	Identity() Identity
	// Format returns the text for the REST API's parameter format, or false for an unknown format.
	// The format "default" is Canonical.
	Format(name string) (string, bool)
	// Records returns the names from which serializers derive subjects: the full name of an Avro
	// type, the title of a JSON Schema, or the full names of all messages. It does not allocate.
	Records() []string

	// Reads returns the reasons why this schema cannot read all data of writer, which has the same
	// type. The error is ErrLimit if the comparison takes too many steps.
	Reads(writer Schema, o Options) ([]Problem, error)

	// Check returns an error unless payload is exactly one value of this schema. A payload is what
	// follows the schema's ID; that of Protobuf begins with the message indexes.
	Check(payload []byte) error
	// AppendJSON appends a payload as one line of JSON. It may accept what Check refuses. The JSON
	// names the type of a value if AppendPayload could take it for another one.
	AppendJSON(dst, payload []byte) ([]byte, error)
	// AppendPayload is the inverse of AppendJSON. message names a Protobuf message; if it is empty,
	// the JSON may name one, or else the first one is used.
	AppendPayload(dst, json []byte, message string) ([]byte, error)
	// Example returns a value as one line of JSON that AppendPayload accepts. It shows optional
	// fields, too, as far as recursion and size allow.
	Example() ([]byte, error)
	// Until returns the same schema for a request; see [Memory.Until].
	Until(done <-chan struct{}) Schema
}

// Identity has texts that are equal for all spellings of a schema that Confluent's registry treats
// as the same. They are never stored, so they may change with a release.
type Identity struct {
	Plain      string // compared if the request does not ask for normalization
	Normalized string // compared if the request asks for normalization

	Indexes string // the indexes of each Protobuf message, which Plain and Normalized ignore
	Numbering
}

// Numbering says to what extent serializers agree about the indexes of a Protobuf schema's
// messages.
type Numbering struct {
	Entries Entries
	// Parts means that each message whose index depends on map entries is used as the type of a
	// field, and so is hardly ever a record of its own.
	Parts bool
	// MapsLater says that some nested messages are declared before the map fields. Map entries
	// cannot shift their indexes, so readers trust those.
	MapsLater bool
	// Pinned means that the text was stored for a serializer that numbers messages in the order of
	// the text. Readers rely on that, so a serializer that numbers them differently must not get
	// this schema's ID.
	Pinned bool
}

// Entries says how the entries of Protobuf maps shift the indexes of nested messages, where one
// index could then name several messages.
type Entries uint8

// The values of Entries.
const (
	EntriesHarmless Entries = iota // no index can name several messages
	EntriesCounted                 // the schema declares its map entries as messages, so indexes count them
	EntriesOpen                    // the schema has map<K, V> fields, whose entries only some serializers count
)

// Options change the rules of [Schema.Reads].
type Options struct {
	// Lenient allows properties to be added to open JSON objects, and removed from closed ones.
	// It also allows branches of oneOf to overlap, and formats to change.
	Lenient bool
	// ReaderIsOld says that the writer is the proposed schema, as in a check of forward
	// compatibility. It changes only the words of a Problem.
	ReaderIsOld bool
}

// Problem is one reason why a proposed schema is not compatible with an earlier one.
type Problem struct {
	Rule   string // Confluent's name of the rule, such as READER_FIELD_MISSING_DEFAULT_VALUE
	Path   string // the field, in the notation of the schema's type
	Detail string // what changed, and why that breaks readers
	Fix    string // a change of the proposed schema that would pass
}

// ErrLimit is wrapped by the errors for a schema or a comparison that exceeds a limit.
var ErrLimit = errors.New("limit exceeded")

// ErrAmbiguous is wrapped by the errors for JSON or a payload that could be several values.
var ErrAmbiguous = errors.New("ambiguous")
