package clusterapi

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/timeline"
	"chronik/internal/storage/store"
)

// API serves the routes.
type API struct {
	*web.Node
	Store      *store.Store
	Replicas   *replica.Manager
	Timeline   *timeline.Timeline
	LeaseValid func() bool // whether the node may serve reads and acks=1 as a leader
	Machine    string      // the machine that runs the node's container; "" if unknown
	// ReadVitals must not block. It is nil while the node starts.
	ReadVitals func() health.Vitals
	// FitnessOf asks a node, and returns the zero value without a response. It is nil while the
	// node starts.
	FitnessOf func(context.Context, kafka.BrokerID) health.Fitness
	// BucketProblems returns why nodes cannot use the bucket, as far as this node knows.
	BucketProblems func() []string
	// ApplyFile returns the digest of apply.file, and a finding that says why the file is not
	// applied. The finding is nil if the file is applied.
	ApplyFile func() (digest string, unapplied *health.Finding)
	// Rivals describes the nodes of other clusters that have this cluster's ID; may be nil.
	Rivals func() []string
	// RaiseToFloor raises the cluster to compat.Floor without some nodes that are down. It is nil
	// before the stage [web.AccessKnown].
	RaiseToFloor func(ctx context.Context, without []kafka.BrokerID, dryRun bool) error

	events eventCounts
}

// Feature returns the routes and the metrics.
func (a *API) Feature() web.Feature {
	return web.Feature{Metrics: a.collect, Routes: append([]web.Route{
		web.Read("GET /v1/cluster", a.getCluster).Early(),
		web.Change("PATCH /v1/cluster", a.changeCluster).Needing(web.OnCluster(acl.Alter).Later()).WhileWaiting(),
		web.Read("GET /v1/differences", func(r *web.Request) (any, error) { return a.Differences(r), nil }),
		web.Read("GET /v1/timeline", a.getTimeline),
		{Pattern: "GET /v1/events", Stage: web.MetadataOpen, Handle: a.getEvents},
		web.Read("GET /v1/audit", a.getAudit),
		web.Change("POST /v1/audit", a.startAudit).Needing(web.OnCluster(acl.AlterConfigs)),
		web.Read("GET /v1/may-stop/{node}", a.getMayStop).Early(),
		web.Change("DELETE /v1/nodes/{node}", a.unregister, "lost").Needing(web.OnCluster(acl.Alter)),
	}, a.configRoutes()...)}
}

func (a *API) getCluster(r *web.Request) (any, error) {
	var unwritable []string
	var asking contain.Group
	asking.Go(func() { unwritable = a.unwritable(r.Context()) })
	v := a.View(a.Symptoms(r))
	asking.Wait()
	if a.Replicas == nil { // the node is starting
		return v, nil
	}
	v.ReplicaProblems = unwritable
	if a.Rivals != nil {
		for _, rival := range a.Rivals() {
			v.ReplicaProblems = append(v.ReplicaProblems, "two clusters run with this cluster's ID: "+rival)
		}
	}
	damaged, different := a.Replicas.Problems()
	if damaged > 0 {
		v.ReplicaProblems = append(v.ReplicaProblems, fmt.Sprintf("node %d has %s (see chronik audit)", a.NodeID, human.Count(damaged, "damaged replica")))
	}
	if different > 0 {
		v.ReplicaProblems = append(v.ReplicaProblems,
			fmt.Sprintf("node %d has found different or missing records in %s (see chronik audit)", a.NodeID, human.Count(different, "partition")))
	}
	return v, nil
}

// View returns the state of the cluster as this node knows it, with the result of [API.Symptoms].
func (a *API) View(symptoms map[kafka.BrokerID]string) api.ClusterView {
	img, status, releases := a.Metadata.Image(), a.Metadata.Status(), a.Metadata.Releases()
	voters, learners := web.Quorum(img, a.NodeID)
	partitions, counts := survey(img)
	v := api.ClusterView{
		ClusterID: img.ClusterID(), Node: a.NodeID, Controller: status.Leader, Term: status.Term, Offset: int64(img.Offset()), Level: img.Level(),
		Voters: voters, Learners: api.OrEmpty(learners), Brokers: []api.BrokerView{}, Topics: img.TopicCount(), Health: partitions,
		Stale: a.Stale(),
	}
	for t := range img.Topics() {
		if t.Internal {
			v.InternalTopics, v.InternalPartitions = v.InternalTopics+1, v.InternalPartitions+t.Partitions.Len()
		}
	}
	if a.BucketProblems != nil {
		v.BucketProblems = a.BucketProblems()
	}
	for b := range img.Brokers() {
		n := counts[b.ID]
		view := api.BrokerView{
			ID: b.ID, State: api.StateLive, Why: b.Reason, Since: b.Since, Epoch: b.Epoch, Rack: b.Rack, Endpoints: []api.EndpointView{},
			Cluster: b.ClusterAddress, Voter: slices.Contains(voters, b.ID),
			Draining: img.Draining(b.ID), Cordoned: img.Cordoned(b.ID), Emptied: img.Emptied(b.ID),
			Leads: n.led.Partitions, Replicas: n.replicas, InSync: n.inSync, OnlyCopies: n.alone,
			Fault: health.FaultName(b), Symptoms: symptoms[b.ID],
		}
		if b.Fenced {
			view.State = api.StateFenced
		}
		for _, e := range img.Advertised(b) {
			view.Endpoints = append(view.Endpoints, api.EndpointView(e))
		}
		if r, ok := releases[b.ID]; ok {
			view.Release = &api.ReleaseView{Name: r.Name, Lowest: r.Lowest, Highest: r.Highest}
		}
		if b.ID == a.NodeID {
			view.Offset, view.Level = &v.Offset, &v.Level
			view.IgnoresRules = a.Kafka != nil && a.Kafka.Authorizer == nil && img.ACLs().Len() > 0
			view.AwaitsRestore = a.Kafka != nil && a.Kafka.AwaitsRestore()
			view.Machine = a.Machine
			if a.Store != nil {
				view.KeptFiles = len(a.Replicas.Unsaved(kafka.TopicID{})) + a.Store.CountKept(kafka.TopicID{})
			}
		}
		v.Brokers = append(v.Brokers, view)
	}
	return v
}

// brokerCounts are the numbers of partitions that one broker leads and has replicas of.
type brokerCounts struct {
	led              api.Health // the partitions that the broker leads; Offline is always 0
	replicas, inSync int
	alone            int // partitions whose only copy is on the broker
}

// onlyCopy reports whether no other broker is known to have all acknowledged records of the
// partition.
func onlyCopy(p *metadata.Partition, id kafka.BrokerID) bool {
	only := []kafka.BrokerID{id}
	return slices.Equal(p.ISR, only) || len(p.ISR) == 0 && slices.Equal(p.ELR, only) || p.Recovering() && slices.Equal(p.LastKnownELR, only)
}

// survey counts the partitions of the cluster and of each broker.
func survey(img *metadata.Image) (api.Health, map[kafka.BrokerID]brokerCounts) {
	var all api.Health
	counts := map[kafka.BrokerID]brokerCounts{}
	for t := range img.Topics() {
		for p := range t.Partitions.All() {
			AddHealth(&all, img, t, p)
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
					AddHealth(&n.led, img, t, p)
				}
				counts[id] = n
			}
		}
	}
	return all, counts
}

// AddHealth counts a partition in h.
func AddHealth(h *api.Health, img *metadata.Image, t *metadata.Topic, p *metadata.Partition) {
	h.Partitions++
	if img.UnderReplicated(p) {
		h.UnderReplicated++
	}
	if img.UnderMinInsync(t, p) {
		h.UnderMinISR++
	}
	if p.Leader == kafka.NoLeader {
		h.Offline++
	}
}

// PartitionView returns the state of a partition in the metadata.
func PartitionView(p *metadata.Partition) api.PartitionView {
	v := api.PartitionView{
		Partition: p.Index, Leader: p.Leader, LeaderEpoch: p.LeaderEpoch,
		PartitionEpoch: p.PartitionEpoch, Replicas: api.OrEmpty(p.Replicas), ISR: api.OrEmpty(p.ISR),
		ELR: api.OrEmpty(p.ELR), Target: nil, Bucket: nil, Placed: p.Placed(),
	}
	if p.Tier != nil {
		v.Bucket = &api.BucketView{Start: p.Tier.Start, End: p.Tier.End, Objects: p.Tier.Objects, Bytes: p.Tier.Bytes}
	}
	if p.Reassignment != nil {
		v.Target = p.Reassignment.Target
	}
	return v
}

// FollowerLag is the number of records that a follower has not acknowledged as durable; -1 if the
// follower has acknowledged nothing in this epoch.
func FollowerLag(leader *replica.Status, f *replica.FollowerStatus) int64 {
	if f.Durable < 0 {
		return -1
	}
	return max(0, int64(leader.LogEnd-f.Durable))
}

func (a *API) changeCluster(ctx context.Context, r *web.Request, body *api.ClusterChange) (v api.ResultView, err error) {
	if body.Level == nil {
		return v, web.RefuseField("level", "required")
	}
	if *body.Level != compat.Level(int16(*body.Level)) {
		return v, web.RefuseField("level", "there is no level %d", *body.Level)
	}
	if len(body.Without) > 0 {
		return v, a.raiseWithout(ctx, r, *body.Level, body.Without)
	}
	if a.Kafka == nil {
		return v, web.Errorf(http.StatusServiceUnavailable, "%v", a.Starting())
	}
	req := kmsg.NewPtrUpdateFeaturesRequest()
	update := kmsg.NewUpdateFeaturesRequestFeatureUpdate()
	update.Feature, update.MaxVersionLevel, update.UpgradeType = kafkaapi.LevelFeature, int16(*body.Level), 1
	req.FeatureUpdates, req.ValidateOnly, req.TimeoutMillis = append(req.FeatureUpdates, update), r.DryRun, int32(web.ChangeMax.Milliseconds())
	resp := r.CallHere(ctx, req).(*kmsg.UpdateFeaturesResponse)
	return v, admin.Err(resp.ErrorCode, resp.ErrorMessage)
}

// raiseWithout ends the wait of a start for nodes that are down. Kafka's API does not run yet, so
// the permission is checked here, and the change is audited here.
func (a *API) raiseWithout(ctx context.Context, r *web.Request, to compat.Level, without []kafka.BrokerID) error {
	if err := r.Needs(acl.Alter); err != nil {
		return err
	}
	if to != compat.Floor {
		return web.RefuseField("without", "only level %d can be reached without some nodes", compat.Floor)
	}
	for _, id := range without {
		if _, err := web.FindNode(a.Metadata.Image(), fmt.Sprint(id)); err != nil {
			return err
		}
	}
	err := a.RaiseToFloor(ctx, without, r.DryRun)
	if !r.DryRun {
		r.Client.Audit(fmt.Sprintf("feature %s: %d, without nodes %v", kafkaapi.LevelFeature, to, without), err)
	}
	return err
}

// unregister removes a stopped node. Unless the node is declared lost, it must have no replicas.
func (a *API) unregister(ctx context.Context, r *web.Request, _ *web.NoBody) (v api.ResultView, err error) {
	id, err := r.PathNode(acl.Alter)
	if err != nil {
		return v, err
	}
	if err := a.Kafka.CheckStopped(id); err != nil {
		return v, web.Conflict("%s", *kafka.Message(err))
	}
	if err := checkRemoval(a.Metadata.Image(), id, r.Flags["lost"]); err != nil {
		return v, web.Conflict("node %d cannot be removed: %v", id, err)
	}
	if r.DryRun {
		return v, nil
	}
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = int32(id)
	resp := r.CallHere(ctx, req).(*kmsg.UnregisterBrokerResponse)
	return v, admin.Err(resp.ErrorCode, resp.ErrorMessage)
}

func checkRemoval(img *metadata.Image, id kafka.BrokerID, lost bool) error {
	replicas := 0
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if onlyCopy(p, id) {
				return fmt.Errorf("it has the only copy of %s/%d: start it, "+
					"elect an out-of-sync replica if there is one (chronik cluster elect --unclean), or delete the topic", topic.Name, p.Index)
			}
			if slices.Contains(p.Replicas, id) {
				replicas++
			}
		}
	}
	if replicas > 0 && !lost {
		return fmt.Errorf("it has %d replicas: drain it first, or set lost=true if it has failed permanently", replicas)
	}
	return nil
}

// getAudit returns the audit state of the replicas of all topics, or of the topic that the
// parameter "topic" names.
func (a *API) getAudit(r *web.Request) (any, error) {
	img := a.Metadata.Image()
	name := r.URL.Query().Get("topic")
	var only kafka.TopicID
	if name != "" {
		topic, err := web.FindTopic(img, name)
		if err != nil {
			return nil, web.WithoutCode(err)
		}
		only = topic.ID
	}
	pass := a.Store.ScrubState()
	v := api.AuditView{Node: a.NodeID, Offset: int64(img.Offset()), Running: pass.Running,
		PassStarted: api.TimeOrNull(pass.Started), PassEnded: api.TimeOrNull(pass.Ended),
		PassBytes: pass.Bytes, PassRead: pass.Read, Request: pass.Request, Replicas: []api.ReplicaView{}, Fenced: fencedWith(img, name),
		KeptFiles: len(a.Replicas.Unsaved(only)) + a.Store.CountKept(only)}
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

// fencedWith returns the fenced brokers that have a replica of a topic, or of any topic for "".
func fencedWith(img *metadata.Image, topic string) (ids []kafka.BrokerID) {
	for b := range img.Brokers() {
		if !b.Fenced {
			continue
		}
		for t, p := range img.Partitions() {
			if (topic == "" || t.Name == topic) && slices.Contains(p.Replicas, b.ID) {
				ids = append(ids, b.ID)
				break
			}
		}
	}
	return ids
}

// startAudit makes all running nodes verify their replicas.
func (a *API) startAudit(ctx context.Context, r *web.Request, body *api.AuditScope) (v api.ResultView, err error) {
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
		Alone: a.Alone, Repaired: api.TimeOrNull(a.Repaired), Repairs: a.Repairs, Compared: []api.ComparedView{}, SetAside: a.SetAside,
		Missing: a.Missing}
	if a.Failure != nil {
		v.Failure = a.Failure.Error()
	}
	for _, d := range a.Damaged {
		v.Damaged = append(v.Damaged, api.DamageView{First: d.First, End: d.End, File: d.File, Reason: d.Reason})
	}
	for _, o := range a.Compared {
		v.Compared = append(v.Compared, api.ComparedView(o))
	}
	return v
}
