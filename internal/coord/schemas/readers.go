package schemas

import (
	"context"
	"fmt"
	"math"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

// This file has the methods with which search and tables decode records.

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

// Visible reports whether the caller may see the schema with an ID: whether sees accepts any
// subject that has the schema. subject is that of the key or value in which the ID was found. sees
// must not block.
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
