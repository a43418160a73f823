package matrix

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file has the steps over Kafka's API that concern groups.

func findCoordinator(c *call) {
	c.send(&kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{c.group()}})
}

func commitOffset(c *call) {
	findCoordinator(c)
	req := full[*kmsg.OffsetCommitRequest](c)
	req.MemberID, req.InstanceID = "", nil
	req.Topics[0].Partitions[0].Offset = 1
	c.send(req)
}

func deleteOffset(c *call) { c.send(full[*kmsg.OffsetDeleteRequest](c)) }

func setQueueOffset(c *call) {
	req := full[*kmsg.AlterShareGroupOffsetsRequest](c)
	req.Topics[0].Partitions[0].StartOffset = 1
	c.send(req)
}

func deleteQueueOffsets(c *call) { c.send(full[*kmsg.DeleteShareGroupOffsetsRequest](c)) }

func deleteGroup(c *call) { c.send(&kmsg.DeleteGroupsRequest{Groups: []string{c.group()}}) }

// visitor is the ID of a member that joins a group, and leaves within the step.
const visitor = "visitor"

func joinClassic(c *call) {
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{c.topic}}
	join := &kmsg.JoinGroupRequest{
		Group: c.group(), SessionTimeoutMillis: 10_000, RebalanceTimeoutMillis: 10_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "cooperative-sticky", Metadata: subscription.AppendTo(nil)}},
	}
	join.MemberID = c.send(join, kerr.MemberIDRequired).(*kmsg.JoinGroupResponse).MemberID
	joined := c.send(join).(*kmsg.JoinGroupResponse)
	c.send(&kmsg.SyncGroupRequest{
		Group: c.group(), Generation: joined.Generation, MemberID: join.MemberID, ProtocolType: joined.ProtocolType, Protocol: joined.Protocol,
	}, kerr.RebalanceInProgress)
	c.send(&kmsg.HeartbeatRequest{Group: c.group(), Generation: joined.Generation, MemberID: join.MemberID}, kerr.RebalanceInProgress)
	c.send(&kmsg.LeaveGroupRequest{Group: c.group(), Members: []kmsg.LeaveGroupRequestMember{{MemberID: join.MemberID}}})
}

func joinConsumers(c *call) {
	c.send(&kmsg.ConsumerGroupHeartbeatRequest{
		Group: c.group(), MemberID: visitor, RebalanceTimeoutMillis: 10_000,
		SubscribedTopicNames: []string{c.topic}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	})
	c.send(&kmsg.ConsumerGroupHeartbeatRequest{Group: c.group(), MemberID: visitor, MemberEpoch: -1, RebalanceTimeoutMillis: -1})
}

// streamsHeartbeat joins the group, and returns the member's next heartbeat.
func streamsHeartbeat(c *call, member string) *kmsg.StreamsGroupHeartbeatRequest {
	findCoordinator(c)
	join := full[*kmsg.StreamsGroupHeartbeatRequest](c)
	join.MemberID = member
	next := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	next.Group, next.MemberID = c.group(), member
	next.MemberEpoch = c.send(join).(*kmsg.StreamsGroupHeartbeatResponse).MemberEpoch
	return next
}

func joinStreams(c *call) {
	leave := streamsHeartbeat(c, visitor)
	leave.MemberEpoch = -1
	c.send(leave)
}

// consumeQueue lets a member of a share group acquire records of partition 0, and accept the first.
func consumeQueue(c *call, group string) {
	findCoordinator(c)
	member := "AAAAAAAAAAAAAAAAAAAAAQ"
	c.send(&kmsg.ShareGroupHeartbeatRequest{GroupID: group, MemberID: member, SubscribedTopicNames: []string{c.topic}})

	fetch := full[*kmsg.ShareFetchRequest](c)
	fetch.GroupID, fetch.MemberID, fetch.ForgottenTopicsData = &group, &member, nil
	fetch.MaxWaitMillis, fetch.MinBytes, fetch.MaxRecords, fetch.BatchSize = 1000, 1, 100, 100
	fetch.Topics[0].Partitions[0].AcknowledgementBatches = nil
	fetched := c.send(fetch).(*kmsg.ShareFetchResponse)

	const closeSession, accept = -1, 1
	ack := full[*kmsg.ShareAcknowledgeRequest](c)
	ack.GroupID, ack.MemberID, ack.ShareSessionEpoch = &group, &member, closeSession
	batches := &ack.Topics[0].Partitions[0].AcknowledgementBatches
	*batches = nil
	if len(fetched.Topics) > 0 && len(fetched.Topics[0].Partitions[0].AcquiredRecords) > 0 {
		first := fetched.Topics[0].Partitions[0].AcquiredRecords[0].FirstOffset
		*batches = append(*batches, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
			FirstOffset: first, LastOffset: first, AcknowledgeTypes: []int8{accept},
		})
	}
	c.send(ack)
	c.send(&kmsg.ShareGroupHeartbeatRequest{GroupID: group, MemberID: member, MemberEpoch: -1})
}
