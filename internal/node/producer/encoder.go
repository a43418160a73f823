package producer

import (
	"cmp"
	"context"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

// Strategy derives a subject from a topic and a schema, as Confluent's serializers do.
type Strategy int

// The strategies.
const (
	TopicName       Strategy = iota // TOPIC-key or TOPIC-value
	RecordName                      // the name of the record or message
	TopicRecordName                 // the topic, a hyphen, and the name of the record or message
)

// SchemaRef names the schema of keys or values. Without ID, Version and Text, it is the latest
// version of the subject.
type SchemaRef struct {
	Topic    string
	Part     serde.Part
	Subject  string // if empty, Strategy decides
	Strategy Strategy
	Version  int32
	ID       int32
	GUID     schemas.GUID // instead of ID; records then name their schema in a header
	Text     string       // the schema; it is registered if the subject does not have it
	Type     schema.Type
	Message  string // the message type of a Protobuf schema; empty for the first one
}

// Encoder encodes JSON texts with one schema.
type Encoder struct {
	schemas.Version

	ref    SchemaRef
	parsed schema.Schema
}

// Encode sets the key or the value of a record to a JSON text in the schema's encoding.
func (e *Encoder) Encode(r *record.Record, json []byte) error {
	return serde.Encode(r, e.ref.Part, e.id(), e.parsed, json, e.ref.Message)
}

// EncodeStandard is like Encode, but reads Avro in the JSON encoding of its specification.
func (e *Encoder) EncodeStandard(r *record.Record, json []byte) error {
	return serde.EncodeStandard(r, e.ref.Part, e.id(), e.parsed, json, e.ref.Message)
}

// Edit is like Encode, for a record that was consumed as JSON and is now produced again. printed is
// its original bytes; see [serde.Edit].
func (e *Encoder) Edit(r *record.Record, json, printed []byte) (done bool, err error) {
	return serde.Edit(r, e.ref.Part, e.id(), e.parsed, json, e.ref.Message, printed)
}

// Until makes the encoder stop waiting for memory once done is closed.
func (e *Encoder) Until(done <-chan struct{}) { e.parsed = e.parsed.Until(done) }

func (e *Encoder) id() serde.ID {
	return cmp.Or(serde.ID{GUID: e.ref.GUID}, serde.ID{Number: uint32(e.ID)})
}

// Registrant is a client of the schema registry.
type Registrant interface {
	// May reports whether the client has a permission.
	May(o acl.Operation, resource acl.Resource, name string) bool
	// Require is like May, but returns an error.
	Require(o acl.Operation, resource acl.Resource, name string) error
	// Registered records that the client has added a version.
	Registered(v schemas.Version)
}

// Encoders finds the schemas of a registry. It is safe for concurrent use.
type Encoders struct {
	registry *schemas.Service
	parsed   *serde.Codec
}

// NewEncoders returns Encoders with an empty cache.
func NewEncoders(registry *schemas.Service, c clock.Clock) *Encoders {
	return &Encoders{registry, serde.NewCodec(registry, c, time.Second)}
}

// Find returns the encoder of a schema. The client needs the same permissions as in the registry's
// API. Errors of the registry are *schemas.Error.
func (s *Encoders) Find(ctx context.Context, client Registrant, ref SchemaRef) (*Encoder, error) {
	var v schemas.Version
	var err error
	switch {
	case ref.ID != 0, ref.GUID != schemas.GUID{}:
		v, err = s.byID(ctx, client, ref)
	case ref.Text != "":
		v, err = s.register(ctx, client, ref)
	case ref.Subject == "" && ref.Strategy != TopicName:
		err = schemas.InvalidSubject.With("This subject name strategy needs a schema or its ID.")
	default:
		err = s.registry.Read(ctx, func(view schemas.View) (err error) {
			subject := view.Resolve(ref.subject(nil))
			if err = require(client, acl.Describe, subject); err == nil {
				v, err = view.Version(subject, cmp.Or(ref.Version, schemas.Latest), false)
			}
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	if ref.Message != "" && v.Type != schema.Protobuf {
		return nil, schemas.InvalidSchema.With("Only Protobuf has messages, and the type of the schema is %s.", v.Type)
	}
	parsed, err := s.parsed.Get(ctx, serde.ID{GUID: v.GUID})
	if err != nil {
		return nil, schemas.InvalidSchema.With("The schema with the ID %d cannot be used: %v", v.ID, err)
	}
	return &Encoder{Version: v, ref: ref, parsed: parsed}, nil
}

func require(client Registrant, o acl.Operation, subject string) error {
	resource, name := schemas.ResourceOf(subject)
	return client.Require(o, resource, name)
}

// subject returns the subject of the reference. Only the strategy TopicName needs no schema.
func (ref *SchemaRef) subject(s schema.Schema) string {
	switch {
	case ref.Subject != "":
		return ref.Subject
	case ref.Strategy == TopicName:
		return ref.Part.Subject(ref.Topic)
	case len(s.Records()) == 0:
		return "" // the registry refuses an empty subject
	case ref.Strategy == RecordName:
		return s.Records()[0]
	}
	return ref.Topic + "-" + s.Records()[0]
}

// byID returns a version with the reference's schema ID: the one in the reference's subject, or
// else any that the client may see.
func (s *Encoders) byID(ctx context.Context, client Registrant, ref SchemaRef) (schemas.Version, error) {
	sees := func(subject string) bool {
		resource, name := schemas.ResourceOf(subject)
		return client.May(acl.Describe, resource, name)
	}
	if ref.GUID != (schemas.GUID{}) {
		v, err := s.registry.ByGUID(ctx, ref.GUID, sees)
		if err == nil && !sees(v.Subject) {
			return schemas.Version{}, schemas.SchemaNotFound.With("Schema %v not found in the subjects that the client may see.", ref.GUID)
		}
		return v, err
	}
	v, err := s.registry.ByID(ctx, ref.ID, cmp.Or(ref.Subject, ref.Part.Subject(ref.Topic)), sees)
	switch {
	case err != nil:
		return v, err
	case !sees(v.Subject): // a refusal would name the subject
		return schemas.Version{}, schemas.SchemaNotFound.With("Schema %d not found in the subjects that the client may see.", ref.ID)
	case ref.Subject != "" && v.Subject != s.registry.Resolve(ref.Subject):
		return schemas.Version{}, schemas.SchemaNotFound.With("Schema %d not found in subject '%s'.", ref.ID, ref.Subject)
	}
	return v, nil
}

func (s *Encoders) register(ctx context.Context, client Registrant, ref SchemaRef) (v schemas.Version, err error) {
	var parsed schema.Schema
	if ref.Subject == "" && ref.Strategy != TopicName {
		if parsed, err = serde.Parse(&schema.Source{Type: ref.Type, Text: ref.Text}); err != nil {
			return v, schemas.InvalidSchema.With("Invalid schema of type %s: %v", ref.Type, err)
		}
	}
	subject := ref.subject(parsed)
	err = s.registry.Read(ctx, func(view schemas.View) error {
		subject = view.Resolve(subject)
		return require(client, acl.Write, subject)
	})
	if err != nil {
		return v, err
	}
	v, added, err := s.registry.Register(ctx, subject, schemas.Request{Text: ref.Text, Type: ref.Type})
	if added {
		client.Registered(v)
	}
	return v, err
}
