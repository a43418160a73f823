package transport

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// decodeCommand is the inverse of encodeCommand. The data come from another node and are not
// trusted.
func decodeCommand(data []byte) (Command, error) {
	m := &pb.Command{}
	if err := proto.Unmarshal(data, m); err != nil {
		return Command{}, fmt.Errorf("decode a command of %d bytes: %w", len(data), err)
	}
	c := Command{ValidateOnly: m.GetValidateOnly(), Relay: m.GetRelay()}
	if ms := m.GetTimeoutMs(); ms > 0 && ms < math.MaxInt64/int64(time.Millisecond) {
		c.Timeout = time.Duration(ms) * time.Millisecond
	}
	var err error
	switch k := m.GetKind().(type) {
	case *pb.Command_CreateTopics:
		c.Command, err = createTopicsOf(k.CreateTopics)
	case *pb.Command_DeleteTopic:
		c.Command, err = deleteTopicOf(k.DeleteTopic)
	case *pb.Command_CreatePartitions:
		c.Command = createPartitionsOf(k.CreatePartitions)
	case *pb.Command_SetConfig:
		c.Command, err = setConfigOf(k.SetConfig)
	case *pb.Command_AllocateProducerIds:
		c.Command = producerIDsOf(k.AllocateProducerIds)
	case *pb.Command_RegisterBroker:
		c.Command, err = registerBrokerOf(k.RegisterBroker)
	case *pb.Command_UnregisterBroker:
		c.Command = decide.UnregisterBroker{ID: kafka.BrokerID(k.UnregisterBroker.GetId())}
	case *pb.Command_ReassignPartitions:
		c.Command, err = reassignOf(k.ReassignPartitions)
	case *pb.Command_SetPartitionLeader:
		c.Command, err = setPartitionLeaderOf(k.SetPartitionLeader)
	case *pb.Command_UpdateIsr:
		c.Command, err = updateISROf(k.UpdateIsr)
	case *pb.Command_Heartbeat:
		c.Command, err = heartbeatOf(k.Heartbeat)
	case *pb.Command_ChangeAcls:
		c.Command, err = changeACLsOf(k.ChangeAcls)
	case *pb.Command_ChangeScramCredentials:
		c.Command = changeScramOf(k.ChangeScramCredentials)
	case *pb.Command_ChangeQuotas:
		c.Command = changeQuotasOf(k.ChangeQuotas)
	case *pb.Command_RaiseLevel:
		c.Command = decide.RaiseLevel{To: compat.Level(k.RaiseLevel.GetLevel())}
	case *pb.Command_ChangeVoter:
		c.Command, err = changeVoterOf(k.ChangeVoter)
	case *pb.Command_ChangeTier:
		c.Command, err = changeTierOf(k.ChangeTier)
	case *pb.Command_ClaimBucket:
		c.Command, err = claimBucketOf(k.ClaimBucket)
	case *pb.Command_ForgetTier:
		id, invalid := topicIDOf(k.ForgetTier.GetTopicId())
		c.Command, err = decide.ForgetTier{ID: id}, invalid
	case *pb.Command_KeepTopic:
		c.Command, err = keepTopicOf(k.KeepTopic)
	case *pb.Command_MirrorPartitions:
		c.Command, err = mirrorPartitionsOf(k.MirrorPartitions)
	case *pb.Command_Promote:
		c.Command = decide.Promote{Directory: k.Promote.GetDirectory()}
	case *pb.Command_ChangeLink:
		c.Command, err = commandOfJSON[metadata.ChangeLink](k.ChangeLink)
	case *pb.Command_ChangeTokens:
		c.Command, err = commandOfJSON[metadata.ChangeTokens](k.ChangeTokens)
	case *pb.Command_DescribeQuorum:
		c.Command = DescribeQuorum{}
	default:
		err = errors.New("unknown command; all nodes of a cluster should run the same release")
	}
	if err != nil {
		return Command{}, fmt.Errorf("decode a command: %w", err)
	}
	return c, nil
}

func createPartitionsOf(m *pb.CreatePartitions) metadata.CreatePartitions {
	return metadata.CreatePartitions{Topic: m.GetTopic(), Count: m.GetCount(),
		Assignment: assignmentOf(m.GetAssignment(), m.GetAssigned()), Reason: m.GetReason()}
}

func changeQuotasOf(cmd *pb.ChangeQuotas) metadata.ChangeQuotas {
	change := metadata.ChangeQuotas{Reason: cmd.GetReason()}
	for _, m := range cmd.GetQuotas() {
		entity, values := metadata.QuotaOf(m)
		change.Changes = append(change.Changes, metadata.QuotaChange{Entity: entity, Values: values})
	}
	return change
}

func topicIDOf(id []byte) (kafka.TopicID, error) {
	if len(id) != 16 {
		return kafka.TopicID{}, fmt.Errorf("topic ID has %d bytes, want 16", len(id))
	}
	return kafka.TopicID(id), nil
}

func topicPartitionOf(id []byte, index int32) (kafka.TopicPartition, error) {
	topic, err := topicIDOf(id)
	return kafka.TopicPartition{Topic: topic, Partition: index}, err
}

func createTopicsOf(m *pb.CreateTopics) (decide.CreateTopics, error) {
	var c decide.CreateTopics
	for _, t := range m.GetTopics() {
		id, err := topicIDOf(t.GetId())
		if err != nil {
			return c, err
		}
		if rf := t.GetReplicationFactor(); rf != int32(int16(rf)) {
			return c, fmt.Errorf("topic %q: replication factor %d is out of range", t.GetName(), rf)
		}
		topic := metadata.CreateTopic{
			Name: t.GetName(), ID: id, Partitions: t.GetPartitions(), ReplicationFactor: int16(t.GetReplicationFactor()),
			Assignment: assignmentOf(t.GetAssignment(), t.GetAssigned()), Internal: t.GetInternal(), Reason: t.GetReason(),
		}
		topic.Config = metadata.ConfigOf(t.GetConfig())
		if err := startOf(t, &topic); err != nil {
			return c, fmt.Errorf("topic %q: %w", t.GetName(), err)
		}
		c.Topics = append(c.Topics, topic)
	}
	return c, nil
}

// startOf decodes the initial tiers and shares of a forked or restored topic.
func startOf(m *pb.CreateTopics_Topic, topic *metadata.CreateTopic) error {
	for _, t := range m.GetTiers() {
		tier, err := metadata.TierOf(t)
		if err != nil {
			return err
		}
		topic.Tiers = append(topic.Tiers, *tier)
	}
	var err error
	if len(m.GetForkOf()) > 0 {
		if topic.ForkOf, err = topicIDOf(m.GetForkOf()); err != nil {
			return err
		}
	}
	topic.Shares, err = metadata.SharesFrom(m.GetShares())
	return err
}

func assignmentOf(lists []*pb.BrokerList, assigned bool) [][]kafka.BrokerID {
	if !assigned {
		return nil
	}
	assignment := [][]kafka.BrokerID{}
	for _, list := range lists {
		assignment = append(assignment, metadata.BrokerIDs(list.GetIds()))
	}
	return assignment
}

func setConfigOf(m *pb.SetConfig) (metadata.SetConfig, error) {
	if t := m.GetResourceType(); t != int32(int8(t)) {
		return metadata.SetConfig{}, fmt.Errorf("resource type %d is out of range", t)
	}
	c := metadata.SetConfig{
		Resource: metadata.Resource{Type: metadata.ResourceType(m.GetResourceType()), Name: m.GetResourceName()},
		Replace:  m.GetReplace(), Base: metadata.Offset(m.GetBase()), Reason: m.GetReason(), SuperUserRemains: m.GetSuperUserRemains(),
	}
	set := func(key string, value *string) {
		if c.Values == nil {
			c.Values = map[string]*string{}
		}
		c.Values[key] = value
	}
	for _, e := range m.GetSet() {
		set(e.GetKey(), new(e.GetValue()))
	}
	for _, key := range m.GetRemoved() {
		set(key, nil)
	}
	return c, nil
}

func registerBrokerOf(m *pb.RegisterBroker) (metadata.RegisterBroker, error) {
	b, err := metadata.RegistrationOf(m.GetRegistration())
	if err != nil {
		return metadata.RegisterBroker{}, err
	}
	return metadata.RegisterBroker{ID: b.ID, Incarnation: b.Incarnation, Directory: b.Directory, Rack: b.Rack, Endpoints: b.Endpoints,
		ClusterAddress: b.ClusterAddress, Unclean: m.GetUnclean(), Release: b.Release}, nil
}

func reassignOf(m *pb.ReassignPartitions) (metadata.ReassignPartitions, error) {
	c := metadata.ReassignPartitions{KeepReplicationFactor: m.GetKeepReplicationFactor(), Reason: m.GetReason()}
	for _, p := range m.GetPartitions() {
		tp, err := topicPartitionOf(p.GetTopicId(), p.GetIndex())
		if err != nil {
			return c, err
		}
		r := metadata.Reassign{Partition: tp, Base: kafka.PartitionEpoch(p.GetBase()), Placement: metadata.Placement(p.GetPlacement())}
		if !p.GetCancel() {
			r.Replicas = append([]kafka.BrokerID{}, metadata.BrokerIDs(p.GetReplicas())...)
		}
		c.Partitions = append(c.Partitions, r)
	}
	return c, nil
}

func changeACLsOf(m *pb.ChangeAcls) (metadata.ChangeACLs, error) {
	c := metadata.ChangeACLs{Reason: m.GetReason()}
	var err error
	if c.Remove, err = metadata.RulesOf(m.GetRemoved()); err == nil {
		c.Add, err = metadata.RulesOf(m.GetAdded())
	}
	return c, err
}

func changeScramOf(m *pb.ChangeScramCredentials) metadata.ChangeScramCredentials {
	c := metadata.ChangeScramCredentials{Reason: m.GetReason(), EndConnections: m.GetEndConnections()}
	for _, credential := range m.GetCredentials() {
		user, value := metadata.ScramOf(credential)
		c.Changes = append(c.Changes, metadata.ScramChange{User: user, Credential: value})
	}
	return c
}

func changeVoterOf(m *pb.ChangeVoter) (metadata.ChangeVoter, error) {
	if len(m.GetDirectory()) != 16 {
		return metadata.ChangeVoter{}, fmt.Errorf("directory ID of voter %d has %d bytes, want 16", m.GetId(), len(m.GetDirectory()))
	}
	return metadata.ChangeVoter{ID: kafka.BrokerID(m.GetId()), Directory: [16]byte(m.GetDirectory()), Add: m.GetAdd(), Reason: m.GetReason()}, nil
}

func setPartitionLeaderOf(m *pb.SetPartitionLeader) (metadata.SetPartitionLeader, error) {
	tp, err := topicPartitionOf(m.GetTopicId(), m.GetIndex())
	return metadata.SetPartitionLeader{Partition: tp, Leader: kafka.BrokerID(m.GetLeader()), Base: kafka.PartitionEpoch(m.GetBase()),
		Unclean: m.GetUnclean(), Reason: m.GetReason()}, err
}

func updateISROf(m *pb.UpdateISR) (metadata.UpdateISR, error) {
	tp, err := topicPartitionOf(m.GetTopicId(), m.GetIndex())
	c := metadata.UpdateISR{Partition: tp, LeaderEpoch: kafka.LeaderEpoch(m.GetLeaderEpoch()), Base: kafka.PartitionEpoch(m.GetBase()),
		Reason: m.GetReason()}
	for _, member := range m.GetIsr() {
		c.ISR = append(c.ISR, metadata.ISRMember{Broker: kafka.BrokerID(member.GetBroker()), Epoch: kafka.BrokerEpoch(member.GetEpoch())})
	}
	return c, err
}

func changeTierOf(m *pb.ChangeTier) (metadata.ChangeTier, error) {
	tp, err := topicPartitionOf(m.GetTopicId(), m.GetIndex())
	if err != nil {
		return metadata.ChangeTier{}, err
	}
	if len(m.GetBase()) != 16 || m.GetTier() == nil {
		return metadata.ChangeTier{}, fmt.Errorf("change of a tier: "+
			"the manifest ID that it is based on has %d bytes, want 16, or the tier is missing", len(m.GetBase()))
	}
	tier, err := metadata.TierOf(m.GetTier())
	if err != nil {
		return metadata.ChangeTier{}, err
	}
	return metadata.ChangeTier{
		Partition: tp, LeaderEpoch: kafka.LeaderEpoch(m.GetLeaderEpoch()),
		Base: [16]byte(m.GetBase()), Tier: *tier, Release: kafka.Offset(m.GetRelease()), Reason: m.GetReason(),
	}, nil
}

func claimBucketOf(m *pb.ClaimBucket) (metadata.ClaimBucket, error) {
	claim, err := metadata.ClaimOf(m.GetClaim())
	return metadata.ClaimBucket{Claim: claim, Forced: m.GetForced()}, err
}

func deleteTopicOf(m *pb.DeleteTopic) (decide.DeleteTopic, error) {
	id, err := topicIDOf(m.GetId())
	return decide.DeleteTopic{ID: id, Reason: m.GetReason()}, err
}

func keepTopicOf(m *pb.KeepTopic) (c metadata.KeepTopic, err error) {
	c.Epochs, c.Release = m.GetEpochs(), m.GetRelease()
	if c.ID, err = topicIDOf(m.GetTopicId()); err == nil && m.GetDeleted() != nil {
		c.Deleted = new(metadata.DroppedTier)
		*c.Deleted, err = metadata.DroppedOf(m.GetDeleted())
	}
	return c, err
}

func heartbeatOf(m *pb.Heartbeat) (metadata.Heartbeat, error) {
	if len(m.GetIncarnation()) != 16 {
		return metadata.Heartbeat{}, fmt.Errorf("heartbeat of broker %d: incarnation has %d bytes, want 16", m.GetBroker(), len(m.GetIncarnation()))
	}
	damaged, err := topicPartitionsOf(m.GetDamaged())
	return metadata.Heartbeat{Broker: kafka.BrokerID(m.GetBroker()), Epoch: kafka.BrokerEpoch(m.GetEpoch()), Incarnation: [16]byte(m.GetIncarnation()),
		Applied: metadata.Offset(m.GetApplied()), Ready: m.GetReady(), ShuttingDown: m.GetShuttingDown(),
		SyncAge: time.Duration(m.GetSyncAgeNs()), Damaged: damaged, DiskFull: m.GetDiskFull()}, err
}

func topicPartitionsOf(m []*pb.TopicPartition) ([]kafka.TopicPartition, error) {
	var partitions []kafka.TopicPartition
	for _, p := range m {
		tp, err := topicPartitionOf(p.GetTopicId(), p.GetIndex())
		if err != nil {
			return nil, err
		}
		partitions = append(partitions, tp)
	}
	return partitions, nil
}

func mirrorPartitionsOf(m *pb.MirrorPartitions) (metadata.MirrorPartitions, error) {
	c := metadata.MirrorPartitions{Reason: m.GetReason()}
	var err error
	if c.Topic, err = topicIDOf(m.GetTopicId()); err != nil {
		return c, err
	}
	for _, p := range m.GetPartitions() {
		tier, err := metadata.TierOf(p.GetTier())
		if err != nil {
			return c, err
		}
		c.Partitions = append(c.Partitions, metadata.MirrorPartition{Index: p.GetIndex(), Tier: tier, LeaderEpoch: kafka.LeaderEpoch(p.GetLeaderEpoch())})
	}
	return c, nil
}

func producerIDsOf(m *pb.AllocateProducerIDs) any {
	if above := m.GetAbove(); above > 0 {
		return decide.SkipProducerIDs{Above: kafka.ProducerID(above)}
	}
	return decide.AllocateProducerIDs{}
}

// commandOfJSON decodes a command. It refuses unknown fields, which come from a later release:
// ignoring them would do less than the sender asked.
func commandOfJSON[T any](text []byte) (c T, err error) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	err = d.Decode(&c)
	return c, err
}
