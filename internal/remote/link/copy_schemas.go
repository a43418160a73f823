package link

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/schemas"
)

const schemasTooLarge = "they, or schemas that they refer to, exceed max.message.bytes of this cluster's topic _schemas; raise it"

// registry has the source's schemas, as read from its registry's topic so far.
type registry struct {
	*schemas.Foreign
	topic kafka.TopicID
	next  kafka.Offset
}

func (c *copier) copySchemas(ctx context.Context, e *ownership) (findings, error) {
	m, found, err := c.planSchemas(ctx, e)
	if err != nil || m == nil {
		return found, err
	}
	return found, c.o.Schemas.Merge(ctx, m)
}

// planSchemas plans the copy of schemas, and changes nothing. The plan is nil if there is nothing
// to read.
func (c *copier) planSchemas(ctx context.Context, e *ownership) (m *schemas.Merger, found findings, err error) {
	name := ScopeOf(c.link).schemasTopic()
	catalog, err := c.source.Catalog(ctx, []string{name})
	if err != nil {
		return nil, nil, err
	}
	const rest = "a registry that keeps its schemas elsewhere needs `chronik schema import URL`"
	switch t := catalog.Topics[name]; {
	case (t == nil || errors.Is(t.Err, kerr.UnknownTopicOrPartition)) && name == metadata.SchemasTopic:
		found.add(Notice, partSchemas, "the source has no topic %s; %s", name, rest)
	case t == nil || errors.Is(t.Err, kerr.UnknownTopicOrPartition):
		found.add(Warning, partSchemas, "the source has no topic %s; correct --schemas-topic", name)
	case errors.Is(t.Err, kerr.TopicAuthorizationFailed): // whether or not the topic exists
		found.add(Warning, partSchemas, "not copied: the login lacks READ on the topic %s; if the source has no registry, use --skip schemas", name)
	case t.Err != nil:
		return nil, nil, fmt.Errorf("topic %s of the source: %w", name, t.Err)
	case name == metadata.SchemasTopic && !t.Internal && c.link.Selects(name):
		found.add(Notice, partSchemas, "%s is linked as a topic, which the built-in registry only reads", name)
	case len(t.Partitions) != 1:
		found.add(Warning, partSchemas, "not copied: topic %s has %d partitions, and that of a registry has one", name, len(t.Partitions))
	default:
		if err = c.readRegistry(ctx, t); err == nil {
			m, err = c.o.Schemas.PlanMerge(ctx, c.registry.Foreign, !e.moved)
		}
	}
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return nil, unreadable(partSchemas, fmt.Errorf("the login lacks READ on the topic %s", name)), nil
	}
	if m == nil {
		return nil, found, err
	}
	found.addAll(Warning, partSchemas, "not copied, because %s: %s; records with these IDs would be decoded wrongly or not at all: "+
		"give the source's schemas a context of their own with --schema-context", m.Conflicts)
	if len(m.TooLarge) > 0 {
		found.add(Warning, partSchemas, "not copied: %s; %s", someOf(m.TooLarge), schemasTooLarge)
	}
	found.addAll(Notice, partSchemas, "settings are not copied, because %s: %s", m.Settings)
	if c.registry.Invalid > 0 {
		found.add(Notice, partSchemas, "%d records of %s are not valid in a registry, and are skipped", c.registry.Invalid, name)
	}
	return m, found, nil
}

// readRegistry reads the topic to its end.
func (c *copier) readRegistry(ctx context.Context, t *SourceTopic) error {
	r, name := &c.registry, Name{t.Name, 0}
	ends, err := c.source.Offsets(ctx, Latest, []Name{name})
	if err != nil {
		return err
	}
	if r.Foreign == nil || r.topic != t.ID || r.next > ends[name] {
		starts, err := c.source.Offsets(ctx, Earliest, []Name{name})
		if err != nil {
			return err
		}
		*r = registry{schemas.NewForeign(ScopeOf(c.link).schemaContext()), t.ID, starts[name]}
	}
	for r.next < ends[name] {
		parts, err := c.source.fetchOnce(ctx, t.Partitions[0].Leader, []position{{name, r.next}}, 1<<20)
		if err == nil {
			err = r.apply(c.o.Codecs, parts[0])
		}
		if errors.Is(err, kerr.OffsetOutOfRange) {
			r.Foreign = nil
		}
		if err != nil {
			return fmt.Errorf("read %s of the source at offset %d: %w", t.Name, r.next, err)
		}
	}
	return nil
}

func (r *registry) apply(codecs *record.Codecs, p rangeread.Result) (err error) {
	if p.Err != nil {
		return p.Err
	}
	if p.RecordBatches, _, err = wholeBatches(codecs, p.RecordBatches); err != nil {
		return err
	}
	from := r.next
	for b := p.Batches(); b.Next(); {
		if !b.VerifyCRC() {
			return errors.New("a batch has a wrong checksum")
		}
		for rec, err := range codecs.Records(b.Batch, 0) {
			if err != nil {
				return err
			}
			if rec.Offset >= r.next && !b.Control() {
				r.Apply(rec.Offset, coordinator.Record{Key: rec.Key, Value: rec.Value})
			}
		}
		r.next = max(r.next, b.NextOffset())
	}
	if r.next == from {
		return errors.New("the source sends no records")
	}
	return nil
}
