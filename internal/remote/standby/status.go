package standby

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
	"chronik/internal/remote/restore"
)

// NodeStatus is one node's view of the followed cluster.
type NodeStatus struct {
	Node kafka.BrokerID `json:"node"`
	// Applied has, for each leader in the followed cluster, the time of its newest pack (object
	// with newly committed records) that this node has fully applied, in milliseconds since 1970.
	Applied map[kafka.BrokerID]int64 `json:"applied"`
	// NoPacks is true if this node has looked for the followed cluster's packs (its objects with
	// newly committed records), and found none.
	NoPacks bool `json:"noPacks,omitempty"`
	// Behind is the number of bytes of published records that this node still has to append.
	Behind     int64       `json:"behind"`
	Partitions []Partition `json:"partitions"` // the partitions that the node leads
	Error      string      `json:"error,omitempty"`
	// Damaged lists the keys of unreadable objects that a promotion had to skip.
	Damaged []string `json:"damaged,omitempty"`
	// Aborted are the topics in which a promotion aborts committed transactions, because the bucket
	// lacks parts of them.
	Aborted []string `json:"aborted,omitempty"`
	// BeyondCut are the topics that keep commits which the cut lacks. Marked are those whose logs
	// may have abort markers of the promotion.
	BeyondCut []string `json:"beyondCut,omitempty"`
	Marked    []string `json:"marked,omitempty"`
	// Partial and Decided supply the fields of the same names in restore.Outcome.
	Partial []string `json:"partial,omitempty"`
	Decided *int64   `json:"decided,omitempty"`
	// Gap names a partition whose missing records have kept Applied from advancing for a long time.
	Gap string `json:"gap,omitempty"`
	// Skipped are the offsets where a promotion went on without the replaced cluster's records.
	Skipped []restore.Objects `json:"skipped,omitempty"`
	// Current is true if this node lacks at most the followed cluster's last minute.
	Current bool `json:"current,omitempty"`

	// These stay on their node.
	rule  searchRule
	stuck []Stuck
}

// Partition is the state of a mirrored partition at its leader.
type Partition struct {
	ID            kafka.TopicPartition `json:"-"`
	Topic         []byte               `json:"topic"` // the topic ID
	Index         int32                `json:"partition"`
	LeaderEpoch   kafka.LeaderEpoch    `json:"leaderEpoch"`
	End           kafka.Offset         `json:"end"`
	HighWatermark kafka.Offset         `json:"highWatermark"`
	// Known is the partition's end in the followed cluster, as that cluster last published it; 0 if
	// it has not.
	Known kafka.Offset `json:"known"`
	// Published is the leader epoch in which it has done so; nil from an older node.
	Published *kafka.LeaderEpoch `json:"published,omitempty"`
	// Lineage is that of the log, once it is Complete or Differs.
	Lineage history.Lineage `json:"lineage,omitempty"`
	// Complete is true once the partition is ready for the promotion.
	Complete bool   `json:"complete,omitempty"`
	Waits    string `json:"waits,omitempty"` // why the partition does not continue
	// Differs is true if this log has records that the followed cluster has lost.
	Differs bool `json:"differs,omitempty"`
	// Start is the offset below which the followed cluster has deleted the records, limited to the
	// records that this node has. LocalStart is the first offset in the local files.
	Start      kafka.Offset `json:"start,omitempty"`
	LocalStart kafka.Offset `json:"localStart,omitempty"`
	// Unfilled is the number of offsets before LocalStart that the log still needs; see refill.go.
	Unfilled kafka.Offset `json:"unfilled,omitempty"`
	// Watched is true if this node has led the partition since before it could skip any records.
	Watched bool `json:"watched,omitempty"`
	// Unaccepted is true if the log waits for metadata.AcceptLossKey.
	Unaccepted bool `json:"unaccepted,omitempty"`
	// Kept is set if the log has records, and its topic is no longer in the bucket; see kept.go.
	Kept *restore.KeptLog `json:"kept,omitempty"`
}

// Status describes how this cluster follows another one.
type Status struct {
	Follows string `json:"follows"` // the followed directory in the bucket
	Cluster string `json:"cluster"` // the ID of the cluster that owns the directory
	// Saved is when that cluster's metadata were last saved, in milliseconds since 1970.
	Saved   int64 `json:"saved"`
	Updated int64 `json:"updated"` // the time of this status
	// Applied is the time up to which all published records are here; 0 if the other cluster
	// publishes none.
	Applied   int64    `json:"applied"`
	Behind    int64    `json:"behind"` // bytes that are published but have not arrived here
	Promotes  string   `json:"promotes,omitempty"`
	Problems  []string `json:"problems"`
	Behinds   []Behind `json:"partitions"` // all mirrored partitions, sorted by topic and number
	Published bool     `json:"published"`  // the other cluster publishes its newest records in the bucket
	// Unread is true until the nodes have either applied published records or seen that there are
	// none, so it is true just after they start. Meanwhile Published is false, even if the other
	// cluster publishes.
	Unread bool `json:"unread,omitempty"`
	// Progress says what a restore or promotion is doing; empty without one.
	Progress string `json:"progress,omitempty"`
	// MissingSettings names the other cluster's settings that the controller's node lacks.
	MissingSettings []string `json:"missingSettings,omitempty"`
	// AboveLevel describes the other cluster's state that this one lacks until it has NeededLevel.
	AboveLevel  string       `json:"aboveLevel,omitempty"`
	NeededLevel compat.Level `json:"neededLevel,omitempty"`
	// Stalled is true if a promotion may need consent, because not all nodes are current.
	Stalled bool `json:"stalled,omitempty"`
	// Kept are the topics that have records here, but no longer in the bucket, sorted by name.
	Kept []KeptTopic `json:"kept,omitempty"`
}

// KeptTopic is a topic that has left the followed cluster's backup; see kept.go.
type KeptTopic struct {
	Topic string `json:"topic"`
	Last  int64  `json:"last"` // the largest timestamp, in milliseconds since 1970; 0 if unknown
}

// Behind compares a partition with the same partition in the followed cluster.
type Behind struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	End       kafka.Offset `json:"end"`
	// Known is the highest end that the followed cluster has reported. Reported is the time of that
	// report, in milliseconds since 1970.
	Known    kafka.Offset `json:"known"`
	Reported int64        `json:"reported"`
	Waits    string       `json:"waits,omitempty"`
	Differs  bool         `json:"differs,omitempty"` // see Partition.Differs

	Unaccepted bool `json:"unaccepted,omitempty"` // see Partition.Unaccepted

	Unfilled kafka.Offset `json:"unfilled,omitempty"` // see Partition.Unfilled
}

// Missing returns the number of offsets that the followed cluster is known to have and this cluster
// lacks.
func (b *Behind) Missing() int64 { return int64(max(0, b.Known-b.End) + b.Unfilled) }

// statusRPC returns the JSON of a NodeStatus or a Status, depending on the request.
var statusRPC = peer.RPC[[]byte, []byte]{Method: peer.RegionStatus, Request: peer.Raw, Response: peer.Raw}

// The requests of statusRPC.
const (
	askNode    = "node"    // asks for a NodeStatus
	askCluster = "cluster" // asks the controller's node for the Status

	// See dry_run.go.
	askCut    = "cut"     // asks for the newest cut that the node has read, or null
	askSearch = "search " // followed by a logSearch; asks for the logs that have a hazard

	askFollowed = "followed" // asks for the node's followedGroups
	askRelease  = "release " // followed by a searchedLog; asks the controller's node for its released end
)

func (s *Service) serveStatus(ctx context.Context, _ peer.Identity, request []byte) ([]byte, error) {
	if search, ok := bytes.CutPrefix(request, []byte(askSearch)); ok {
		return s.serveSearch(ctx, search)
	}
	if log, ok := bytes.CutPrefix(request, []byte(askRelease)); ok {
		return s.serveRelease(log)
	}
	if string(request) == askFollowed {
		groups, shards := s.o.Groups.Followed(ctx)
		return json.Marshal(followedGroups{groups, shards})
	}
	if string(request) == askCut {
		cut, _ := s.currentCut()
		return json.Marshal(withoutClients(cut))
	}
	if string(request) == askNode {
		n := s.Local()
		return json.Marshal(&n)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var failing []string
	for _, what := range slices.Sorted(maps.Keys(s.mu.failed)) {
		failing = append(failing, fmt.Sprintf("node %d cannot copy the %s: %s", s.o.NodeID, what, s.mu.failed[what]))
	}
	img := s.o.Store.Image()
	searching := img.Promotes() != "" && !s.mu.reading.IsZero() && s.o.Clock.Now().Sub(s.mu.reading) > slowRead
	if s.mu.status == nil && searching {
		return json.Marshal(&Status{
			Follows: img.Follows(), Cluster: img.Promotes(), Promotes: img.Promotes(), Unread: true,
			Problems: failing, Progress: s.tally.Progress(),
		})
	}
	if s.mu.status == nil {
		return nil, kafka.ErrNotController.With("%s",
			strings.Join(append([]string{fmt.Sprintf("node %d does not control the cluster, or has not read the backups yet", s.o.NodeID)}, failing...), "; "))
	}
	status := *s.mu.status
	status.Promotes = cmp.Or(img.Promotes(), status.Promotes) // the last poll may be older than the request
	if searching {
		status.Progress = s.tally.Progress()
	}
	status.Problems = slices.Concat(status.Problems, failing)
	return json.Marshal(&status)
}

// ErrFollowsNone means that this cluster follows no other one.
var ErrFollowsNone = errors.New("this cluster follows no other one")

// Status asks the controller's node how this cluster follows another one.
func (s *Service) Status(ctx context.Context) (*Status, error) {
	if s.o.Store.Image().Follows() == "" {
		return nil, ErrFollowsNone
	}
	return ask[Status](ctx, s, s.o.Store.Controller(), askCluster)
}

// ask requests a status from a node. This node's own status is also encoded and decoded, so the
// result is always a copy.
func ask[T any](ctx context.Context, s *Service, node kafka.BrokerID, what string) (*T, error) {
	var body []byte
	var err error
	switch {
	case node == s.o.NodeID:
		body, err = s.serveStatus(ctx, peer.Identity{}, []byte(what))
	case node == kafka.NoLeader:
		err = kafka.ErrNotController.With("no node controls the cluster at the moment")
	case s.o.Peers == nil:
		err = kafka.ErrBrokerNotAvailable.With("this node cannot reach node %d", node)
	default:
		body, err = statusRPC.Call(ctx, s.o.Peers, node, []byte(what))
	}
	if err != nil {
		return new(T), err
	}
	return peer.JSON[T]().Decode(body)
}

// Local returns the status of this node.
func (s *Service) Local() NodeStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.node
}

// Lacks returns Status.MissingSettings and Status.AboveLevel on the controller's node, and nothing
// on the others.
func (s *Service) Lacks() (settings []string, aboveLevel string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.status == nil {
		return nil, ""
	}
	return s.mu.status.MissingSettings, s.mu.status.AboveLevel
}

// nodes asks all live nodes for their status. The errors name the nodes that did not answer.
func (s *Service) nodes(ctx context.Context, img *metadata.Image) (all []*NodeStatus, problems []string) {
	var mu sync.Mutex
	var asked contain.Group
	for b := range img.Brokers() {
		if b.Fenced {
			continue
		}
		asked.Go(func() {
			n, err := ask[NodeStatus](ctx, s, b.ID, askNode)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				problems = append(problems, fmt.Sprintf("cannot get the status of node %d: %v", b.ID, err))
				return
			}
			for i := range n.Partitions {
				p := &n.Partitions[i]
				copy(p.ID.Topic[:], p.Topic)
				p.ID.Partition = p.Index
			}
			if all = append(all, n); n.Error != "" {
				problems = append(problems, fmt.Sprintf("node %d: %s", b.ID, n.Error))
			}
		})
	}
	asked.Wait()
	slices.Sort(problems)
	return all, problems
}

// appliedBy returns the time up to which all nodes have everything that was published, and whether
// anything is published.
func appliedBy(all []*NodeStatus) (millis int64, published bool) {
	var times []int64
	for _, n := range all {
		times = slices.AppendSeq(times, maps.Values(n.Applied))
	}
	if len(times) == 0 {
		return 0, false
	}
	return slices.Min(times), true
}

// unread reports whether no node knows yet if the followed cluster publishes its newest records.
func unread(all []*NodeStatus) bool {
	return !slices.ContainsFunc(all, func(n *NodeStatus) bool { return n.NoPacks || len(n.Applied) > 0 })
}

// AppliedUntil returns the time up to which this node has everything that was published, in
// milliseconds since 1970, and whether anything is published.
func (n *NodeStatus) AppliedUntil() (millis int64, published bool) {
	return appliedBy([]*NodeStatus{n})
}

// Waits returns why a partition that this node leads makes no progress; nil if it does.
func (s *Service) Waits(id kafka.TopicPartition) []string {
	for _, p := range s.Local().Partitions {
		if p.Index == id.Partition && kafka.TopicID(p.Topic) == id.Topic && p.Waits != "" {
			return []string{p.Waits}
		}
	}
	return nil
}

// gap is a partition that appears only in the followed cluster's published records (packs), or only
// in its metadata backup. A promotion would lose its records.
type gap struct {
	text  string // describes the gap; empty if there is none
	since time.Time
}

// gapAfter is how long a difference between packs and metadata (see gap) must last before it is
// reported. Every new topic causes a short one.
const gapAfter = time.Minute

// noteApplied updates the times up to which this node has everything that the followed cluster has
// acknowledged.
func (r *reader) noteApplied(img *metadata.Image, newest map[kafka.BrokerID]*format.Pack, all map[kafka.TopicPartition]*led) {
	if newest == nil { // the packs could not be read
		return
	}
	until, found := r.publishedUntil(img), ""
	if len(newest) > 0 {
		found = r.findGap(img, newest)
	}
	if found == "" || r.gap.text == "" {
		r.gap.since = r.s.o.Clock.Now()
	}
	r.gap.text = found
	before := r.applied
	r.applied = map[kafka.BrokerID]int64{}
	for node, pack := range newest {
		lacks := slices.ContainsFunc(pack.Ends, func(e format.PackEnd) bool {
			p := all[e.Partition]
			_, holds := r.held[e.Partition]
			if p == nil || p.withdrawn {
				return false
			}
			behind := p.LogEnd() < e.End && !holds || r.unfilled(p) > 0
			return p.claim.LeaderEpoch == e.LeaderEpoch && (behind || !r.usable(p))
		})
		r.applied[node] = before[node] // 0 if nothing is known to be complete
		if !lacks && found == "" {
			r.applied[node] = max(before[node], min(until, r.decided.complete(pack.Written)))
		}
	}
}

// published reports whether the followed cluster publishes the records of a partition.
func (r *reader) published(img *metadata.Image, id kafka.TopicPartition) bool {
	return id.Topic == r.own.Transactions || img.Partition(id) != nil && img.Uploads(img.TopicByID(id.Topic))
}

// publishedUntil returns the time before which all partitions in the followed cluster's packs (see
// package publish) are fully published, across changes of their leaders.
func (r *reader) publishedUntil(img *metadata.Image) int64 {
	millis := int64(math.MaxInt64)
	for id, until := range r.decided.until {
		if topic := img.TopicByID(id.Topic); topic != nil && img.Uploads(topic) {
			millis = min(millis, until)
		}
	}
	return millis
}

// findGap describes a partition that is only in the published records (packs) or only in the
// metadata; "" if there is none.
func (r *reader) findGap(img *metadata.Image, newest map[kafka.BrokerID]*format.Pack) string {
	for _, pack := range newest {
		for _, e := range pack.Ends {
			known := e.Partition.Topic == r.own.Transactions || img.Partition(e.Partition) != nil
			if pack.Written >= r.own.Saved && !known {
				return fmt.Sprintf("the other cluster publishes partition %s, "+
					"which is not in its backups or was not copied; check the log of its controller", e.Partition)
			}
		}
	}
	for topic := range img.Topics() {
		if !img.Mirrors(topic) || !img.Uploads(topic) {
			continue
		}
		for p := range topic.Partitions.All() {
			if _, ok := r.decided.until[topic.TopicPartition(p.Index)]; !ok {
				return fmt.Sprintf("the other cluster does not publish %s/%d; "+
					"check there that it has a leader which can write to the bucket, and region.publish.interval.ms",
					topic.Name, p.Index)
			}
		}
	}
	return ""
}

// claims tracks, for each partition and leader epoch in ascending order, the time up to which the
// partition is published. The result does not depend on the order in which packs are read: all
// nodes must reach the same decisions, including one that has just started or polls less often.
type claims map[kafka.TopicPartition][]claim

// claim describes the period in which one leader has published a partition, according to that
// leader's packs.
type claim struct {
	epoch kafka.LeaderEpoch
	first int64 // the time of the first of these packs, in milliseconds since 1970
	until int64 // records committed before this time are published; 0 if it is not known
}

// claimsMax is the number of most recent leader epochs that are tracked for a partition.
const claimsMax = 16

func (c claims) add(p *format.Pack) {
	for _, e := range p.Ends {
		list := c[e.Partition]
		i, found := slices.BinarySearchFunc(list, e.LeaderEpoch, func(x claim, epoch kafka.LeaderEpoch) int { return cmp.Compare(x.epoch, epoch) })
		if !found {
			list = slices.Insert(list, i, claim{epoch: e.LeaderEpoch, first: p.Written})
		}
		x := &list[i]
		x.first = min(x.first, p.Written)
		if e.End >= e.HighWatermark {
			x.until = max(x.until, p.Written-clocksMax.Milliseconds())
		}
		if len(list) > claimsMax {
			list = slices.Delete(list, 0, 1)
		}
		c[e.Partition] = list
	}
}

// until returns the time before which all of a partition's commits are published. A leader's packs
// count only up to its successor's first pack, because it may not have known that it was replaced.
func (c claims) until(id kafka.TopicPartition) int64 {
	until, next := int64(0), int64(math.MaxInt64)
	for _, x := range slices.Backward(c[id]) {
		until = max(until, min(x.until, next))
		next = min(next, x.first)
	}
	return until
}
