package moveapi

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

// API serves the routes.
type API struct {
	*web.Node
	Balancer *rebalance.Balancer // nil on a node without a cluster listener

	progress progress
}

// Feature returns the routes.
func (a *API) Feature() web.Feature {
	a.progress.planning = make(chans.Semaphore, 1)
	return web.Feature{Routes: []web.Route{
		web.Read("GET /v1/rebalance", a.getRebalance).Early().Counting(a.AllPartitions),
		web.Change("PATCH /v1/rebalance", a.changeRebalance).Needing(
			web.OnCluster(acl.AlterConfigs).For("enabled").Later(), web.OnCluster(acl.Alter).For("release")),
		{Pattern: "GET /v1/rebalance/progress", Handle: a.getProgress},
		web.Change("PUT /v1/moves/{topic}/{partition}", a.startMove).Needing(web.OnCluster(acl.Alter)),
		web.Change("DELETE /v1/moves/{topic}/{partition}", a.cancelMove).Needing(web.OnCluster(acl.Alter)),
		web.Change("PUT /v1/nodes/{node}/drain", a.drain).Needing(web.OnCluster(acl.AlterConfigs)),
		web.Change("DELETE /v1/nodes/{node}/drain", a.undrain).Needing(web.OnCluster(acl.AlterConfigs)),
	}}
}

func moveView(img *metadata.Image, m rebalance.Move, postponed string) api.MoveView {
	return api.MoveView{
		Topic: m.Topic, Partition: m.Partition.Partition, From: m.From, To: m.To, Bytes: m.Bytes,
		Goal: m.Goal.String(), Postponed: postponed, PartitionEpoch: img.Partition(m.Partition).PartitionEpoch,
	}
}

var errNoBalancer = web.Errorf(http.StatusNotFound,
	"this node is not part of a cluster: there are no brokers to balance")

func (a *API) getRebalance(r *web.Request) (any, error) {
	if a.Balancer == nil {
		return nil, errNoBalancer
	}
	a.CatchUp(r.Context())
	cluster, err := a.Balancer.Moving(r.Context())
	if err != nil {
		return nil, web.Errorf(http.StatusServiceUnavailable, "%v", err)
	}
	v, err := plannedView(a.Balancer, cluster, r.URL.Query())
	if err != nil {
		return nil, web.WithoutCode(err)
	}
	v.Disabled = !a.Kafka.Config.Load().Rebalance
	return v, nil
}

// plannedView returns the plan that the parameters of GET /v1/rebalance describe.
func plannedView(b *rebalance.Balancer, c rebalance.Cluster, q url.Values) (v api.BalanceView, err error) {
	offset := c.Image.Offset()
	c, released, err := withRelease(c, q)
	if err != nil {
		return v, err
	}
	c, plan, err := planFor(c, q)
	if err != nil {
		return v, err
	}
	v = balanceView(b, c, plan)
	placed, err := placedIn(c.Image, &api.Release{All: true})
	v.Offset, v.Placed, v.Released = int64(offset), placed, released
	return v, err
}

func balanceView(b *rebalance.Balancer, c rebalance.Cluster, plan rebalance.Plan) api.BalanceView {
	v := api.BalanceView{
		Offset: int64(plan.Offset), Seconds: int64(b.Duration(c, plan).Seconds()), Moving: []api.MovingView{},
		Planned: []api.MoveView{}, Unmet: []api.UnmetView{}, Brokers: []api.LoadView{},
	}
	for topic := range c.Image.Topics() {
		for p := range topic.Partitions.All() {
			if p.Reassignment != nil {
				v.Moving = append(v.Moving, movingView(topic, p, b.Progress(c, topic, p)))
			}
		}
	}
	postponed := b.Postponed(c)
	for _, m := range plan.Moves {
		v.Planned = append(v.Planned, moveView(c.Image, m, postponed(m)))
	}
	for _, u := range plan.Unmet {
		view := api.UnmetView{Topic: u.Topic, Partition: u.Partition, Goal: u.Goal.String(), Broker: nil, Reason: u.Reason, WaitsFor: api.OrEmpty(u.WaitsFor)}
		if u.Broker != kafka.NoLeader {
			view.Broker = new(u.Broker)
		}
		v.Unmet = append(v.Unmet, view)
	}
	for _, b := range plan.Brokers {
		v.Brokers = append(v.Brokers, api.LoadView{ID: b.ID, Leaves: b.Leaves, ReplicasBefore: b.ReplicasBefore, Replicas: b.Replicas,
			PreferredBefore: b.PreferredBefore, Preferred: b.Preferred, DiskBefore: b.DiskBefore,
			Disk: b.Disk, DiskPeak: b.DiskPeak, DiskCapacity: b.DiskCapacity, Vacated: b.Vacated})
	}
	return v
}

func movingView(topic *metadata.Topic, p *metadata.Partition, now rebalance.Progress) api.MovingView {
	left := int64(-1)
	if now.Left >= 0 {
		left = int64(now.Left.Seconds())
	}
	return api.MovingView{
		Topic: topic.Name, Partition: p.Index, From: p.Reassignment.Original, To: p.Reassignment.Target, WaitsFor: api.OrEmpty(now.WaitsFor),
		Bytes: now.Bytes, Copied: now.Copied, Rate: int64(now.Rate), Seconds: left, Reasons: api.OrEmpty(now.Reasons),
	}
}

// planFor returns the plan that the parameters of GET /v1/rebalance describe, and the cluster state
// on which the plan is based. The plan is for the current cluster, or assumes a drain, the end of a
// drain, a lost node, another replication factor or the move of a partition.
func planFor(c rebalance.Cluster, q url.Values) (rebalance.Cluster, rebalance.Plan, error) {
	if name := q.Get("topic"); name != "" {
		topic, err := web.FindTopic(c.Image, name)
		if err != nil {
			return c, rebalance.Plan{}, err
		}
		if q.Has("partition") {
			plan, err := planMove(c, topic, q)
			return c, plan, err
		}
		replicas, err := strconv.ParseInt(q.Get("replicas"), 10, 16)
		if err != nil || replicas < 1 {
			return c, rebalance.Plan{}, web.RefuseField("replicas", "want a number of at least 1, not %q", q.Get("replicas"))
		}
		plan, err := rebalance.Resize(c, topic, int(replicas))
		if err != nil {
			return c, plan, web.Refuse(http.StatusConflict, kafka.ErrInvalidReplicationFactor.With("%v", err))
		}
		return c, plan, nil
	}
	offset, to := c.Image.Offset(), kafka.NoLeader
	for _, change := range []string{"to", "drain", "undrain", "lost"} {
		for _, text := range q[change] {
			id, err := web.FindNode(c.Image, text)
			if err != nil {
				return c, rebalance.Plan{}, web.Refuse(http.StatusBadRequest, kafka.ErrBrokerIDNotRegistered.With("%v", err))
			}
			switch change {
			case "to":
				to = id
			case "lost":
				c.Lost[id] = true
			default:
				c = withDrain(c, id, change == "drain", to)
			}
		}
	}
	plan := rebalance.Make(c)
	plan.Offset = offset
	return c, plan, nil
}

// withDrain returns the cluster as it would be if the broker were draining, to the given broker or
// to any broker, or had stopped draining.
func withDrain(c rebalance.Cluster, id kafka.BrokerID, drains bool, to kafka.BrokerID) rebalance.Cluster {
	m := &pb.ConfigChanged{ResourceType: int32(metadata.BrokerResource), ResourceName: strconv.Itoa(int(id))}
	if drains {
		m.Set = []*pb.ConfigEntry{{Key: metadata.DrainKey, Value: "true"}, {Key: metadata.DrainToKey, Value: strconv.Itoa(int(to))}}
	} else {
		m.Removed = []string{metadata.DrainKey, metadata.DrainToKey}
	}
	c.Image, _ = c.Image.Apply(c.Image.Offset()+1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_ConfigChanged{ConfigChanged: m}}}})
	return c
}

// planMove plans the move of one partition to the brokers in the parameter "to", or its
// cancellation with cancel=true.
func planMove(c rebalance.Cluster, topic *metadata.Topic, q url.Values) (plan rebalance.Plan, err error) {
	index, err := strconv.ParseInt(q.Get("partition"), 10, 32)
	if err != nil {
		return plan, web.RefuseField("partition", "want a number, not %q", q.Get("partition"))
	}
	move := metadata.Reassign{Partition: topic.TopicPartition(int32(index)), Base: metadata.AnyPartitionEpoch, Placement: metadata.Place}
	for text := range strings.SplitSeq(q.Get("to"), ",") {
		if q.Get("cancel") == "true" {
			break
		}
		id, err := strconv.ParseInt(text, 10, 32)
		if err != nil {
			return plan, web.RefuseField("to", "want the IDs of brokers, not %q", q.Get("to"))
		}
		move.Replicas = append(move.Replicas, kafka.BrokerID(id))
	}
	return planReassign(c, move)
}

// planReassign plans a move or its cancellation. It applies the controller's checks.
func planReassign(c rebalance.Cluster, move metadata.Reassign) (plan rebalance.Plan, err error) {
	d, err := decide.State{Image: c.Image}.Decide(metadata.ReassignPartitions{Partitions: []metadata.Reassign{move}})
	if err == nil {
		err = d.Answer(c.Image).([]error)[0]
	}
	if err != nil {
		return plan, err
	}
	to := move.Replicas
	if to == nil {
		to = c.Image.Partition(move.Partition).Reassignment.Original
	}
	return rebalance.Assign(c, move.Partition, to), nil
}

// releaseOf returns the partitions and nodes that the parameters of GET /v1/rebalance hand back to
// automatic balancing; nil for none.
func releaseOf(img *metadata.Image, q url.Values) (*api.Release, error) {
	if !q.Has("release") && !q.Has("release_node") && !q.Has("release_all") {
		return nil, nil
	}
	r := &api.Release{Partitions: q["release"], All: q.Get("release_all") == "true"}
	for _, text := range q["release_node"] {
		id, err := web.FindNode(img, text)
		if err != nil {
			return nil, err
		}
		r.Nodes = append(r.Nodes, id)
	}
	return r, nil
}

// placedIn returns what r would hand back to automatic balancing: of the partitions and nodes that
// r names, those whose replicas an operator has chosen or moved away.
func placedIn(img *metadata.Image, r *api.Release) (api.PlacedView, error) {
	v := api.PlacedView{Topics: []api.PlacedTopicView{}, Emptied: []kafka.BrokerID{}}
	named, err := namedIn(img, r)
	if err != nil {
		return v, err
	}
	isNamed := func(id kafka.BrokerID) bool { return slices.Contains(r.Nodes, id) }
	for topic := range img.Topics() {
		var partitions []int32
		whole := r.All || named[topic.TopicPartition(-1)]
		for p := range topic.Partitions.All() {
			if p.Placed() && (whole || named[topic.TopicPartition(p.Index)] || slices.ContainsFunc(p.Vacated(), isNamed)) {
				partitions = append(partitions, p.Index)
			}
		}
		if len(partitions) > 0 {
			v.Topics = append(v.Topics, api.PlacedTopicView{Name: topic.Name, Partitions: partitions})
		}
	}
	for b := range img.Brokers() {
		if img.Emptied(b.ID) && (r.All || isNamed(b.ID)) {
			v.Emptied = append(v.Emptied, b.ID)
		}
	}
	return v, nil
}

// namedIn returns the named partitions, with partition -1 for a whole topic. It refuses unknown
// names.
func namedIn(img *metadata.Image, r *api.Release) (map[kafka.TopicPartition]bool, error) {
	if !r.All && len(r.Partitions)+len(r.Nodes) == 0 {
		return nil, web.RefuseField("release", "want partitions, nodes or all")
	}
	for _, id := range r.Nodes {
		if _, err := web.FindNode(img, strconv.Itoa(int(id))); err != nil {
			return nil, err
		}
	}
	named := map[kafka.TopicPartition]bool{}
	for _, text := range r.Partitions {
		name, number, single := strings.Cut(text, "/")
		topic, err := web.FindTopic(img, name)
		if err != nil {
			return nil, err
		}
		index := int64(-1)
		if single {
			if index, err = strconv.ParseInt(number, 10, 32); err != nil || topic.Partitions.At(int32(index)) == nil {
				return nil, kafka.ErrUnknownTopicOrPartition.With("topic %s has no partition %q, only 0 to %d", name, number, topic.Partitions.Len()-1)
			}
		}
		named[topic.TopicPartition(int32(index))] = true
	}
	return named, nil
}

func releases(img *metadata.Image, v api.PlacedView) (all []metadata.Reassign) {
	for _, t := range v.Topics {
		for _, index := range t.Partitions {
			all = append(all, metadata.Releasing(img.Topic(t.Name).TopicPartition(index)))
		}
	}
	return all
}

// withRelease returns the cluster as it would be if the partitions and nodes that the parameters
// name were handed back to automatic balancing, and those partitions and nodes. It applies the
// controller's checks.
func withRelease(c rebalance.Cluster, q url.Values) (rebalance.Cluster, *api.PlacedView, error) {
	r, err := releaseOf(c.Image, q)
	if r == nil {
		return c, nil, err
	}
	v, err := placedIn(c.Image, r)
	if err != nil {
		return c, nil, err
	}
	var commands []any
	if len(v.Topics) > 0 {
		commands = append(commands, metadata.ReassignPartitions{Partitions: releases(c.Image, v)})
	}
	for _, id := range v.Emptied {
		commands = append(commands, metadata.SetConfig{Resource: metadata.BrokerConfig(id), Values: map[string]*string{metadata.EmptiedKey: nil}})
	}
	for _, command := range commands {
		d, err := decide.State{Image: c.Image}.Decide(command)
		if err != nil {
			return c, nil, err
		}
		c.Image, _ = c.Image.Apply(c.Image.Offset()+1, &pb.Entry{Records: d.Records})
	}
	return c, &v, nil
}

func (a *API) release(ctx context.Context, r *web.Request, release *api.Release) (v api.ResultView, err error) {
	a.CatchUp(ctx)
	img := a.Metadata.Image()
	placed, err := placedIn(img, release)
	if err != nil {
		return v, err
	}
	if _, err := a.reassign(ctx, r, img, releases(img, placed)); err != nil {
		return v, err
	}
	for _, id := range placed.Emptied {
		if err := r.Admin().SetConfig(ctx, admin.Broker, strconv.Itoa(int(id)), map[string]*string{metadata.EmptiedKey: nil}); err != nil {
			return v, err
		}
	}
	return api.ResultView{Released: &placed}, nil
}
