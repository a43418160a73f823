package peer

import "fmt"

// Method identifies the content of a call or notification. The numbers are part of the format:
// never reuse one.
type Method byte

// The methods.
const (
	Raft          Method = 1  // notification: a Raft message
	Forward       Method = 2  // call: a command for the controller
	Register      Method = 3  // call: registration of a broker that is not yet a member of the Raft group
	Heartbeat     Method = 4  // call: a broker's heartbeat
	Hello         Method = 5  // call: what a node knows of its cluster, before one is formed
	Form          Method = 6  // call: the voter with the lowest ID has formed the cluster
	Join          Method = 7  // call: an empty node requests the cluster's metadata
	ReadIndex     Method = 8  // call: the committed metadata offset, for a barrier
	Campaign      Method = 9  // notification: request to a voter to campaign for Raft leadership
	ClusterStatus Method = 10 // call: a node's own status, for the command line
	RaftPart      Method = 11 // call: a part of a large Raft message

	AddPartitionsToTxn Method = 12 // call: a partition leader to the transaction coordinator; from level 1 on
	WriteTxnMarkers    Method = 13 // call: the transaction coordinator ends a transaction in partitions; from level 1 on
	DescribeLogDirs    Method = 14 // call: sizes of a broker's disk and replicas; from level 2 on
	CompareReplica     Method = 15 // call: a partition leader compares its replica with a follower's; from level 2 on
	SearchRecords      Method = 16 // call: a search in partitions that the node leads; from level 4 on
	Table              Method = 17 // call: the coordinator of a table to a partition leader, or a request for its status; from level 4 on
	FlushTier          Method = 18 // call: to a partition leader, to upload its log; from level 4 on
	CommitOffsets      Method = 19 // no longer used: it restored offsets below level 6
	RegionStatus       Method = 20 // call: how much of the followed cluster a node has copied; from level 5 on
	FollowOffsets      Method = 21 // call: the controller commits the offsets of a group in the followed cluster; from level 5 on

	PartitionBounds Method = 22 // call: to a partition leader, for the lag of groups; any level, because callers tolerate a missing response
	SaveReport      Method = 23 // call: the node saves its logs' ends and groups' offsets in the bucket; from level 8 on

	SkippedOffsets   Method = 30 // call: to a partition leader, for the offsets that are not lag; any level, see PartitionBounds
	OpenTransactions Method = 31 // call: the open transactions that a group may wait for; any level, see PartitionBounds
	ProbeBucket      Method = 32 // call: whether the node finds an object in its bucket; at any level, like PartitionBounds
	SpanHeads        Method = 34 // call: to a partition leader, for the lag in a scrape; from level 18 on
	FirstTimes       Method = 35 // call: to a partition leader, for the lag in seconds; any level, see PartitionBounds

	Hurry Method = 36 // notification: the sender waits for replicas that lag; any level, because older nodes drop it

	Probe      Method = 37 // call: returns its body; any level, to releases that support level 13
	ProbePeers Method = 38 // notification: the receiver probes all its peers; any level, like Probe
	ReadClock  Method = 39 // call: the node's own clock; any level, to releases that support level 14

	ReadSchemas  Method = 40 // call: to the leader of _schemas, for its committed records; from level 9 on
	WriteSchemas Method = 41 // call: to the leader of _schemas, to change the registry; from level 9 on
	LogBounds    Method = 42 // call: to a partition leader, before a schema is deleted; from level 9 on

	Vouch   Method = 45 // call: a node without a lease asks who still follows it; from level 14 on
	Fitness Method = 46 // call: whether the node can write, and keeps up; any level, because older nodes refuse it

	DiskUsage Method = 48 // call: how the node's topics grow, if it is on the caller's disk; any level, like Fitness
	ShortDisk Method = 49 // notification: the sender's disk is short of space; from level 16 on
	Uploading Method = 58 // notification: to a short disk, the uploads that make progress; from level 18 on
	FreeSpace Method = 57 // call: a full follower asks for an early deletion; to releases that support level 17

	ClientCall Method = 50 // call: a Kafka request of an HTTP client; at any level, like PartitionBounds
	ClientGet  Method = 51 // call: a GET of /v1 for an HTTP client; at any level, like PartitionBounds

	LinkStatus  Method = 60 // call: how much of a link's source a node has copied; from level 10 on
	LinkLogin   Method = 61 // call: for the credentials for a link's source, encrypted for the caller; from level 10 on
	LinkOffsets Method = 62 // call: to a group coordinator, to copy offsets from a link's source; from level 10 on
	LinkSurvey  Method = 63 // call: a node's disk, groups and access control, for a link; from level 10 on
	LinkAbort   Method = 64 // call: abort the transactions of a linked partition during its cutover; from level 10 on

	LoadShare   Method = 70 // call: a partition leader takes over a share group's state; from level 11 on
	WriteShares Method = 71 // call: a partition leader stores states of a share group; from level 11 on
	ShareStatus Method = 72 // call: to a partition leader, for the locks of a share group; from level 11 on
	CopyShares  Method = 73 // call: to a group coordinator, to store share states from a backup or another cluster; from level 11 on
	DeadLetters Method = 74 // call: a Produce request to a leader of a dead-letter topic; from level 11 on
	ResumeShare Method = 75 // call: to a partition leader, to write waiting dead letters; from level 11 on
	ShareStarts Method = 76 // call: to a group coordinator, for the start offsets of share groups in a partition; from level 12 on
	SkipShare   Method = 77 // call: to a partition leader, to give up one record of a share group; any level, because older nodes refuse it

	CutStep     Method = 80 // call: the controller asks a node for one step in listing the completely uploaded transactions; from level 12 on
	CloseTier   Method = 81 // call: to a partition leader, to upload its log before the topic is deleted; from level 12 on
	TopicGroups Method = 82 // call: for the offsets of a node's groups in a topic that is being deleted; from level 12 on
	UndoGroup   Method = 83 // call: to a group coordinator, to set a group's offsets in a restored topic; from level 12 on

	InheritOwners Method = 84 // call: to a transaction coordinator, with the producers of a replaced cluster; from level 13 on

	SurveyProducers Method = 85 // call: after a reset of the WAL, for the producers in partitions; from level 17 on
	RetireProducer  Method = 86 // call: after a reset of the WAL, to a transaction coordinator; from level 17 on

	OperateGroup Method = 87 // call: to a group coordinator, for a pause or a reset; from level 18 on
	EpochEnds    Method = 88 // call: to a partition leader, for the ends of earlier leader epochs; from level 19 on
	BucketWrites Method = 89 // call: how old the node's running uploads are, for an erasure; from level 19 on

	RecoverySurvey  Method = 90 // call: what a stopped survivor has; only `chronik recover` handles this and the next two
	RecoveryInstall Method = 91 // call: a survivor stores the recovered metadata
	RecoveryEnd     Method = 92 // call: the result of the recovery

	OwnEpoch Method = 100 // call: when the node last registered at its address; any level, like Fitness

	CheckErasures   Method = 101 // call: which copies of erased records the node still has; from level 19 on
	WriteTombstones Method = 110 // call: to a partition leader, for the keys of an erasure; from level 19 on
)

// methods has the names of all methods.
var methods = map[Method]string{
	Raft:          "Raft",
	Forward:       "Forward",
	Register:      "Register",
	Heartbeat:     "Heartbeat",
	Hello:         "Hello",
	Form:          "Form",
	Join:          "Join",
	ReadIndex:     "ReadIndex",
	Campaign:      "Campaign",
	ClusterStatus: "ClusterStatus",
	RaftPart:      "RaftPart",

	AddPartitionsToTxn: "AddPartitionsToTxn",
	WriteTxnMarkers:    "WriteTxnMarkers",
	DescribeLogDirs:    "DescribeLogDirs",
	CompareReplica:     "CompareReplica",
	SearchRecords:      "SearchRecords",
	FlushTier:          "FlushTier",
	CommitOffsets:      "CommitOffsets",
	Table:              "Table",
	RegionStatus:       "RegionStatus",
	FollowOffsets:      "FollowOffsets",
	PartitionBounds:    "PartitionBounds",
	SaveReport:         "SaveReport",
	SkippedOffsets:     "SkippedOffsets",
	OpenTransactions:   "OpenTransactions",
	SpanHeads:          "SpanHeads",
	FirstTimes:         "FirstTimes",
	ProbeBucket:        "ProbeBucket",
	Probe:              "Probe",
	ProbePeers:         "ProbePeers",
	ReadClock:          "ReadClock",
	Hurry:              "Hurry",
	Fitness:            "Fitness",
	DiskUsage:          "DiskUsage",
	ShortDisk:          "ShortDisk",
	Uploading:          "Uploading",
	FreeSpace:          "FreeSpace",
	ReadSchemas:        "ReadSchemas",
	WriteSchemas:       "WriteSchemas",
	LogBounds:          "LogBounds",
	Vouch:              "Vouch",
	ClientCall:         "ClientCall",
	ClientGet:          "ClientGet",
	LinkStatus:         "LinkStatus",
	LinkLogin:          "LinkLogin",
	LinkOffsets:        "LinkOffsets",
	LinkSurvey:         "LinkSurvey",
	LinkAbort:          "LinkAbort",
	LoadShare:          "LoadShare",
	WriteShares:        "WriteShares",
	ShareStatus:        "ShareStatus",
	CopyShares:         "CopyShares",
	DeadLetters:        "DeadLetters",
	ResumeShare:        "ResumeShare",
	ShareStarts:        "ShareStarts",
	SkipShare:          "SkipShare",
	CutStep:            "CutStep",
	CloseTier:          "CloseTier",
	TopicGroups:        "TopicGroups",
	UndoGroup:          "UndoGroup",
	InheritOwners:      "InheritOwners",
	SurveyProducers:    "SurveyProducers",
	RetireProducer:     "RetireProducer",
	OperateGroup:       "OperateGroup",
	EpochEnds:          "EpochEnds",
	BucketWrites:       "BucketWrites",
	RecoverySurvey:     "RecoverySurvey",
	RecoveryInstall:    "RecoveryInstall",
	RecoveryEnd:        "RecoveryEnd",
	OwnEpoch:           "OwnEpoch",
	CheckErasures:      "CheckErasures",
	WriteTombstones:    "WriteTombstones",
}

func (m Method) String() string {
	if name, ok := methods[m]; ok {
		return name
	}
	return fmt.Sprintf("method %d", byte(m))
}
