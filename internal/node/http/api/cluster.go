package api

import (
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// ClusterView is the response to GET /v1/cluster.
type ClusterView struct {
	ClusterID  string           `json:"cluster_id"`
	Node       kafka.BrokerID   `json:"node"`       // the node that responded
	Controller kafka.BrokerID   `json:"controller"` // -1 if unknown
	Term       uint64           `json:"term"`
	Offset     int64            `json:"metadata_offset"` // applied by the responding node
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
	Emptied  bool          `json:"emptied,omitempty"`
	Offset   *int64        `json:"metadata_offset,omitempty"` // applied offset; only for the responding node
	Level    *compat.Level `json:"level,omitempty"`           // applied level; only for the responding node
	Leads    int           `json:"leads"`                     // number of partitions that the broker leads
	Replicas int           `json:"replicas"`
	InSync   int           `json:"in_sync"`
	// IgnoresRules is set, only for the node that responded, if that node runs without access
	// control although the cluster has ACLs.
	IgnoresRules bool `json:"ignores_rules,omitempty"`
	// OnlyCopies is the number of partitions whose acknowledged records are known to be complete
	// only on this broker.
	OnlyCopies int `json:"only_copies"`
}

// The states of a BrokerView.
const (
	StateLive   = "live"
	StateFenced = "fenced"
)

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

// MayStopView is the response to GET /v1/may-stop/NODE.
type MayStopView struct {
	MayStop bool     `json:"may_stop"`
	Reasons []string `json:"reasons"` // why the node may not stop
}

// Newest returns the view with the highest metadata offset, or nil if no node responded.
func Newest(views []*ClusterView) *ClusterView {
	var best *ClusterView
	for _, v := range views {
		if v != nil && (best == nil || v.Offset > best.Offset) {
			best = v
		}
	}
	return best
}

// Live returns the number of live brokers.
func (v *ClusterView) Live() int {
	live := 0
	for _, b := range v.Brokers {
		if b.State == StateLive {
			live++
		}
	}
	return live
}

// Broker returns the broker with an ID, or nil.
func (v *ClusterView) Broker(id kafka.BrokerID) *BrokerView {
	if i := slices.IndexFunc(v.Brokers, func(b BrokerView) bool { return b.ID == id }); i >= 0 {
		return &v.Brokers[i]
	}
	return nil
}
