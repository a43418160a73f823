package schemas

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

const (
	// foreignRoom is the number of IDs that a merge or an import of another registry's schemas
	// leaves free for that registry, which may still be in use, or have deleted its newest schemas.
	// If its highest ID is 700, this registry continues at 100,701, so that no ID is shared.
	foreignRoom = 100_000
	// mergeBytes is the size at which a merge ends one change and continues with the next.
	mergeBytes = 256 << 10
)

// Foreign is the state of another registry, read from its topic. It is not safe for concurrent use.
type Foreign struct {
	context string
	state   *state
	decoder decoder
	// Invalid is the number of records that were skipped.
	Invalid int
}

// NewForeign returns an empty state, in which the other registry's default context has the given
// name.
func NewForeign(context string) *Foreign { return &Foreign{context: context, state: newState()} }

// CheckContext returns an error unless name is a valid name for a context, such as ".old".
func CheckContext(name string) error {
	if !strings.HasPrefix(name, ".") || strings.Contains(name, ":") || checkSubject(Qualify(name, "x")) != nil {
		return fmt.Errorf("%.100q is not the name of a context: want one like .old", name)
	}
	return nil
}

// Apply applies the next record of the topic.
func (f *Foreign) Apply(offset kafka.Offset, rec coordinator.Record) {
	e, err := f.decoder.decode(rec)
	if err == nil && e.spelling != "" && !e.tombstone {
		// All nodes of Redpanda write to the topic, and each puts the offset that it expects into
		// the key. A record at another offset has lost a race, and does not count.
		var key struct{ Seq *kafka.Offset }
		if json.Unmarshal(rec.Key, &key) == nil && key.Seq != nil && *key.Seq != offset {
			return
		}
	}
	switch {
	case err != nil, e.other != nil, e.Type == modeType:
	case e.Type == noopType:
		for context, id := range e.mark.Highest {
			context = contextOf(Qualify(f.context, Qualify(context, "x")))
			f.state.highest[context] = max(f.state.highest[context], id)
		}
	default:
		if e.spelling, e.Subject = "", Qualify(f.context, e.Subject); e.version != nil {
			e.version.Subject = e.Subject
		}
		err = f.state.apply(e)
	}
	if err != nil {
		f.Invalid++
	}
}

// Merger is the plan of a merge: the content of another registry that this one lacks.
type Merger struct {
	Subjects int // how many the other registry has
	// Conflicts lists the versions that cannot be merged, and Settings the subjects and contexts
	// whose configuration cannot be merged. Both maps are keyed by the reason.
	Conflicts, Settings map[string][]string
	// Missing are the versions that the merge adds, and Present the rest.
	Missing, Present []string
	// TooLarge are the versions that do not fit into a record of _schemas, and their referrers.
	TooLarge []string

	change merge
}

// merge is a change that adds records of another registry to this one.
type merge struct {
	Records []coordinator.Record `json:"records"`
	// Highest has an ID for each context. This registry assigns only higher ones from now on.
	Highest map[string]int32 `json:"highest"`
}

// PlanMerge compares this registry with another one, and changes nothing. A merge adds versions
// with their IDs, unless the ID, the version or the subject has another meaning here. It removes
// nothing. If follow is set, it also copies the other registry's soft deletions and changes of
// configuration.
func (s *Service) PlanMerge(ctx context.Context, theirs *Foreign, follow bool) (*Merger, error) {
	if at := s.place(); at.topic.IsZero() { // check without starting the registry
		return planMerge(newState(), theirs.state, follow, s.recordMax()), nil
	} else if !at.owned {
		return nil, NotPermitted.With("this cluster has a topic _schemas that does not belong to the built-in registry")
	}
	if err := s.CatchUp(ctx); err != nil {
		return nil, err
	}
	recordMax := s.recordMax()
	defer View{s}.unlock()
	return planMerge(View{s}.lock(), theirs.state, follow, recordMax), nil
}

// Unknown names the versions of the built-in registry whose IDs the other registry lacks, or uses
// for other schemas. They are sorted.
func (s *Service) Unknown(ctx context.Context, theirs *Foreign) (names []string, err error) {
	if at := s.place(); at.topic.IsZero() || !at.owned {
		return nil, nil
	}
	if err := s.CatchUp(ctx); err != nil {
		return nil, err
	}
	defer View{s}.unlock()
	for _, versions := range (View{s}).lock().subjects {
		for _, v := range versions {
			if uses := theirs.state.ids[v.idKey()]; len(uses) == 0 || !uses[0].means(v.Schema) {
				names = append(names, v.name())
			}
		}
	}
	slices.Sort(names)
	return names, nil
}

func (v *Version) name() string {
	return fmt.Sprintf("%s version %d (ID %d)", v.Subject, v.Version, v.ID)
}

// Unparsed returns the sorted names of another registry's versions that this registry cannot parse.
// It can serve them only as text. If ctx ends, it returns the names found so far and the error.
func (s *Service) Unparsed(ctx context.Context, theirs *Foreign) (names []string, err error) {
	for _, uses := range theirs.state.ids {
		if ctx.Err() != nil {
			break
		}
		source, err := theirs.state.source(uses[0].Subject, uses[0].Schema)
		if err == nil {
			source.Stored = true
			_, err = s.opts.Parse(source)
		}
		for i := 0; err != nil && i < len(uses); i++ {
			names = append(names, uses[i].name())
		}
	}
	slices.Sort(names)
	return names, ctx.Err()
}

func planMerge(ours, theirs *state, follow bool, recordMax int) *Merger {
	const tooLarge = "too large"
	m := &Merger{Subjects: len(theirs.subjects), Conflicts: map[string][]string{}, Settings: map[string][]string{}}
	refused := map[versionKey]string{}
	var versions []*Version
	for subject, all := range theirs.subjects {
		own := ours.hasOwn(subject, theirs)
		for _, v := range all {
			if why := ours.conflict(v, own); why != "" {
				refused[v.key()] = why
			} else if ours.version(v.key()) == nil && versionEntry(*v).record().Size() > recordMax {
				refused[v.key()] = tooLarge
			}
		}
		versions = append(versions, all...)
	}
	for queue := slices.Collect(maps.Keys(refused)); len(queue) > 0; queue = queue[1:] {
		why := refused[queue[0]]
		if why != tooLarge {
			why = "they refer to a version that is not copied"
		}
		for _, by := range theirs.referrers[queue[0]] {
			if refused[by.key()] == "" && ours.version(by.key()) == nil {
				refused[by.key()], queue = why, append(queue, by.key())
			}
		}
	}
	// Sort by ID, so that a version comes after the versions that it refers to.
	slices.SortFunc(versions, func(a, b *Version) int { return cmp.Or(cmp.Compare(a.ID, b.ID), compareVersions(*a, *b)) })
	m.change.Highest = map[string]int32{}
	for _, v := range versions {
		old := ours.version(v.key())
		switch why := refused[v.key()]; {
		case why == tooLarge:
			m.TooLarge = append(m.TooLarge, v.name())
			continue
		case why != "":
			m.Conflicts[why] = append(m.Conflicts[why], v.name())
			continue
		case old == nil:
			m.Missing = append(m.Missing, v.name())
		default:
			m.Present = append(m.Present, v.name())
		}
		if old == nil || follow && v.Deleted && !old.Deleted && ours.checkWritable(v.Subject) == nil {
			m.change.Records = append(m.change.Records, versionEntry(*v).record())
		}
	}
	for context, id := range theirs.highest {
		if ours.lacksRoom(context, id) && len(m.change.Records) > 0 {
			m.change.Highest[context] = id + foreignRoom
		}
	}
	m.planConfigs(ours, theirs, follow)
	return m
}

// lacksRoom reports whether a context has to skip IDs to stay clear of another registry's ID. Half
// of foreignRoom suffices, so that not every copied schema skips some.
func (s *state) lacksRoom(context string, id int32) bool {
	return id <= math.MaxInt32-2*foreignRoom && s.highest[context] < id+foreignRoom/2
}

// hasOwn reports whether the subject's latest version here did not come from the other registry.
// Merging a version into such a subject would change the latest version for its clients.
func (s *state) hasOwn(subject string, theirs *state) bool {
	v := s.version(versionKey{subject, Latest})
	if v == nil {
		return false
	}
	same := theirs.version(v.key())
	return same == nil || same.ID != v.ID || !same.means(v.Schema)
}

func (s *Schema) means(other *Schema) bool { return s.equal(other) || s.sameJSON(other) }

// conflict returns why a version cannot be merged into the state; "" if it can, or is there
// already.
func (s *state) conflict(v *Version, ownSubject bool) string {
	switch old, uses := s.version(v.key()), s.ids[v.idKey()]; {
	case len(uses) > 0 && !uses[0].means(v.Schema):
		return "their IDs belong to other schemas here"
	case old != nil && old.ID == v.ID:
		return ""
	case old != nil, ownSubject:
		return "their subjects have other versions here"
	case s.checkWritable(v.Subject) != nil:
		return "the registry is read-only here"
	}
	return ""
}

func (m *Merger) planConfigs(ours, theirs *state, follow bool) {
	shared := map[string]bool{} // scopes whose configuration applies to a subject that was registered here
	for subject := range ours.subjects {
		if ours.hasOwn(subject, theirs) {
			shared[subject], shared[Qualify(contextOf(subject), "")], shared[everywhere] = true, true, true
		}
	}
	for _, scope := range slices.Sorted(maps.Keys(theirs.configs)) {
		want := theirs.configs[scope]
		name := cmp.Or(scope, "the default context")
		switch old, exists := ours.configs[scope]; {
		case exists && bytes.Equal(AppendJSON(nil, old), AppendJSON(nil, want)):
		case shared[scope] && reflect.DeepEqual(ours.config(scope), theirs.config(scope)):
		case shared[scope]:
			m.Settings["they would apply to subjects of this cluster"] = append(m.Settings["they would apply to subjects of this cluster"], name)
		case exists && !follow, ours.checkWritable(scope) != nil:
			m.Settings["this cluster has other ones"] = append(m.Settings["this cluster has other ones"], name)
		default:
			m.change.Records = append(m.change.Records, configEntry(scope, want).record())
		}
	}
}

// Merge carries out a plan. After an error, the plan may be partly done; a new plan then covers the
// rest.
func (s *Service) Merge(ctx context.Context, m *Merger) error {
	part, size := merge{Highest: m.change.Highest}, 0
	for i, rec := range m.change.Records {
		if part.Records, size = append(part.Records, rec), size+rec.Size(); size < mergeBytes && i+1 < len(m.change.Records) {
			continue
		}
		if _, err := s.write(ctx, &change{Merge: &part}); err != nil {
			return err
		}
		part, size = merge{}, 0
	}
	return nil
}

// merge writes records of another registry. The state may have changed since the plan was made.
func (m *machine) merge(tx *coordinator.Tx, c *merge) error {
	var entries []entry
	contexts, highest := map[string]bool{DefaultContext: true}, maps.Clone(c.Highest)
	maps.DeleteFunc(highest, func(context string, id int32) bool { return id <= m.highest[context] })
	if next := m.mark; len(highest) > 0 {
		next.Highest = union(next.Highest, highest)
		entries = append(entries, markEntry(next))
	}
	for _, rec := range c.Records {
		e, err := m.decoder.decode(rec)
		if err != nil || e.tombstone || e.Type != schemaType && e.Type != configType {
			return NotPermitted.With("The record %.200s cannot be merged.", rec.Key)
		}
		if v := e.version; v != nil {
			if why := m.conflict(v, false); why != "" {
				return NotPermitted.With("Versions of subject '%s' cannot be merged: %s.", v.Subject, why)
			}
			if context := contextOf(v.Subject); !contexts[context] && !m.contexts[context] {
				entries, contexts[context] = append(entries, contextEntry(context)), true
			}
		}
		entries = append(entries, e)
	}
	return m.write(tx, entries...)
}
