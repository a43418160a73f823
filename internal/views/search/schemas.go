package search

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/views/search/index"
	"chronik/internal/views/search/text"
)

// Keys and values that name a schema are compared and indexed as JSON, so their words depend on the
// registry.
//
// Suppose that records with schema ID 7 are indexed before that schema is imported. The file then
// has only the words of their raw bytes, and a later search for a decoded field would skip all its
// blocks. So an index file lists each schema ID in its records with the schema that the ID had
// then, or none. Once one of them differs, the file is outdated: searches do not use it, and the
// indexer replaces it like a file of an older release.

// Registry is the cluster's schema registry. *[schemas.Service] implements it and documents the
// methods.
type Registry interface {
	serde.Registry
	Meaning(subject string, id serde.ID) (guid schemas.GUID, inSubject bool)
	CatchUp(context.Context) error
	Position() kafka.Offset
}

// RegistryState says whether records can refer to schemas at all.
type RegistryState int

// The states of a registry.
const (
	RegistryUnsupported RegistryState = iota // the service has no registry; index files list no IDs
	RegistryEmpty                            // the registry has no schemas, so no ID has a meaning
	RegistryInUse
)

const (
	// usesMax is the number of different schema IDs at which an index file ends. Binary data that
	// begins with a zero byte can look like a new ID in each record.
	usesMax = 1 << 16
	// jsonMax is the largest decoded key or value, in bytes of JSON. Larger ones are searched as
	// raw bytes.
	jsonMax = schema.NodeJSONBytesMax
)

var (
	errRegistry = errors.New("cannot decode records")
	errOutdated = errors.New("the index file was built with other schemas")
)

// meaning is the schema that a schema ID refers to. It is zero for an unknown ID.
type meaning struct {
	guid      schemas.GUID
	inSubject bool
}

// decoder decodes the records of a topic for one scan or one index file. It catches up with the
// registry only once, so all these records must be committed before the decoder is first used.
type decoder struct {
	s        *Service
	topic    kafka.TopicID
	state    RegistryState
	caughtUp bool
	uses     map[SchemaUse]meaning
	chosen   Decoders
	origins  map[SchemaUse]origin // the last one that was looked up for each ID
	buffers  [2][]byte
	// json has the decoded key and value of the last record, indexed by serde.Part; nil for a part
	// that was not decoded.
	json [2][]byte
	// frames and schemas are the inputs from which json was decoded.
	frames   [2]serde.Frame
	schemas  [2]schema.Schema
	misfit   bool // the last record has a known schema, but could not be decoded with it
	tooLarge bool // the reason is a limit, such as that of the node's memory

	split splitSize // of json

	// done ends the waits for memory. Whoever sets it must discard all results once it is closed.
	done    <-chan struct{}
	waiting [2]struct{ shared, until schema.Schema } // the last schema of each part, and its Until(done)
}

func (s *Service) newDecoder(topic kafka.TopicID) *decoder {
	d := &decoder{s: s, topic: topic, uses: map[SchemaUse]meaning{}, origins: map[SchemaUse]origin{}}
	if s.o.Registry != nil {
		d.state = s.o.RegistryState()
	}
	return d
}

// lookUp returns the schema to which an ID refers now.
func (d *decoder) lookUp(ctx context.Context, u SchemaUse) (m meaning, err error) {
	if d.state != RegistryInUse {
		return m, nil
	}
	subject := u.Part.Subject(d.s.o.TopicName(d.topic))
	m.guid, m.inSubject = d.s.o.Registry.Meaning(subject, u.ID)
	if m != (meaning{}) || d.caughtUp {
		return m, nil
	}
	if err := d.s.o.Registry.CatchUp(ctx); err != nil {
		return m, fmt.Errorf("%w: schema %v: %w", errRegistry, u.ID, err)
	}
	d.caughtUp = true
	return d.lookUp(ctx, u)
}

// frame returns the frame of a key or value and the GUID of its schema; zero if it has none.
func (d *decoder) frame(ctx context.Context, v *record.View, p serde.Part) (f serde.Frame, guid serde.ID, err error) {
	f, ok := serde.UnframeView(v, p)
	if !ok {
		return f, guid, nil
	}
	m, known := d.uses[SchemaUse{p, f.ID}]
	if !known {
		if m, err = d.lookUp(ctx, SchemaUse{p, f.ID}); err != nil {
			return f, guid, err
		}
		d.uses[SchemaUse{p, f.ID}] = m
	}
	if m == (meaning{}) {
		return f, guid, nil
	}
	if p.Chosen(d.chosen) || f.Trusted(m.inSubject, func(topic []byte) bool { return d.inSubjectOf(topic, SchemaUse{p, f.ID}) }) {
		guid.GUID = m.guid
	}
	return f, guid, nil
}

// origin is the meaning of an ID in the topic that a dead letter is from.
type origin struct {
	topic string
	meaning
}

func (d *decoder) inSubjectOf(topic []byte, u SchemaUse) bool {
	o := d.origins[u]
	if o.topic != string(topic) {
		o.topic = string(topic)
		o.guid, o.inSubject = d.s.o.Registry.Meaning(u.Part.Subject(o.topic), u.ID)
		d.origins[u] = o
	}
	return o.inSubject && o.guid == d.uses[u].guid
}

// unsure verifies an index file, and returns the records that must be read whatever it says. If a
// schema is not in the topic's subject, decoding can depend on the user's choice or on the subject
// of another topic (serde.Frame.Trusted), and the file records neither. A record that was too large
// to decode is either reported or, with more memory, searched.
func (d *decoder) unsure(ctx context.Context, r *index.Range) (index.Expression, error) {
	var foreign, chosen bool
	large := index.None
	err := d.verify(ctx, r, func(u SchemaUse, m meaning) {
		if m != (meaning{}) {
			large = index.Incomplete
		}
		if m != (meaning{}) && !m.inSubject && !u.ID.IsGUID() {
			foreign = true
			chosen = chosen || u.Part.Chosen(d.chosen)
		}
	})
	if !foreign {
		return large, err
	}
	if chosen {
		return index.Every, err
	}
	var letters []index.Expression
	for _, name := range serde.OriginHeaders {
		letters = append(letters, index.Exists(text.Header([]byte(name))))
	}
	return index.Or(append(letters, large)...), err
}

// concerns reports whether a batch has a record with a schema in one of these parts. It does not
// report invalid batches; the caller does.
func (d *decoder) concerns(ctx context.Context, b record.Batch, data []byte, parts []serde.Part) (bool, error) {
	if d.state != RegistryInUse {
		return false, nil
	}
	if len(d.uses) >= usesMax {
		clear(d.uses)
	}
	var v record.View
	for c := b.Cursor(data); c.Next() && c.View(&v); {
		for _, p := range parts {
			if _, guid, err := d.frame(ctx, &v, p); err != nil || guid.IsGUID() {
				return err == nil, err
			}
		}
	}
	return false, nil
}

// The parts of a record that can be decoded.
var (
	keyOnly     = []serde.Part{serde.Key}
	keyAndValue = []serde.Part{serde.Value, serde.Key}
)

// decode returns the record with these parts replaced by JSON, if they can be decoded with their
// schemas. The result is valid until the next call.
func (d *decoder) decode(ctx context.Context, v *record.View, parts []serde.Part) (record.View, error) {
	decoded := *v
	d.json = [2][]byte{}
	d.misfit, d.tooLarge, d.split = false, false, splitSize{}
	if d.state == RegistryUnsupported {
		return decoded, nil
	}
	for _, p := range parts {
		f, guid, err := d.frame(ctx, v, p)
		if err != nil {
			return decoded, err
		}
		if !guid.IsGUID() {
			continue
		}
		s, err := d.s.codec.Get(ctx, guid)
		if errors.Is(err, serde.ErrUnreadable) {
			d.misfit = true
			continue
		}
		if err != nil {
			return decoded, fmt.Errorf("%w: schema %v: %w", errRegistry, f.ID, err)
		}
		if last := &d.waiting[p]; last.shared != s {
			last.shared, last.until = s, s.Until(d.done)
		}
		s = d.waiting[p].until
		text, err := f.AppendFields(d.buffers[p][:0], s)
		split := d.split.plus(text)
		if err != nil || len(text) > jsonMax || d.s.splitting.AdmitExact(split.bytes()) != nil {
			d.misfit = true
			d.tooLarge = d.tooLarge || err == nil || errors.Is(err, schema.ErrLimit)
			continue
		}
		d.buffers[p], d.json[p], d.frames[p], d.schemas[p], d.split = text, text, f, s, split
	}
	if text := d.json[serde.Key]; text != nil {
		decoded.Key = text
	}
	if text := d.json[serde.Value]; text != nil {
		decoded.Value = text
	}
	return decoded, nil
}

// printed returns the key and value of the last record as JSON for display, which includes the
// names of types where they are needed. The JSON for queries and the index has only the fields.
func (d *decoder) printed() (texts [2][]byte) {
	for p, text := range d.json {
		if len(text) > 2*ValueMax { // no answer has it, so only its length matters
			texts[p] = text
		} else if text != nil {
			texts[p], _ = d.frames[p].AppendJSON(nil, d.schemas[p]) // nil if the names exceed a limit
		}
	}
	return texts
}

// The flags of an entry in an index file's list of schema IDs (format-search.md).
const (
	flagKey = 1 << iota
	flagGUID
	flagKnown
	flagInSubject
)

// list encodes the schema IDs for an index file; nil without a registry.
func (d *decoder) list() []byte {
	if d.state == RegistryUnsupported {
		return nil
	}
	flag := func(set bool, bit byte) byte {
		if set {
			return bit
		}
		return 0
	}
	list := []byte{}
	for _, u := range slices.SortedFunc(maps.Keys(d.uses), compareUses) {
		m := d.uses[u]
		list = append(list, flag(u.Part == serde.Key, flagKey)|flag(u.ID.IsGUID(), flagGUID)|
			flag(m != meaning{}, flagKnown)|flag(m.inSubject, flagInSubject))
		if u.ID.IsGUID() {
			list = append(list, u.ID.GUID[:]...)
		} else {
			list = binary.LittleEndian.AppendUint32(list, u.ID.Number)
		}
		if m != (meaning{}) {
			list = append(list, m.guid[:]...)
		}
	}
	return list
}

func compareUses(a, b SchemaUse) int {
	if a.Part != b.Part {
		return int(a.Part) - int(b.Part)
	}
	if a.ID.Number != b.ID.Number {
		return int(int64(a.ID.Number) - int64(b.ID.Number))
	}
	return bytes.Compare(a.ID.GUID[:], b.ID.GUID[:])
}

// verify returns errOutdated unless all schema IDs in a file still refer to the same schemas. It
// calls keep, which may be nil, for each ID.
func (d *decoder) verify(ctx context.Context, r *index.Range, keep func(SchemaUse, meaning)) error {
	if r.Schemas == nil && d.state == RegistryInUse {
		return errOutdated
	}
	for c := cursor.LittleEndian(r.Schemas); c.Len() > 0; {
		flags := c.Uint8()
		u, then := SchemaUse{Part: serde.Value}, meaning{inSubject: flags&flagInSubject != 0}
		if flags&flagKey != 0 {
			u.Part = serde.Key
		}
		if flags&flagGUID != 0 {
			copy(u.ID.GUID[:], c.Bytes(len(u.ID.GUID)))
		} else {
			u.ID.Number = c.Uint32()
		}
		if flags&flagKnown != 0 {
			copy(then.guid[:], c.Bytes(len(then.guid)))
		}
		if c.Err() != nil {
			return fmt.Errorf("%w: the list of schemas is truncated", index.ErrDamaged)
		}
		now, err := d.lookUp(ctx, u)
		if err != nil {
			return err
		}
		if now != then {
			return errOutdated
		}
		if keep != nil {
			keep(u, then)
		}
	}
	return nil
}

// registryMark identifies a state of the registry, to detect changes.
type registryMark struct {
	state    RegistryState
	position kafka.Offset
}

// review marks the index files that a change of the schema registry has made outdated, so that they
// are rebuilt before a search needs them.
func (x *indexer) review(ctx context.Context) {
	o := &x.s.o
	if o.Registry == nil {
		return
	}
	mark := registryMark{o.RegistryState(), o.Registry.Position()}
	if mark == x.reviewed || mark.state != RegistryInUse {
		return
	}
	for _, id := range o.Indexed() {
		f := x.s.folder(id)
		files, _ := f.files() // the next pass reports an error
		d := x.s.newDecoder(id.Topic)
		for _, file := range files {
			r, err := index.Open(f.fs, path.Join(f.dir, file.name()))
			if err == nil {
				err = errors.Join(d.verify(ctx, r, nil), r.Close())
			}
			if errors.Is(err, errRegistry) || ctx.Err() != nil {
				return
			}
			if err != nil {
				x.s.indexFailed(id, file, err)
			}
		}
	}
	x.reviewed = mark
}
