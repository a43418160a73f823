package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/retention"
	"chronik/internal/remote/undo"
)

func createTopic(ctx context.Context, c *changeRequest, body *api.NewTopic) (v api.ResultView, err error) {
	if body.Name == "" {
		return v, refuseField("name", "required")
	}
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = body.Name, -1, -1
	if body.Partitions != nil {
		if topic.NumPartitions = *body.Partitions; topic.NumPartitions < 1 {
			return v, refuseField("partitions", "want at least 1")
		}
	}
	if body.Replicas != nil {
		if topic.ReplicationFactor = *body.Replicas; topic.ReplicationFactor < 1 {
			return v, refuseField("replicas", "want at least 1")
		}
	}
	values := map[string]string{kafkaapi.ForkOfKey: body.ForkOf, kafkaapi.ForkAtKey: body.At}
	if body.RestoreOf != "" {
		values = map[string]string{kafkaapi.ForkOfKey: body.ForkOf, kafkaapi.RestoreOfKey: body.RestoreOf, kafkaapi.RestoreAtKey: body.At}
	}
	maps.DeleteFunc(values, func(_, value string) bool { return value == "" })
	maps.Copy(values, body.Config)
	for _, key := range slices.Sorted(maps.Keys(values)) {
		config := kmsg.NewCreateTopicsRequestTopicConfig()
		config.Name, config.Value = key, new(values[key])
		topic.Configs = append(topic.Configs, config)
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics, req.ValidateOnly, req.TimeoutMillis = []kmsg.CreateTopicsRequestTopic{topic}, c.dryRun, int32(changeMax.Milliseconds())
	created := c.call(ctx, req).(*kmsg.CreateTopicsResponse).Topics[0]
	if err := kafkaError(created.ErrorCode, created.ErrorMessage); err != nil {
		return v, err
	}
	v.Topic = &api.CreatedView{Name: created.Topic, Partitions: created.NumPartitions, Replicas: created.ReplicationFactor}
	v.Restored = kafkaapi.ResultOf[api.RestoredTopicView](&created.UnknownTags)
	if !c.dryRun {
		v.Topic.ID = kafka.TopicID(created.TopicID).String()
	}
	return v, nil
}

func deleteTopic(ctx context.Context, c *changeRequest, _ *noBody) (v api.ResultView, err error) {
	name := c.http.PathValue("topic")
	if c.dryRun {
		img := c.Metadata.Image()
		purged, ambiguous := undo.Purged(img, name)
		if c.purge && purged != nil && c.checkAccess(c.client, acl.Describe, acl.Topic, purged.Name) == nil {
			name = purged.Name
		}
		if err := c.checkAccess(c.client, acl.Delete, acl.Topic, name); err != nil {
			return v, err
		}
		topic, err := c.topic()
		if c.purge && purged != nil {
			err = ambiguous
		}
		if err != nil {
			return v, err
		}
		if v.Deleted = new(api.TopicDeletionView); !c.purge && img.Keeps(topic) {
			v.Deleted.KeptUntil = new(c.API.Clock.Now().Add(img.Keep()).UTC())
		}
		if live := img.Topic(name); live != nil && (purged == nil || !c.purge || purged.ID == live.ID) {
			v.Deleted.Notes = c.API.DeletionNotes(name, func(group string) bool {
				return c.API.CheckAccess(c.client, acl.DescribeConfigs, acl.Group, group) == nil
			})
		}
		if !c.API.Config.Load().DeleteTopics {
			return v, kafka.ErrTopicDeletionDisabled.With("delete.topic.enable is false on this broker")
		}
		if topic != nil && (!c.purge || purged == nil || purged.ID == topic.ID) {
			err = kafkaapi.RefusedDeletion(img, topic.ID)
		}
		return v, err
	}
	req := kmsg.NewPtrDeleteTopicsRequest()
	topic := kmsg.NewDeleteTopicsRequestTopic()
	topic.Topic = &name
	req.Topics, req.TimeoutMillis = append(req.Topics, topic), int32(changeMax.Milliseconds())
	if c.purge {
		kafkaapi.SetPurge(req)
	}
	deleted := c.call(ctx, req).(*kmsg.DeleteTopicsResponse).Topics[0]
	v.Deleted = cmp.Or(kafkaapi.ResultOf[api.TopicDeletionView](&deleted.UnknownTags), new(api.TopicDeletionView))
	return v, kafkaError(deleted.ErrorCode, deleted.ErrorMessage)
}

func changeTopic(ctx context.Context, c *changeRequest, body *api.TopicChange) (v api.ResultView, err error) {
	given := 0
	for _, set := range []bool{body.Partitions != nil, body.Replicas != nil, body.Config != nil} {
		if set {
			given++
		}
	}
	if given != 1 {
		return v, refuse(http.StatusBadRequest,
			kafka.ErrInvalidRequest.With("want exactly one of partitions, replicas and config: each is a change of its own"))
	}
	switch name := c.http.PathValue("topic"); {
	case body.Replicas != nil:
		err = c.needs(acl.Alter)
	case body.Config != nil:
		err = c.checkAccess(c.client, acl.AlterConfigs, acl.Topic, name)
	default:
		err = c.checkAccess(c.client, acl.Alter, acl.Topic, name)
	}
	if err != nil {
		return v, err
	}
	topic, err := c.topic()
	switch {
	case err != nil:
		return v, err
	case body.Replicas != nil:
		return c.resize(ctx, topic, int(*body.Replicas))
	case body.Config != nil:
		if len(body.Config) == 0 {
			return v, refuseField("config", "want at least one key")
		}
		for key, value := range body.Config {
			// Kafka's API removes any name without an error. A newer release may have set the key.
			if _, set := topic.Config[key]; value == nil && !set && config.CheckTopicKey(key) != nil {
				return v, refuseField("config", "%v", config.CheckTopicKey(key))
			}
		}
		v.Loss = retention.Preview(ctx, admin.Client{Send: c.ask}, topic.Name, body.Config, c.Now())
		return v, c.setConfig(ctx, kmsg.ConfigResourceTypeTopic, topic.Name, body.Config)
	}
	req := kmsg.NewPtrCreatePartitionsRequest()
	more := kmsg.NewCreatePartitionsRequestTopic()
	more.Topic, more.Count = topic.Name, *body.Partitions
	req.Topics, req.ValidateOnly, req.TimeoutMillis = append(req.Topics, more), c.dryRun, int32(changeMax.Milliseconds())
	result := c.call(ctx, req).(*kmsg.CreatePartitionsResponse).Topics[0]
	return v, kafkaError(result.ErrorCode, result.ErrorMessage)
}

// ask sends a request as the client.
func (c *changeRequest) ask(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	if node == admin.Routed {
		node = c.NodeID
	}
	return c.callOn(ctx, node, c.client, req)
}

// topic returns the topic in the path.
func (c *changeRequest) topic() (*metadata.Topic, error) {
	t, err := findTopic(c.Metadata.Image(), c.http.PathValue("topic"))
	if err != nil {
		return nil, kafka.ErrUnknownTopicOrPartition.With("%v", err)
	}
	return t, nil
}

// resize starts the moves that give the topic another replication factor.
func (c *changeRequest) resize(ctx context.Context, topic *metadata.Topic, replicas int) (v api.ResultView, err error) {
	if replicas < 1 {
		return v, refuseField("replicas", "want at least 1")
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return v, err
	}
	if topic = cluster.Image.TopicByID(topic.ID); topic == nil {
		return v, kafka.ErrUnknownTopicOrPartition.With("the topic was deleted")
	}
	plan, err := rebalance.Resize(cluster, topic, replicas)
	if err != nil {
		return v, refuse(http.StatusConflict, kafka.ErrInvalidReplicationFactor.With("%v", err))
	}
	var moves []metadata.Reassign
	for _, m := range plan.Moves {
		v.Moves = append(v.Moves, moveView(cluster.Image, m, ""))
		moves = append(moves, metadata.Reassign{Partition: m.Partition, Replicas: m.To, Base: cluster.Image.Partition(m.Partition).PartitionEpoch})
	}
	_, err = c.reassign(ctx, cluster.Image, moves)
	return v, err
}

func startMove(ctx context.Context, c *changeRequest, body *api.MoveTarget) (v api.ResultView, err error) {
	if len(body.To) == 0 {
		return v, refuseField("to", "want the IDs of the nodes")
	}
	return c.move(ctx, body.To)
}

func cancelMove(ctx context.Context, c *changeRequest, _ *noBody) (api.ResultView, error) {
	return c.move(ctx, nil)
}

// move starts the move of the partition in the path, or cancels it if to is nil.
func (c *changeRequest) move(ctx context.Context, to []kafka.BrokerID) (v api.ResultView, err error) {
	if err := c.needs(acl.Alter); err != nil {
		return v, err
	}
	topic, err := c.topic()
	if err != nil {
		return v, err
	}
	index, err := strconv.ParseInt(c.http.PathValue("partition"), 10, 32)
	if err != nil || topic.Partitions.At(int32(index)) == nil {
		return v, kafka.ErrUnknownTopicOrPartition.With("topic %s has no partition %s, only 0 to %d",
			topic.Name, c.http.PathValue("partition"), topic.Partitions.Len()-1)
	}
	move := metadata.Reassign{Partition: topic.TopicPartition(int32(index)), Replicas: to, Base: metadata.AnyPartitionEpoch, Placement: metadata.Place}
	img := c.Metadata.Image()
	if to != nil && c.Balancer != nil { // a single node has no other disk
		if v.Moves, err = c.planMove(ctx, move); err != nil {
			return v, err
		}
	}
	v.Cancelled, err = c.reassign(ctx, img, []metadata.Reassign{move})
	return v, err
}

// planMove returns the plan of a move, and refuses a move that would fill a disk. The controller
// cannot check that, because it does not know the sizes of replicas.
func (c *changeRequest) planMove(ctx context.Context, move metadata.Reassign) ([]api.MoveView, error) {
	cluster, err := c.cluster(ctx)
	if err != nil {
		return nil, err
	}
	plan, err := planReassign(cluster, move)
	if err != nil {
		return nil, err
	}
	view := balanceView(c.Balancer, cluster, plan)
	if err := view.CheckMove(); err != nil {
		return nil, refuse(http.StatusConflict, kafka.ErrInvalidReplicaAssignment.With("%v", err))
	}
	var moves []api.MoveView
	for _, m := range plan.Moves {
		moves = append(moves, moveView(cluster.Image, m, ""))
	}
	return moves, nil
}

// reassign starts moves; a move without replicas cancels the move in progress. It returns the
// partitions whose moves were cancelled.
func (c *changeRequest) reassign(ctx context.Context, img *metadata.Image, moves []metadata.Reassign) (cancelled []string, err error) {
	if len(moves) == 0 {
		return nil, nil
	}
	var errs []error
	if c.dryRun {
		// Kafka's request has no dry run, so apply the controller's rules to this node's metadata.
		if err := c.needs(acl.Alter); err != nil {
			return nil, err
		}
		d, err := decide.State{Image: img}.Decide(metadata.ReassignPartitions{Partitions: moves})
		if err != nil {
			return nil, err
		}
		errs = d.Answer(img).([]error)
	} else if errs, err = c.requestMoves(ctx, img, moves); err != nil {
		return nil, err
	}
	return resultOf(img, moves, errs)
}

// resultOf returns the cancelled moves, and the first error with the number of changes that were
// made nevertheless: each partition succeeds or fails independently.
func resultOf(img *metadata.Image, moves []metadata.Reassign, errs []error) (cancelled []string, err error) {
	made, refused := 0, (*refusal)(nil)
	for i, m := range moves {
		name := fmt.Sprintf("%s/%d", img.TopicByID(m.Partition.Topic).Name, m.Partition.Partition)
		switch {
		case errs[i] == nil:
			if made++; m.Replicas == nil {
				cancelled = append(cancelled, name)
			}
		case len(moves) > 1 && errors.Is(errs[i], kafka.ErrNoReassignmentInProgress): // the move has ended meanwhile
		case refused == nil:
			refused = refusalOf(errs[i])
			refused.problem.Error = name + ": " + refused.problem.Error
		}
	}
	if refused == nil {
		return cancelled, nil
	}
	if made > 0 {
		refused.problem.Error += fmt.Sprintf("; %d other partitions were changed", made)
	}
	return nil, refused
}

func (c *changeRequest) requestMoves(ctx context.Context, img *metadata.Image, moves []metadata.Reassign) ([]error, error) {
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.TimeoutMillis, req.AllowReplicationFactorChange = int32(changeMax.Milliseconds()), true
	for _, m := range moves { // one topic entry per move, so that the results keep the order
		topic := kmsg.NewAlterPartitionAssignmentsRequestTopic()
		topic.Topic = img.TopicByID(m.Partition.Topic).Name
		p := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
		p.Partition = m.Partition.Partition
		kafkaapi.SetBase(&p, m.Base)
		if m.Placement == metadata.Release {
			kafkaapi.SetRelease(&p)
		}
		for _, id := range m.Replicas {
			p.Replicas = append(p.Replicas, int32(id))
		}
		topic.Partitions = append(topic.Partitions, p)
		req.Topics = append(req.Topics, topic)
	}
	resp := c.call(ctx, req).(*kmsg.AlterPartitionAssignmentsResponse)
	if err := kafkaError(resp.ErrorCode, resp.ErrorMessage); err != nil {
		return nil, err
	}
	errs := make([]error, len(moves))
	for i, t := range resp.Topics {
		errs[i] = kafkaError(t.Partitions[0].ErrorCode, t.Partitions[0].ErrorMessage)
	}
	return errs, nil
}
