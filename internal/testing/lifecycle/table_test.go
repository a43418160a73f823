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

// fate is what an event does to a kind of state.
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
		stored: "topic_created topic_deleted records_deleted erasures_changed tier_changed TopicResource " +
			"topics/ packs/",
	}
	offsets = &kind{
		name:   "committed offsets",
		fates:  [events]fate{kept, gone, gone, kept, fromZero, none, copied, kept, kept, kept, kept},
		stored: "offsetKeyVersion0 offsetKeyVersion nodes/",
	}
	members = &kind{
		name:  "whether a group had members",
		fates: [events]fate{kept, kept, kept, kept, kept, none, copied, kept, kept, kept, kept},
		stored: "groupKeyVersion epochKind partitionMetadataKind memberKind targetEpochKind targetKind " +
			"assignmentKind regexKind departureKind streamsEpochKind streamsMemberKind streamsTargetEpochKind " +
			"streamsTargetKind streamsProgressKind streamsTopologyKind withholdingKind ResetResource",
	}
	positions = &kind{
		name:  "queue positions",
		fates: [events]fate{kept, gone, gone, cut, fromZero, none, copied, kept, kept, kept, kept},
		stored: "TopicKind StateKind shareMemberKind shareEpochKind shareTargetEpochKind shareTargetKind " +
			"shareAssignmentKind GroupResource PauseResource",
	}
	holds = &kind{
		name:   "queues' holds on retention",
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
		name:   "Iceberg tables",
		fates:  [events]fate{kept, detached, gone, kept, kept, none, copied, kept, kept, kept, kept},
		stored: "tables/",
	}
	indexes = &kind{
		name:  "search indexes",
		fates: [events]fate{kept, gone, gone, cut, kept, copied, copied, kept, kept, kept, kept},
	}
	subjects = &kind{
		name:   "schemas",
		fates:  [events]fate{kept, kept, kept, kept, kept, none, copied, kept, kept, kept, kept},
		stored: "schemas/",
	}
	acls = &kind{
		name:   "users, roles, ACLs",
		fates:  [events]fate{kept, kept, kept, kept, kept, none, copied, kept, kept, kept, kept},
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
		stored: "tier_dropped tier_forgotten releasedResource kept/",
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
