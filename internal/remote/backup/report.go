package backup

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"time"
	"unicode/utf8"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
)

const (
	// reportBytesMax limits the size of a report, both compressed and decompressed.
	reportBytesMax = 1 << 30
)

// Report holds the state that only one node knows: its logs and its groups.
type Report struct {
	Version int            `json:"version"`
	Node    kafka.BrokerID `json:"node"`
	Cluster string         `json:"cluster,omitempty"` // the ID of the reporting node's cluster
	Written int64          `json:"written"`           // milliseconds since 1970
	Logs    []Log          `json:"logs"`              // the partitions that the node leads, or led a moment ago
	Groups  []Group        `json:"groups"`            // the groups that the node coordinates, or coordinated a moment ago
	// Cuts is true if the cluster writes cuts (see [Cut]). Unpublished is true if the cluster could
	// write them, but this node does not publish: it then uploads transactions that are in no cut.
	Cuts        bool `json:"cuts,omitempty"`
	Unpublished bool `json:"unpublished,omitempty"`
	// GroupsAt is the time of the offsets in Groups, if newer ones wait for records (offsets.go).
	GroupsAt int64 `json:"groupsAt,omitempty"`
	// Base is the time of an earlier report whose groups count too, unless they are in Groups or
	// Removed (report_base.go). ReadReport resolves both fields.
	Base    int64  `json:"base,omitempty"`
	Removed []Text `json:"removed,omitempty"`
	// Shards is set with compat.StandbyState.
	Shards Shards `json:"shards,omitzero"`
}

// Shards says for which groups a report is complete, so that a group which it lacks does not exist.
type Shards struct {
	Count  int     `json:"count"`  // the partitions of __consumer_offsets
	Loaded []int32 `json:"loaded"` // those that the node has read, in ascending order
	// Metadata is the metadata offset at that time. The groups know no later partitions.
	Metadata metadata.Offset `json:"metadata"`
}

// Has reports whether a group ID belongs to one of the loaded partitions.
func (s *Shards) Has(group Text) bool {
	return s.Count > 0 && slices.Contains(s.Loaded, coordinator.PartitionFor(string(group), s.Count))
}

// Complete returns the time up to which the report has everything, in milliseconds since 1970.
func (r *Report) Complete() int64 { return cmp.Or(r.GroupsAt, r.Written) }

// Log describes the log of a partition at its leader.
type Log struct {
	Topic       string            `json:"topic"`          // the topic ID, in hexadecimal
	Name        string            `json:"name,omitempty"` // the topic's name, which a backup may not have yet
	Partition   int32             `json:"partition"`
	LeaderEpoch kafka.LeaderEpoch `json:"leaderEpoch"`
	Start       kafka.Offset      `json:"start"`
	End         kafka.Offset      `json:"end"` // the high watermark
	// Saved is the offset below which the bucket had all records, as far as the leader knew. Only
	// reports have it, with compat.MissingObjects.
	Saved kafka.Offset `json:"saved,omitempty"`
	// Lineage covers the records that are not in segment objects. It may be empty.
	Lineage history.Lineage `json:"lineage,omitempty"`
	// Gaps has the start and end of each range that a restore has skipped. Only results have it.
	Gaps [][2]kafka.Offset `json:"gaps,omitempty"`
}

// Group has the committed offsets of a group, or the states of a share group.
type Group struct {
	ID      Text     `json:"id"`
	Offsets []Offset `json:"offsets"`
	Shares  []Offset `json:"shares,omitempty"` // a separate field, so that older releases ignore them
	// HadMembers is group.View.HadMembers, with compat.StandbyState.
	HadMembers bool `json:"hadMembers,omitempty"`
	// Until is set only for [Node.Follow]. Earlier commits that the group
	// lacks have been deleted in the followed cluster.
	Until int64 `json:"until,omitempty"`
}

// Offset is a committed offset.
type Offset struct {
	Topic     string       `json:"topic"`
	TopicID   string       `json:"topicId,omitempty"` // hexadecimal; empty below level 13
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`
	Metadata  Text         `json:"metadata,omitempty"`
	Committed int64        `json:"committed"`        // milliseconds since 1970
	Marked    bool         `json:"marked,omitempty"` // see group.OffsetView.Marked; from level 19 on
	// State is an encoded share.State, of which only the part below Offset applies; nil for a
	// consumer group's offset.
	State []byte `json:"state,omitempty"`
	// Decision identifies the transaction that committed the offset, or is zero. If the [Cut] lacks
	// that transaction, a restore uses Before instead, which may be nil.
	Decision record.Decision `json:"decision,omitzero"`
	Before   *Offset         `json:"before,omitempty"`
}

// Text is a string from a client, which may not be valid UTF-8. Invalid text is encoded in JSON as
// an object with the field base64.
type Text string

type encodedText struct {
	Base64 []byte `json:"base64"`
}

// MarshalJSON implements json.Marshaler.
func (t Text) MarshalJSON() ([]byte, error) {
	if utf8.ValidString(string(t)) {
		return json.Marshal(string(t))
	}
	return json.Marshal(encodedText{[]byte(t)})
}

// UnmarshalJSON implements json.Unmarshaler.
func (t *Text) UnmarshalJSON(b []byte) error {
	if !bytes.HasPrefix(b, []byte("{")) {
		return json.Unmarshal(b, (*string)(t))
	}
	var e encodedText
	err := json.Unmarshal(b, &e)
	*t = Text(e.Base64)
	return err
}

// SortedReports sorts reports by their times, and returns them.
func SortedReports(all []*Report) []*Report {
	slices.SortFunc(all, func(a, b *Report) int { return cmp.Or(cmp.Compare(a.Written, b.Written), cmp.Compare(a.Node, b.Node)) })
	return all
}

// ErrDamaged means that a report cannot be decoded.
var ErrDamaged = errors.New("it is damaged")

// decompress decodes JSON in gzip. It reads to the end, where the checksum is.
func decompress(content []byte, v any) error {
	z, err := gzip.NewReader(bytes.NewReader(content))
	if err != nil {
		return err
	}
	limited := io.LimitReader(z, reportBytesMax)
	if err := json.NewDecoder(limited).Decode(v); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, limited)
	return err
}

// place names a partition by its topic's name or ID.
type place struct {
	topic     string
	partition int32
}

// Local is the state that only one node knows.
type Local struct {
	Logs   []Log    // the partitions that the node leads
	Groups []*Block // the groups that the node coordinates
	// Loaded reports whether this node coordinates a group ID and has loaded its shard. If so, a
	// group that is not in Groups has no state to save.
	Loaded func(group string) bool
	Shards Shards // the same, for the report
	// Elsewhere reports whether another node coordinates a group.
	Elsewhere func(group string) bool
}

// reported is a node's memory of its last report.
type reported struct {
	at        time.Time
	took      time.Duration
	directory string // the directory that groups belongs to; empty until the last report was read or written
	groups    []*Block
	shards    []int32 // its Shards.Loaded
	base      base
	logs      []Log
	former    map[place]time.Time // for entries of logs that another node now leads, since when
	left      map[Text]time.Time  // for entries of groups that another node now coordinates, since when
	stored    []StoredReport      // this node's reports in the bucket; nil if they are not known
	cuts      [2]bool             // Cuts and Unpublished of the last report
	complete  int64               // its Report.Complete; 0 if the node has written none in this cluster
	postponed bool                // the node could not report its logs and groups
}

// handOverMin is the minimum time for which a node keeps reporting a group or log that has moved to
// another node.
const handOverMin = 5 * time.Minute

// reportEvery returns how often an unchanged report is repeated. A standby compacts and expires a
// record only once later reports have shown which queues exist, so it gets one with every third
// pack.
func (s *Service) reportEvery() time.Duration {
	c := s.o.Config.Load()
	if c.RegionPublishInterval > 0 {
		return min(c.BackupInterval, 3*c.RegionPublishInterval)
	}
	return c.BackupInterval
}

// report writes this node's report when it is due, and sooner if group offsets have changed or more
// logs have records. It skips calls so that reporting takes at most a tenth of the time.
func (s *Service) report(ctx context.Context, directory string) error {
	began, last := s.o.Clock.Now(), &s.reported
	passed := began.Sub(last.at)
	if passed < 10*last.took {
		return nil
	}
	local, ok := s.o.Node.Report(ctx)
	if last.postponed = !ok; !ok { // keep the last report: a restore needs it if the rest of the cluster is lost
		return nil
	}
	if err := s.recall(ctx, directory); err != nil {
		return err
	}
	s.addSaved(local.Logs)
	r := &Report{Node: s.o.NodeID, Cluster: s.o.Store.Image().ClusterID(), Written: wall.Stamp(s.o.Clock, began), Logs: s.withFormer(local.Logs, began)}
	r.GroupsAt = s.settleGroups(&local, began)
	r.Shards = local.Shards
	groups := slices.Concat(local.Groups, s.unreported(&local, began))
	img, interval := s.o.Store.Image(), s.PublishInterval()
	r.Cuts, r.Unpublished = img.Cuts(interval), interval == 0 && img.Cuts(time.Second)
	if !r.Cuts {
		groups = lists.Map(groups, (*Block).withoutDecisions) // no Cut will list these transactions, so a restore would roll the offsets back
	}
	cuts := [2]bool{r.Cuts, r.Unpublished}
	sameGroups := sameBlocks(groups, last.groups) && slices.Equal(r.Shards.Loaded, last.shards)
	moreLogs := len(r.Logs) > len(last.logs) || withSaved(r.Logs) > withSaved(last.logs)
	if passed < s.reportEvery() && sameGroups && !moreLogs && cuts == last.cuts {
		return nil
	}
	if s.backupOnly() {
		if err := s.Confirm(ctx); err != nil {
			return err
		}
	}
	if err := s.upload(ctx, directory, r, groups); err != nil {
		return err
	}
	last.at = began
	last.took = s.o.Clock.Now().Sub(began)
	last.groups = groups
	last.shards = r.Shards.Loaded
	last.logs = r.Logs
	last.cuts = cuts
	last.complete = r.Complete()
	return nil
}

// recall reads the groups and logs of the report that this node wrote before it started.
func (s *Service) recall(ctx context.Context, directory string) error {
	if s.reported.directory == directory {
		return nil
	}
	var newest string
	for o, err := range s.o.Bucket.List(ctx, ownership.NodePrefix(directory, s.o.NodeID), "") {
		if err != nil {
			return err
		}
		if ownership.IsReport(o.Key) {
			newest = o.Key
		}
	}
	var own Report
	var groups []*Block
	if newest != "" {
		read := blockWriter{codecs: s.o.Codecs}
		r, err := scanReport(ctx, s.o.Bucket, newest, read.add)
		switch {
		case errors.Is(err, ErrDamaged), errors.Is(err, bucket.ErrNotFound):
		case err != nil:
			return err
		case r.Cluster == s.o.Store.Image().ClusterID(): // not a report of a cluster that this cluster has replaced
			own = *r
			groups = read.flush()
		}
	}
	s.reported = reported{directory: directory, groups: groups, logs: own.Logs, complete: own.Complete()}
	return nil
}

// unreported returns the groups to carry over from the last report, because no other report may
// have them: they are still loading here, have no coordinator, or have just moved to another node.
func (s *Service) unreported(local *Local, now time.Time) (kept []*Block) {
	handOver := max(handOverMin, 3*s.o.Config.Load().BackupInterval)
	left := map[Text]time.Time{}
	keep := func(id Text) bool {
		if local.Loaded(string(id)) {
			return false
		}
		if !local.Elsewhere(string(id)) {
			return true
		}
		left[id] = cmp.Or(s.reported.left[id], now)
		return now.Sub(left[id]) <= handOver
	}
	for _, b := range without(s.reported.groups, local.Groups) {
		kept = append(kept, b.only(s.o.Codecs, keep)...)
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
		p := img.Partition(kafka.TopicPartition{Topic: ownership.ParseTopicID(l.Topic), Partition: l.Partition})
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
