package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/kafkaapi"
)

// ClusterChange is the body of PATCH /v1/cluster.
type ClusterChange struct {
	Level *compat.Level `json:"level"` // all registered nodes must support the level; it cannot be lowered
}

func changeCluster(ctx context.Context, c *changeRequest, body *ClusterChange) (v ResultView, err error) {
	if body.Level == nil {
		return v, refuseField("level", "required")
	}
	if *body.Level != compat.Level(int16(*body.Level)) {
		return v, refuseField("level", "there is no level %d", *body.Level)
	}
	req := kmsg.NewPtrUpdateFeaturesRequest()
	update := kmsg.NewUpdateFeaturesRequestFeatureUpdate()
	update.Feature, update.MaxVersionLevel, update.UpgradeType = kafkaapi.LevelFeature, int16(*body.Level), 1
	req.FeatureUpdates, req.ValidateOnly, req.TimeoutMillis = append(req.FeatureUpdates, update), c.dryRun, int32(changeMax.Milliseconds())
	resp := c.call(ctx, req).(*kmsg.UpdateFeaturesResponse)
	return v, kafkaError(resp.ErrorCode, resp.ErrorMessage)
}

// RebalanceChange is the body of PATCH /v1/rebalance.
type RebalanceChange struct {
	// Enabled is the new value of rebalance.enable on all nodes. false also cancels the moves in
	// progress. Drains and removals continue.
	Enabled *bool `json:"enabled,omitempty"`
	// Release allows the cluster to move replicas again that operators have placed. A request has
	// either this field or enabled.
	Release *Release `json:"release,omitempty"`
}

func changeRebalance(ctx context.Context, c *changeRequest, body *RebalanceChange) (v ResultView, err error) {
	switch {
	case body.Enabled == nil && body.Release == nil:
		return v, refuseField("enabled", "required, unless there is release")
	case body.Enabled == nil:
		return c.release(ctx, body.Release)
	case body.Release != nil:
		return v, refuseField("release", "want either this field or enabled")
	}
	if err := c.setConfig(ctx, kmsg.ConfigResourceTypeBroker, "", map[string]*string{"rebalance.enable": new(strconv.FormatBool(*body.Enabled))}); err != nil || *body.Enabled {
		return v, err
	}
	img := c.Metadata.Image()
	removed := func(id kafka.BrokerID) bool { return img.Broker(id) == nil }
	var moves []metadata.Reassign
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if r := p.Reassignment; r != nil && !slices.ContainsFunc(r.Original, removed) && !slices.ContainsFunc(r.Removing(), img.Draining) {
				moves = append(moves, metadata.Reassign{Partition: topic.TopicPartition(p.Index), Base: metadata.AnyPartitionEpoch})
			}
		}
	}
	v.Cancelled, err = c.reassign(ctx, img, moves)
	if refused := (*refusal)(nil); len(moves) == 1 && errors.As(err, &refused) && refused.problem.Code == kafka.ErrNoReassignmentInProgress.Name {
		err = nil // the only move has ended meanwhile
	}
	return v, err
}

// cluster returns the state from which moves are planned.
func (c *changeRequest) cluster(ctx context.Context) (rebalance.Cluster, error) {
	if c.Balancer == nil {
		return rebalance.Cluster{}, refuse(http.StatusConflict, kafka.ErrInvalidRequest.With("this node is not part of a cluster: there are no other nodes for replicas"))
	}
	c.catchUp(ctx)
	cluster, err := c.Balancer.Cluster(ctx)
	if err != nil {
		return cluster, refuse(http.StatusServiceUnavailable, kafka.ErrBrokerNotAvailable.With("%v", err))
	}
	return cluster, nil
}

// DrainTarget is the body of PUT /v1/nodes/{node}/drain.
type DrainTarget struct {
	// To is the node that takes the replicas and the vote, to replace the draining node; by default
	// any node.
	To *kafka.BrokerID `json:"to,omitempty"`
}

func drain(ctx context.Context, c *changeRequest, body *DrainTarget) (v ResultView, err error) {
	id, err := c.node(acl.AlterConfigs)
	if err != nil {
		return v, err
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return v, err
	}
	var to *string
	successor := kafka.NoLeader
	if body.To != nil {
		successor = *body.To
		if b := cluster.Image.Broker(successor); b == nil || b.Fenced || successor == id {
			return v, refuseField("to", "want another node that is running")
		}
		if cluster.Image.Draining(successor) {
			return v, refuseField("to", "node %d drains itself", successor)
		}
		if cluster.Image.Cordoned(successor) {
			return v, refuseField("to", "want a node that takes new replicas%s", metadata.CordonAdvice(successor))
		}
		to = new(strconv.Itoa(int(successor)))
	}
	cluster = withDrain(cluster, id, true, successor)
	plan := balanceView(c.Balancer, cluster, rebalance.Make(cluster))
	if err := plan.CheckDrain(id); err != nil {
		return v, refuse(http.StatusConflict, kafka.ErrInvalidReplicaAssignment.With("%v", err))
	}
	for _, m := range plan.Planned {
		if slices.Contains(m.From, id) {
			v.Moves = append(v.Moves, m)
		}
	}
	return v, c.setDrain(ctx, id, new("true"), to)
}

func undrain(ctx context.Context, c *changeRequest, _ *noBody) (v ResultView, err error) {
	id, err := c.node(acl.AlterConfigs)
	if err != nil {
		return v, err
	}
	return v, c.setDrain(ctx, id, nil, nil)
}

func (c *changeRequest) setDrain(ctx context.Context, id kafka.BrokerID, drain, to *string) error {
	return c.setConfig(ctx, kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(id)), map[string]*string{metadata.DrainKey: drain, metadata.DrainToKey: to})
}

// CheckDrain returns an error that names the partitions that would stay on a node. Partitions that
// only wait for other nodes to return do not prevent the drain. v must be the plan of the drain.
func (v *BalanceView) CheckDrain(id kafka.BrokerID) error {
	var names []string
	reason, first := "", ""
	for _, u := range v.Unmet {
		if u.Goal == rebalance.Evacuate.String() && len(u.WaitsFor) == 0 && (u.Broker == nil || *u.Broker == id) {
			names, reason = append(names, fmt.Sprintf("%s/%d", u.Topic, u.Partition)), u.Reason
			if kafka.IsInternalTopic(u.Topic) {
				first = "; " + u.Topic + " keeps a lower number only after 'chronik cluster rebalance --stop', which --start can end once the node drains"
			}
		}
	}
	if len(names) == 0 || v.ReplicasOn(id) == 0 {
		return nil
	}
	more := ""
	if len(names) > 5 {
		names, more = names[:5], fmt.Sprintf(" and %d more", len(names)-5)
	}
	return fmt.Errorf("node %d cannot be drained: %s%s would stay on it: %s; add a node, or lower the topics' number of replicas with 'chronik topic alter --replicas'%s",
		id, strings.Join(names, ", "), more, reason, first)
}

// ReplicasOn returns the number of replicas that the node has after the planned moves, and while
// one moves.
func (v *BalanceView) ReplicasOn(id kafka.BrokerID) int {
	for _, b := range v.Brokers {
		if b.ID == id {
			return b.Replicas
		}
	}
	return 0
}

// unregister removes a stopped node. Unless the node is declared lost, it must have no replicas.
func unregister(ctx context.Context, c *changeRequest, _ *noBody) (v ResultView, err error) {
	id, err := c.node(acl.Alter)
	if err != nil {
		return v, err
	}
	if err := c.API.CheckStopped(id); err != nil {
		return v, refuse(http.StatusConflict, kafka.ErrInvalidRequest.With("%s", *kafka.Message(err)))
	}
	if err := checkRemoval(c.Metadata.Image(), id, c.lost); err != nil {
		return v, refuse(http.StatusConflict, kafka.ErrInvalidRequest.With("node %d cannot be removed: %v", id, err))
	}
	if c.dryRun {
		return v, nil
	}
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = int32(id)
	resp := c.call(ctx, req).(*kmsg.UnregisterBrokerResponse)
	return v, kafkaError(resp.ErrorCode, resp.ErrorMessage)
}

func checkRemoval(img *metadata.Image, id kafka.BrokerID, lost bool) error {
	replicas := 0
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if onlyCopy(p, id) {
				return fmt.Errorf("it has the only copy of %s/%d: start it, or delete the topic", topic.Name, p.Index)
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
