package decide

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// decoder converts messages and keeps the first error. After an error its results are meaningless,
// but no method panics, so a caller checks err once at the end.
type decoder struct{ err error }

func (d *decoder) fail(err error) { d.err = cmp.Or(d.err, err) }

// validated converts a message with one of the validating converters of package metadata, and
// records the error.
func validated[M, T any](d *decoder, convert func(M) (T, error), m M) T {
	v, err := convert(m)
	d.fail(err)
	return v
}

func (d *decoder) id(what string, field []byte) (id [16]byte) {
	d.fail(metadata.CheckID(what, field))
	copy(id[:], field)
	return id
}

func (d *decoder) topicID(field []byte) kafka.TopicID { return d.id("topic ID", field) }

// partitionMessage is any message that names a partition.
type partitionMessage interface {
	GetTopicId() []byte
	GetIndex() int32
}

func (d *decoder) partition(m partitionMessage) kafka.TopicPartition {
	return kafka.TopicPartition{Topic: d.topicID(m.GetTopicId()), Partition: m.GetIndex()}
}

// tier converts a partition's range in the bucket, and fails if m is nil.
func (d *decoder) tier(m *pb.Tier) metadata.Tier {
	if t := validated(d, metadata.TierOf, m); t != nil {
		return *t
	}
	d.fail(errors.New("the tier is missing"))
	return metadata.Tier{}
}

func (d *decoder) createTopics(m *pb.CreateTopics) CreateTopics {
	return CreateTopics{Topics: lists.Map(m.GetTopics(), d.newTopic)}
}

func (d *decoder) deleteTopic(m *pb.DeleteTopic) DeleteTopic {
	return DeleteTopic{ID: d.topicID(m.GetId()), Reason: m.GetReason()}
}

func (*decoder) createPartitions(m *pb.CreatePartitions) metadata.CreatePartitions {
	return metadata.CreatePartitions{Topic: m.GetTopic(), Count: m.GetCount(),
		Assignment: assignmentOf(m.GetAssignment(), m.GetAssigned()), Reason: m.GetReason()}
}

func (*decoder) allocate(m *pb.AllocateProducerIDs) AllocateProducerIDs {
	return AllocateProducerIDs{Above: kafka.ProducerID(m.GetAbove())}
}

func (*decoder) unregisterBroker(m *pb.UnregisterBroker) UnregisterBroker {
	return UnregisterBroker{ID: kafka.BrokerID(m.GetId())}
}

func (d *decoder) reassignPartitions(m *pb.ReassignPartitions) metadata.ReassignPartitions {
	return metadata.ReassignPartitions{Partitions: lists.Map(m.GetPartitions(), d.reassign),
		KeepReplicationFactor: m.GetKeepReplicationFactor(), Reason: m.GetReason()}
}

func (d *decoder) setLeader(m *pb.SetPartitionLeader) metadata.SetPartitionLeader {
	return metadata.SetPartitionLeader{Partition: d.partition(m), Leader: kafka.BrokerID(m.GetLeader()),
		Base: kafka.PartitionEpoch(m.GetBase()), Unclean: m.GetUnclean(), Reason: m.GetReason()}
}

func (d *decoder) reportLogs(m *pb.ReportLogs) metadata.ReportLogs {
	return metadata.ReportLogs{Logs: lists.Map(m.GetLogs(), d.reportLog)}
}

func (*decoder) raiseLevel(m *pb.RaiseLevel) RaiseLevel {
	return RaiseLevel{To: compat.Level(m.GetLevel()), Without: metadata.BrokerIDs(m.GetWithout())}
}

func (d *decoder) changeVoter(m *pb.ChangeVoter) metadata.ChangeVoter {
	return metadata.ChangeVoter{ID: kafka.BrokerID(m.GetId()), Directory: d.id("directory ID of a voter", m.GetDirectory()),
		Add: m.GetAdd(), Reason: m.GetReason()}
}

func (*decoder) describeQuorum(*pb.DescribeQuorum) DescribeQuorum { return DescribeQuorum{} }

func (d *decoder) acls(m *pb.ChangeAcls) metadata.ChangeACLs {
	return metadata.ChangeACLs{Remove: validated(d, metadata.ACLsOf, m.GetRemoved()),
		Add: validated(d, metadata.ACLsOf, m.GetAdded()), Reason: m.GetReason()}
}

func (*decoder) scram(m *pb.ChangeScramCredentials) metadata.ChangeScramCredentials {
	return metadata.ChangeScramCredentials{Changes: lists.Map(m.GetCredentials(), scramChangeOf),
		EndConnections: m.GetEndConnections(), Reason: m.GetReason()}
}

func (*decoder) quotas(m *pb.ChangeQuotas) metadata.ChangeQuotas {
	return metadata.ChangeQuotas{Changes: lists.Map(m.GetQuotas(), quotaChangeOf), Reason: m.GetReason()}
}

func (d *decoder) changeTier(m *pb.ChangeTier) metadata.ChangeTier {
	return metadata.ChangeTier{Partition: d.partition(m), LeaderEpoch: kafka.LeaderEpoch(m.GetLeaderEpoch()),
		Base: d.id("ID of the base manifest", m.GetBase()), Tier: d.tier(m.GetTier()),
		Release: kafka.Offset(m.GetRelease()), Pin: m.GetPin(), Unpin: m.GetUnpin(), Reason: m.GetReason()}
}

func (d *decoder) claimBucket(m *pb.ClaimBucket) metadata.ClaimBucket {
	return metadata.ClaimBucket{Claim: validated(d, metadata.ClaimOf, m.GetClaim()), Forced: m.GetForced()}
}

func (d *decoder) forgetTier(m *pb.ForgetTier) ForgetTier {
	return ForgetTier{ID: d.topicID(m.GetTopicId())}
}

func (d *decoder) keepTopic(m *pb.KeepTopic) metadata.KeepTopic {
	keep := metadata.KeepTopic{ID: d.topicID(m.GetTopicId()), Epochs: m.GetEpochs(), Release: m.GetRelease()}
	if m.GetDeleted() != nil {
		keep.Deleted = new(validated(d, metadata.DroppedOf, m.GetDeleted()))
	}
	if c := m.GetCutOff(); c != nil {
		keep.CutOff = new(validated(d, metadata.CutOffOf, c))
	}
	return keep
}

func (d *decoder) mirror(m *pb.MirrorPartitions) metadata.MirrorPartitions {
	return metadata.MirrorPartitions{Topic: d.topicID(m.GetTopicId()), Discards: m.GetDiscards(),
		Partitions: lists.Map(m.GetPartitions(), d.mirrorPartition), Reason: m.GetReason()}
}

func (*decoder) promote(m *pb.Promote) Promote { return Promote{Directory: m.GetDirectory()} }

func (d *decoder) newTopic(m *pb.CreateTopics_Topic) metadata.CreateTopic {
	if rf := m.GetReplicationFactor(); rf != int32(int16(rf)) {
		d.fail(fmt.Errorf("topic %q: replication factor %d is out of range", m.GetName(), rf))
	}
	t := metadata.CreateTopic{
		Name: m.GetName(), ID: d.topicID(m.GetId()), Partitions: m.GetPartitions(), ReplicationFactor: int16(m.GetReplicationFactor()),
		Assignment: assignmentOf(m.GetAssignment(), m.GetAssigned()), Config: metadata.ConfigOf(m.GetConfig()), Internal: m.GetInternal(),
		Tiers: lists.Map(m.GetTiers(), d.tier), Shares: validated(d, metadata.SharesFrom, m.GetShares()), Reason: m.GetReason(),
		InheritedPolicy: m.GetInheritedPolicy(),
	}
	if len(m.GetForkOf()) > 0 {
		t.ForkOf = d.topicID(m.GetForkOf())
	}
	if len(m.GetContinues()) > 0 {
		t.Continues = d.topicID(m.GetContinues())
	}
	return t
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

func (d *decoder) setConfig(m *pb.SetConfig) metadata.SetConfig {
	if t := m.GetResourceType(); t != int32(int8(t)) {
		d.fail(fmt.Errorf("resource type %d is out of range", t))
	}
	c := metadata.SetConfig{
		Resource: metadata.Resource{Type: metadata.ResourceType(m.GetResourceType()), Name: m.GetResourceName()},
		Replace:  m.GetReplace(), Base: metadata.Offset(m.GetBase()), Reason: m.GetReason(), SuperUserRemains: m.GetSuperUserRemains(),
	}
	if len(m.GetSet())+len(m.GetRemoved()) > 0 {
		c.Values = map[string]*string{}
	}
	for _, e := range m.GetSet() {
		c.Values[e.GetKey()] = new(e.GetValue())
	}
	for _, key := range m.GetRemoved() {
		c.Values[key] = nil
	}
	return c
}

func (d *decoder) registerBroker(m *pb.RegisterBroker) metadata.RegisterBroker {
	b := validated(d, metadata.RegistrationOf, m.GetRegistration())
	if b == nil {
		return metadata.RegisterBroker{}
	}
	c := metadata.RegisterBroker{ID: b.ID, Incarnation: b.Incarnation, Directory: b.Directory, Rack: b.Rack, Endpoints: b.Endpoints,
		ClusterAddress: b.ClusterAddress, Crashed: m.GetUnclean(), Unsynced: lists.Map(m.GetUnsyncedTopics(), d.topicID), Release: b.Release}
	copy(c.Stopped[:], m.GetStopped()) // a value that is cut short proves no stop
	return c
}

func (d *decoder) reportLog(m *pb.ReportLogs_Log) metadata.ReportLog {
	return metadata.ReportLog{Partition: d.partition(m), Base: kafka.PartitionEpoch(m.GetBase()), Report: metadata.LogReportOf(m.GetReport())}
}

func (d *decoder) reassign(m *pb.ReassignPartitions_Partition) metadata.Reassign {
	r := metadata.Reassign{Partition: d.partition(m), Base: kafka.PartitionEpoch(m.GetBase()), Placement: metadata.Placement(m.GetPlacement())}
	if !m.GetCancel() {
		r.Replicas = append([]kafka.BrokerID{}, metadata.BrokerIDs(m.GetReplicas())...)
	}
	return r
}

func (d *decoder) updateISR(m *pb.UpdateISR) metadata.UpdateISR {
	c := metadata.UpdateISR{Partition: d.partition(m), LeaderEpoch: kafka.LeaderEpoch(m.GetLeaderEpoch()),
		Base: kafka.PartitionEpoch(m.GetBase()), Reason: m.GetReason()}
	for _, member := range m.GetIsr() {
		c.ISR = append(c.ISR, metadata.ISRMember{Broker: kafka.BrokerID(member.GetBroker()), Epoch: kafka.BrokerEpoch(member.GetEpoch())})
	}
	return c
}

func (d *decoder) heartbeat(m *pb.Heartbeat) metadata.Heartbeat {
	h := metadata.Heartbeat{Broker: kafka.BrokerID(m.GetBroker()), Epoch: kafka.BrokerEpoch(m.GetEpoch()),
		Incarnation: d.id("incarnation of a broker", m.GetIncarnation()), Applied: metadata.Offset(m.GetApplied()), Ready: m.GetReady(),
		ShuttingDown: m.GetShuttingDown(), SyncAge: time.Duration(m.GetSyncAgeNs()), DiskFull: m.GetDiskFull(),
		Lease: metadata.LeaseState(m.GetLease()), DiskLatency: time.Duration(m.GetDiskLatencyNs()),
		DiskBytesPerSecond: m.GetDiskBytesPerSecond(), DiskReadBytesPerSecond: m.GetDiskReadBytesPerSecond(), DemotionOff: m.GetDemotionOff()}
	h.Usage = metadata.Usage{CPUDelay: time.Duration(m.GetCpuDelayNs()), CPUPerSecond: time.Duration(m.GetCpuNsPerSecond()),
		NetworkBytesPerSecond: m.GetNetworkBytesPerSecond()}
	h.Failure = metadata.Failure{Fault: metadata.Fault(m.GetFailureFault()), Text: m.GetFailureText()}
	h.TestedBytesPerSecond = m.GetTestedBytesPerSecond()
	for _, id := range m.GetCongested() {
		h.Congested = append(h.Congested, kafka.BrokerID(id))
	}
	for _, p := range m.GetFailing() {
		h.Failing = append(h.Failing, d.partition(p))
	}
	for _, u := range m.GetUnreachable() {
		h.Unreachable = append(h.Unreachable, metadata.Unreachable{Broker: kafka.BrokerID(u.GetBroker()), Cause: u.GetCause()})
	}
	h.Damaged = lists.Map(m.GetDamaged(), func(p *pb.TopicPartition) kafka.TopicPartition { return d.partition(p) })
	return h
}

func (d *decoder) mirrorPartition(m *pb.MirrorPartition) metadata.MirrorPartition {
	return metadata.MirrorPartition{Index: m.GetIndex(), Tier: validated(d, metadata.TierOf, m.GetTier()),
		LeaderEpoch: kafka.LeaderEpoch(m.GetLeaderEpoch()), Refills: m.Refills}
}

func scramChangeOf(m *pb.ScramCredential) metadata.ScramChange {
	user, credential := metadata.ScramOf(m)
	return metadata.ScramChange{User: user, Credential: credential}
}

func quotaChangeOf(m *pb.QuotaChanged) metadata.QuotaChange {
	entity, values := metadata.QuotaOf(m)
	return metadata.QuotaChange{Entity: entity, Values: values}
}
