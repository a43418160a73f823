package history

import (
	"cmp"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// Facts is what is known of one partition.
type Facts struct {
	Packed    []*Source           // from Packs
	Others    []*Source           // further lineages, as of a report or of segment objects
	Base      *Source             // the records that the packs are to continue; may be nil
	Takeovers map[string]Takeover // by the cluster that was replaced
	Elections
}

// Takeover describes the log with which a cluster has replaced another one.
type Takeover struct {
	Lineage    Lineage
	Start, End kafka.Offset // later owners have deleted the records below Start
	Gaps       Ranges
}

// Elections is what the newest metadata backup knows of a partition's leaders.
type Elections struct {
	// Last is 0 if release 0.18 has listed the packs. It lists no earlier owner after an election.
	Last kafka.LeaderEpoch `json:"last,omitempty"`
	// Loss is the last election that may have lost records, from the offset LostFrom on.
	Loss     kafka.LeaderEpoch `json:"loss,omitempty"`
	LostFrom kafka.Offset      `json:"lostFrom,omitempty"`
	// Kept is the last election whose cut-off records were kept for undo. Erased is true if they
	// have since been purged, or have expired.
	Kept   kafka.LeaderEpoch `json:"kept,omitempty"`
	Erased bool              `json:"erased,omitempty"`
}

// Plan is a partition's log, as far as it can be put together from the facts.
type Plan struct {
	Lineage    Lineage           // of the chosen history; empty if no source has one
	Epoch      kafka.LeaderEpoch // of the leader that has left the lineage
	Start, End kafka.Offset
	Records    Ranges // the offsets that packs supply, also outside Start and End
	Promised   Ranges // those that they should supply
	Doubtful   Ranges // offsets in the log that an election may have cut off
	// Differs is true if Facts.Base has other records than the chosen history. The log then ends
	// with Base.
	Differs bool

	parts []part
}

// part says which offsets of a source in packs count: those below end, if they are in allowed.
type part struct {
	Writer
	end     kafka.Offset
	allowed Ranges
}

func (p *Plan) part(w Writer) part {
	if i := slices.IndexFunc(p.parts, func(x part) bool { return x.Writer == w }); i >= 0 {
		return p.parts[i]
	}
	return part{}
}

// Limit returns the offset from which a writer's packs are of another history.
func (p *Plan) Limit(w Writer) kafka.Offset { return p.part(w).end }

// Until returns how far a writer's packs may continue the log from an offset.
func (p *Plan) Until(w Writer, from kafka.Offset) kafka.Offset { return p.part(w).allowed.Reach(from) }

// Continues reports whether packs have the records that follow a log's end. Deleted records in
// between are no gap.
func (p *Plan) Continues(end kafka.Offset) bool { return p.Records.Next(end) <= max(end, p.Start) }

// Choose decides which records make up the log, by the rules in the package's documentation.
func Choose(f Facts) *Plan {
	f.Packed = sinceLastClaim(f.Packed)
	f.Base = cmp.Or(f.Base, Stored(nil, 0))
	traced := lists.Filter(slices.Concat(f.Packed, f.Others, []*Source{f.Base}), func(s *Source) bool {
		return len(s.Lineage) > 0
	})
	slices.SortStableFunc(traced, func(a, b *Source) int { return cmp.Compare(b.Epoch, a.Epoch) })
	newest := f.newest(traced)
	chosen, fork := f.lastCopy(newest)

	p := &Plan{Lineage: chosen.Lineage, Epoch: chosen.Epoch, Start: chosen.Log.Start}
	for _, s := range traced {
		p.Lineage = deepen(p.Lineage, s.Lineage)
	}
	if len(f.Packed) > 0 {
		p.Start = max(p.Start, f.Packed[0].Log.Start)
	}
	for _, t := range f.Takeovers {
		p.Start = max(p.Start, t.Start)
	}
	common := CommonEnd(p.Lineage, f.Base.Lineage)
	p.Differs = common < f.Base.Log.End && (chosen.sealed() || common < chosen.Log.End)
	if p.Differs {
		fork = min(fork, common)
	}
	f.addParts(p, fork)

	p.End = p.Records.union(p.Promised).Reach(f.Base.Log.End)
	if p.Continues(p.End) {
		p.End = p.Records.union(p.Promised).Reach(p.Records.Next(p.End))
	}
	p.Doubtful = Ranges(nil).With(max(fork, p.Start), p.End)
	shown := slices.ContainsFunc(traced, func(s *Source) bool { return s != f.Base && s.Epoch >= f.Loss })
	if f.Loss > 0 && !shown && !p.Differs && !f.Erased { // no lineage shows what that election has left
		p.Doubtful = p.Doubtful.With(max(f.LostFrom, p.Start), p.End).Without(f.packedSince(f.Loss))
	}
	return p
}

// sinceLastClaim drops the sources from before a jump of a cluster's leader epochs, as after
// `chronik tier claim`. A cluster that was rolled back has used their epochs again.
func sinceLastClaim(packed []*Source) []*Source {
	return lists.Filter(packed, func(s *Source) bool {
		return !slices.ContainsFunc(packed, func(later *Source) bool {
			return later.Cluster == s.Cluster && later.Epoch-s.Epoch >= metadata.PromotedEpochs
		})
	})
}

// newest returns the source that defines the history (rule 1). traced has those with a lineage.
func (f *Facts) newest(traced []*Source) Source {
	newest := Source{Writer: Writer{Epoch: kafka.NoLeaderEpoch}}
	if len(traced) > 0 {
		newest = *traced[0]
	}
	for _, s := range traced { // a leader's report may be newer than its packs
		if s.Epoch == newest.Epoch {
			newest.Log.End = max(newest.Log.End, s.Log.End)
		}
	}
	silent := newest.Epoch < f.Loss && (len(f.Packed) == 0 || f.Packed[0].Epoch < f.Loss)
	if silent && f.Erased && f.Kept == f.Loss { // what was erased must not come back
		fork := kafka.EpochOffset{Epoch: f.Loss, Offset: max(f.LostFrom, f.Base.Log.End)}
		return Source{Writer: Writer{Epoch: f.Loss}, Lineage: Lineage{fork}}
	}
	return newest
}

// lastCopy returns the source that has all records of the newest one, and then cut-off ones
// (rule 5), and the offset of the first of those. Without such a source, it returns newest.
func (f *Facts) lastCopy(newest Source) (chosen Source, fork kafka.Offset) {
	chosen, fork = newest, noEnd
	for _, s := range f.Packed {
		common := s.commonEnd(chosen.Lineage)
		more := s.Intact.Next(common) < f.taken(s)
		kept := chosen.sealed() && s.Epoch < f.Kept
		if s.Epoch >= chosen.Epoch || kept || common < chosen.Log.End || !more {
			continue
		}
		if chosen.sealed() {
			fork = min(fork, common)
		}
		chosen = *s
	}
	return chosen, fork
}

// commonEnd returns where a source parts from a log. Of one without a lineage, it is only known
// that its records are not newer than their writer.
func (s *Source) commonEnd(l Lineage) kafka.Offset {
	if len(s.Lineage) == 0 {
		return EndOf(l, s.Epoch)
	}
	return CommonEnd(s.Lineage, l)
}

// taken returns the offset from which a source's records did not outlast its cluster (rule 3).
func (f *Facts) taken(s *Source) kafka.Offset {
	if t, replaced := f.Takeovers[s.Cluster]; replaced {
		return min(t.End, s.commonEnd(t.Lineage))
	}
	return noEnd
}

// addParts sets what each source contributes. No leader has promised the records from fork on.
func (f *Facts) addParts(p *Plan, fork kafka.Offset) {
	var later Ranges // what later owners have: they have settled the transactions there
	for i, s := range f.Packed {
		if i > 0 && s.Cluster != f.Packed[i-1].Cluster {
			later = p.Records
		}
		end := min(s.commonEnd(p.Lineage), f.taken(s), f.guessEnd(s))
		if common := s.commonEnd(f.Base.Lineage); common < f.Base.Log.End {
			end = min(end, common)
		}
		if p.Differs {
			end = min(end, fork)
		}
		allowed := Ranges(nil).With(0, end).Without(later.union(f.Takeovers[s.Cluster].Gaps))
		p.parts = append(p.parts, part{Writer: s.Writer, end: end, allowed: allowed})
		for _, x := range allowed {
			p.Records = p.Records.union(s.Intact.Within(x.Start, x.End))
		}
		from := s.Promised.Start
		if from <= p.Start { // the earlier records are deleted
			from = 0
		}
		p.Promised = p.Promised.With(from, min(s.Promised.End, end, fork))
	}
}

// guessEnd makes up for later writers that have left no lineage: the first entry of each is taken
// for the fork. That is too early if it repeats records, and too late if its first pack is missing.
// A restored cluster repeats all that it took over, so there only an election counts.
//
// A linked topic's lineage is no better than none here. Its source may lose records, and write
// others at their offsets in the same epoch, which the link copies after a discard.
func (f *Facts) guessEnd(s *Source) kafka.Offset {
	end := noEnd
	for _, later := range f.Packed {
		switch {
		case later.Epoch <= s.Epoch, later.sealed(), later.first == noEnd:
		case later.Cluster == s.Cluster:
			end = min(end, later.first)
		case f.Last > 0 && later.Epoch > f.Last, f.Loss > s.Epoch:
			return 0
		}
	}
	return end
}

// packedSince returns the offsets that the leaders from an epoch on have packed, or have found in
// segment objects.
func (f *Facts) packedSince(epoch kafka.LeaderEpoch) (all Ranges) {
	for _, s := range f.Packed {
		if s.Epoch >= epoch {
			all = all.union(s.Intact).With(0, s.Promised.Start)
		}
	}
	return all
}
