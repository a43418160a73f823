package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

func changeCluster(ctx context.Context, c *changeRequest, body *api.ClusterChange) (v api.ResultView, err error) {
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

func changeRebalance(ctx context.Context, c *changeRequest, body *api.RebalanceChange) (v api.ResultView, err error) {
	switch {
	case body.Enabled == nil && body.Release == nil:
		return v, refuseField("enabled", "required, unless there is release")
	case body.Enabled == nil:
		return c.release(ctx, body.Release)
	case body.Release != nil:
		return v, refuseField("release", "want either this field or enabled")
	}
	if err := c.setConfig(ctx, kmsg.ConfigResourceTypeBroker, "",
		map[string]*string{"rebalance.enable": new(strconv.FormatBool(*body.Enabled))}); err != nil || *body.Enabled {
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
		return rebalance.Cluster{}, refuse(http.StatusConflict,
			kafka.ErrInvalidRequest.With("this node is not part of a cluster: there are no other nodes for replicas"))
	}
	c.catchUp(ctx)
	cluster, err := c.Balancer.Cluster(ctx)
	if err != nil {
		return cluster, refuse(http.StatusServiceUnavailable, kafka.ErrBrokerNotAvailable.With("%v", err))
	}
	return cluster, nil
}

func drain(ctx context.Context, c *changeRequest, body *api.DrainTarget) (v api.ResultView, err error) {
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

func undrain(ctx context.Context, c *changeRequest, _ *noBody) (v api.ResultView, err error) {
	id, err := c.node(acl.AlterConfigs)
	if err != nil {
		return v, err
	}
	return v, c.setDrain(ctx, id, nil, nil)
}

func (c *changeRequest) setDrain(ctx context.Context, id kafka.BrokerID, drain, to *string) error {
	return c.setConfig(ctx, kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(id)), map[string]*string{metadata.DrainKey: drain, metadata.DrainToKey: to})
}

// unregister removes a stopped node. Unless the node is declared lost, it must have no replicas.
func unregister(ctx context.Context, c *changeRequest, _ *noBody) (v api.ResultView, err error) {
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
