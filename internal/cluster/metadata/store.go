package metadata

import (
	"context"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// Store gives request handlers, partitions and coordinators access to the metadata. A change
// returns when a quorum has committed its records and this node's Image contains them. Errors are
// *kafka.Error and say what was refused and why. REQUEST_TIMED_OUT means that the outcome is
// unknown.
type Store interface {
	// Image returns the newest image applied on this node. It needs no lock, I/O or network.
	Image() *Image
	// Subscribe returns a cursor that starts after an offset; see Cursor.
	Subscribe(after Offset) *Cursor
	// Barrier returns once this node has applied everything that was committed at the time of the
	// call.
	Barrier(ctx context.Context) error
	// WaitApplied returns once this node has applied the offset.
	WaitApplied(ctx context.Context, offset Offset) error
	// Controller returns the broker that leads the controller's quorum; kafka.NoLeader if unknown.
	Controller() kafka.BrokerID

	// CreateTopics creates topics in one batch of records; the results are in the order of the
	// commands. ValidateOnly checks without writing.
	CreateTopics(ctx context.Context, topics []CreateTopic, validateOnly bool) []CreateTopicResult
	DeleteTopic(ctx context.Context, id kafka.TopicID) error
	CreatePartitions(ctx context.Context, cmd CreatePartitions, validateOnly bool) error
	// SetConfig sets and removes configuration keys of one resource.
	SetConfig(ctx context.Context, cmd SetConfig, validateOnly bool) error
	// AllocateProducerIDs reserves a block of producer IDs for the caller.
	AllocateProducerIDs(ctx context.Context) (first kafka.ProducerID, count int64, err error)

	UnregisterBroker(ctx context.Context, id kafka.BrokerID) error
	// RaiseLevel raises the cluster's level and returns it. INVALID_UPDATE_VERSION names the
	// brokers that prevent the change.
	RaiseLevel(ctx context.Context, to compat.Level, validateOnly bool) (compat.Level, error)
	// ChangeVoter returns once the change is recorded; with wait, once the voters have changed.
	// DUPLICATE_VOTER and VOTER_NOT_FOUND mean that there is nothing to change, REQUEST_TIMED_OUT
	// that the voters cannot change now.
	ChangeVoter(ctx context.Context, cmd ChangeVoter, wait bool) error
	DescribeQuorum(ctx context.Context) (Quorum, error)
	// ReassignPartitions returns one error per partition, nil if the move was accepted. A non-nil
	// err means that no move was accepted.
	ReassignPartitions(ctx context.Context, cmd ReassignPartitions) (errs []error, err error)
	SetPartitionLeader(ctx context.Context, cmd SetPartitionLeader) error
	// ChangeACLs changes all ACLs of the command or none.
	ChangeACLs(ctx context.Context, cmd ChangeACLs) error
	// ChangeScramCredentials and ChangeQuotas return one error per change, nil if the change was
	// accepted. A non-nil err means that no change was accepted.
	ChangeScramCredentials(ctx context.Context, cmd ChangeScramCredentials) (errs []error, err error)
	ChangeQuotas(ctx context.Context, cmd ChangeQuotas, validateOnly bool) (errs []error, err error)
	UpdateISR(ctx context.Context, cmd UpdateISR) (kafka.PartitionEpoch, error)
	RecordDeletion(ctx context.Context, cmd RecordDeletion) error
	// MirrorPartitions updates a standby's partitions from the cluster that it follows.
	MirrorPartitions(ctx context.Context, cmd MirrorPartitions) error
	// Promote turns this standby into the primary, which takes over the followed directory in the
	// bucket. All leader epochs rise by PromotedEpochs.
	Promote(ctx context.Context, directory string) error
	// SkipProducerIDs makes AllocateProducerIDs return only IDs that are greater than or equal to
	// the argument above.
	SkipProducerIDs(ctx context.Context, above kafka.ProducerID) error
	// KeepTopic deletes a topic so that it can be restored, or changes such a deleted topic.
	KeepTopic(ctx context.Context, cmd KeepTopic) error
	// ClaimBucket records a claim on the cluster's directory in the bucket; see Claim.
	ClaimBucket(ctx context.Context, cmd ClaimBucket) error
	// ChangeLink changes a link, its topics or their partitions: completely or not at all.
	ChangeLink(ctx context.Context, cmd ChangeLink, validateOnly bool) error
	// ChangeTokens changes delegation tokens: completely or not at all.
	ChangeTokens(ctx context.Context, cmd ChangeTokens) error
	// ChangeErasures starts an erasure, or changes receipts or lists of erased offsets.
	ChangeErasures(ctx context.Context, cmd ChangeErasures, validateOnly bool) error
}

// CreateTopic creates a topic. Partitions and ReplicationFactor are -1 for the cluster's defaults.
// They must also be -1 if Assignment is set, which lists the replicas of each partition.
type CreateTopic struct {
	Name              string
	ID                kafka.TopicID // random, set by the caller, so that a retry recognizes an earlier success
	Partitions        int32
	ReplicationFactor int16
	Assignment        [][]kafka.BrokerID
	Config            map[string]string
	Internal          bool
	// Tiers holds, by partition, the records in the bucket with which the log of a fork or restored
	// topic starts: the first new record follows the tier's End. The zero Tier stands for an empty
	// log. There must be one tier per partition.
	Tiers []Tier
	// ForkOf is the topic whose objects the fork shares; zero if there is none. Each of Tiers must
	// lie within the source's tier, and have the same generation. For a restore (Tier.Loading), it
	// may include deleted records that are kept, and the source may be a deleted topic that is
	// kept.
	ForkOf kafka.TopicID
	// Shares names the topics whose objects hold the records of a restored fork, whose source may
	// no longer exist. For a new fork, Shares is nil and follows from ForkOf.
	Shares []Share
	// Continues is Topic.Continues.
	Continues kafka.TopicID
	// InheritedPolicy is Topic.InheritedPolicy, and needs compat.InheritedPolicies.
	InheritedPolicy bool
	Reason          string
}

// CreateTopicResult is the result of one CreateTopic.
type CreateTopicResult struct {
	Topic *Topic // the created topic or, with validateOnly, the topic as it would be; nil on error
	Err   error
}

// CreatePartitions raises a topic's number of partitions to Count.
type CreatePartitions struct {
	Topic      string
	Count      int32
	Assignment [][]kafka.BrokerID // the replicas of the new partitions only; nil lets the controller place them
	Reason     string
}

// ResourceType is the type of a resource with a configuration, with Kafka's numbers.
type ResourceType int8

// The resource types with a configuration in the metadata.
const (
	TopicResource         ResourceType = 2
	BrokerResource        ResourceType = 4
	ClientMetricsResource ResourceType = 16 // older releases store resources of this type, but cannot change them
	GroupResource         ResourceType = 32
	// LogoutResource is chronik's own. Its name is a principal, and its keys are that principal's
	// console sessions that were logged out before they expired.
	LogoutResource ResourceType = 127
)

// Resource names what a configuration belongs to: a topic by name, a broker by ID in decimal, all
// brokers (""), a subscription to client metrics, or a group.
type Resource struct {
	Type ResourceType
	Name string
}

// NamesUsers reports whether the resource is about users. Like ACLs and credentials, it does not
// appear in the events that clients see.
func (r Resource) NamesUsers() bool { return r.Type == LogoutResource || r.Type == RoleResource }

// belongsToTopic reports whether the resource holds the cluster's own notes about a topic.
func (r Resource) belongsToTopic() bool {
	return r.Type == QueuesResource || r.Type == releasedResource
}

// SetConfig changes keys of one resource: a nil value removes a key. Replace removes all keys that
// are not named. The caller has validated the values.
//
// Base is the offset of the image on which the change was computed, for operations that append to
// or subtract from lists. If the resource has changed since, the command fails with
// INVALID_UPDATE_VERSION, and the caller computes the change again. 0 skips the check.
type SetConfig struct {
	Resource Resource
	Values   map[string]*string
	Replace  bool
	Base     Offset
	Reason   string
	// SuperUserRemains asserts that, after a change of SuperUsersKey, somebody who can log in is
	// still a super user. Otherwise one of the remaining super users must have a password.
	SuperUserRemains bool
}

// RegisterBroker registers a process of a broker. The same records change the leader epoch of every
// partition that an earlier process led. Unclean means that the earlier process did not shut down
// in an orderly way: the broker leaves the in-sync sets of topics whose sync is interval.
type RegisterBroker struct {
	ID          kafka.BrokerID
	Incarnation [16]byte
	Directory   [16]byte
	Rack        string
	Endpoints   []Endpoint
	// ClusterAddress is the host:port of the port for other nodes; empty on a single node.
	ClusterAddress string
	// Crashed means that an earlier process did not stop cleanly, and that no controller has been
	// told since.
	Crashed bool
	// Stopped is the incarnation whose clean stop the data directory shows; see
	// compat.CleanStopProof.
	Stopped [16]byte
	// Unsynced are the topics of which the broker may have lost records in a crash, because it
	// acknowledged them before their fsync.
	Unsynced []kafka.TopicID
	// Release is the release that the process runs.
	Release compat.Release
}

// AnyPartitionEpoch stands for the current partition epoch.
const AnyPartitionEpoch kafka.PartitionEpoch = -1

// ReassignPartitions moves replicas to other brokers (KIP-455).
type ReassignPartitions struct {
	Partitions            []Reassign
	KeepReplicationFactor bool // refuse a change of the number of replicas (KIP-860)
	Reason                string
}

// Reassign is the move of one partition.
type Reassign struct {
	Partition kafka.TopicPartition
	// Replicas are the replicas after the move, in order of preference. Nil cancels the
	// reassignment that is in progress.
	Replicas  []kafka.BrokerID
	Base      kafka.PartitionEpoch // AnyPartitionEpoch, or the epoch that the move is based on
	Placement Placement
}

// SetPartitionLeader elects a leader from the ISR, else from the ELR, or any replica if Unclean.
// With NoLeader the controller chooses. Base must be the current partition epoch, otherwise the
// command fails with INVALID_UPDATE_VERSION.
type SetPartitionLeader struct {
	Partition kafka.TopicPartition
	Leader    kafka.BrokerID
	Base      kafka.PartitionEpoch
	Unclean   bool
	Reason    string
}

// UpdateISR is a leader's proposal of an in-sync set: a compare-and-set on the partition epoch
// (KIP-497) that names the members' broker epochs (KIP-903).
type UpdateISR struct {
	Partition   kafka.TopicPartition
	LeaderEpoch kafka.LeaderEpoch
	Base        kafka.PartitionEpoch
	ISR         []ISRMember
	Reason      string
}

// RecordDeletion tells all later leaders that the records below Below.Offset are deleted, as far as
// they are from Below.Epoch or earlier. Once the sender's leader epoch is over, only Deletion is
// recorded; without that, the command fails with NOT_LEADER_OR_FOLLOWER.
type RecordDeletion struct {
	Partition   kafka.TopicPartition
	Below       kafka.EpochOffset
	LeaderEpoch *kafka.LeaderEpoch `json:",omitempty"` // the sender's; nil means Below.Epoch
	Deletion    *Deletion          `json:",omitempty"`
}

// ChangeACLs removes and then adds ACLs. Removing an ACL that does not exist, or adding one that
// does, has no effect.
type ChangeACLs struct {
	Remove, Add []acl.Rule
	Reason      string
}

// ChangeScramCredentials sets and removes credentials of users.
type ChangeScramCredentials struct {
	Changes []ScramChange
	// EndConnections removes all credentials of the users first, in the same entry.
	EndConnections bool
	Reason         string
}

// ScramChange sets a credential. The zero credential removes the user's credential.
type ScramChange struct {
	User       ScramUser
	Credential ScramCredential
}

// ChangeQuotas changes client quotas.
type ChangeQuotas struct {
	Changes []QuotaChange
	Reason  string
}

// QuotaChange sets keys of an entity's quotas. A nil value removes the key.
type QuotaChange struct {
	Entity QuotaEntity
	Values map[string]*float64
}

// ISRMember is a proposed member of an in-sync set.
type ISRMember struct {
	Broker kafka.BrokerID
	Epoch  kafka.BrokerEpoch
}

// DamagedPartitionsMax is the maximum number of damaged partitions in one heartbeat. The rest are
// reported once earlier ones are repaired.
const DamagedPartitionsMax = 4096

// ChangeVoter makes a broker a voter of the controller, or removes it from the voters for good
// (KIP-853). Directory is the broker's registered directory or, for a removal, the voter's
// directory.
type ChangeVoter struct {
	ID        kafka.BrokerID
	Directory [16]byte
	Add       bool
	Reason    string
}

// Quorum is the state of the controller's voters and learners, as their leader knows it.
type Quorum struct {
	Leader    kafka.BrokerID
	Term      uint64
	Committed Offset
	Members   []QuorumMember // sorted by ID
}

// QuorumMember is a broker that receives the metadata.
type QuorumMember struct {
	Voter
	Votes bool
	End   Offset // the last offset that the member is known to have; 0 if unknown
	// Heard is the time of the member's last message, and CaughtUp the last time at which the
	// member had all metadata; zero if unknown.
	Heard, CaughtUp time.Time
}
