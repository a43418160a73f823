package kafkaapi

import (
	"context"
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/observe/health"
)

// alterPartitionReassignments (key 45, KIP-455). The response does not wait for the moves;
// listPartitionReassignments reports them. The replicas count as placed by an operator
// (metadata.Partition.Placed).
//
//	1   AllowReplicationFactorChange (KIP-860)
func (h *Handlers) alterPartitionReassignments(ctx context.Context, r *Request,
	req *kmsg.AlterPartitionAssignmentsRequest, resp *kmsg.AlterPartitionAssignmentsResponse) {
	ctx, cancel := h.within(ctx, req.TimeoutMillis)
	defer cancel()
	resp.AllowReplicationFactorChange = r.Version < 1 || req.AllowReplicationFactorChange
	if err := r.access.checkCluster(acl.Alter); err != nil {
		resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
		resp.Topics = refusedReassignments(req, err)
		return
	}
	cmd := metadata.ReassignPartitions{KeepReplicationFactor: !resp.AllowReplicationFactorChange, Reason: reason(r, "AlterPartitionReassignments")}
	var barrier barrierOnce
	var rows []*kmsg.AlterPartitionAssignmentsResponseTopicPartition // the response row of each element of cmd.Partitions
	resp.Topics = make([]kmsg.AlterPartitionAssignmentsResponseTopic, len(req.Topics))
	for i, t := range req.Topics {
		topic := h.Store.Image().Topic(t.Topic)
		if topic == nil && barrier.wait(ctx, h) == nil {
			topic = h.Store.Image().Topic(t.Topic)
		}
		rt := &resp.Topics[i]
		rt.Topic, rt.Partitions = t.Topic, make([]kmsg.AlterPartitionAssignmentsResponseTopicPartition, len(t.Partitions))
		for j, p := range t.Partitions {
			row := &rt.Partitions[j]
			row.Partition = p.Partition
			if topic == nil {
				err := barrier.err
				if err == nil {
					err = kafka.ErrUnknownTopicOrPartition.With("unknown topic %q", t.Topic)
				}
				row.ErrorCode, row.ErrorMessage = codeAndText(err)
				continue
			}
			base, err := baseOf(&p)
			if err != nil {
				row.ErrorCode, row.ErrorMessage = codeAndText(err)
				continue
			}
			move := metadata.Reassign{Partition: topic.TopicPartition(p.Partition), Base: base, Placement: placementOf(&p, base)}
			if p.Replicas != nil {
				move.Replicas = brokersOf(p.Replicas)
			}
			cmd.Partitions, rows = append(cmd.Partitions, move), append(rows, row)
		}
	}
	if len(rows) == 0 {
		return
	}
	before := h.Store.Image()
	errs, err := h.Store.ReassignPartitions(ctx, cmd)
	if err = h.clientError("reassignment of partitions", err); err != nil {
		resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
		return
	}
	for i, row := range rows {
		row.ErrorCode, row.ErrorMessage = kafka.CodeOf(errs[i]), kafka.Message(errs[i])
	}
	h.warnOfOneCopy(r, before, cmd.Partitions, errs)
}

// warnOfOneCopy logs each topic that gains replicas, but keeps its own min.insync.replicas of 1.
func (h *Handlers) warnOfOneCopy(r *Request, before *metadata.Image, moves []metadata.Reassign, errs []error) {
	warned := map[kafka.TopicID]bool{}
	for i, move := range moves {
		topic := before.TopicByID(move.Partition.Topic)
		if errs[i] != nil || topic == nil || warned[topic.ID] {
			continue
		}
		if p := topic.Partitions.At(move.Partition.Partition); p == nil || len(move.Replicas) <= p.ReplicationFactor() {
			continue
		}
		if why := health.OneCopySuffices(topic.Name, len(move.Replicas), topic.Config[metadata.MinInsyncReplicasKey]); why != "" {
			h.Logger.Warn("growing topic still needs only one replica in sync", "topic", topic.Name, "client", r.sender.ID, "reason", why)
			warned[topic.ID] = true
		}
	}
}

// refusedReassignments repeats the error of the request for each partition. Java clients report an
// UnknownServerException otherwise.
func refusedReassignments(req *kmsg.AlterPartitionAssignmentsRequest, err error) []kmsg.AlterPartitionAssignmentsResponseTopic {
	topics := make([]kmsg.AlterPartitionAssignmentsResponseTopic, len(req.Topics))
	for i, t := range req.Topics {
		topics[i].Topic = t.Topic
		for _, p := range t.Partitions {
			topics[i].Partitions = append(topics[i].Partitions, kmsg.AlterPartitionAssignmentsResponseTopicPartition{Partition: p.Partition,
				ErrorCode: kafka.CodeOf(err), ErrorMessage: kafka.Message(err)})
		}
	}
	return topics
}

// listPartitionReassignments (key 46, KIP-455) returns the partitions whose replicas are moving, of
// all topics if none is named.
func (h *Handlers) listPartitionReassignments(ctx context.Context, r *Request,
	req *kmsg.ListPartitionReassignmentsRequest, resp *kmsg.ListPartitionReassignmentsResponse) {
	ctx, cancel := h.within(ctx, req.TimeoutMillis)
	defer cancel()
	err := r.access.checkCluster(acl.Describe)
	if err == nil {
		err = h.barrier(ctx)
	}
	if err != nil { // a stale list could lack a reassignment that another node has accepted
		resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
		return
	}
	img := h.Store.Image()
	if req.Topics == nil {
		for topic := range img.Topics() {
			resp.Topics = appendReassignments(resp.Topics, topic, nil)
		}
	}
	for _, t := range req.Topics {
		if topic := img.Topic(t.Topic); topic != nil {
			resp.Topics = appendReassignments(resp.Topics, topic, t.Partitions)
		}
	}
}

// appendReassignments adds a topic with its moving partitions among the given partitions; nil means
// all partitions.
func appendReassignments(
	rows []kmsg.ListPartitionReassignmentsResponseTopic, topic *metadata.Topic, partitions []int32,
) []kmsg.ListPartitionReassignmentsResponseTopic {
	row := kmsg.ListPartitionReassignmentsResponseTopic{Topic: topic.Name}
	add := func(p *metadata.Partition) {
		if p != nil && p.Reassignment != nil {
			row.Partitions = append(row.Partitions, kmsg.ListPartitionReassignmentsResponseTopicPartition{Partition: p.Index,
				Replicas: brokerIDs(p.Replicas), AddingReplicas: brokerIDs(p.Reassignment.Adding()), RemovingReplicas: brokerIDs(p.Reassignment.Removing())})
		}
	}
	if partitions == nil {
		for p := range topic.Partitions.All() {
			add(p)
		}
	}
	for _, index := range partitions {
		add(topic.Partitions.At(index))
	}
	if len(row.Partitions) == 0 {
		return rows
	}
	return append(rows, row)
}

// baseTag is chronik's own tagged field (KIP-482) of a partition in AlterPartitionReassignments:
// the partition epoch that the move is based on, as INT32. Kafka has no such field, and numbers its
// tags from 0. Older releases ignore the field.
const baseTag = 10_000

// SetBase makes a move conditional: it is refused with INVALID_UPDATE_VERSION unless the partition
// still has this epoch.
func SetBase(p *kmsg.AlterPartitionAssignmentsRequestTopicPartition, base kafka.PartitionEpoch) {
	if base != metadata.AnyPartitionEpoch {
		p.UnknownTags.Set(baseTag, binary.BigEndian.AppendUint32(nil, uint32(base)))
	}
}

// baseOf returns the partition epoch that [SetBase] has put into a request, or
// metadata.AnyPartitionEpoch.
func baseOf(p *kmsg.AlterPartitionAssignmentsRequestTopicPartition) (kafka.PartitionEpoch, error) {
	value, ok := tagged(&p.UnknownTags, baseTag)
	switch {
	case !ok:
		return metadata.AnyPartitionEpoch, nil
	case len(value) != 4:
		return 0, kafka.ErrInvalidRequest.With("the tagged field %d has %d bytes; want a partition epoch of 4 bytes", baseTag, len(value))
	}
	return kafka.PartitionEpoch(binary.BigEndian.Uint32(value)), nil
}

// releaseTag is chronik's own tagged field of a partition in AlterPartitionReassignments. It has no
// content; see [SetRelease].
const releaseTag = 10_001

// SetRelease makes the request hand a manually placed partition back to automatic balancing,
// instead of moving it. Brokers that do not know the field refuse the empty list of replicas.
func SetRelease(p *kmsg.AlterPartitionAssignmentsRequestTopicPartition) {
	p.Replicas = []int32{}
	p.UnknownTags.Set(releaseTag, nil)
}

// placementOf returns whether a reassignment pins the partition to its new replicas, so that
// automatic balancing leaves it alone, or removes such a pin. A reassignment with a base epoch does
// neither: it comes from chronik's own plan for a new replication factor.
func placementOf(p *kmsg.AlterPartitionAssignmentsRequestTopicPartition, base kafka.PartitionEpoch) metadata.Placement {
	if _, release := tagged(&p.UnknownTags, releaseTag); release {
		return metadata.Release
	}
	if base != metadata.AnyPartitionEpoch {
		return metadata.KeepPlacement
	}
	return metadata.Place
}

// PlacedKey is a read-only topic key with the partitions that an operator has placed, as a JSON
// array of their numbers. DescribeConfigs returns the key only on explicit request.
const PlacedKey = "chronik.placed.partitions"

func placedPartitions(t *metadata.Topic) config.Entry {
	placed := []int32{}
	for p := range t.Partitions.All() {
		if p.Placed() {
			placed = append(placed, p.Index)
		}
	}
	return reportEntry(PlacedKey, "The partitions whose replicas an operator has placed.", placed)
}
