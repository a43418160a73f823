package httpapi

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
)

// AuditView is the response to GET /v1/audit: the results of integrity checks of the responding
// node's replicas since the node started.
type AuditView struct {
	Node        kafka.BrokerID  `json:"node"`
	Running     bool            `json:"running"`      // a pass is in progress
	PassStarted *time.Time      `json:"pass_started"` // start of the last pass; null if no pass has started
	PassEnded   *time.Time      `json:"pass_ended"`   // end of the last complete pass over all topics
	PassBytes   int64           `json:"pass_bytes"`   // bytes that the last pass has to read
	PassRead    int64           `json:"pass_bytes_read"`
	Request     string          `json:"completed_request"` // the last completed value of broker.audit; empty if there is none
	Replicas    []ReplicaView   `json:"replicas"`          // by topic and partition
	Offset      metadata.Offset `json:"metadata_offset"`
}

// ReplicaView is the state of one replica.
type ReplicaView struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Leader    bool   `json:"leader"`
	// Verified is when all checksums were last compared; null if never since the node started.
	Verified  *time.Time     `json:"verified"`
	Damaged   []DamageView   `json:"damaged"` // damaged ranges, which are not served
	Repairing bool           `json:"repairing"`
	Alone     bool           `json:"only_replica,omitempty"` // no other replica exists to repair from
	Repaired  *time.Time     `json:"repaired"`               // time of the last repair; null if there was none
	Repairs   int            `json:"repairs"`
	Compared  []ComparedView `json:"compared"` // comparisons with the other replicas; only on the leader
	SetAside  bool           `json:"set_aside"`
}

// DamageView is a range of damaged records.
type DamageView struct {
	First  kafka.Offset `json:"first_offset"`
	End    kafka.Offset `json:"end_offset"` // exclusive
	File   string       `json:"file"`
	Reason string       `json:"reason"`
}

// ComparedView is the last comparison of the leader's records with the records of another replica.
type ComparedView struct {
	Broker     kafka.BrokerID `json:"broker"`
	At         time.Time      `json:"at"`
	From       kafka.Offset   `json:"from_offset"`
	To         kafka.Offset   `json:"to_offset"`           // exclusive
	Compacted  bool           `json:"compacted,omitempty"` // the comparison omits records that a replica has compacted
	Difference string         `json:"difference,omitempty"`
	Unchecked  string         `json:"unchecked,omitempty"` // why the comparison is not complete
}

// getAudit returns the replicas of all topics, or of the topic that the parameter "topic" names.
func getAudit(c *Components, r *http.Request) (any, int, error) {
	if c.Replicas == nil || c.Store == nil {
		return nil, http.StatusServiceUnavailable, errStarting
	}
	img := c.Metadata.Image()
	name := r.URL.Query().Get("topic")
	if name != "" {
		if _, err := findTopic(img, name); err != nil {
			return nil, http.StatusNotFound, err
		}
	}
	pass := c.Store.ScrubState()
	v := AuditView{Node: c.NodeID, Offset: img.Offset(), Running: pass.Running, PassStarted: timeOrNull(pass.Started), PassEnded: timeOrNull(pass.Ended),
		PassBytes: pass.Bytes, PassRead: pass.Read, Request: pass.Request, Replicas: []ReplicaView{}}
	for _, p := range c.Replicas.Partitions() {
		if name == "" || p.Topic() == name {
			v.Replicas = append(v.Replicas, replicaView(p))
		}
	}
	slices.SortFunc(v.Replicas, func(a, b ReplicaView) int {
		if a.Topic != b.Topic {
			return strings.Compare(a.Topic, b.Topic)
		}
		return int(a.Partition - b.Partition)
	})
	return v, 0, nil
}

// AuditScope is the body of POST /v1/audit.
type AuditScope struct {
	Topic *string `json:"topic,omitempty"` // by default all topics
}

// startAudit makes all running nodes verify their replicas.
func startAudit(ctx context.Context, c *changeRequest, body *AuditScope) (v ResultView, err error) {
	img, topic := c.Metadata.Image(), ""
	if body.Topic != nil {
		if _, err := findTopic(img, *body.Topic); err != nil {
			return v, refuse(http.StatusNotFound, kafka.ErrUnknownTopicOrPartition.With("%v", err))
		}
		topic = *body.Topic
	}
	v.Audit = config.AuditRequest(time.Now(), topic)
	for b := range img.Brokers() {
		if b.Fenced {
			continue
		}
		if err := c.setConfig(ctx, kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(b.ID)), map[string]*string{config.AuditKey: &v.Audit}); err != nil {
			return v, err
		}
	}
	return v, nil
}

func replicaView(p *replica.Partition) ReplicaView {
	a := p.Audit()
	v := ReplicaView{Topic: p.Topic(), Partition: p.ID().Partition, Leader: a.Leads, Verified: timeOrNull(a.Verified), Damaged: []DamageView{}, Repairing: a.Repairing,
		Alone: a.Alone, Repaired: timeOrNull(a.Repaired), Repairs: a.Repairs, Compared: []ComparedView{}, SetAside: a.SetAside}
	for _, d := range a.Damaged {
		v.Damaged = append(v.Damaged, DamageView{d.First, d.End, d.File, d.Reason})
	}
	for _, o := range a.Compared {
		v.Compared = append(v.Compared, ComparedView(o))
	}
	return v
}

func timeOrNull(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return &t
}
