package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/http/api"
)

func moveView(img *metadata.Image, m rebalance.Move, postponed string) api.MoveView {
	return api.MoveView{
		Topic: m.Topic, Partition: m.Partition.Partition, From: m.From, To: m.To, Bytes: m.Bytes,
		Goal: m.Goal.String(), Postponed: postponed, PartitionEpoch: new(img.Partition(m.Partition).PartitionEpoch),
	}
}

// planBarrier limits how long a plan waits for changes that the client may have made at other
// nodes.
const planBarrier = 2 * time.Second

// catchUp waits for current metadata before a plan is made. It ignores errors: without a
// controller, the state of this node is still useful.
func (c *Components) catchUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, planBarrier)
	defer cancel()
	_ = c.API.Store.Barrier(ctx)
}

func getRebalance(c *Components, r *http.Request) (any, int, error) {
	if c.Balancer == nil {
		return nil, http.StatusNotFound, fmt.Errorf("this node is not part of a cluster: there are no brokers to balance")
	}
	c.catchUp(r.Context())
	cluster, err := c.Balancer.Moving(r.Context())
	if err != nil {
		return nil, http.StatusServiceUnavailable, err
	}
	v, err := plannedView(c.Balancer, cluster, r.URL.Query())
	if err != nil {
		refused := refusalOf(err)
		return nil, refused.status, errors.New(refused.problem.Error)
	}
	v.Disabled = !c.API.Config.Load().Rebalance
	return v, 0, nil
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
	v.Offset, v.Placed, v.Released = int64(offset), &placed, released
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
		view := api.UnmetView{Topic: u.Topic, Partition: u.Partition, Goal: u.Goal.String(), Broker: nil, Reason: u.Reason, WaitsFor: orEmpty(u.WaitsFor)}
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
		Topic: topic.Name, Partition: p.Index, From: p.Reassignment.Original, To: p.Reassignment.Target, WaitsFor: orEmpty(now.WaitsFor),
		Bytes: now.Bytes, Copied: now.Copied, Rate: int64(now.Rate), Seconds: left, Reasons: orEmpty(now.Reasons),
	}
}
