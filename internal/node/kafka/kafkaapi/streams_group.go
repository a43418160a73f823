package kafkaapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/group/streams"
)

// checkStreams returns an error if streams groups are unavailable.
func (h *Handlers) checkStreams() error {
	if !slices.Contains(h.Config.Load().GroupProtocols, config.StreamsProtocol) {
		return kafka.ErrUnsupportedVersion.With("streams groups are disabled: add streams to group.coordinator.rebalance.protocols")
	}
	return nil
}

// streamsGroupHeartbeat (key 88, KIP-1071).
func (h *Handlers) streamsGroupHeartbeat(_ context.Context, r *Request) Reply {
	req := &group.StreamsHeartbeatRequest{
		StreamsGroupHeartbeatRequest: r.Body.(*kmsg.StreamsGroupHeartbeatRequest), ClientID: r.ClientID, ClientHost: clientHost(r.Conn), By: r.sender,
	}
	op := enqueue(h.checkStreamsHeartbeat(&r.access, req), bind(h.Groups.StreamsHeartbeat, req))
	return func(ctx context.Context) Response {
		answer, err := op.wait(ctx, h)
		if err != nil {
			resp := kmsg.NewPtrStreamsGroupHeartbeatResponse()
			resp.ErrorCode, resp.ErrorMessage, resp.Status = h.groupError("StreamsGroupHeartbeat", req.Group, err), kafka.Message(err), []streams.Status{}
			return Response{Message: resp}
		}
		for i := range answer.Status {
			if s := &answer.Status[i]; s.StatusCode == streams.MissingInternalTopics {
				if failures := h.createInternalTopics(ctx, r, &answer); len(failures) > 0 {
					s.StatusDetail += "; Creation failed: " + streams.Summary(failures) + "."
				}
			}
		}
		return Response{Message: answer.StreamsGroupHeartbeatResponse}
	}
}

// checkStreamsHeartbeat prepares a heartbeat, and checks the permissions on its group and topics.
func (h *Handlers) checkStreamsHeartbeat(a *access, req *group.StreamsHeartbeatRequest) error {
	if err := cmp.Or(h.checkStreams(), a.check(acl.Read, acl.Group, req.Group)); err != nil {
		return err
	}
	if err := req.Prepare(); err != nil {
		return err
	}
	return a.checkHeartbeat(req.Group, req.Topics())
}

// createInternalTopics creates the missing topics of a streams group with the member's permissions
// and quota, and returns the failures. The next heartbeat tries again.
func (h *Handlers) createInternalTopics(ctx context.Context, r *Request, answer *group.StreamsAnswer) (failures []string) {
	fail := func(topic string, err error) {
		if !errors.Is(err, kafka.ErrTopicAlreadyExists) { // the topic exists if another member's heartbeat has created it first
			failures = append(failures, fmt.Sprintf("%s (%.1000v)", topic, err))
		}
	}
	if !r.access.mayCluster(acl.Create) {
		for _, t := range answer.Missing {
			if err := r.access.check(acl.Create, acl.Topic, t.Topic); err != nil {
				fail(t.Topic, err)
			}
		}
		if len(failures) > 0 {
			return failures
		}
	}
	var commands []metadata.CreateTopic
	var partitions int64
	for _, t := range answer.Missing {
		if cmd, err := h.internalTopicCommand(r, t, partitions); err != nil {
			fail(t.Topic, err)
		} else {
			commands, partitions = append(commands, cmd), partitions+int64(cmd.Partitions)
		}
	}
	if len(commands) == 0 {
		return failures
	}
	ctx, cancel := h.within(ctx, answer.HeartbeatIntervalMillis)
	defer cancel()
	for i, result := range metadata.CreateAll(ctx, h.Store, h.Clock, commands, false) {
		name := commands[i].Name
		err := h.clientError("create topic "+name, result.Err)
		if err == nil {
			r.created = append(r.created, name)
			continue
		}
		if fail(name, err); !errors.Is(err, kafka.ErrRequestTimedOut) {
			_ = r.mutate(-int(commands[i].Partitions))
		}
	}
	return failures
}

// internalTopicCommand validates a topic as CreateTopics does, and charges the client for it.
// earlier is the number of partitions in the request's other commands.
func (h *Handlers) internalTopicCommand(r *Request, t kmsg.TopicInfo, earlier int64) (metadata.CreateTopic, error) {
	row := kmsg.CreateTopicsRequestTopic{Topic: t.Topic, NumPartitions: t.NumPartitions, ReplicationFactor: cmp.Or(t.ReplicationFactor, -1)}
	for _, c := range t.Configs {
		row.Configs = append(row.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: c.Key, Value: &c.Value})
	}
	img, cfg := h.Store.Image(), h.Config.Load()
	cmd, err := h.createTopicCommand(img, cfg, r, &row, nil)
	if err = cmp.Or(err, checkPartitionLimit(img, cfg, earlier+int64(t.NumPartitions))); err != nil {
		return cmd, err
	}
	cmd.Reason = reason(r, "StreamsGroupHeartbeat")
	return cmd, r.mutate(int(t.NumPartitions))
}

// streamsGroupDescribe (key 89, KIP-1071).
//
//	1   the description of the topology (KIP-1331), and the assignor (KIP-1357)
func (h *Handlers) streamsGroupDescribe(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.StreamsGroupDescribeRequest)
	ops, named := make([]operation[group.StreamsDescription], len(req.Groups)), mentions{}
	for i, id := range req.Groups {
		refused := cmp.Or(h.checkStreams(), r.access.check(acl.Describe, acl.Group, id), named.add(id), checkGroupName(id))
		ops[i] = enqueue(refused, bind(h.Groups.StreamsDescribe, id))
	}
	return func(ctx context.Context) Response {
		resp := kmsg.NewPtrStreamsGroupDescribeResponse()
		for i, id := range req.Groups {
			d, err := ops[i].wait(ctx, h)
			if slices.ContainsFunc(d.Topics, func(topic string) bool { return !r.access.may(acl.Describe, acl.Topic, topic) }) {
				err = kafka.ErrTopicAuthorizationFailed.With("%s may not describe all topics that the group uses", r.access.principal)
			}
			row := d.StreamsGroupDescribeResponseGroup
			if err != nil {
				row = kmsg.NewStreamsGroupDescribeResponseGroup()
				row.Group, row.ErrorCode, row.ErrorMessage = id, h.groupError("StreamsGroupDescribe", id, err), kafka.Message(err)
			} else if req.IncludeAuthorizedOperations {
				row.AuthorizedOperations = r.access.authorized(acl.Group, id, groupOperations)
			}
			if err == nil && req.IncludeTopologyDescription {
				row.TopologyDescriptionStatus = topologyNotStored
			}
			resp.Groups = append(resp.Groups, row)
		}
		return Response{Message: resp}
	}
}

// topologyNotStored is the status NOT_STORED of a topology's description. Kafka stores descriptions
// only with a plug-in, and chronik responds as Kafka does without one.
const topologyNotStored = 1

// streamsGroupTopologyDescriptionUpdate (key 93, KIP-1331). Clients send it only if the response to
// a heartbeat asks for it.
func (h *Handlers) streamsGroupTopologyDescriptionUpdate(
	_ context.Context, r *Request, req *kmsg.StreamsGroupTopologyDescriptionUpdateRequest, resp *kmsg.StreamsGroupTopologyDescriptionUpdateResponse,
) {
	var unsupported error = kafka.ErrUnsupportedVersion.With("The broker has no streams group topology description plugin configured.")
	err := cmp.Or(h.checkStreams(), r.access.check(acl.Read, acl.Group, req.Group), unsupported)
	resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
}
