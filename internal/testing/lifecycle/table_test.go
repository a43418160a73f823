package lifecycle

// event is a column of the table.
type event int

const (
	undo event = iota
	recreation
	purge
	trim
	growth
	fork
	standby
	restore
	promotion
	failback
	claim
	events // their number
)

var eventNames = [events]string{
	"undo", "create again", "purge", "trim", "add partitions", "fork",
	"standby", "restore", "promotion", "failback", "claim",
}

// fate is what an event does to a kind of state. Its text is that of the manual.
type fate string

const (
	kept     fate = "kept"
	copied   fate = "copied" // the fork or the standby has it, too
	none     fate = "none"   // the fork or the standby lacks it
	gone     fate = "gone"
	detached fate = "detached" // the new topic lacks it, but it stays in the bucket
	cut      fate = "trimmed"  // what is before the partition's new start is gone
	fromZero fate = "from 0"   // it is kept, and begins at offset 0 in the new partitions
)

// kind is a row of the table.
type kind struct {
	name  string
	fates [events]fate
	note  string
	// stored names the metadata's records and resource types, the group coordinator's records, and
	// the directories in the bucket that hold this state.
	stored string
}

// The fates are in the order of the events:
//
//	undo, recreation, purge, trim, growth, fork, standby, restore, promotion, failback, claim
var (
	records = &kind{
		name:  "records",
		fates: [events]fate{kept, gone, gone, cut, kept, copied, copied, kept, kept, kept, kept},
		stored: "topic_created topic_deleted records_deleted tier_changed TopicResource " +
			"topics/ packs/",
	}
	offsets = &kind{
		name:  "committed offsets",
		fates: [events]fate{kept, gone, gone, kept, fromZero, none, copied, kept, kept, kept, kept},
		note: "A restore or a standby lowers an offset that lies beyond the end of its log to that end. In added " +
			"partitions, a group starts at offset 0 only if it has had members.",
		stored: "offsetKeyVersion0 offsetKeyVersion nodes/",
	}
	members = &kind{
		name:  "whether a group had members",
		fates: [events]fate{kept, kept, kept, kept, kept, none, copied, kept, kept, kept, kept},
		stored: "groupKeyVersion epochKind partitionMetadataKind memberKind targetEpochKind targetKind " +
			"assignmentKind regexKind streamsEpochKind streamsMemberKind streamsTargetEpochKind " +
			"streamsTargetKind streamsProgressKind streamsTopologyKind",
	}
	positions = &kind{
		name:  "queue positions",
		fates: [events]fate{kept, gone, gone, cut, fromZero, none, copied, kept, kept, kept, kept},
		note: "A queue's position includes its settings, acknowledgements, delivery counts and delays. Locks are " +
			"not kept, so records that were being processed are delivered again. In a topic that is created again, " +
			"a queue starts at its `share.auto.offset.reset`. In a topic that is restored without records, it " +
			"starts at offset 0.",
		stored: "TopicKind StateKind shareMemberKind shareEpochKind shareTargetEpochKind shareTargetKind " +
			"shareAssignmentKind GroupResource",
	}
	holds = &kind{
		name:   "holds on retention",
		fates:  [events]fate{kept, gone, gone, kept, kept, none, copied, kept, kept, kept, kept},
		stored: "QueuesResource",
	}
	letters = &kind{
		name:  "dead letters",
		fates: [events]fate{kept, kept, kept, kept, kept, none, copied, kept, kept, kept, kept},
	}
	retries = &kind{
		name:  "retry positions",
		fates: [events]fate{kept, kept, kept, kept, kept, none, copied, kept, kept, kept, kept},
	}
	tables = &kind{
		name:  "Iceberg tables",
		fates: [events]fate{kept, detached, gone, kept, kept, none, copied, kept, kept, kept, kept},
		note: "*Detached* means that the new topic does not continue the table. The table stays in the bucket, " +
			"where you can query it with [`iceberg_scan`](tables.md#queries). The same happens if a topic is " +
			"restored without records. A standby does not write tables until it is promoted.",
		stored: "tables/",
	}
	indexes = &kind{
		name:  "search indexes",
		fates: [events]fate{kept, gone, gone, cut, kept, copied, copied, kept, kept, kept, kept},
		note:  "Search indexes are not stored in the bucket. A new topic or cluster rebuilds them from the records.",
	}
	subjects = &kind{
		name:   "schemas",
		fates:  [events]fate{kept, kept, kept, kept, kept, none, copied, kept, kept, kept, kept},
		stored: "schemas/",
	}
	acls = &kind{
		name:  "users, roles, ACLs",
		fates: [events]fate{kept, kept, kept, kept, kept, none, copied, kept, kept, kept, kept},
		note: "So that you are not locked out, a new cluster's `first.user` and a standby's own super users keep " +
			"their passwords. The primary's super users become super users of a standby only when it is promoted.",
		stored: "acls_changed scram_credential_changed token_changed token_removed RoleResource",
	}
	quotas = &kind{
		name:   "quotas",
		fates:  [events]fate{kept, kept, kept, kept, kept, none, copied, kept, kept, kept, kept},
		stored: "quota_changed",
	}
	links = &kind{
		name:   "migration links",
		fates:  [events]fate{kept, gone, gone, kept, kept, none, copied, kept, kept, kept, kept},
		note:   "An undo returns a topic to its link only if the topic had been cut over before its deletion.",
		stored: "link_changed link_removed topic_linked partition_linked",
	}
	producers = &kind{
		name:   "producers' deduplication",
		fates:  [events]fate{gone, gone, gone, kept, kept, none, copied, kept, kept, kept, kept},
		stored: "producer_ids_allocated",
	}
	backups = &kind{
		name:   "backups of deleted topics",
		fates:  [events]fate{kept, kept, gone, kept, kept, none, copied, kept, kept, kept, kept},
		stored: "tier_dropped tier_forgotten kept/",
	}
)

var kinds = []*kind{
	records, offsets, members, positions, holds, letters, retries, tables, indexes, subjects, acls, quotas, links,
	producers, backups,
}

// ofTheCluster names what is stored about a cluster itself, and so has no row.
const ofTheCluster = "cluster_formed level_raised voters_changed secret_created bucket_claimed config_changed " +
	"broker_registered broker_fencing broker_removed broker_absent partition_changed " +
	"leader_epochs_raised log_reported BrokerResource StaticResource ClientMetricsResource LogoutResource " +
	"backups/ claims/ restores/"
