package decide

import (
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

func createTopicsMessage(k CreateTopics) *pb.CreateTopics {
	return &pb.CreateTopics{Topics: lists.Map(k.Topics, newTopicMessage)}
}

func deleteTopicMessage(k DeleteTopic) *pb.DeleteTopic {
	return &pb.DeleteTopic{Id: k.ID[:], Reason: utf8Text(k.Reason)}
}

func createPartitionsMessage(k metadata.CreatePartitions) *pb.CreatePartitions {
	return &pb.CreatePartitions{Topic: k.Topic, Count: k.Count,
		Assignment: lists.Map(k.Assignment, brokerList), Assigned: k.Assignment != nil, Reason: utf8Text(k.Reason)}
}

func allocateMessage(k AllocateProducerIDs) *pb.AllocateProducerIDs {
	return &pb.AllocateProducerIDs{Above: int64(k.Above)}
}

func unregisterMessage(k UnregisterBroker) *pb.UnregisterBroker {
	return &pb.UnregisterBroker{Id: int32(k.ID)}
}

func changeVoterMessage(k metadata.ChangeVoter) *pb.ChangeVoter {
	return &pb.ChangeVoter{Id: int32(k.ID), Directory: k.Directory[:], Add: k.Add, Reason: utf8Text(k.Reason)}
}

func claimBucketMessage(k metadata.ClaimBucket) *pb.ClaimBucket {
	return &pb.ClaimBucket{Claim: metadata.ClaimMessage(k.Claim), Forced: k.Forced}
}

func raiseLevelMessage(k RaiseLevel) *pb.RaiseLevel {
	return &pb.RaiseLevel{Level: int32(k.To), Without: metadata.BrokerNumbers(k.Without)}
}

func forgetTierMessage(k ForgetTier) *pb.ForgetTier { return &pb.ForgetTier{TopicId: k.ID[:]} }
func promoteMessage(k Promote) *pb.Promote          { return &pb.Promote{Directory: k.Directory} }

func describeQuorumMessage(DescribeQuorum) *pb.DescribeQuorum { return &pb.DescribeQuorum{} }

func changeTierMessage(k metadata.ChangeTier) *pb.ChangeTier {
	return &pb.ChangeTier{TopicId: k.Partition.Topic[:], Index: k.Partition.Partition, LeaderEpoch: int32(k.LeaderEpoch),
		Base: k.Base[:], Tier: metadata.TierMessage(&k.Tier), Release: int64(k.Release), Pin: k.Pin, Unpin: k.Unpin, Reason: utf8Text(k.Reason)}
}

func aclsMessage(k metadata.ChangeACLs) *pb.ChangeAcls {
	return &pb.ChangeAcls{Removed: lists.Map(k.Remove, metadata.ACLMessage),
		Added: lists.Map(k.Add, metadata.ACLMessage), Reason: utf8Text(k.Reason)}
}

func keepTopicMessage(k metadata.KeepTopic) *pb.KeepTopic {
	m := &pb.KeepTopic{TopicId: k.ID[:], Epochs: k.Epochs, Release: k.Release}
	if k.Deleted != nil {
		m.Deleted = metadata.DroppedMessage(*k.Deleted)
	}
	if c := k.CutOff; c != nil {
		m.CutOff = metadata.CutOffMessage(*c)
	}
	return m
}

func quotasMessage(k metadata.ChangeQuotas) *pb.ChangeQuotas {
	change := &pb.ChangeQuotas{Reason: utf8Text(k.Reason)}
	change.Quotas = lists.Map(k.Changes, func(c metadata.QuotaChange) *pb.QuotaChanged { return metadata.QuotaMessage(c.Entity, c.Values) })
	return change
}

func scramMessage(k metadata.ChangeScramCredentials) *pb.ChangeScramCredentials {
	change := &pb.ChangeScramCredentials{Reason: utf8Text(k.Reason), EndConnections: k.EndConnections}
	for _, c := range k.Changes {
		change.Credentials = append(change.Credentials, metadata.ScramMessage(c.User, c.Credential))
	}
	return change
}

func mirrorMessage(k metadata.MirrorPartitions) *pb.MirrorPartitions {
	mirror := &pb.MirrorPartitions{TopicId: k.Topic[:], Reason: utf8Text(k.Reason), Discards: k.Discards}
	for _, p := range k.Partitions {
		mirror.Partitions = append(mirror.Partitions, &pb.MirrorPartition{
			Index: p.Index, Tier: metadata.TierMessage(p.Tier), LeaderEpoch: int32(p.LeaderEpoch), Refills: p.Refills,
		})
	}
	return mirror
}

// utf8Text replaces invalid UTF-8, which protobuf refuses. Use it only for human-readable text:
// names and values that are not UTF-8 must fail to encode.
func utf8Text(text string) string { return strings.ToValidUTF8(text, "?") }

func newTopicMessage(t metadata.CreateTopic) *pb.CreateTopics_Topic {
	m := &pb.CreateTopics_Topic{
		Name: t.Name, Id: t.ID[:], Partitions: t.Partitions, ReplicationFactor: int32(t.ReplicationFactor),
		Assignment: lists.Map(t.Assignment, brokerList), Assigned: t.Assignment != nil,
		Config: metadata.ConfigEntries(t.Config), Internal: t.Internal, Shares: metadata.ShareMessages(t.Shares), Reason: utf8Text(t.Reason),
		InheritedPolicy: t.InheritedPolicy,
	}
	for i := range t.Tiers {
		m.Tiers = append(m.Tiers, metadata.TierMessage(&t.Tiers[i]))
	}
	if !t.ForkOf.IsZero() {
		m.ForkOf = t.ForkOf[:]
	}
	if !t.Continues.IsZero() {
		m.Continues = t.Continues[:]
	}
	return m
}

func brokerList(ids []kafka.BrokerID) *pb.BrokerList {
	return &pb.BrokerList{Ids: metadata.BrokerNumbers(ids)}
}

func setConfigMessage(c metadata.SetConfig) *pb.SetConfig {
	m := &pb.SetConfig{ResourceType: int32(c.Resource.Type), ResourceName: c.Resource.Name, Replace: c.Replace,
		Base: int64(c.Base), Reason: utf8Text(c.Reason), SuperUserRemains: c.SuperUserRemains}
	for _, key := range slices.Sorted(maps.Keys(c.Values)) {
		if value := c.Values[key]; value == nil {
			m.Removed = append(m.Removed, key)
		} else {
			m.Set = append(m.Set, &pb.ConfigEntry{Key: key, Value: *value})
		}
	}
	return m
}

func updateISRMessage(c metadata.UpdateISR) *pb.UpdateISR {
	m := &pb.UpdateISR{TopicId: c.Partition.Topic[:], Index: c.Partition.Partition, LeaderEpoch: int32(c.LeaderEpoch), Base: int32(c.Base),
		Reason: utf8Text(c.Reason)}
	for _, member := range c.ISR {
		m.Isr = append(m.Isr, &pb.UpdateISR_Member{Broker: int32(member.Broker), Epoch: int64(member.Epoch)})
	}
	return m
}

func heartbeatMessage(h metadata.Heartbeat) *pb.Heartbeat {
	m := &pb.Heartbeat{Broker: int32(h.Broker), Epoch: int64(h.Epoch), Incarnation: h.Incarnation[:], Applied: int64(h.Applied),
		Ready: h.Ready, ShuttingDown: h.ShuttingDown, SyncAgeNs: int64(h.SyncAge), DiskFull: h.DiskFull,
		Lease: int32(h.Lease), DiskLatencyNs: int64(h.DiskLatency), DiskBytesPerSecond: h.DiskBytesPerSecond,
		DiskReadBytesPerSecond: h.DiskReadBytesPerSecond, CpuDelayNs: int64(h.Usage.CPUDelay), CpuNsPerSecond: int64(h.Usage.CPUPerSecond),
		NetworkBytesPerSecond: h.Usage.NetworkBytesPerSecond, FailureFault: int32(h.Failure.Fault), FailureText: utf8Text(h.Failure.Text),
		DemotionOff: h.DemotionOff, TestedBytesPerSecond: h.TestedBytesPerSecond}
	for _, id := range h.Congested {
		m.Congested = append(m.Congested, int32(id))
	}
	for _, tp := range h.Failing {
		m.Failing = append(m.Failing, &pb.TopicPartition{TopicId: tp.Topic[:], Index: tp.Partition})
	}
	for _, u := range h.Unreachable {
		m.Unreachable = append(m.Unreachable, &pb.Heartbeat_Unreachable{Broker: int32(u.Broker), Cause: utf8Text(u.Cause)})
	}
	for _, tp := range h.Damaged {
		m.Damaged = append(m.Damaged, &pb.TopicPartition{TopicId: tp.Topic[:], Index: tp.Partition})
	}
	return m
}

func reassignMessage(c metadata.ReassignPartitions) *pb.ReassignPartitions {
	m := &pb.ReassignPartitions{KeepReplicationFactor: c.KeepReplicationFactor, Reason: utf8Text(c.Reason)}
	for _, r := range c.Partitions {
		m.Partitions = append(m.Partitions, &pb.ReassignPartitions_Partition{TopicId: r.Partition.Topic[:], Index: r.Partition.Partition,
			Replicas: metadata.BrokerNumbers(r.Replicas), Cancel: r.Replicas == nil, Base: int32(r.Base), Placement: int32(r.Placement)})
	}
	return m
}

func registerMessage(k metadata.RegisterBroker) *pb.RegisterBroker {
	unsynced := lists.Map(k.Unsynced, func(id kafka.TopicID) []byte { return id[:] })
	broker := &metadata.Broker{ID: k.ID, Incarnation: k.Incarnation, Directory: k.Directory, Rack: k.Rack,
		Endpoints: k.Endpoints, ClusterAddress: k.ClusterAddress, Release: k.Release}
	m := &pb.RegisterBroker{Registration: metadata.BrokerMessage(broker), Unclean: k.Crashed, UnsyncedTopics: unsynced}
	if k.Stopped != [16]byte{} {
		m.Stopped = k.Stopped[:]
	}
	return m
}

func setLeaderMessage(k metadata.SetPartitionLeader) *pb.SetPartitionLeader {
	return &pb.SetPartitionLeader{TopicId: k.Partition.Topic[:], Index: k.Partition.Partition,
		Leader: int32(k.Leader), Base: int32(k.Base), Unclean: k.Unclean, Reason: utf8Text(k.Reason)}
}

func reportLogsMessage(k metadata.ReportLogs) *pb.ReportLogs {
	return &pb.ReportLogs{Logs: lists.Map(k.Logs, reportLogMessage)}
}

func reportLogMessage(l metadata.ReportLog) *pb.ReportLogs_Log {
	return &pb.ReportLogs_Log{TopicId: l.Partition.Topic[:], Index: l.Partition.Partition, Base: int32(l.Base), Report: metadata.LogReportMessage(l.Report)}
}
