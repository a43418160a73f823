package backup

import (
	"slices"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
)

// Through returns the group without what is above a sieve's level. It does not modify g.
func (g Group) Through(s *metadata.Sieve) Group {
	if s.Level >= compat.Newest {
		return g
	}
	g.Offsets, g.Shares = slices.Clone(g.Offsets), slices.Clone(g.Shares)
	for _, offsets := range [][]Offset{g.Offsets, g.Shares} {
		for i := range offsets {
			offsets[i].sift(s, g.ID)
		}
	}
	return g
}

func (o *Offset) sift(s *metadata.Sieve, id Text) {
	const retries = "the retries of dead letters (%s)"
	const marks = "the marks on offsets that no member has committed (%s)"
	o.Marked = o.Marked && s.Passes(compat.MarkedOffsets.Level, marks, id)
	// The letters from a position's first range on count as pending again.
	if queue, ok := strings.CutSuffix(string(id), group.RetrySuffix); ok {
		before, _, ranges := strings.Cut(string(o.Metadata), "+")
		if ranges && !s.Passes(compat.Redeliveries.Level, retries, queue) {
			o.Metadata = Text(before)
		}
	}
	if o.State == nil || s.Level.Has(compat.Redeliveries) {
		return
	}
	if state, err := share.DecodeState(o.State); err == nil { // followShares reports the error
		state, had := state.WithoutRetries()
		o.State = state.AppendTo(nil)
		if had {
			s.Passes(compat.Redeliveries.Level, retries, id)
		}
	}
}
