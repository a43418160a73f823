package records

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/contain"
	"chronik/internal/base/jsonscan"
	"chronik/internal/base/record"
	"chronik/internal/base/record/decoder"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/http/api"
)

// Registry is the cluster's schema registry. *[schemas.Service] implements it and documents the
// methods.
type Registry interface {
	serde.Registry
	Meaning(subject string, id serde.ID) (guid schemas.GUID, inSubject bool)
	CatchUp(context.Context) error
}

const (
	catchUpMax = 2 * time.Second // time limit for the registry to catch up; records are then shown as bytes
	// recordBytes and headerBytes estimate the JSON overhead of a record and of a header.
	recordBytes, headerBytes = 200, 24
)

// registryState remembers that a reader has caught up with the registry. After that, waiting again
// would not help to find the unknown schema of a record that was already committed.
type registryState struct {
	contain.Mutex
	attempt func() error // nil until the first attempt to catch up with the registry
}

func (r *Reader) catchUp(ctx context.Context) error {
	return r.attempt(ctx)()
}

func (r *Reader) attempt(ctx context.Context) func() error {
	r.registry.Lock()
	defer r.registry.Unlock()
	if r.registry.attempt == nil {
		r.registry.attempt = chans.OnceValue(func() error {
			ctx, cancel := context.WithTimeout(ctx, catchUpMax)
			defer cancel()
			return r.o.Registry.CatchUp(ctx)
		})
	}
	return r.registry.attempt
}

// describe returns the JSON form of a record, which shares no memory with it, and roughly its size.
// If ok is false, the caller must end its scan; see [Reader.copying].
func (r *Reader) describe(ctx context.Context, partition int32, v *record.View) (out api.Record, size int, ok bool) {
	out = api.Record{Topic: r.topic.Name, Partition: partition, Offset: v.Offset, Timestamp: v.Timestamp}
	keyFrame, _ := serde.UnframeView(v, serde.Key)
	valueFrame, _ := serde.UnframeView(v, serde.Value)
	key := r.describePart(ctx, keyFrame, serde.Key, v.Key)
	value := r.describePart(ctx, valueFrame, serde.Value, v.Value)
	r.setParts(&out, key, value)
	used := 0
	for name, value := range v.Headers() {
		if room := r.Cut - used; r.Cut > 0 && len(name)+len(value) > room {
			if out.HeadersCut = true; len(name) >= room {
				break
			}
			value = api.Start(value, room-len(name))
		}
		out.Headers = append(out.Headers, api.HeaderOf(name, value))
		if used += len(name) + len(value) + headerBytes; out.HeadersCut {
			break
		}
	}
	out.Cut = key.Cut || value.Cut || out.HeadersCut
	size = recordBytes + key.bytes + value.bytes + used +
		len(out.KeyJSON) + len(out.ValueJSON) + len(out.KeyFields) + len(out.ValueFields)
	if len(key.json)+len(value.json) > 0 && !r.mayKeep(size) {
		return api.Record{}, 0, false
	}
	return out, size, true
}

// DescribeParts sets the key and the value of out, for a record of the topic that the caller has
// read.
func (r *Reader) DescribeParts(ctx context.Context, out *api.Record, rec *record.Record) {
	keyFrame, _ := serde.Unframe(rec, serde.Key)
	valueFrame, _ := serde.Unframe(rec, serde.Value)
	r.setParts(out, r.describePart(ctx, keyFrame, serde.Key, rec.Key), r.describePart(ctx, valueFrame, serde.Value, rec.Value))
}

func (r *Reader) setParts(out *api.Record, key, value *described) {
	out.Key, out.KeyBase64, out.KeyJSON, out.KeyInfo = key.text, key.base64, key.json, &key.PartInfo
	out.Value, out.ValueBase64, out.ValueJSON, out.ValueInfo = value.text, value.base64, value.json, &value.PartInfo
	out.Decode(r.Decoders)
}

// described is a key or value in its JSON form.
type described struct {
	api.PartInfo
	text   *string
	base64 string
	json   json.RawMessage
	bytes  int
}

func (r *Reader) describePart(ctx context.Context, f serde.Frame, p serde.Part, data []byte) *described {
	d := &described{PartInfo: api.PartInfo{Type: typeOf(data, r.Cut), Size: len(data)}}
	if data == nil {
		return d
	}
	binary := d.Type == api.TypeBinary
	if d.Cut = r.Cut > 0 && len(data) > r.Cut; d.Cut && binary {
		data = data[:r.Cut]
	} else if d.Cut {
		data = api.Start(data, r.Cut)
	}
	if binary {
		d.base64 = base64.StdEncoding.EncodeToString(data)
	} else {
		d.text = new(string(data))
	}
	id, text, err := r.decode(ctx, f, p)
	switch d.SchemaID = id; {
	case err != nil:
		d.Error = err.Error()
	case r.Cut > 0 && len(text) > r.Cut:
		d.Type, d.JSONStart = api.TypeSchema, string(api.Start(text, r.Cut))
	case text != nil:
		d.Type, d.json = api.TypeSchema, text
	}
	d.bytes = len(data) + len(d.JSONStart)
	return d
}

// typeBytes is how much of a truncated key or value decides its type. It covers any record of a
// topic with the default max.message.bytes.
const typeBytes = 1 << 20

// typeOf returns the type of a key or value of which a response has the first cut bytes; 0 for all.
// Checking the syntax of megabytes that are not shown would take most of a page's time.
func typeOf(data []byte, cut int) string {
	if cut == 0 || len(data) <= max(cut, typeBytes) {
		return api.TypeOf(data)
	}
	start := api.Start(data, max(cut, typeBytes))
	if !decoder.IsText(start) {
		return api.TypeBinary
	}
	if t := bytes.TrimSpace(start); len(t) > 0 && (t[0] == '{' || t[0] == '[') &&
		errors.Is(json.NewDecoder(bytes.NewReader(start)).Decode(new(json.RawMessage)), io.ErrUnexpectedEOF) {
		return api.TypeJSON
	}
	return api.TypeText
}

// decode returns a key or value as JSON, with the ID of its schema. All results are zero if it has
// no schema ID.
func (r *Reader) decode(ctx context.Context, f serde.Frame, p serde.Part) (id string, text []byte, err error) {
	if f.ID == (serde.ID{}) || !r.o.HasRegistry() {
		return "", nil, nil
	}
	subject := p.Subject(r.topic.Name)
	guid, trusted := r.meaning(f, p)
	if guid == (schemas.GUID{}) || !trusted {
		if err = r.catchUp(ctx); err == nil {
			guid, trusted = r.meaning(f, p)
		}
	}
	switch id = f.ID.String(); {
	case !trusted:
		return "", nil, nil
	case err != nil:
		return id, nil, fmt.Errorf("the schema registry does not answer: %w", err)
	case guid == (schemas.GUID{}):
		return id, nil, serde.ErrNotFound
	}
	// Check the permission: a record can carry any ID, so anyone who can write one topic could
	// otherwise learn the fields of all schemas.
	if r.topic.SeesSchema != nil {
		if sees, err := r.topic.SeesSchema(ctx, subject, f.ID); !sees {
			return id, nil, cmp.Or(err, errHiddenSchema)
		}
	}
	s, err := r.schemas.Get(ctx, serde.ID{GUID: guid})
	if err == nil {
		text, err = f.AppendJSON(nil, s.Until(r.Gone))
	}
	most := int64(schema.NodeJSONBytesMax)
	if r.Cut == 0 {
		most = min(most, r.recordMax())
	}
	switch {
	case err != nil:
		return id, nil, err
	case int64(len(text)) > most:
		return id, nil, fmt.Errorf("the JSON has more than %d MiB", most>>20)
	case jsonscan.Deeper(text, nestingMax) || !jsonscan.Valid(text):
		return id, nil, errors.New("the JSON is nested too deeply")
	}
	return id, text, nil
}

// meaning returns the schema that a frame names, and whether to decode the frame with it.
func (r *Reader) meaning(f serde.Frame, p serde.Part) (guid schemas.GUID, trusted bool) {
	guid, inSubject := r.o.Registry.Meaning(p.Subject(r.topic.Name), f.ID)
	return guid, p.Chosen(r.Decoders) || f.Trusted(inSubject, func(topic []byte) bool {
		there, inSubject := r.o.Registry.Meaning(p.Subject(string(topic)), f.ID)
		return inSubject && there == guid
	})
}

var errHiddenSchema = errors.New("decoding needs the permission DESCRIBE for a subject with the schema")

// nestingMax keeps a response below the depth at which parsers of JSON give up.
const nestingMax = 500
