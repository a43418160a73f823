package registry

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/record"
	"chronik/internal/views/table/typed"
	"chronik/internal/views/table/typed/avro"
	"chronik/internal/views/table/typed/protobuf"
)

const (
	schemasMax  = 1000            // in memory
	negativeFor = 5 * time.Minute // until a schema that does not exist is looked up again
	messagesMax = 1000            // of a schema
	header      = "__value_schema_id"
)

// ID names a schema: by a number, or by a GUID if it has 16 bytes.
type ID struct {
	Number uint32
	GUID   string
}

func (id ID) String() string {
	if id.GUID != "" {
		return fmt.Sprintf("%x", id.GUID)
	}
	return fmt.Sprint(id.Number)
}

// MissingError is returned by Find for a schema that has to be loaded first.
type MissingError struct{ ID ID }

func (e *MissingError) Error() string { return fmt.Sprintf("schema %v is not loaded", e.ID) }

// Decoders has the decoders of schemas in use.
type Decoders struct {
	schemas Schemas
	clock   clock.Clock
	log     *slog.Logger

	mu struct {
		sync.Mutex
		loaded map[ID]*loaded
		uses   int64
	}
}

// loaded is a schema. All fields but used are nil or false if its values remain bytes.
type loaded struct {
	used     int64
	until    time.Time // when it is looked up again; zero for never
	json     bool
	avro     typed.Decoder
	file     *protobuf.File
	messages map[string]typed.Decoder // by the encoded message indexes
}

// NewDecoders returns a source without schemas.
func NewDecoders(s Schemas, c clock.Clock, log *slog.Logger) *Decoders {
	d := &Decoders{schemas: s, clock: c, log: log}
	d.mu.loaded = map[ID]*loaded{}
	return d
}

// Find implements typed.Source. It returns a MissingError for a schema that Load has to load first.
func (d *Decoders) Find(r *record.Record) (typed.Decoder, []byte, error) {
	id, rest, encoded := identify(r)
	if id == (ID{}) {
		return nil, nil, typed.ErrNoSchema
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	s := d.mu.loaded[id]
	if s == nil || !s.until.IsZero() && !d.clock.Now().Before(s.until) {
		return nil, nil, &MissingError{id}
	}
	d.mu.uses++
	s.used = d.mu.uses
	switch {
	case s.file != nil:
		n := indexesLen(rest)
		if encoded == nil {
			encoded = rest[n:]
		}
		decoder, err := s.message(rest[:n])
		return decoder, encoded, err
	case encoded == nil:
		encoded = rest
	}
	if s.avro == nil && !s.json {
		return nil, nil, typed.ErrNoSchema
	}
	return s.avro, encoded, nil
}

// identify returns the ID of a value's schema, and what follows it. If the ID is in a header,
// encoded is the value; otherwise it is nil, because the value follows as well.
func identify(r *record.Record) (id ID, rest, encoded []byte) {
	for i := len(r.Headers) - 1; i >= 0; i-- {
		if h := r.Headers[i]; h.Key == header && len(h.Value) >= 17 && h.Value[0] == 1 {
			return ID{GUID: string(h.Value[1:17])}, h.Value[17:], r.Value
		}
	}
	if len(r.Value) < 5 || r.Value[0] != 0 {
		return ID{}, nil, nil
	}
	return ID{Number: binary.BigEndian.Uint32(r.Value[1:])}, r.Value[5:], nil
}

// indexesLen returns the length of the message indexes at the start of b: their number and each of
// them, as signed varints.
func indexesLen(b []byte) int {
	count, n := binary.Varint(b)
	for range max(0, min(count, int64(len(b)))) {
		_, size := binary.Varint(b[max(0, n):])
		if size <= 0 {
			return 0
		}
		n += size
	}
	return max(0, n)
}

// message returns the decoder of the message that the indexes name.
func (s *loaded) message(encoded []byte) (typed.Decoder, error) {
	if d := s.messages[string(encoded)]; d != nil {
		return d, nil
	}
	count, n := binary.Varint(encoded)
	if n <= 0 || count < 0 {
		return nil, typed.ErrNoSchema
	}
	indexes := []int{0} // no index stands for the first message
	if count > 0 {
		indexes = nil
	}
	for encoded := encoded[n:]; len(encoded) > 0; encoded = encoded[n:] {
		var i int64
		i, n = binary.Varint(encoded)
		indexes = append(indexes, int(i))
	}
	d, err := s.file.At(indexes)
	if err != nil {
		return nil, typed.ErrNoSchema
	}
	if len(s.messages) < messagesMax {
		s.messages[string(encoded)] = d
	}
	return d, nil
}

// Load loads a schema. A schema that does not exist, or that cannot be read, counts as loaded: its
// values remain bytes.
func (d *Decoders) Load(ctx context.Context, id ID) error {
	schema, err := d.schemas.Schema(ctx, id)
	s := &loaded{}
	if err == nil {
		s, err = compile(schema)
	} else if !errors.Is(err, ErrNotFound) {
		return err
	}
	if err != nil {
		s = &loaded{until: d.clock.Now().Add(negativeFor)}
		d.log.Warn("values with this schema remain bytes in tables", "schema", id.String(), "error", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.mu.loaded) >= schemasMax {
		var oldest ID
		for id, o := range d.mu.loaded {
			if oldest == (ID{}) || o.used < d.mu.loaded[oldest].used {
				oldest = id
			}
		}
		delete(d.mu.loaded, oldest)
	}
	d.mu.uses++
	s.used = d.mu.uses
	d.mu.loaded[id] = s
	return nil
}

func compile(s *Schema) (l *loaded, err error) {
	defer typed.Recover(&err)
	l = &loaded{}
	switch s.Type {
	case "AVRO":
		var references []string
		for _, r := range s.References {
			references = append(references, r.Text)
		}
		var d *avro.Decoder
		if d, err = avro.New(s.Text, references...); err == nil {
			l.avro = d.Raw()
		}
	case "PROTOBUF":
		references := map[string]string{}
		for _, r := range s.References {
			references[r.Name] = r.Text
		}
		l.messages = map[string]typed.Decoder{}
		l.file, err = protobuf.Compile(s.Text, references)
	case "JSON":
		l.json = true
	default:
		err = fmt.Errorf("the type %s is unknown", s.Type)
	}
	return l, err
}
