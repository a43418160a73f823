package restore

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/txn"
	"chronik/internal/remote/backup"
)

// place names a partition by its topic's name or ID.
type place struct {
	topic     string
	partition int32
}

// merged combines the reports of all nodes.
type merged struct {
	logs    map[place]backup.Log            // by topic ID
	names   map[string]string               // topic names by ID
	offsets map[backup.Text][]backup.Offset // by group; sorted, and shared with the reports

	hadMembers map[backup.Text]bool
}

// merge combines reports. If two have the same partition, the higher leader epoch wins. If two have
// the same offset of a group, the later commit wins.
func merge(all []*backup.Report) *merged {
	m := &merged{logs: map[place]backup.Log{}, names: map[string]string{}, offsets: map[backup.Text][]backup.Offset{}}
	m.hadMembers = map[backup.Text]bool{}
	for _, r := range all {
		for _, l := range r.Logs {
			at := place{l.Topic, l.Partition}
			m.names[l.Topic] = cmp.Or(l.Name, m.names[l.Topic])
			if known, ok := m.logs[at]; !ok || l.LeaderEpoch >= known.LeaderEpoch {
				m.logs[at] = l
			}
		}
		for _, g := range r.Groups {
			if g.HadMembers {
				m.hadMembers[g.ID] = true
			}
			m.offsets[g.ID] = mergeOffsets(mergeOffsets(m.offsets[g.ID], g.Offsets), g.Shares)
		}
	}
	return m
}

func byPartition(a, b backup.Offset) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// mergeOffsets returns the later commit for each partition. Most groups are in only one report, and
// need no copy.
func mergeOffsets(known, added []backup.Offset) []backup.Offset {
	switch {
	case len(added) == 0:
		return known
	case len(known) == 0 && slices.IsSortedFunc(added, byPartition):
		return added
	}
	all := slices.Concat(added, known) // added wins a tie
	slices.SortStableFunc(all, func(a, b backup.Offset) int { return cmp.Or(byPartition(a, b), cmp.Compare(b.Committed, a.Committed)) })
	return slices.CompactFunc(all, func(a, b backup.Offset) bool { return byPartition(a, b) == 0 })
}

// limitToCut returns copies of the reports in which offsets committed by transactions outside the
// cut are rolled back. c may be nil.
func limitToCut(c *backup.Cut, all []*backup.Report) []*backup.Report {
	var limited []*backup.Report
	if c != nil && !abandoned(c, all) {
		limited = append(limited, &backup.Report{Written: c.Began, Groups: c.Groups})
	}
	for _, r := range all {
		copied := *r
		copied.Groups = slices.Clone(r.Groups)
		for i, g := range r.Groups {
			if !g.HasDecisions() {
				continue
			}
			var kept []backup.Offset
			for _, o := range g.Offsets {
				if o.Decision.IsZero() || c.Has(o.Decision) {
					o.Decision, o.Before = record.Decision{}, nil
					kept = append(kept, o)
				} else if o.Before != nil {
					kept = append(kept, *o.Before)
				}
			}
			copied.Groups[i].Offsets = kept
		}
		limited = append(limited, &copied)
	}
	return limited
}

// abandoned reports whether the cluster stopped writing cuts after the cut c, which may be nil.
// reports must be sorted by time.
func abandoned(c *backup.Cut, all []*backup.Report) bool {
	if len(all) == 0 {
		return c == nil
	}
	last := all[len(all)-1]
	return !last.Cuts && (c == nil || last.Written > c.Began)
}

// accountTransactions adds warnings to r about transactions that may have been restored only in
// part.
func (s *source) accountTransactions(r *Result, done Outcome) {
	const partly = "may be committed in only some of their partitions"
	note := func(format string, args ...any) { r.Notes = append(r.Notes, fmt.Sprintf(format, args...)) }
	if done.Decided != nil {
		r.Reported = min(r.Reported, *done.Decided)
	}
	if topics := lists.Set(done.Partial); len(topics) > 0 {
		note("transactions %s, because the bucket has their commit, and not all of their records; check these topics and those written with them: %s",
			partly, strings.Join(topics, ", "))
	}
	switch {
	case s.saved.Transactions == "":
	case len(s.packs) == 0 || s.silent || s.cut != nil && s.uncut:
		note("the replaced cluster did not publish its records on all nodes (region.publish.interval.ms): its last transactions %s, "+
			"and the offsets of groups may not match them", partly)
	case s.uncut:
		note("the replaced cluster was below level %d, so its transactions were matched by their times: "+
			"the last ones %s if the clocks of its nodes differed, or if a partition was not published for 10 minutes, "+
			"and the offsets of groups may not match them", compat.Cuts.Level, partly)
	}
}

// offsetsOf returns a group's offsets, without those in another topic of the same name. The report
// of a node that was down can be older than the deletion of a topic, and any report can be newer
// than the metadata.
func (s *source) offsetsOf(group backup.Text) []backup.Offset {
	return slices.DeleteFunc(slices.Clone(s.known.offsets[group]), func(o backup.Offset) bool {
		topic := s.img.Topic(o.Topic)
		return topic != nil && o.TopicID != "" && o.TopicID != topic.ID.Hex()
	})
}

// offsetsUsual is how long offset commits may wait for their backup without a note in the result.
const offsetsUsual = time.Minute

// heldOffsetNotes says which nodes could not back up their newest offset commits, and since when.
func heldOffsetNotes(all []*backup.Report) (notes []string) {
	for _, r := range all {
		held := time.Duration(r.Written-r.Complete()) * time.Millisecond
		if held <= offsetsUsual {
			continue
		}
		notes = append(notes, fmt.Sprintf("the group offsets from node %d are as of %s, %v before its last report: "+
			"later commits waited for a partition that was offline or could not be uploaded. "+
			"Its groups may read records again, and newer groups may be missing, and start at their auto.offset.reset",
			r.Node, time.UnixMilli(r.Complete()).UTC().Format(time.RFC3339), held.Round(time.Second)))
	}
	return notes
}

// restarts says which of the replaced cluster's clients cannot keep running.
func (s *source) restarts() []string {
	if s.img.Topic(kafka.TransactionStateTopic) != nil {
		return []string{txn.StrandedNote}
	}
	return nil
}

// earlyClients warns if the lost cluster's clients could reach this one while it was empty.
func (s *source) earlyClients(to target) []string {
	if isStandby(to.img) || to.static == nil || to.static.AwaitRestore || to.img.ClusterID() == s.img.ClusterID() {
		return nil
	}
	old := addresses(s.img)
	if !slices.ContainsFunc(addresses(to.img), func(address string) bool { return slices.Contains(old, address) }) {
		return nil
	}
	return []string{"these nodes have the lost cluster's addresses, and run without restore.await=true: " +
		"restart the clients that connected before the restore, because they may have failed, or got a producer ID that is in use"}
}

// addresses returns the addresses that a cluster advertises to Kafka clients.
func addresses(img *metadata.Image) (all []string) {
	for b := range img.Brokers() {
		for _, e := range b.Endpoints {
			all = append(all, fmt.Sprint(e.Host, ":", e.Port))
		}
	}
	return all
}

// splitShares moves a share group's states from Offsets to Shares. If the group ID was reused for
// another type of group, the reports have both kinds, and the newer kind wins.
func splitShares(g *backup.Group) {
	g.Shares = lists.Filter(g.Offsets, func(o backup.Offset) bool { return o.State != nil })
	g.Offsets = slices.DeleteFunc(g.Offsets, func(o backup.Offset) bool { return o.State != nil })
	if len(g.Shares) == 0 || backup.LastChange(g.Offsets) > backup.LastChange(g.Shares) {
		g.Shares = nil
	} else {
		g.Offsets = nil
	}
}
