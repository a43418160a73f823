package schemas

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

// This file has the methods with which search, tables and validation find the schemas of records.

// Exists reports whether a cluster has a registry to read: its own, or the topic of another one.
func Exists(img *metadata.Image) bool { return !placeOf(img).topic.IsZero() }

// Schema implements serde.Registry. A numeric ID is looked up in the default context.
func (s *Service) Schema(ctx context.Context, id serde.ID) (*schema.Source, error) {
	v, err := s.find(ctx, func(state *state) *Version { return state.named(id, "", nil) })
	if err != nil {
		return nil, err
	}
	if v.Schema == nil {
		return nil, fmt.Errorf("%w: %v", serde.ErrNotFound, id)
	}
	source, err := s.Source(v)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", serde.ErrUnreadable, err)
	}
	return source, nil
}

// named returns a version with an ID that was found in a key or value of a subject; nil if there is
// none. For prefer, see [Service.ByID].
func (s *state) named(id serde.ID, subject string, prefer func(string) bool) *Version {
	switch {
	case id.IsGUID():
		return preferred(s.guids[id.GUID], prefer)
	case id.Number > math.MaxInt32:
		return nil
	}
	return s.byID(int32(id.Number), subject, prefer)
}

// Visible reports whether the client may see the schema with an ID: whether the function sees
// accepts any subject that has the schema. subject is the subject of the key or value in which the
// ID was found. sees must not block.
func (s *Service) Visible(ctx context.Context, subject string, id serde.ID, sees func(string) bool) (bool, error) {
	v, err := s.find(ctx, func(state *state) *Version { return state.named(id, subject, sees) })
	return v.Schema != nil && sees(v.Subject), err
}

// Meaning returns the GUID of the schema with an ID, and whether the schema belongs to subject, the
// subject of the key or value in which the ID was found. It does not wait. The GUID is zero for an
// unknown ID, which is final only after [Service.CatchUp].
func (s *Service) Meaning(subject string, id serde.ID) (guid GUID, inSubject bool) {
	state := View{s}.lock()
	defer View{s}.unlock()
	if state == nil {
		return guid, false
	}
	v := state.named(id, subject, nil)
	if v == nil {
		return guid, false
	}
	_, name := Split(v.Subject)
	return v.GUID, name == subject && !id.IsGUID()
}

// Position returns how far this node has read _schemas.
func (s *Service) Position() kafka.Offset {
	s.view.RLock()
	defer s.view.RUnlock()
	return s.view.next
}

// members are the IDs and GUIDs of a subject's versions. The sets never change.
type members struct {
	ids   map[int32]struct{}
	guids map[GUID]struct{}
	alias string // the subject that this one stands for, if any
}

// Belongs reports whether an ID belongs to a version of a subject, even a soft-deleted version. It
// does not wait, and after the first call for a subject that exists it neither locks nor allocates.
// The result false is final only after [Service.CatchUp].
func (s *Service) Belongs(subject string, id int32) bool {
	_, ok := s.membersOf(subject).ids[id]
	return ok
}

// BelongsGUID is like [Service.Belongs], for a GUID.
func (s *Service) BelongsGUID(subject string, guid GUID) bool {
	_, ok := s.membersOf(subject).guids[guid]
	return ok
}

// Resolve is like [View.Resolve], but does not wait; see [Service.Belongs].
func (s *Service) Resolve(subject string) string { return cmp.Or(s.membersOf(subject).alias, subject) }

// Peek returns a version of a context that has a GUID or, if the GUID is zero, an ID. It does not
// wait or allocate. The result false is final only after [Service.CatchUp].
func (s *Service) Peek(context string, id int32, guid GUID) (Version, bool) {
	v := s.peek(func(state *state) *Version {
		uses := state.guids[guid]
		if guid == (GUID{}) {
			uses = state.ids[idKey{context, id}]
		}
		return preferred(uses, func(subject string) bool { return contextOf(subject) == context })
	})
	return v, v.Schema != nil && contextOf(v.Subject) == context
}

func (s *Service) membersOf(subject string) *members {
	if m, ok := s.members.Load(subject); ok {
		return m.(*members)
	}
	s.Start()
	s.view.RLock()
	defer s.view.RUnlock()
	return s.setMembersLocked(strings.Clone(subject)) // clone, so that the caller's string does not escape to the heap
}

func (s *Service) setMembersLocked(subject string) *members {
	m := &members{ids: map[int32]struct{}{}, guids: map[GUID]struct{}{}}
	if state := s.view.state; state != nil {
		for _, v := range state.subjects[subject] {
			m.ids[v.ID], m.guids[v.GUID] = struct{}{}, struct{}{}
		}
		if state.configs[subject].Alias != "" {
			m.alias = state.resolve(subject)
		}
	}
	if len(m.ids) > 0 || m.alias != "" {
		s.members.Store(subject, m)
	} else {
		s.members.Delete(subject)
	}
	return m
}

// updateMembersLocked rebuilds the members of the subjects that entries have changed, or of all
// subjects if all is set.
func (s *Service) updateMembersLocked(entries []entry, all bool) {
	changed := map[string]bool{}
	for _, e := range entries {
		if all = all || e.Type == clearSubjectType; e.Type == schemaType || e.Type == configType {
			_, changed[e.Subject] = s.members.Load(e.Subject)
		}
	}
	if all {
		for subject := range s.members.Range {
			changed[subject.(string)] = true
		}
	}
	for subject, asked := range changed {
		if asked {
			s.setMembersLocked(subject)
		}
	}
}
