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
)

// BalanceView is the response to GET /v1/rebalance.
type BalanceView struct {
	Offset  metadata.Offset `json:"metadata_offset"` // the metadata on which the plan is based
	Moving  []MovingView    `json:"moving"`          // moves in progress
	Planned []MoveView      `json:"planned"`         // moves that have not started
	Seconds int64           `json:"planned_seconds"` // time that the planned moves take at the nodes' rate limits
	Unmet   []UnmetView     `json:"unmet"`
	Brokers []LoadView      `json:"brokers"`
	// Placed lists the placements by operators that the plan leaves alone, and Released the
	// placements that the request's parameters release. Both are absent in older releases.
	Placed   *PlacedView `json:"placed,omitempty"`
	Released *PlacedView `json:"released,omitempty"`
}

// MovingView is a reassignment that is in progress.
type MovingView struct {
	Topic     string           `json:"topic"`
	Partition int32            `json:"partition"`
	From      []kafka.BrokerID `json:"from"`
	To        []kafka.BrokerID `json:"to"`
	WaitsFor  []kafka.BrokerID `json:"waits_for"`        // replicas that are not in sync yet
	Bytes     int64            `json:"bytes"`            // bytes to copy
	Copied    int64            `json:"bytes_copied"`     // the part of those bytes that is already copied
	Rate      int64            `json:"bytes_per_second"` // 0 if nothing was copied recently
	Seconds   int64            `json:"seconds_left"`     // until the expected end; -1 if unknown
	Reasons   []string         `json:"reasons"`          // why the move is stalled or does not finish
}

// MoveView is a planned change of a partition's replicas.
type MoveView struct {
	Topic     string           `json:"topic"`
	Partition int32            `json:"partition"`
	From      []kafka.BrokerID `json:"from"`
	To        []kafka.BrokerID `json:"to"`
	Bytes     int64            `json:"bytes"`
	Goal      string           `json:"goal"`
	Postponed string           `json:"postponed"` // why the move cannot start now; empty if it can
	// PartitionEpoch is the partition epoch that the move is based on; absent in older releases.
	PartitionEpoch *kafka.PartitionEpoch `json:"partition_epoch,omitempty"`
}

func moveView(img *metadata.Image, m rebalance.Move, postponed string) MoveView {
	return MoveView{m.Topic, m.Partition.Partition, m.From, m.To, m.Bytes, m.Goal.String(), postponed, new(img.Partition(m.Partition).PartitionEpoch)}
}

// UnmetView is a goal that cannot be met. Topic is empty if the goal concerns a broker.
type UnmetView struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Goal      string `json:"goal"`
	// Broker is the broker with the replica or the disk; absent if the goal concerns several
	// brokers.
	Broker *kafka.BrokerID `json:"broker,omitempty"`
	Reason string          `json:"reason"`
	// WaitsFor are the nodes that can take the replica, or have its records, once they are running.
	// If there are no such nodes, the cluster has to be changed first.
	WaitsFor []kafka.BrokerID `json:"waits_for"`
}

// LoadView is a broker's share before and after the planned moves.
type LoadView struct {
	ID              kafka.BrokerID `json:"id"`
	Leaves          bool           `json:"leaves"` // drained, lost or removed
	ReplicasBefore  int            `json:"replicas_before"`
	Replicas        int            `json:"replicas"`
	PreferredBefore int            `json:"preferred_leaders_before"`
	Preferred       int            `json:"preferred_leaders"`
	DiskBefore      int64          `json:"disk_bytes_before"`
	Disk            int64          `json:"disk_bytes"`
	DiskPeak        int64          `json:"disk_bytes_peak"`
	DiskCapacity    int64          `json:"disk_bytes_capacity"` // 0 if unknown
	// Vacated is how many more replicas operators have moved off the broker than onto it. While the
	// number is positive, the cluster does not refill the broker.
	Vacated int `json:"replicas_vacated"`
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
	return v, 0, nil
}

// plannedView returns the plan that the parameters of GET /v1/rebalance describe.
func plannedView(b *rebalance.Balancer, c rebalance.Cluster, q url.Values) (v BalanceView, err error) {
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
	placed, err := (&Release{All: true}).placed(c.Image)
	v.Offset, v.Placed, v.Released = offset, &placed, released
	return v, err
}

func balanceView(b *rebalance.Balancer, c rebalance.Cluster, plan rebalance.Plan) BalanceView {
	v := BalanceView{Offset: plan.Offset, Seconds: int64(b.Duration(c, plan).Seconds()), Moving: []MovingView{}, Planned: []MoveView{}, Unmet: []UnmetView{}, Brokers: []LoadView{}}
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
		view := UnmetView{u.Topic, u.Partition, u.Goal.String(), nil, u.Reason, orEmpty(u.WaitsFor)}
		if u.Broker != kafka.NoLeader {
			view.Broker = new(u.Broker)
		}
		v.Unmet = append(v.Unmet, view)
	}
	for _, b := range plan.Brokers {
		v.Brokers = append(v.Brokers, LoadView{b.ID, b.Leaves, b.ReplicasBefore, b.Replicas,
			b.PreferredBefore, b.Preferred, b.DiskBefore, b.Disk, b.DiskPeak, b.DiskCapacity, b.Vacated})
	}
	return v
}

func movingView(topic *metadata.Topic, p *metadata.Partition, now rebalance.Progress) MovingView {
	left := int64(-1)
	if now.Left >= 0 {
		left = int64(now.Left.Seconds())
	}
	return MovingView{
		Topic: topic.Name, Partition: p.Index, From: p.Reassignment.Original, To: p.Reassignment.Target, WaitsFor: orEmpty(now.WaitsFor),
		Bytes: now.Bytes, Copied: now.Copied, Rate: int64(now.Rate), Seconds: left, Reasons: orEmpty(now.Reasons),
	}
}
