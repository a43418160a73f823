package schemas

import (
	"cmp"
	"strings"
)

// members are the IDs and GUIDs of a subject's versions. The sets never change.
type members struct {
	ids   map[int32]struct{}
	guids map[GUID]struct{}
	alias string // the subject that this one stands for, if any
}

// Belongs reports whether an ID belongs to a version of a subject, which may be deleted softly. It
// does not wait, and after the first call for a subject that exists it neither locks nor allocates.
// The result false is final only after [Service.CatchUp].
func (s *Service) Belongs(subject string, id int32) bool {
	_, ok := s.membersOf(subject).ids[id]
	return ok
}

// BelongsGUID is [Service.Belongs] for a GUID.
func (s *Service) BelongsGUID(subject string, guid GUID) bool {
	_, ok := s.membersOf(subject).guids[guid]
	return ok
}

// Resolve is [View.Resolve] with the properties of [Service.Belongs].
func (s *Service) Resolve(subject string) string { return cmp.Or(s.membersOf(subject).alias, subject) }

// Peek returns a version of a context that has a GUID or, if the GUID is zero, an ID. It does not
// wait or allocate. The result false is final only after [Service.CatchUp].
func (s *Service) Peek(context string, id int32, guid GUID) (Version, bool) {
	s.view.RLock()
	defer s.view.RUnlock()
	if s.view.state == nil {
		return Version{}, false
	}
	uses := s.view.state.guids[guid]
	if guid == (GUID{}) {
		uses = s.view.state.ids[idKey{context, id}]
	}
	for _, v := range uses {
		if contextOf(v.Subject) == context {
			return *v, true
		}
	}
	return Version{}, false
}

func (s *Service) membersOf(subject string) *members {
	if m, ok := s.members.Load(subject); ok {
		return m.(*members)
	}
	s.Start()
	s.view.RLock()
	defer s.view.RUnlock()
	return s.setMembersLocked(strings.Clone(subject)) // the caller's string does not escape
}

func (s *Service) setMembersLocked(subject string) *members {
	m := &members{ids: map[int32]struct{}{}, guids: map[GUID]struct{}{}}
	if state := s.view.state; state != nil {
		for _, v := range state.subjects[subject] {
			m.ids[v.ID], m.guids[v.GUID] = struct{}{}, struct{}{}
		}
		if alias := state.configs[subject].Alias; alias != "" {
			m.alias = Qualify(contextOf(subject), alias)
		}
	}
	if len(m.ids) > 0 || m.alias != "" {
		s.members.Store(subject, m)
	} else {
		s.members.Delete(subject)
	}
	return m
}

// updateMembersLocked renews the sets of the subjects that entries have changed, or all sets.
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
