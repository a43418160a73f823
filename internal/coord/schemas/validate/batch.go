package validate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"chronik/internal/base/config"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/protobuf"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

// Batch is the [record.Inspector] of one append.
type Batch struct {
	v          *Validator
	topic      string
	context    string
	key, value part
	exempt     record.Exempt

	steps  schema.Budget // the batch's budget before any work; see Steps
	budget schema.Budget

	done <-chan struct{} // see Until

	failed bool
	first  cause // the cause of the first failure, if failed is set
	unsure bool

	// Buffers that later batches reuse.
	name     []byte
	records  []string
	subjects map[string]string // interned subject names: each maps to itself
}

// part has the validation rule for either keys or values, and the schema IDs that have passed it in
// this batch.
type part struct {
	config.SchemaRule
	which   serde.Part
	last    passed
	others  map[serde.ID]passed
	marks   *record.Marks
	headers []byte // the backing memory of marks.Values
}

// passed is a schema ID that was found to be registered under the expected subject.
type passed struct {
	id     serde.ID
	record string        // the record name from which the subject was derived; unset with the strategy TopicName
	schema schema.Schema // nil if the rule does not need it
}

// The limits of the work for payloads, in the steps of [schema.Budget].
const (
	// The budget of a batch is batchSteps, plus stepsPerByte for each byte that the producer has
	// sent. The compressed size counts, so that a producer cannot multiply the work by compressing
	// well.
	batchSteps   = 16 << 20
	stepsPerByte = 32
	// RequestSteps limits the validation work for one request. Beyond it, the client must send the
	// remaining batches again.
	RequestSteps = 32 << 20
)

// Begin starts to validate one batch. size is the batch's length in bytes. The caller must call
// End.
func (v *Validator) Begin(topic string, rules *config.Validation, size int) *Batch {
	b, ok := v.batches.Get().(*Batch)
	if !ok {
		b = &Batch{v: v, subjects: map[string]string{}}
		b.key = part{which: serde.Key, others: map[serde.ID]passed{}, marks: &b.exempt.Key}
		b.value = part{which: serde.Value, others: map[serde.ID]passed{}, marks: &b.exempt.Value}
	}
	b.topic, b.context = topic, cmp.Or(rules.Context, schemas.DefaultContext)
	b.steps = batchSteps + stepsPerByte*schema.Budget(size)
	b.budget = b.steps
	b.key.begin(rules.Key)
	b.value.begin(rules.Value)
	return b
}

func (p *part) begin(rule config.SchemaRule) {
	m := p.marks
	m.Any, m.Header = rule.Check == config.CheckNothing, p.which.Header()
	m.Values, m.Prefixes = m.Values[:0], m.Prefixes[:0]
	p.SchemaRule, p.headers = rule, p.headers[:0]
}

// End releases the batch.
func (b *Batch) End() {
	for _, p := range [...]*part{&b.key, &b.value} {
		p.last = passed{}
		clear(p.others)
	}
	b.failed, b.unsure = false, false
	b.done = nil
	b.v.batches.Put(b)
}

// Until makes the batch fail instead of waiting for memory, once done is closed.
func (b *Batch) Until(done <-chan struct{}) { b.done = done }

// Steps returns the work for the batch so far.
func (b *Batch) Steps() int64 { return int64(b.steps - b.budget) }

// Unsure reports whether a record was refused for a schema ID that may become valid once this node
// has caught up with the registry.
func (b *Batch) Unsure() bool { return b.unsure }

// Report counts and logs the error of the append, if the batch has refused a record. Old protocol
// versions and some clients drop the error's message, so their users find the cause only in the
// log.
func (b *Batch) Report(client string, err error) {
	if !b.failed {
		return
	}
	b.v.refused[b.first].Add(1)
	if suppressed, ok := b.v.logged.Allow(b.topic, b.v.clock.Now()); ok {
		b.v.log.Warn("batch refused by schema validation",
			"topic", b.topic, "client", client, "error", err, "suppressed", suppressed)
	}
}

// Inspect implements [record.Inspector].
func (b *Batch) Inspect(key, value []byte, headers record.RawHeaders) (_ *record.Exempt, err error) {
	if key != nil && b.key.Check != config.CheckNothing {
		err = b.check(&b.key, key, headers)
	}
	if value != nil && b.value.Check != config.CheckNothing && err == nil {
		err = b.check(&b.value, value, headers)
	}
	return &b.exempt, err
}

func (b *Batch) check(p *part, data []byte, headers record.RawHeaders) error {
	var header []byte
	for wanted := p.which.Header(); len(headers) > 0; {
		var name, value []byte
		if name, value, headers = headers.Next(); string(name) == wanted && value != nil {
			header = value
		}
	}
	f, ok := serde.UnframeBytes(data, header)
	switch {
	case !ok && header != nil:
		return b.refuse(noID, "the header %s has no schema ID, so consumers could not read the %s; "+
			"remove the header, or let the serializer write it", p.which.Header(), p.which)
	case !ok:
		return b.refuse(noID, "the %s has no schema ID in its first 5 bytes or in the header %s; "+
			"write it with a serializer for the schema registry", p.which, p.which.Header())
	}
	if f.ID != p.last.id {
		if p.last.id != (serde.ID{}) {
			p.others[p.last.id] = p.last
		}
		p.last = p.others[f.ID]
	}
	if p.last.id != f.ID || p.Strategy != config.TopicName {
		if err := b.admit(p, &f); err != nil {
			return err
		}
	}
	if p.Check != config.CheckPayload {
		p.exempt(&f, data, header)
		return nil
	}
	if err := b.findMessage(p.last.schema); err != nil {
		return err
	}
	switch err := f.CheckWithin(p.last.schema, &b.budget); {
	case err == nil:
		return nil
	case b.budget < 0:
		return b.overBudget()
	default:
		return b.refuse(badPayload, "the %s does not decode with schema %s: %.300v", p.which, f.ID, err)
	}
}

// findMessage charges the budget for finding a Protobuf message by its indexes.
func (b *Batch) findMessage(s schema.Schema) error {
	const messagesPerStep = 4
	if b.budget.Spend(len(s.Records())/messagesPerStep) != nil {
		return b.overBudget()
	}
	return nil
}

func (b *Batch) overBudget() error {
	return b.refuse(overBudget, "checking the batch up to this record takes more than %d steps; "+
		"send smaller batches, or simplify the schema", b.steps)
}

// Limits on the number of schema prefixes and headers that exempt remembers, and on a header's
// size. They are searched one by one, and the producer chooses the size of headers.
const marksMax, markedHeaderMax = 32, 64

// exempt records the prefix or header of a record that has passed, so that other records with the
// same one are not inspected.
func (p *part) exempt(f *serde.Frame, data, header []byte) {
	m := p.marks
	if header != nil {
		if len(m.Values) < marksMax && len(header) <= markedHeaderMax {
			p.headers = append(p.headers, header...)
			m.Values = append(m.Values, p.headers[len(p.headers)-len(header):])
		}
		return
	}
	payload := f.Data
	if _, ok := p.last.schema.(*protobuf.Schema); ok { // the message indexes determine the subject
		_, payload = f.Message()
	}
	if prefix := data[:len(data)-len(payload)]; len(m.Prefixes) < marksMax && len(prefix) <= record.PrefixMax {
		m.Prefixes = append(m.Prefixes, record.PrefixOf(prefix))
	}
}

// admit checks that the frame's schema ID is registered under the expected subject, and if so sets
// p.last.
func (b *Batch) admit(p *part, f *serde.Frame) (err error) {
	next := passed{id: f.ID, schema: p.last.schema}
	if b.records = append(b.records[:0], ""); p.Strategy != config.TopicName {
		if next.schema == nil {
			if next.schema, err = b.schema(p, b.context, f.ID); err != nil {
				return err
			}
		}
		if err := b.findMessage(next.schema); err != nil {
			return err
		}
		if b.records, err = f.AppendNames(b.records[:0], next.schema, p.Check == config.CheckPayload); err != nil {
			return b.refuse(badPayload, "the %s of schema %s has no record name for its subject: %v", p.which, f.ID, err)
		}
		if slices.Contains(b.records, p.last.record) {
			return nil
		}
	}
	// A record that could be any of several Protobuf messages passes if the subject of one of them
	// has the schema.
	registry, subject := b.v.registry, ""
	if !slices.ContainsFunc(b.records, func(record string) bool {
		next.record, subject = record, registry.Resolve(b.subject(p, record))
		if f.ID.IsGUID() {
			return registry.BelongsGUID(subject, f.ID.GUID)
		}
		return registry.Belongs(subject, int32(f.ID.Number))
	}) {
		return b.refuse(wrongID, "the %s has the schema ID %s, which is no version of subject %.300s; "+
			"register the schema there", p.which, f.ID, subject)
	}
	if p.Check == config.CheckPayload && next.schema == nil {
		context, _ := schemas.Split(subject) // an alias may point into another context
		if next.schema, err = b.schema(p, context, f.ID); err != nil {
			return err
		}
	}
	p.last = next
	return nil
}

func (b *Batch) schema(p *part, context string, id serde.ID) (schema.Schema, error) {
	s, err := b.v.parsed(context, id)
	switch {
	case errors.Is(err, errMissing):
		return nil, b.refuse(wrongID, "the %s has the schema ID %s, which the registry does not have; "+
			"register the schema", p.which, id)
	case err != nil:
		return nil, b.refuse(badPayload, "the %s has the schema ID %s: %.300v", p.which, id, err)
	case b.done != nil && p.Check == config.CheckPayload:
		return s.Until(b.done), nil
	}
	return s, nil
}

// subjectsMax bounds the names that a Batch keeps so that it need not allocate them again.
const subjectsMax = 4096

// subject returns the subject of a key or value under the topic's naming strategy. record is the
// name of the schema's record type.
func (b *Batch) subject(p *part, record string) string {
	name := b.name[:0]
	if b.context != schemas.DefaultContext {
		name = append(append(append(name, ':'), b.context...), ':')
	}
	if p.Strategy != config.RecordName {
		name = append(append(name, b.topic...), '-')
	}
	b.name = append(name, cmp.Or(record, p.which.String())...)
	subject, ok := b.subjects[string(b.name)]
	if !ok {
		if subject = string(b.name); len(b.subjects) == subjectsMax {
			clear(b.subjects)
		}
		b.subjects[subject] = subject
	}
	return subject
}

func (b *Batch) refuse(why cause, format string, args ...any) error {
	if !b.failed {
		b.failed, b.first = true, why
	}
	b.unsure = b.unsure || why == wrongID
	return fmt.Errorf(format, args...)
}
