package compat

// The features above the floor, by level. A feature's level never changes once it is released.
var (
	RecentSnapshots = from(18, "starts after a crash that read only the records since the last checkpoint")

	UploadProgress = from(18, "followers that wait for a slow upload before they delete other records early")

	MissingObjects = from(18, "restores that tell lost packs from the last seconds")
	CutOffs        = from(18, "restoring the records that an unclean election has cut off")
	Refills        = from(18, "standbys that copy a topic again after its tiered storage ends, and `region erase`")

	// Older leaders would rely on records that no pack has stated.
	ConcurrentPacks = from(18, "uploading several packs at once")

	ExactColumns = from(18, "table columns that follow renamed, reordered and widened fields")

	GroupPauses  = from(18, "pausing groups and queues")
	RunningMoves = from(18, "moving the offsets of a group that has members")
	Redeliveries = from(18, "retrying a dead letter for its queue alone")
	MaxBehind    = from(18, "`chronik.max.behind.ms`")
	SpanHeads    = from(18, "telling a stalled group from one behind an open transaction on another node")

	MarkedOffsets  = from(19, "telling the offsets that chronik has stored from those that members have committed")
	LoweredOffsets = from(19, "lowering the offsets of groups when a leader's log has lost records")
	LastingMoves   = from(19, "resets of running groups that outlast late commits and restarts")
	Departures     = from(19, "telling a consumer that has died or hung from one that has finished")

	Lineages      = from(19, "restores and standbys that know where the histories of two leaders part")
	LastingPurges = from(19, "purges of cut-off records that outlast a change of leader")
	EndedBackups  = from(19, "restoring from a backup that was turned off")

	LowDisks = from(19, "retention that waits for a stalled backup or table while the disks have room")

	InheritedPolicies = from(19, "auto-creating a topic with the `cleanup.policy` of the deleted one")

	ColumnRewrites = from(19, "rewriting a table's column of any size when its type changes")
	LatestTables   = from(19, "`chronik.table.latest`")

	Erasures = from(19, "erasing chosen records (`chronik erase`)")

	Deduplication = from(19, "`chronik.dedup.header`")

	PasswordGenerations = from(19, "naming the users of whose two SCRAM passwords only one was changed")
	CredentialOrigins   = from(19, "standbys that close a user's connections when the primary has")
)

// Features up to the floor. Every node that serves has them, so only these ask for one:
//
//   - the replay of old metadata, which must give the same image as in the release that wrote them;
//   - what precedes the raise to the floor: opening the data directory, registrations and
//     elections;
//   - readers of old data, by its FormationLevel or the level of a backup;
//   - a few writers, so that tests can make such data.
var (
	RecordedReleases = Feature{1, "the nodes' releases in the metadata"}

	TieredStorage = Feature{4, "tiered storage"}
	ClusterSecret = Feature{4, "the cluster's secret"}

	SuperUsers = Feature{5, "stored super users"}

	// A fenced broker keeps its Since when it registers again. Otherwise a broker that crashes at
	// each start would reset its downtime each time, and never count as lost.
	CrashLoops = Feature{7, "counting a node that crashes at each start as lost"}

	Backups             = Feature{12, "backups of topics without tiered storage (`backup on`)"}
	RestorableDeletions = Feature{12, "undoing deletions"}
	// Commit markers name their transaction, and cuts in the bucket say which are fully uploaded.
	Cuts = Feature{12, "atomic transactions in restores"}
	// The metadata list, for each topic, the coordinator shards whose share groups read it.
	QueueRetention  = Feature{12, "retention that spares queues"}
	CreationOffsets = Feature{12, "recording when a partition was created"}

	WALDir = Feature{13, "`wal.dir`"}
	// Besides the reports, the metadata have Partition.LastKnownELR and Broker.AbsentAt.
	LogReports      = Feature{13, "electing the most complete log"}
	SharedMinInsync = Feature{13, "one `min.insync.replicas` from the files of all nodes"}
	Faults          = Feature{13, "naming the fault of a demoted node"}
	GroupMaxIdle    = Feature{13, "`group.max.idle.ms`"}
	BackupSettings  = Feature{13, "the nodes' settings in backups"}

	MetadataMarks     = Feature{14, "noticing lost metadata"}
	SegmentLists      = Feature{14, "noticing lost segments"}
	CleanStopProof    = Feature{14, "noticing an older copy of a data directory"}
	IntervalReports   = Feature{14, "nodes that report their `sync=interval` topics after a crash"}
	LossyElections    = Feature{14, "recording elections that may lose records"}
	StrandedElections = Feature{14, "electing a former in-sync replica that has missed no commit"}
	TierEpochs        = Feature{14, "the leader epochs of tiered records in the metadata"}
	MoreFaults        = Feature{14, "naming faults of the CPU, file system, open files and bandwidth"}

	CompactionHistory = Feature{15, "replicas that inherit how far their records were compacted"}
	SteadyTime        = Feature{15, "distrust of a clock step that outlasts a restart"}
	ConnectionsFault  = Feature{15, "naming the fault of a node at its limit of connections"}
	// A leader commits nothing while its partition has an ELR.
	ConfirmedISR = Feature{15, "electing a surviving majority with any `min.insync.replicas`"}
	Suspects     = Feature{15, "recording which replicas may have lost records"}

	Knocks = Feature{16, "a restore that notices a running cluster within seconds"}
	// Reports name their shards, copied offsets are tagged, and a standby keeps its cut on disk.
	StandbyState   = Feature{16, "standbys that copy deletions of groups, and wait for queues"}
	StoredPast     = Feature{16, "elections that do not depend on the length of a partition's history"}
	JoinOffsets    = Feature{16, "recording when a node has joined"}
	DeletionCauses = Feature{16, "showing why records were deleted"}
	CarriedRecords = Feature{16, "running on with a damaged checkpoint, or a partition that cannot be recovered"}

	ContinuedEpochs = Feature{17, "leader epochs that continue when a topic is deleted and created again"}
)
