package httpapi

import (
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/kafkaapi"
)

// ClusterView is the response to GET /v1/cluster.
type ClusterView struct {
	ClusterID  string           `json:"cluster_id"`
	Node       kafka.BrokerID   `json:"node"`       // the node that responded
	Controller kafka.BrokerID   `json:"controller"` // -1 if unknown
	Term       uint64           `json:"term"`
	Offset     metadata.Offset  `json:"metadata_offset"` // applied by the responding node
	Level      compat.Level     `json:"level"`           // as defined in package compat
	Voters     []kafka.BrokerID `json:"voters"`
	Learners   []kafka.BrokerID `json:"learners"`
	Brokers    []BrokerView     `json:"brokers"`
	Topics     int              `json:"topics"`
	// BucketProblems says why nodes cannot use the bucket until an operator acts, as far as the
	// responding node knows.
	BucketProblems []string `json:"bucket_problems,omitempty"`
	Health
}

// Health counts partitions.
type Health struct {
	Partitions      int `json:"partitions"`
	UnderReplicated int `json:"under_replicated"` // with fewer in-sync replicas than replicas
	UnderMinISR     int `json:"under_min_isr"`    // with fewer in-sync replicas than min.insync.replicas
	Offline         int `json:"offline"`          // without a leader
}

// BrokerView is one broker of a ClusterView.
type BrokerView struct {
	ID        kafka.BrokerID    `json:"id"`
	State     string            `json:"state"` // live or fenced
	Why       string            `json:"why"`   // the cause of the last change of State
	Since     time.Time         `json:"since"`
	Epoch     kafka.BrokerEpoch `json:"epoch"`
	Rack      string            `json:"rack,omitempty"`
	Endpoints []EndpointView    `json:"endpoints"`
	Cluster   string            `json:"cluster_address,omitempty"`
	Release   *ReleaseView      `json:"release,omitempty"` // absent if unknown
	Voter     bool              `json:"voter"`
	Draining  bool              `json:"draining"` // the broker's replicas are moving, or have moved, to other brokers
	Cordoned  bool              `json:"cordoned"` // the broker keeps its replicas and gets no new replicas
	// Emptied is true if an operator has emptied the broker, which then gets replicas only if no
	// other broker can take them.
	Emptied  bool             `json:"emptied,omitempty"`
	Offset   *metadata.Offset `json:"metadata_offset,omitempty"` // applied offset; only for the responding node
	Level    *compat.Level    `json:"level,omitempty"`           // applied level; only for the responding node
	Leads    int              `json:"leads"`                     // number of partitions that the broker leads
	Replicas int              `json:"replicas"`
	InSync   int              `json:"in_sync"`
	// IgnoresRules is set, only for the node that responded, if that node runs without access
	// control although the cluster has rules.
	IgnoresRules bool `json:"ignores_rules,omitempty"`
	// OnlyCopies is the number of partitions whose acknowledged records are known to be complete
	// only on this broker.
	OnlyCopies int `json:"only_copies"`
}

// ReleaseView is the release that a broker runs. Releases without levels have no name.
type ReleaseView struct {
	Name    string       `json:"name"`
	Lowest  compat.Level `json:"lowest_level"`
	Highest compat.Level `json:"highest_level"`
}

// EndpointView is an address for clients. An empty host stands for the address that the client
// dialled.
type EndpointView struct {
	Listener string `json:"listener"`
	Host     string `json:"host"`
	Port     int32  `json:"port"`
	TLS      bool   `json:"tls"`
}

// The states of a BrokerView.
const (
	StateLive   = "live"
	StateFenced = "fenced"
)

func clusterView(c *Components) ClusterView {
	img, status, releases := c.Metadata.Image(), c.Metadata.Status(), c.Metadata.Releases()
	voters, learners := quorum(img, c.NodeID)
	health, counts := survey(img)
	v := ClusterView{
		ClusterID: img.ClusterID(), Node: c.NodeID, Controller: status.Leader, Term: status.Term, Offset: img.Offset(), Level: img.Level(),
		Voters: voters, Learners: orEmpty(learners), Brokers: []BrokerView{}, Topics: img.TopicCount(), Health: health,
	}
	if c.BucketProblems != nil {
		v.BucketProblems = c.BucketProblems()
	}
	for b := range img.Brokers() {
		n := counts[b.ID]
		view := BrokerView{
			ID: b.ID, State: StateLive, Why: b.Reason, Since: b.Since, Epoch: b.Epoch, Rack: b.Rack, Endpoints: []EndpointView{},
			Cluster: b.ClusterAddress, Voter: slices.Contains(voters, b.ID), Draining: img.Draining(b.ID), Cordoned: img.Cordoned(b.ID), Emptied: img.Emptied(b.ID),
			Leads: n.led.Partitions, Replicas: n.replicas, InSync: n.inSync, OnlyCopies: n.alone,
		}
		if b.Fenced {
			view.State = StateFenced
		}
		for _, e := range b.Endpoints {
			view.Endpoints = append(view.Endpoints, EndpointView(e))
		}
		if r, ok := releases[b.ID]; ok {
			view.Release = &ReleaseView{r.Name, r.Lowest, r.Highest}
		}
		if b.ID == c.NodeID {
			view.Offset, view.Level = &v.Offset, &v.Level
			view.IgnoresRules = c.API != nil && c.API.Authorizer == nil && img.ACLs().Len() > 0
		}
		v.Brokers = append(v.Brokers, view)
	}
	return v
}

// quorum returns the brokers that commit the metadata, and the brokers that only receive the
// metadata, both sorted.
func quorum(img *metadata.Image, self kafka.BrokerID) (voters, learners []kafka.BrokerID) {
	for _, v := range img.Voters() {
		voters = append(voters, v.ID)
	}
	if len(voters) == 0 { // a single node records no voters
		voters = []kafka.BrokerID{self}
	}
	slices.Sort(voters)
	for b := range img.Brokers() {
		if !slices.Contains(voters, b.ID) {
			learners = append(learners, b.ID)
		}
	}
	return voters, learners
}

// brokerCounts are the partitions of one broker.
type brokerCounts struct {
	led              Health // Offline is always 0
	replicas, inSync int
	alone            int // partitions whose only copy is on the broker
}

// onlyCopy reports whether no other broker is known to have all acknowledged records of the
// partition.
func onlyCopy(p *metadata.Partition, id kafka.BrokerID) bool {
	only := []kafka.BrokerID{id}
	return slices.Equal(p.ISR, only) || len(p.ISR) == 0 && slices.Equal(p.ELR, only)
}

// survey counts the partitions of the cluster and of each broker.
func survey(img *metadata.Image) (Health, map[kafka.BrokerID]brokerCounts) {
	var all Health
	counts := map[kafka.BrokerID]brokerCounts{}
	for t := range img.Topics() {
		for p := range t.Partitions.All() {
			all.add(img, t, p)
			for _, id := range p.Replicas {
				n := counts[id]
				n.replicas++
				if slices.Contains(p.ISR, id) {
					n.inSync++
				}
				if onlyCopy(p, id) {
					n.alone++
				}
				if p.Leader == id {
					n.led.add(img, t, p)
				}
				counts[id] = n
			}
		}
	}
	return all, counts
}

func (h *Health) add(img *metadata.Image, t *metadata.Topic, p *metadata.Partition) {
	h.Partitions++
	if len(p.Settled(p.ISR)) < len(p.Settled(p.Replicas)) {
		h.UnderReplicated++
	}
	if img.UnderMinInsync(t, p) {
		h.UnderMinISR++
	}
	if p.Leader == kafka.NoLeader {
		h.Offline++
	}
}

// TopicView is one topic of GET /v1/topics.
type TopicView struct {
	Name     string            `json:"name"`
	ID       string            `json:"id"`
	Internal bool              `json:"internal"`
	Replicas int               `json:"replicas"` // number of replicas of partition 0
	Config   map[string]string `json:"config"`   // set on the topic itself
	// ForkOf is the name of the topic that this topic was forked from, or that topic's ID if it was
	// deleted.
	ForkOf string `json:"fork_of,omitempty"`
	Health
}

// TopicsView is the response to GET /v1/topics: topics sorted by name.
type TopicsView struct {
	Offset metadata.Offset `json:"metadata_offset"`
	Topics []TopicView     `json:"topics"`
	Next   string          `json:"next,omitempty"` // the next page is ?after=Next; absent on the last page
}

// TopicDetail is the response to GET /v1/topics/NAME.
type TopicDetail struct {
	TopicView
	MinInsync int             `json:"min_insync_replicas"`
	Detail    []PartitionView `json:"partition_details"`
}

// PartitionView is a partition as recorded in the metadata.
type PartitionView struct {
	Partition      int32                `json:"partition"`
	Leader         kafka.BrokerID       `json:"leader"` // -1 for none
	LeaderEpoch    kafka.LeaderEpoch    `json:"leader_epoch"`
	PartitionEpoch kafka.PartitionEpoch `json:"partition_epoch"`
	Replicas       []kafka.BrokerID     `json:"replicas"` // the preferred leader first
	ISR            []kafka.BrokerID     `json:"isr"`
	ELR            []kafka.BrokerID     `json:"elr"`
	Target         []kafka.BrokerID     `json:"target,omitempty"` // the replicas after the reassignment in progress
	Bucket         *BucketView          `json:"bucket,omitempty"` // absent if nothing was uploaded
	// Placed is true if an operator has chosen the replicas, so that the cluster does not move
	// them.
	Placed bool `json:"placed,omitempty"`
}

// BucketView is the part of a partition that is in the bucket.
type BucketView struct {
	Start   kafka.Offset `json:"start_offset"`
	End     kafka.Offset `json:"end_offset"`
	Objects int32        `json:"objects"`
	Bytes   int64        `json:"bytes"` // size of the record batches
}

func topicView(img *metadata.Image, t *metadata.Topic) TopicView {
	v := TopicView{Name: t.Name, ID: t.ID.String(), Internal: t.Internal, Config: t.Config, ForkOf: kafkaapi.ForkSource(img, t)}
	if v.Config == nil {
		v.Config = map[string]string{}
	}
	for p := range t.Partitions.All() {
		v.add(img, t, p)
		if p.Index == 0 {
			v.Replicas = p.ReplicationFactor()
		}
	}
	return v
}

func topicsView(img *metadata.Image, after string, limit int) TopicsView {
	v := TopicsView{Offset: img.Offset(), Topics: []TopicView{}}
	for t := range img.Topics() {
		if t.Name <= after {
			continue
		}
		if len(v.Topics) == limit {
			v.Next = v.Topics[limit-1].Name
			break
		}
		v.Topics = append(v.Topics, topicView(img, t))
	}
	return v
}

func topicDetail(img *metadata.Image, t *metadata.Topic) TopicDetail {
	v := TopicDetail{TopicView: topicView(img, t), Detail: []PartitionView{}}
	v.MinInsync = img.MinInsyncReplicas(t, v.Replicas)
	for p := range t.Partitions.All() {
		v.Detail = append(v.Detail, partitionView(p))
	}
	return v
}

func partitionView(p *metadata.Partition) PartitionView {
	v := PartitionView{p.Index, p.Leader, p.LeaderEpoch, p.PartitionEpoch, orEmpty(p.Replicas), orEmpty(p.ISR), orEmpty(p.ELR), nil, nil, p.Placed()}
	if p.Tier != nil {
		v.Bucket = &BucketView{p.Tier.Start, p.Tier.End, p.Tier.Objects, p.Tier.Bytes}
	}
	if p.Reassignment != nil {
		v.Target = p.Reassignment.Target
	}
	return v
}

// orEmpty avoids null in JSON.
func orEmpty[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}
