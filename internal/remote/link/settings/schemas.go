package settings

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
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// SchemasTooLarge is the text that says why large schemas are not copied, and what to do.
const SchemasTooLarge = "they, or schemas that they refer to, exceed max.message.bytes of this cluster's topic _schemas; raise it"

// Registry has the source's schemas, as far as they have been read from the topic of its schema
// registry.
type Registry struct {
	*schemas.Foreign
	topic kafka.TopicID
	next  kafka.Offset
}

func (c *Copier) copySchemas(ctx context.Context, e *Ownership) (finding.List, error) {
	m, found, err := c.PlanSchemas(ctx, e)
	if err != nil || m == nil {
		return found, err
	}
	return found, c.Schemas.Merge(ctx, m)
}

// PlanSchemas plans the copy of schemas, and changes nothing. The plan is nil if there is nothing
// to read.
func (c *Copier) PlanSchemas(ctx context.Context, e *Ownership) (m *schemas.Merger, found finding.List, err error) {
	name := source.ScopeOf(c.Link).RegistryTopic()
	catalog, err := c.Source.Catalog(ctx, []string{name})
	if err != nil {
		return nil, nil, err
	}
	const rest = "a registry that keeps its schemas elsewhere needs `chronik schema import URL`"
	switch t := catalog.Topics[name]; {
	case (t == nil || errors.Is(t.Err, kerr.UnknownTopicOrPartition)) && name == metadata.SchemasTopic:
		found.Add(finding.Notice, source.PartSchemas, "the source has no topic %s; %s", name, rest)
	case t == nil || errors.Is(t.Err, kerr.UnknownTopicOrPartition):
		found.Add(finding.Warning, source.PartSchemas, "the source has no topic %s; correct --schemas-topic", name)
	case errors.Is(t.Err, kerr.TopicAuthorizationFailed): // whether or not the topic exists
		found.Add(finding.Warning, source.PartSchemas, "not copied: the login lacks READ on the topic %s; if the source has no registry, use --skip schemas", name)
	case t.Err != nil:
		return nil, nil, fmt.Errorf("topic %s of the source: %w", name, t.Err)
	case name == metadata.SchemasTopic && !t.Internal && c.Link.Selects(name):
		found.Add(finding.Notice, source.PartSchemas, "%s is linked as a topic, which the built-in registry only reads", name)
	case len(t.Partitions) != 1:
		found.Add(finding.Warning, source.PartSchemas, "not copied: topic %s has %d partitions, and that of a registry has one", name, len(t.Partitions))
	default:
		if err = c.readRegistry(ctx, t); err == nil {
			m, err = c.Schemas.PlanMerge(ctx, c.Registry.Foreign, !e.moved)
		}
	}
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return nil, Unreadable(source.PartSchemas, fmt.Errorf("the login lacks READ on the topic %s", name)), nil
	}
	if m == nil {
		return nil, found, err
	}
	found.AddAll(finding.Warning, source.PartSchemas, "not copied, because %s: %s; records with these IDs would be decoded wrongly or not at all: "+
		"give the source's schemas a context of their own with --schema-context", m.Conflicts)
	if len(m.TooLarge) > 0 {
		found.Add(finding.Warning, source.PartSchemas, "not copied: %s; %s", finding.SomeOf(m.TooLarge), SchemasTooLarge)
	}
	found.AddAll(finding.Notice, source.PartSchemas, "settings are not copied, because %s: %s", m.Settings)
	if c.Registry.Invalid > 0 {
		found.Add(finding.Notice, source.PartSchemas, "%d records of %s are not valid in a registry, and are skipped", c.Registry.Invalid, name)
	}
	return m, found, nil
}

// readRegistry reads the topic to its end.
func (c *Copier) readRegistry(ctx context.Context, t *source.Topic) error {
	r, name := &c.Registry, source.Name{Topic: t.Name, Index: 0}
	ends, err := c.Source.Offsets(ctx, source.Latest, []source.Name{name})
	if err != nil {
		return err
	}
	if r.Foreign == nil || r.topic != t.ID || r.next > ends[name] {
		starts, err := c.Source.Offsets(ctx, source.Earliest, []source.Name{name})
		if err != nil {
			return err
		}
		*r = Registry{schemas.NewForeign(source.ScopeOf(c.Link).RegistryContext()), t.ID, starts[name]}
	}
	for r.next < ends[name] {
		parts, err := c.Source.FetchOnce(ctx, t.Partitions[0].Leader, []source.Position{{Name: name, Offset: r.next}}, 1<<20)
		if err == nil {
			err = r.apply(c.Codecs, parts[0])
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

func (r *Registry) apply(codecs *record.Codecs, p rangeread.Result) (err error) {
	if p.Err != nil {
		return p.Err
	}
	if p.RecordBatches, _, err = source.WholeBatches(codecs, p.RecordBatches); err != nil {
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

// OwnSchemas names the schemas of this cluster that the source is not known to have. m compares the
// two registries; it is nil if the source's registry cannot be read.
func (c *Copier) OwnSchemas(ctx context.Context) (m *schemas.Merger, own []string, err error) {
	theirs := schemas.NewForeign(source.ScopeOf(c.Link).RegistryContext())
	if !source.ScopeOf(c.Link).Skips(source.PartSchemas) {
		ctx, cancel := context.WithTimeout(ctx, target.InspectMax/2)
		defer cancel()
		if m, _, err = c.PlanSchemas(ctx, &Ownership{moved: true}); err == nil && m != nil {
			theirs = c.Registry.Foreign
		}
	}
	own, err = c.Schemas.Unknown(ctx, theirs)
	return m, own, err
}
