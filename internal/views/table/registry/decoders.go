package registry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/views/table/typed"
	"chronik/internal/views/table/typed/avro"
	"chronik/internal/views/table/typed/protobuf"
)

const (
	negativeFor = 5 * time.Minute // the time until a schema that does not exist is looked up again
	messagesMax = 1000            // the limit on the messages of one schema
)

type (
	// Schemas is where schemas come from.
	Schemas = serde.Registry
	// Schema is the content of a schema.
	Schema = schema.Source
	// ID names a schema.
	ID = serde.ID
)

// ErrNotFound is returned for an ID that no schema has.
var ErrNotFound = serde.ErrNotFound

// MissingError is returned by Find for a schema that has to be loaded first.
type MissingError struct{ ID ID }

func (e *MissingError) Error() string { return fmt.Sprintf("schema %v is not loaded", e.ID) }

// Decoders has the decoders of schemas in use.
type Decoders struct {
	cache *serde.Cache[*loaded]
	log   *slog.Logger
}

// loaded is a compiled schema. One of json, avro and file is set.
type loaded struct {
	json *typed.JSONSchema
	avro typed.Decoder
	file *protobuf.File

	mu struct {
		sync.Mutex
		messages map[string]typed.Decoder // by name
	}
}

// NewDecoders returns Decoders with an empty cache.
func NewDecoders(s Schemas, c clock.Clock, log *slog.Logger) *Decoders {
	return &Decoders{cache: serde.NewCache(s, compile, c, negativeFor), log: log}
}

// Find implements typed.Source. It returns a MissingError for a schema that Load has to load first.
func (d *Decoders) Find(r *record.Record) (typed.Found, error) {
	frame, ok := serde.Unframe(r, serde.Value)
	if !ok {
		return typed.Found{}, typed.ErrNoSchema
	}
	s, err := d.cache.Peek(frame.ID)
	switch {
	case errors.Is(err, serde.ErrNotLoaded):
		return typed.Found{}, &MissingError{frame.ID}
	case err != nil:
		return typed.Found{}, typed.ErrNoSchema
	case s.file != nil:
		indexes, encoded := frame.Message()
		decoder, err := s.message(indexes, encoded)
		return typed.Found{Decoder: decoder, Encoded: encoded, ID: frame.ID}, err
	}
	return typed.Found{Decoder: s.avro, JSON: s.json, Encoded: frame.Data, ID: frame.ID}, nil
}

// message returns the decoder of the message that the indexes name.
func (s *loaded) message(indexes, encoded []byte) (typed.Decoder, error) {
	m, err := s.file.Message(indexes, encoded)
	if err != nil {
		return nil, typed.ErrNoSchema
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if d := s.mu.messages[string(m.FullName())]; d != nil {
		return d, nil
	}
	d := s.file.DecoderOf(m)
	if len(s.mu.messages) < messagesMax {
		s.mu.messages[string(m.FullName())] = d
	}
	return d, nil
}

// Load loads a schema. A schema that does not exist, or that cannot be read, counts as loaded: its
// values remain bytes.
func (d *Decoders) Load(ctx context.Context, id ID) error {
	_, err := d.cache.Get(ctx, id)
	if unusable(err) {
		d.log.Warn("values with this schema remain bytes in tables", "schema", id.String(), "error", err)
		return nil
	}
	return err
}

// Probe is Load without the warning, for bytes that may only look like an ID.
func (d *Decoders) Probe(ctx context.Context, id ID) error {
	if _, err := d.cache.Get(ctx, id); !unusable(err) {
		return err
	}
	return nil
}

func unusable(err error) bool {
	return errors.Is(err, ErrNotFound) || errors.Is(err, serde.ErrUnreadable)
}

func compile(s *Schema) (l *loaded, err error) {
	defer contain.Recover(&err)
	references, err := s.Flatten()
	if err != nil {
		return nil, err
	}
	l = &loaded{}
	switch s.Type {
	case schema.Avro:
		texts := lists.Map(references, func(r schema.Reference) string { return r.Source.Text })
		var d *avro.Decoder
		if d, err = avro.New(s.Text, texts...); err == nil {
			l.avro = d.Raw()
		}
	case schema.Protobuf:
		texts := map[string]string{}
		for _, r := range references {
			texts[r.Name] = r.Source.Text
		}
		l.mu.messages = map[string]typed.Decoder{}
		l.file, err = protobuf.Compile(s.Text, texts)
	case schema.JSON:
		l.json = compileJSON(s)
	default:
		err = fmt.Errorf("the type %s is unknown", s.Type)
	}
	return l, err
}
