package standby

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// NodeStatus is one node's view of the followed cluster.
type NodeStatus struct {
	Node kafka.BrokerID `json:"node"`
	// Applied has, for each leader in the followed cluster, the time of its newest pack that this
	// node has fully applied, in milliseconds since 1970.
	Applied map[kafka.BrokerID]int64 `json:"applied"`
	// NoPacks is true if this node has listed the followed cluster's packs, and found none.
	NoPacks bool `json:"noPacks,omitempty"`
	// Behind are the bytes in packs that this node still has to append.
	Behind     int64       `json:"behind"`
	Partitions []Partition `json:"partitions"` // that the node leads
	Error      string      `json:"error,omitempty"`
	// Damaged lists the keys of packs that a promotion had to skip.
	Damaged []string `json:"damaged,omitempty"`
	// Aborted are the topics in which a promotion aborts transactions that were committed.
	Aborted []string `json:"aborted,omitempty"`
	// Partial and Decided are for backup.Outcome.
	Partial []string `json:"partial,omitempty"`
	Decided *int64   `json:"decided,omitempty"`
	// Gap names a partition that has kept Applied from advancing for a long time.
	Gap string `json:"gap,omitempty"`
}

// Partition is the state of a mirrored partition at its leader.
type Partition struct {
	ID            kafka.TopicPartition `json:"-"`
	Topic         []byte               `json:"topic"` // its ID
	Index         int32                `json:"partition"`
	LeaderEpoch   kafka.LeaderEpoch    `json:"leaderEpoch"`
	End           kafka.Offset         `json:"end"`
	HighWatermark kafka.Offset         `json:"highWatermark"`
	// Known is the end in the followed cluster as of its newest pack; 0 if there is none.
	Known kafka.Offset `json:"known"`
	// Complete is true once the partition is ready for the promotion.
	Complete bool   `json:"complete,omitempty"`
	Waits    string `json:"waits,omitempty"` // why the partition does not continue
	// Differs is true if this log has records that the followed cluster has lost.
	Differs bool `json:"differs,omitempty"`
	// Start is the offset below which the followed cluster has deleted the records, limited to the
	// records that this node has. LocalStart is the first offset in the local files.
	Start      kafka.Offset `json:"start,omitempty"`
	LocalStart kafka.Offset `json:"localStart,omitempty"`
}

// Status describes how this cluster follows another one.
type Status struct {
	Follows string `json:"follows"` // the directory
	Cluster string `json:"cluster"` // the ID of the cluster that owns the directory
	// Saved is when that cluster's metadata were last saved, in milliseconds since 1970.
	Saved   int64 `json:"saved"`
	Updated int64 `json:"updated"` // the time of this status
	// Applied is the time up to which all published records are here; 0 if the other cluster
	// publishes none.
	Applied   int64    `json:"applied"`
	Behind    int64    `json:"behind"` // bytes that are published and not here
	Promotes  string   `json:"promotes,omitempty"`
	Problems  []string `json:"problems"`
	Behinds   []Behind `json:"partitions"` // all mirrored partitions, by topic and number
	Published bool     `json:"published"`  // the other cluster publishes packs
	// Unread is true while the nodes have neither applied a pack nor seen that there is none, as
	// after their start. Published is then false, whatever the other cluster does.
	Unread bool `json:"unread,omitempty"`
}

// Behind compares a partition with the same partition in the followed cluster.
type Behind struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	End       kafka.Offset `json:"end"`
	// Known is the highest end that the followed cluster has reported, Reported the time of that
	// report, in milliseconds since 1970.
	Known    kafka.Offset `json:"known"`
	Reported int64        `json:"reported"`
	Waits    string       `json:"waits,omitempty"`
	Differs  bool         `json:"differs,omitempty"` // see Partition
}

// Missing returns the number of offsets that the followed cluster is known to have and this cluster
// lacks.
func (b *Behind) Missing() int64 { return int64(max(0, b.Known-b.End)) }

// statusRPC returns the JSON of a NodeStatus or a Status, depending on the request.
var statusRPC = peer.RPC[[]byte, []byte]{Method: peer.RegionStatus, Request: peer.Raw, Response: peer.Raw}

// The requests of statusRPC.
const (
	askNode    = "node"    // a NodeStatus
	askCluster = "cluster" // the Status, of the controller's node
)

func (s *Service) serveStatus(_ context.Context, _ peer.Identity, request []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if string(request) == askNode {
		return json.Marshal(&s.mu.node)
	}
	var failing []string
	for _, what := range slices.Sorted(maps.Keys(s.mu.failed)) {
		failing = append(failing, fmt.Sprintf("node %d cannot copy the %s: %s", s.o.NodeID, what, s.mu.failed[what]))
	}
	if s.mu.status == nil {
		return nil, kafka.ErrNotController.With("%s",
			strings.Join(append([]string{fmt.Sprintf("node %d does not control the cluster, or has not read the backups yet", s.o.NodeID)}, failing...), "; "))
	}
	status := *s.mu.status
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

// ask returns a status of a node. This node's own status is encoded too, which copies it.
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

// nodes asks all live nodes for their status. The errors name the nodes that did not answer.
func (s *Service) nodes(ctx context.Context, img *metadata.Image) (all []*NodeStatus, problems []string) {
	var mu sync.Mutex
	var asked sync.WaitGroup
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

// unread reports whether no node knows yet if the followed cluster publishes packs.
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
