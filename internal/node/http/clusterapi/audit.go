package clusterapi

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

// getAudit returns the replicas of all topics, or of the topic that the parameter "topic" names.
func (a *API) getAudit(r *web.Request) (any, error) {
	img := a.Metadata.Image()
	name := r.URL.Query().Get("topic")
	if name != "" {
		if _, err := web.FindTopic(img, name); err != nil {
			return nil, web.WithoutCode(err)
		}
	}
	pass := a.Store.ScrubState()
	v := api.AuditView{Node: a.NodeID, Offset: int64(img.Offset()), Running: pass.Running,
		PassStarted: api.TimeOrNull(pass.Started), PassEnded: api.TimeOrNull(pass.Ended),
		PassBytes: pass.Bytes, PassRead: pass.Read, Request: pass.Request, Replicas: []api.ReplicaView{}}
	for _, p := range a.Replicas.Partitions() {
		if name == "" || p.Topic() == name {
			v.Replicas = append(v.Replicas, replicaView(p))
		}
	}
	slices.SortFunc(v.Replicas, func(a, b api.ReplicaView) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return v, nil
}

// startAudit makes all running nodes verify their replicas.
func (a *API) startAudit(ctx context.Context, r *web.Request, body *api.AuditScope) (v api.ResultView, err error) {
	if err := r.Needs(acl.AlterConfigs); err != nil {
		return v, err
	}
	img, topic := a.Metadata.Image(), ""
	if body.Topic != nil {
		if _, err := web.FindTopic(img, *body.Topic); err != nil {
			return v, err
		}
		topic = *body.Topic
	}
	v.Audit = config.AuditRequest(time.Now(), topic)
	for b := range img.Brokers() {
		if b.Fenced {
			continue
		}
		if err := r.Admin().SetConfig(ctx, admin.Broker, strconv.Itoa(int(b.ID)), map[string]*string{config.AuditKey: &v.Audit}); err != nil {
			return v, err
		}
	}
	return v, nil
}

func replicaView(p *replica.Partition) api.ReplicaView {
	a := p.Audit()
	v := api.ReplicaView{Topic: p.Topic(), Partition: p.ID().Partition, Leader: a.Leads,
		Verified: api.TimeOrNull(a.Verified), Damaged: []api.DamageView{}, Repairing: a.Repairing,
		Alone: a.Alone, Repaired: api.TimeOrNull(a.Repaired), Repairs: a.Repairs, Compared: []api.ComparedView{}, SetAside: a.SetAside}
	for _, d := range a.Damaged {
		v.Damaged = append(v.Damaged, api.DamageView{First: d.First, End: d.End, File: d.File, Reason: d.Reason})
	}
	for _, o := range a.Compared {
		v.Compared = append(v.Compared, api.ComparedView(o))
	}
	return v
}
