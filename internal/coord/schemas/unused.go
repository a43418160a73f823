package schemas

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// A permanent deletion is safe if the topics that serializers use the subject for have no records.
// Two cheaper arguments prove nothing:
//
//   - The ID is also in another subject. That subject can be deleted next, for the sake of its own
//     empty topic.
//   - The records are older than the schema. Producers choose timestamps, and an imported schema is
//     younger than its records.

const howToForce = "To delete it anyway, add force=true to the request, " +
	"or set the broker key schemas.safe.delete=false."

// UncheckedRecords says what a permanent deletion that CheckUnused accepts can still lose.
const UncheckedRecords = "the built-in registry looks for records only in the topics that the subject is named " +
	"after; those in others, such as dead-letter topics and deleted topics, cannot be decoded without their schema"

// CheckUnused returns an error if retained records may need a version that is about to be deleted
// permanently; version 0 stands for the whole subject. The error names only topics that visible
// accepts.
func (s *Service) CheckUnused(ctx context.Context, subject string, version int32, visible func(string) bool) error {
	if !s.opts.Config.Load().SchemasSafeDelete {
		return nil
	}
	// Catch up first: an outdated view could miss an alias, and outdated metadata could miss a
	// topic.
	if err := s.CatchUp(ctx); err != nil {
		return err
	}
	doomed, names, err := View{s}.usedAs(subject, version)
	if err != nil {
		return err
	}
	records, err := View{s}.records(ctx, doomed)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpMax)
	defer cancel()
	if err := s.opts.Store.Barrier(ctx); err != nil {
		return unavailable(err)
	}
	topic, known := s.withRecords(ctx, topicsOf(s.opts.Store.Image(), names, records))
	if topic == nil {
		return nil
	}
	which := "a topic"
	if visible(topic.Name) {
		which = "topic " + topic.Name
	}
	if !known {
		return TimedOut.With("Cannot tell whether %s has records that use subject '%s', "+
			"because a leader does not respond; try again. %s", which, subject, howToForce)
	}
	return NotPermitted.With("Subject '%s' may be used by the records of %s, which could not be read without "+
		"their schema. The soft deletion hides the schema and keeps them readable. %s", subject, which, howToForce)
}

// usedAs returns the versions that a permanent deletion removes or breaks. It also returns the
// names, without their contexts, under which clients reach the subjects of these versions.
func (v View) usedAs(subject string, version int32) (doomed []Version, names []string, err error) {
	s := v.lock()
	defer v.unlock()
	versions, broken, err := s.doomed(subject, Deletion{Version: version, Permanent: true})
	versions = append(versions, broken...)
	subjects := map[string]bool{}
	for _, version := range versions {
		if _, name := Split(version.Subject); !subjects[version.Subject] {
			subjects[version.Subject], names = true, append(names, name)
		}
	}
	for scope, c := range s.configs {
		if _, name := Split(scope); c.Alias != "" && subjects[Qualify(contextOf(scope), c.Alias)] {
			names = append(names, name)
		}
	}
	return copies(versions), names, err
}

// records returns the names of the records and messages that the versions define.
func (v View) records(ctx context.Context, versions []Version) (map[string]bool, error) {
	if err := v.s.parsing.Acquire(ctx); err != nil {
		return nil, err
	}
	defer v.s.parsing.Release()
	names := map[string]bool{}
	for _, version := range versions {
		if parsed, err := v.parse(version); err == nil { // if it cannot be parsed, only the subject's name is evidence
			for _, name := range parsed.Records() {
				names[name] = true
			}
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// usesSubject reports whether a serializer may use the subject for a topic, with any subject name
// strategy. A subject that is named after its record can be used with any topic.
func usesSubject(topic, subject string, records map[string]bool) bool {
	rest, ok := strings.CutPrefix(subject, topic+"-")
	return records[subject] || ok && (rest == "key" || rest == "value" || records[rest])
}

// topicsOf returns the topics whose records may use one of the subjects, and the forks of those
// topics, sorted by name.
func topicsOf(img *metadata.Image, subjects []string, records map[string]bool) (topics []*metadata.Topic) {
	uses := func(topic string) bool {
		return slices.ContainsFunc(subjects, func(subject string) bool { return usesSubject(topic, subject, records) })
	}
	sources := map[kafka.TopicID]bool{}
	for deleted := range img.DroppedTiers() { // sources of forks; a deleted topic stays listed for as long as a fork has its records
		sources[deleted.Topic] = uses(deleted.Name)
	}
	for topic := range img.Topics() {
		sources[topic.ID] = !topic.Internal && topic.Name != metadata.SchemasTopic && uses(topic.Name)
	}
	shared := func(s metadata.Share) bool { return sources[s.Topic] }
	for topic := range img.Topics() {
		if sources[topic.ID] || slices.ContainsFunc(topic.Shares, shared) {
			topics = append(topics, topic)
		}
	}
	slices.SortFunc(topics, func(a, b *metadata.Topic) int { return cmp.Compare(a.Name, b.Name) })
	return topics
}

// withRecords returns a topic that has records, or else one that could not be checked. It returns
// nil if all are empty.
func (s *Service) withRecords(ctx context.Context, topics []*metadata.Topic) (_ *metadata.Topic, known bool) {
	var ids []kafka.TopicPartition
	for _, topic := range topics {
		for p := range topic.Partitions.All() {
			ids = append(ids, topic.TopicPartition(p.Index))
		}
	}
	if len(ids) == 0 {
		return nil, true
	}
	var unknown *metadata.Topic
	found := s.opts.Bounds.OfLogs(ctx, ids)
	for _, topic := range topics {
		for p := range topic.Partitions.All() {
			if b, ok := found[topic.TopicPartition(p.Index)]; !ok {
				unknown = cmp.Or(unknown, topic)
			} else if b.Start < b.End {
				return topic, true
			}
		}
	}
	return unknown, unknown == nil
}
