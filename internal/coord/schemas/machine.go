package schemas

import (
	"cmp"
	"errors"
	"math"
	"reflect"
	"slices"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// machine decides the changes of the registry. An operation that returns an error has written
// nothing.
type machine struct {
	*state
	decoder decoder
	// recordMax returns the size of the largest record that the topic accepts, in bytes.
	recordMax func() int
	// archived means that copies of the state are saved in the bucket. That limits how many new IDs
	// may be assigned; see idRoom.
	archived bool
	// election is the leader epoch of an unclean election after which nothing was written before
	// the machine was loaded; 0 if there is none.
	election kafka.LeaderEpoch
}

// errChanged refuses a proposal because the state has changed since it was checked.
var errChanged = errors.New("the subject has changed during the check")

// errUnsaved refuses to assign an ID until a newer copy of the registry is saved in the bucket.
var errUnsaved = errors.New("the registry assigns no new schema IDs until its schemas are saved in the bucket; " +
	"see the node's log and `chronik tier check`")

// Replay skips invalid records, because the topic may have had other writers. The view skips them
// too, and reports them. A panic fails the load, which the shard repeats with a new machine: to
// skip a record that may be valid could give its ID a second meaning.
func (m *machine) Replay(rec coordinator.Replayed) error {
	if rec.Control {
		return nil
	}
	return contain.Run(func() {
		if e, err := m.decoder.decode(rec.Record); err == nil {
			_ = m.apply(e)
		}
	})
}

// Loaded writes the record with the highest IDs (see mark) again if it is outdated or deleted,
// before compaction removes the records that show the highest ID. Other registries delete versions
// without writing a mark, and Confluent's deletes the mark when it starts. After an unclean
// election, that record also skips the IDs that may be lost.
func (m *machine) Loaded(tx *coordinator.Tx) {
	kept, gone := m.mark, map[string]int32{}
	for context, id := range m.highest {
		if id > kept.Highest[context] && len(m.ids[idKey{context, id}]) == 0 {
			gone[context] = id
		}
	}
	if m.election > 0 {
		kept.Floor = floorAfterElection(m.highestID(), m.election)
	}
	if len(gone) > 0 || m.election > 0 || m.unmarked && !reflect.DeepEqual(kept, mark{}) {
		kept.Highest = union(kept.Highest, gone)
		_ = m.write(tx, markEntry(kept)) // fails only if max.message.bytes is too small even for a deletion
	}
}

func (m *machine) Unloaded(error) {}

// write appends records and applies them. If tx is nil, it only checks them.
func (m *machine) write(tx *coordinator.Tx, entries ...entry) error {
	records, limit := make([]coordinator.Record, len(entries)), m.recordMax()
	for i, e := range entries {
		if records[i] = e.record(); records[i].Size() > limit {
			return TooLarge.With("The record for _schemas has %d bytes; raise max.message.bytes of that topic, which leaves room for %d.",
				records[i].Size(), limit)
		}
	}
	if tx == nil {
		return nil
	}
	for i, e := range entries {
		// Another registry may have written this key in a different encoding. Compaction would keep
		// that record, and a deleted value would come back, so it gets a tombstone.
		for _, spelling := range m.spellings[e.key] {
			tx.Append(coordinator.Record{Key: []byte(spelling)})
		}
		delete(m.spellings, e.key)
		tx.Append(records[i])
		if err := m.apply(e); err != nil {
			panic("schemas: " + err.Error())
		}
	}
	return nil
}

func (s *state) checkWritable(subject string) error {
	if mode := s.mode(subject); mode == ReadOnly || mode == ReadOnlyOverride {
		return NotPermitted.With("%s is in read-only mode; to change it, set the mode READWRITE.", describe(subject))
	}
	return nil
}

// describe names a subject or a context at the beginning of a message.
func describe(scope string) string {
	if context, name := Split(scope); name == "" {
		return "Context '" + context + "'"
	}
	return "Subject '" + scope + "'"
}

// register adds the version that a proposal describes.
func (m *machine) register(tx *coordinator.Tx, p *proposal) (Version, error) {
	if !m.unchanged(p) {
		return Version{}, errChanged
	}
	v := Version{Subject: p.subject, Version: p.version, Schema: p.schema}
	var err error
	if v.ID, err = m.idFor(p); err != nil {
		return v, err
	}
	if old := m.version(v.key()); old != nil && old.ID != v.ID {
		code := NotPermitted
		if old.equal(v.Schema) {
			code = IDMismatch
		}
		return v, code.With("Version %d of subject '%s' has the ID %d; "+
			"to import it with another, delete it permanently first.", v.Version, v.Subject, old.ID)
	}
	var entries []entry
	context := contextOf(v.Subject)
	if context != DefaultContext && !m.contexts[context] {
		entries = append(entries, contextEntry(context))
	}
	if p.asked.Verbatim && p.id != noID && m.lacksRoom(context, v.ID) {
		next := m.mark
		next.Highest = union(next.Highest, map[string]int32{context: v.ID + foreignRoom})
		entries = append(entries, markEntry(next))
	}
	entries = append(entries, versionEntry(v))
	for _, old := range m.subjects[v.Subject] { // remove soft-deleted earlier versions with the same ID, as the new one replaces them
		if old.Deleted && old.ID == v.ID && old.Version < v.Version && len(m.referrers[old.key()]) == 0 {
			entries = append(entries, versionEntry(*old).removal())
		}
	}
	return v, m.write(tx, entries...)
}

// unchanged reports whether the state that a proposal was checked against is still the same.
func (m *machine) unchanged(p *proposal) bool {
	same := func(now *Version, then Version) bool {
		return now != nil && now.Version == then.Version && now.ID == then.ID && now.GUID == then.GUID &&
			now.Deleted == then.Deleted
	}
	return slices.EqualFunc(m.subjects[p.subject], p.versions, same) &&
		m.mode(p.subject) == p.mode && reflect.DeepEqual(m.config(p.subject), p.config) &&
		!slices.ContainsFunc(p.referenced, func(v Version) bool { return !same(m.version(v.key()), v) })
}

// idFor returns the ID for a proposal: the one that the client has chosen, the one that the schema
// already has in the context, or else a new one.
func (m *machine) idFor(p *proposal) (int32, error) {
	context, uses := contextOf(p.subject), m.guids[p.schema.GUID]
	if p.id != noID {
		if same := m.ids[idKey{context, p.id}]; len(same) > 0 && !same[0].equal(p.schema) {
			return 0, NotPermitted.With("The ID %d belongs to another schema in context '%s'; "+
				"import into another context, or delete that schema permanently.", p.id, context)
		}
		return p.id, nil
	}
	// Equal GUIDs do not prove equal schemas: the hash omits the type, and MD5 has collisions.
	if len(uses) > 0 && uses[0].md5 == "" && !uses[0].equal(p.schema) {
		return 0, InvalidSchema.With("Another schema has the same GUID, %s; change the text, "+
			"for example its documentation.", p.schema.GUID)
	}
	for _, v := range uses {
		if contextOf(v.Subject) == context && v.equal(p.schema) {
			return v.ID, nil
		}
	}
	switch last := max(m.highest[context], m.mark.Floor); {
	case last == math.MaxInt32:
		return 0, NotPermitted.With("Context '%s' has reached the highest ID, %d; use another context, "+
			"or set the mode IMPORT and give the schema a free ID.", context, last)
	case m.archived && last-m.mark.Saved >= idRoom/2:
		return 0, errUnsaved
	default:
		return last + 1, nil
	}
}

// Deletion describes the deletion of a subject or of one of its versions.
type Deletion struct {
	Version   int32 // may be Latest; 0 for the whole subject
	Permanent bool  // the versions must already be soft-deleted
	// Verbatim allows, in the mode Import, a soft deletion of a version that others refer to. The
	// registry that is being copied may have such versions.
	Verbatim bool `json:",omitempty"`
}

// doomed returns the versions that a deletion removes, or an error if it is not allowed. broken are
// the versions that stay although they refer to those; see [state.checkReferrers].
func (s *state) doomed(subject string, d Deletion) (versions, broken []*Version, err error) {
	all := s.subjects[subject]
	if len(all) == 0 {
		return nil, nil, subjectNotFound(subject)
	}
	if versions, err = pick(subject, all, d); err != nil {
		return nil, nil, err
	}
	if d.Verbatim && !d.Permanent && s.mode(subject) == Import {
		return versions, nil, nil
	}
	if broken, err = s.checkReferrers(versions, d); err != nil {
		return nil, nil, err
	}
	return versions, broken, s.checkWritable(subject)
}

// checkReferrers returns an error if another version has to be deleted before the given ones.
//
// An import can store a cycle of references, in which no version could be the first. A cycle
// therefore counts as one schema: any of its versions can be deleted if nothing outside refers to
// the cycle, and permanently once all of them are deleted softly. If a and b refer to each other,
// and c refers to b, then c must go first. After that a can go, and b is returned as broken.
func (s *state) checkReferrers(versions []*Version, d Deletion) (broken []*Version, _ error) {
	seen := map[*Version]bool{}
	for _, v := range versions {
		seen[v] = true
	}
	for _, v := range versions {
		var needed map[*Version]bool
		for queue := []*Version{v}; len(queue) > 0; queue = queue[1:] {
			for _, by := range s.referrers[queue[0].key()] {
				if seen[by] || by.Deleted && !d.Permanent {
					continue
				}
				if needed == nil {
					needed = s.neededBy(v)
				}
				if !needed[by] || d.Permanent && !by.Deleted {
					return nil, Referenced.With("The schema with the ID %d refers to version %d of subject '%s'; "+
						"delete the versions with that ID first.", by.ID, queue[0].Version, queue[0].Subject)
				}
				seen[by], queue, broken = true, append(queue, by), append(broken, by)
			}
		}
	}
	return broken, nil
}

// neededBy returns the versions that v refers to, directly or through others.
func (s *state) neededBy(v *Version) map[*Version]bool {
	needed := map[*Version]bool{}
	for queue := []*Version{v}; len(queue) > 0; queue = queue[1:] {
		for _, r := range queue[0].References {
			if target := s.version(r.target(queue[0].Subject)); target != nil && !needed[target] {
				needed[target], queue = true, append(queue, target)
			}
		}
	}
	return needed
}

func pick(subject string, all []*Version, d Deletion) ([]*Version, error) {
	live := slices.DeleteFunc(slices.Clone(all), func(v *Version) bool { return v.Deleted })
	switch {
	case d.Version != 0:
	case d.Permanent && len(live) > 0:
		return nil, SubjectNotDeleted.With("Subject '%s' is not deleted; delete it without permanent=true first.", subject)
	case d.Permanent:
		return slices.Clone(all), nil
	case len(live) == 0:
		return nil, SubjectDeleted.With("Subject '%s' is deleted already; permanent=true removes it for good.", subject)
	default:
		return live, nil
	}
	if d.Version == Latest && len(live) > 0 {
		d.Version = live[len(live)-1].Version
	}
	at, found := search(all, d.Version)
	switch {
	case !found:
		return nil, versionNotFound(d.Version)
	case d.Permanent && !all[at].Deleted:
		return nil, VersionNotDeleted.With("Version %d of subject '%s' is not deleted; "+
			"delete it without permanent=true first.", d.Version, subject)
	case !d.Permanent && all[at].Deleted:
		return nil, VersionDeleted.With("Version %d of subject '%s' is deleted already; "+
			"permanent=true removes it for good.", d.Version, subject)
	}
	return []*Version{all[at]}, nil
}

// delete returns the numbers of the versions that it has deleted.
func (m *machine) delete(tx *coordinator.Tx, subject string, d Deletion) (numbers []int32, err error) {
	versions, _, err := m.doomed(subject, d)
	if err != nil {
		return nil, err
	}
	for _, v := range versions {
		numbers = append(numbers, v.Version)
	}
	all := m.subjects[subject]
	switch {
	case d.Permanent:
		return numbers, m.write(tx, m.purge(subject, versions)...)
	case d.Version == 0:
		// Compaction keeps only the last such record, so it must cover the earlier deletions.
		upTo := all[len(all)-1].Version
		return numbers, m.write(tx, entry{key: key{Type: deleteSubjectType, Subject: subject}, upTo: upTo})
	}
	deleted := *versions[0]
	deleted.Deleted = true
	return numbers, m.write(tx, versionEntry(deleted))
}

// purge returns the records that delete versions permanently. It first saves the highest ID in a
// record of its own (see mark), because compaction removes all traces of the versions.
func (m *machine) purge(subject string, versions []*Version) (entries []entry) {
	if context, kept := contextOf(subject), m.mark; kept.Highest[context] < m.highest[context] {
		kept.Highest = union(kept.Highest, map[string]int32{context: m.highest[context]})
		entries = append(entries, markEntry(kept))
	}
	for _, v := range slices.Backward(versions) { // a version may refer to an earlier one
		entries = append(entries, versionEntry(*v).removal())
	}
	if len(versions) < len(m.subjects[subject]) {
		return entries
	}
	if _, ok := m.modes[subject]; ok {
		entries = append(entries, modeEntry(subject, "").removal())
	}
	if _, ok := m.configs[subject]; ok {
		entries = append(entries, configEntry(subject, Config{}).removal())
	}
	return entries
}

// setConfig returns the scope's own configuration after the change.
func (m *machine) setConfig(tx *coordinator.Tx, scope string, patch ConfigPatch) (Config, error) {
	next, err := m.configs[scope].patched(patch)
	if err = cmp.Or(m.checkWritable(scope), err); err != nil {
		return next, err
	}
	return next, m.write(tx, configEntry(scope, next))
}

// deleteConfig returns the configuration that the scope had.
func (m *machine) deleteConfig(tx *coordinator.Tx, scope string) (Config, error) {
	old, ok := m.configs[scope]
	if !ok && !alwaysSet(scope) {
		return old, subjectNotFound(scope)
	}
	old.Level = m.config(scope).Level
	if err := m.checkWritable(scope); err != nil || !ok {
		return old, err
	}
	return old, m.write(tx, configEntry(scope, old).removal())
}

func (m *machine) setMode(tx *coordinator.Tx, scope string, mode Mode, force bool) error {
	live := func(v *Version) bool { return !v.Deleted }
	if mode == Import && !force && m.mode(scope) != Import && slices.ContainsFunc(m.versionsWithin(scope), live) {
		return NotPermitted.With("%s has schemas, whose IDs may collide with imported ones; "+
			"delete them, or add force=true.", describe(scope))
	}
	return m.write(tx, modeEntry(scope, mode))
}

// deleteMode returns the mode that the scope had. With recursive, the subjects of a context lose
// their modes, too.
func (m *machine) deleteMode(tx *coordinator.Tx, scope string, recursive bool) (Mode, error) {
	old, ok := m.modes[scope]
	if !ok && !alwaysSet(scope) && !recursive {
		return old, subjectNotFound(scope)
	}
	var entries []entry
	for subject := range m.modes {
		if subject == scope || recursive && within(subject, scope) {
			entries = append(entries, modeEntry(subject, "").removal())
		}
	}
	slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(a.Subject, b.Subject) })
	return cmp.Or(old, m.mode(scope)), m.write(tx, entries...)
}

func (m *machine) deleteContext(tx *coordinator.Tx, context string) error {
	if len(m.versionsWithin(Qualify(context, ""))) > 0 {
		return ContextNotEmpty.With("Context '%s' has subjects; delete them permanently first.", context)
	}
	if !m.contexts[context] {
		return nil
	}
	return m.write(tx, contextEntry(context).removal())
}
