package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/http/api"
)

// getAudit returns the replicas of all topics, or of the topic that the parameter "topic" names.
func getAudit(c *Components, r *http.Request) (any, int, error) {
	if c.Replicas == nil || c.Store == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	img := c.Metadata.Image()
	name := r.URL.Query().Get("topic")
	if name != "" {
		if _, err := findTopic(img, name); err != nil {
			return nil, http.StatusNotFound, err
		}
	}
	pass := c.Store.ScrubState()
	v := api.AuditView{Node: c.NodeID, Offset: int64(img.Offset()), Running: pass.Running,
		PassStarted: timeOrNull(pass.Started), PassEnded: timeOrNull(pass.Ended),
		PassBytes: pass.Bytes, PassRead: pass.Read, Request: pass.Request, Replicas: []api.ReplicaView{}}
	for _, p := range c.Replicas.Partitions() {
		if name == "" || p.Topic() == name {
			v.Replicas = append(v.Replicas, replicaView(p))
		}
	}
	slices.SortFunc(v.Replicas, func(a, b api.ReplicaView) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return v, 0, nil
}

// startAudit makes all running nodes verify their replicas.
func startAudit(ctx context.Context, c *changeRequest, body *api.AuditScope) (v api.ResultView, err error) {
	if err := c.needs(acl.AlterConfigs); err != nil {
		return v, err
	}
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

func replicaView(p *replica.Partition) api.ReplicaView {
	a := p.Audit()
	v := api.ReplicaView{Topic: p.Topic(), Partition: p.ID().Partition, Leader: a.Leads,
		Verified: timeOrNull(a.Verified), Damaged: []api.DamageView{}, Repairing: a.Repairing,
		Alone: a.Alone, Repaired: timeOrNull(a.Repaired), Repairs: a.Repairs, Compared: []api.ComparedView{}, SetAside: a.SetAside}
	for _, d := range a.Damaged {
		v.Damaged = append(v.Damaged, api.DamageView{First: d.First, End: d.End, File: d.File, Reason: d.Reason})
	}
	for _, o := range a.Compared {
		v.Compared = append(v.Compared, api.ComparedView(o))
	}
	return v
}

func timeOrNull(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return &t
}
