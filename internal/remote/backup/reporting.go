package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
)

// Local is the state that only one node knows.
type Local struct {
	Logs   []Log   // of the partitions that the node leads
	Groups []Group // that the node coordinates
	// Loaded reports whether this node coordinates a group ID and has loaded its shard. If so, a
	// group that is not in Groups has no state to save.
	Loaded func(group string) bool
	// Elsewhere reports whether another node coordinates a group.
	Elsewhere func(group string) bool
}

// reported is a node's memory of its last report.
type reported struct {
	at        time.Time
	took      time.Duration
	directory string // of groups; empty before the last report was read or written
	groups    []Group
	sum       [sha256.Size]byte // of groups
	logs      []Log
	former    map[place]time.Time // since when other nodes lead some of logs
	left      map[Text]time.Time  // since when other nodes coordinate some of groups
	key       string              // of the last report; empty if this node may have other reports
	cuts      [2]bool             // Cuts and Unpublished of the last report
	postponed bool                // the node could not report its logs and groups
}

// handOverMin is the least time for which a node keeps reporting a group or log that has moved to
// another node.
const handOverMin = 5 * time.Minute

// report writes this node's report every backup.interval.ms, and sooner if group offsets have
// changed or more logs have records. It skips calls so that reporting takes at most a tenth of the
// time.
func (s *Service) report(ctx context.Context, directory string) error {
	began, last := s.o.Clock.Now(), &s.reported
	passed := began.Sub(last.at)
	if passed < 10*last.took {
		return nil
	}
	local, ok := s.o.Report(ctx)
	if last.postponed = !ok; !ok { // keep the last report: a restore needs it if the rest of the cluster is lost
		return nil
	}
	if err := s.recall(ctx, directory); err != nil {
		return err
	}
	r := &Report{Node: s.o.NodeID, Cluster: s.o.Store.Image().ClusterID(), Written: began.UnixMilli(), Logs: s.withFormer(local.Logs, began)}
	r.Groups = slices.Concat(local.Groups, s.unreported(&local, began))
	img, interval := s.o.Store.Image(), s.publishInterval()
	r.Cuts, r.Unpublished = img.Cuts(interval), interval == 0 && img.Cuts(time.Second)
	if !r.Cuts {
		r.Groups = withoutDecisions(r.Groups) // no cut will have them
	}
	slices.SortFunc(r.Groups, func(a, b Group) int { return cmp.Compare(a.ID, b.ID) })
	groups, err := json.Marshal(r.Groups)
	if err != nil {
		return err
	}
	sum, cuts := sha256.Sum256(groups), [2]bool{r.Cuts, r.Unpublished}
	if passed < s.o.Config.Load().BackupInterval && sum == last.sum && len(r.Logs) <= len(last.logs) && cuts == last.cuts {
		return nil
	}
	if s.backupOnly() {
		if err := s.Confirm(ctx); err != nil {
			return err
		}
	}
	earlier := last.key
	last.key = ""
	key, err := writeReport(ctx, s.o.Bucket, directory, r, earlier)
	if err != nil {
		return err
	}
	last.at, last.took, last.groups, last.sum, last.key = began, s.o.Clock.Now().Sub(began), r.Groups, sum, key
	last.logs, last.cuts = r.Logs, cuts
	return nil
}

// withoutDecisions returns groups whose offsets do not depend on a cut.
func withoutDecisions(groups []Group) []Group {
	for i := range groups {
		offsets := slices.Clone(groups[i].Offsets)
		for j := range offsets {
			offsets[j].Decision, offsets[j].Before = record.Decision{}, nil
		}
		groups[i].Offsets = offsets
	}
	return groups
}

// recall reads the groups and logs of the report that this node wrote before it started.
func (s *Service) recall(ctx context.Context, directory string) error {
	if s.reported.directory == directory {
		return nil
	}
	var newest string
	for o, err := range s.o.Bucket.List(ctx, nodePrefix(directory, s.o.NodeID), "") {
		if err != nil {
			return err
		}
		if isReport(o.Key) {
			newest = o.Key
		}
	}
	var own Report
	if newest != "" {
		r, err := readReport(ctx, s.o.Bucket, newest)
		switch {
		case errors.Is(err, errDamaged), errors.Is(err, bucket.ErrNotFound):
		case err != nil:
			return err
		case r.Cluster == s.o.Store.Image().ClusterID(): // not a report of a cluster that this cluster has replaced
			own = *r
		}
	}
	s.reported = reported{directory: directory, groups: own.Groups, logs: own.Logs}
	return nil
}

// unreported returns the groups to carry over from the last report, because no other report may
// have them: they are still loading here, have no coordinator, or have just moved to another node.
func (s *Service) unreported(local *Local, now time.Time) (kept []Group) {
	handOver := max(handOverMin, 3*s.o.Config.Load().BackupInterval)
	left := map[Text]time.Time{}
	for _, g := range s.reported.groups {
		if local.Loaded(string(g.ID)) {
			continue
		}
		if local.Elsewhere(string(g.ID)) {
			if left[g.ID] = cmp.Or(s.reported.left[g.ID], now); now.Sub(left[g.ID]) > handOver {
				continue
			}
		}
		kept = append(kept, g)
	}
	s.reported.left = left
	return kept
}

// withFormer adds the logs to carry over from the last report, because no other report may have
// them: they have no leader, or have just moved to another node.
func (s *Service) withFormer(logs []Log, now time.Time) []Log {
	img, handOver := s.o.Store.Image(), max(handOverMin, 3*s.o.Config.Load().BackupInterval)
	led, former := make(map[place]bool, len(logs)), map[place]time.Time{}
	for _, l := range logs {
		led[place{l.Topic, l.Partition}] = true
	}
	for _, l := range s.reported.logs {
		at := place{l.Topic, l.Partition}
		p := img.Partition(kafka.TopicPartition{Topic: ParseTopicID(l.Topic), Partition: l.Partition})
		if led[at] || p == nil {
			continue
		}
		if p.Leader != kafka.NoLeader {
			if former[at] = cmp.Or(s.reported.former[at], now); now.Sub(former[at]) > handOver {
				continue
			}
		}
		logs = append(logs, l)
	}
	s.reported.former = former
	return logs
}
