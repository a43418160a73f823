package health

import (
	"strings"

	"chronik/internal/node/http/api"
)

// Kind is a kind of problems, with its advice: what to do next, and a command that helps. The texts
// are templates. A [Builder] fills in {node}, {partitions}, {is}, {example} and its {topic}, and
// counts partitions if the summary names them. Other fields in braces are filled in by Kind.with.
type Kind struct {
	name, severity string
	summary        string
	next, command  string
}

const (
	warning, critical = api.HealthWarning, api.HealthCritical
	explainCommand    = "chronik explain {example}"
)

// All kinds of problems. "make docs" generates their list in docs/reference/http.md from these rows
// and their comments; "See" links the name to another page. A row that takes its name from the row
// above is a variant of that kind, and has no comment.
var (
	// The cluster has no controller.
	noController = Kind{"no_controller", critical, "There is no controller",
		"Start or reconnect voters until {majority} of them reach each other; " + recoverAdvice + ".", "chronik cluster status"}
	// The loss of one rack would leave no controller. See nodes.md#voters.
	oneRack = Kind{"voters_in_one_rack", warning, "The voters do not survive the loss of one rack",
		"Run nodes in at least three racks, and have an odd number of voters. The controller then spreads the voters, " +
			"except to nodes that are down, demoted or draining, and against broker.voter.", "chronik cluster status"}
	// Several pods run on one machine. See kubernetes.md#racks.
	sharedMachine = Kind{"shared_machine", warning, "The loss of one machine would stop several nodes",
		"Give each node a machine of its own: add machines, and set antiAffinity: required in the values of the Helm chart.", ""}
	// A node cannot reach the controller.
	NoLease = Kind{"node_cut_off", critical, "Node {node} has lost contact with the controller",
		"Check the network between the nodes, and whether the machine pauses.", "chronik cluster status"}
	// A node is down or still starting.
	fenced = Kind{"node_fenced", warning, "Node {node} is down",
		"Start the node, or read its log if it runs. If it is lost for good, remove it.", ""}
	fencedAlive = Kind{fenced.name, warning, "Node {node} is down or cut off", fenced.next, ""}
	starting    = Kind{fenced.name, warning, "Node {node} does not serve yet", fenced.next, ""}
	// A node is [unhealthy](monitoring.md#sick-nodes), so other nodes lead its partitions.
	demoted = Kind{"node_demoted", warning, "Node {node} is demoted",
		"Repair the node or its network, or stop it. It leads again once it has been healthy for a while.", "chronik cluster may-stop {node}"}
	// A node is unhealthy, but demotion is turned off, or too many nodes were demoted recently.
	NotDemoted = Kind{"node_sick", warning, "Node {node} is sick, but is not demoted",
		"Repair the node, or stop it.", "chronik cluster may-stop {node}"}
	// A node is much slower than the others [because of its
	// load](../operate/sick-nodes.md#overload).
	Overloaded = Kind{"node_overloaded", warning, "Node {node} is overloaded",
		"Limit the client with a quota, spread its partitions, or add capacity. Another node would be as slow with this work.", ""}
	// Producers have been waiting for a node's disk or for one of its followers for at least 10 s.
	// See monitoring.md#producers-that-are-held-back.
	ProducersHeld = Kind{"producers_held_back", warning, "Node {node} slows producers down",
		"If this load is expected, nothing needs repair. Otherwise check that disk or follower " +
			"and what else uses it, limit the clients with quotas, or add capacity.", ""}
	// A node responds slowly because it waits for a processor.
	CPUShort = Kind{"cpu_short", warning, "Node {node} is short of CPU",
		"Raise its CPU limit, or stop what else uses its processors.", ""}
	// A node accepts no new Kafka connections. See troubleshooting.md#limits-that-refuse-clients.
	connectionsFull = Kind{"connections_full", critical, "Node {node} accepts no new Kafka clients",
		"Stop the application that leaks connections, or raise the limit. max.connections can be changed at run time.", ""}
	// A limit has refused a client in the last minute. See
	// troubleshooting.md#limits-that-refuse-clients.
	limitReached = Kind{"limit_reached", warning, "Node {node} refuses clients at a limit",
		"Correct the application, or raise the limit. This notice ends a minute after the last refusal.", ""}
	// A node has no file descriptors left.
	noFiles = Kind{"open_files", critical, "Node {node} cannot open files or accept connections",
		"Raise the limit of open files of the process (ulimit -n) or of the machine (fs.file-max).", ""}
	// Two nodes cannot exchange records.
	peerUnreachable = Kind{"peer_unreachable", warning, "Node {node} cannot reach all live nodes",
		"Check the firewall, the MTU and DNS between the nodes.", "chronik cluster status"}
	// Records from other nodes have been queueing in the network for seconds.
	NetworkFull = Kind{"network_congested", warning, "Records reach node {node} late",
		"Check the bandwidth at both ends. If all links are full, limit the clients with quotas.", ""}
	// The responding node's metadata may be out of date.
	staleView = Kind{"stale_view", warning, "The view of node {node} is stale", "Ask another node.", ""}
	// A node's clock differs from the majority's by more than 2 s. See monitoring.md#clocks.
	ClockSkew = Kind{"clock_skew", warning, "The clock of node {node} disagrees with the other nodes'",
		"Synchronize the clocks, for example with NTP. Until then, records expire by the majority's time, or by the earlier of two clocks.", ""}
	// Most clocks have jumped, including this node's, and the new time is not trusted yet. See
	// monitoring.md#clock-steps.
	ClockStepped = Kind{"clock_stepped", warning, "The clock of node {node} has jumped",
		"If the new time is wrong, correct it before it is trusted; until then, records expire by the earlier time. If it is right, wait.", ""}
	// A node has found too few others to compare its clock with, so nothing expires on it. See
	// monitoring.md#clocks.
	ClockUnchecked = Kind{"clock_unchecked", warning, "Node {node} cannot compare its clock with other nodes'",
		"Start the other nodes, or remove those that are lost; until then, nothing expires on this node.", "chronik cluster status"}
	// Nodes have different values for a [setting that must match](#settings-that-must-match).
	settingsDiffer = Kind{"settings_differ", warning, "The nodes differ in keys that must be equal",
		"Give all nodes the same values, and restart those that change.", "chronik cluster status --check"}
	// A node's `cluster.voters` has an address that another node has left. See
	// nodes.md#changing-addresses.
	votersOutdated = Kind{"voters_outdated", warning, "The cluster.voters of node {node} is outdated",
		"Set cluster.voters={voters} on this node, and restart it when convenient. With the old addresses, " +
			"a node may not find the others when it starts, or may take the old machine of a moved node for it.", ""}
	// A node gave no health report: it did not respond within 2 s, or has `http=none`.
	silent = Kind{"node_silent", warning, "Node {node} could not be checked",
		"Start the node if it has stopped. Otherwise check that the other nodes reach it, " +
			"and that it runs this release with the key http.", "chronik cluster status"}
	// Partitions have no leader.
	offline = Kind{"partitions_offline", critical, "{partitions} {is} offline",
		"Start the nodes that the partitions wait for. Until then, clients cannot read or write them. " +
			"If a node or its disk is gone for good, chronik cluster elect --unclean --all ends the wait, but can lose records.", explainCommand}
	// Partitions have fewer in-sync replicas than `min.insync.replicas`.
	underMinInsync = Kind{"partitions_under_min_insync", critical, "{partitions} {is} below min.insync.replicas",
		"Bring back the missing replicas. Until then, writes with acks=all are refused.", explainCommand}
	// Partitions have replicas outside the ISR.
	underReplicated = Kind{"partitions_under_replicated", warning, "{partitions} {is} under-replicated",
		"Replicas catch up by themselves once their nodes run; if they do not, find out what they wait for.", explainCommand}
	// An inherited `min.insync.replicas` needs all replicas of a partition, so a restart stops its
	// writes. See nodes.md#minimum-in-sync-replicas.
	noSpareReplica = Kind{"partitions_without_spare_replica", warning, "{partitions} would refuse writes with acks=all during a restart",
		"Add a replica with chronik topic alter TOPIC --replicas, or set min.insync.replicas on the topic: " +
			"lower it to keep writing with fewer copies, or repeat the present value to accept the pauses.", explainCommand}
	// An internal topic, such as `__consumer_offsets`, has too few replicas. See
	// nodes.md#internal-topics.
	fewReplicas = Kind{"internal_topic_replicas", warning, "The internal topic {topic} has {replicas} instead of {wanted}",
		"Add replicas. Until then, the loss of one node can stop the groups, transactions or schemas in this topic.", "chronik topic alter {topic} --replicas {wanted}"}
	// Groups, transactions or new topics cannot work, because a replication factor in the settings
	// exceeds the number of nodes.
	noGroups = Kind{"replication_factor", critical,
		"Consumer groups cannot work: their replication factor exceeds the number of nodes",
		"Remove the setting from all nodes and restart them, or add nodes. " +
			"Without it, the replication factor fits the number of nodes.", ""}
	noTransactions = Kind{noGroups.name, warning,
		"Transactions cannot work: their replication factor exceeds the number of nodes", noGroups.next, ""}
	noNewTopics = Kind{noGroups.name, warning,
		"Topics cannot be created or auto-created with the default replication factor", noGroups.next, ""}
	// Topics have kept one replica after the cluster has grown to three nodes.
	singleReplica = Kind{"partitions_with_one_replica", warning,
		"{partitions} stayed at one replica when the cluster grew",
		"Add replicas to each topic. To keep one replica, set min.insync.replicas=1 on the topic.",
		"chronik topic alter --replicas {wanted} {topic}"}
	// Replicas that are not being moved stay out of the ISR under one of Kafka's throttles. See
	// nodes.md#replication-throttling.
	throttledReplica = Kind{"replication_throttled", warning,
		"A throttle keeps replicas of {partitions} out of the ISR",
		"If the throttle is left over from a reassignment, remove it from each topic. " +
			"Otherwise raise its rate, or wait.",
		"chronik topic alter --delete-config leader.replication.throttled.replicas " +
			"--delete-config follower.replication.throttled.replicas {topic}"}
	// A node writes to more partitions than its memory limit or descriptors let it keep open. See
	// sizing.md.
	ForcedSyncs = Kind{"forced_syncs", warning, "Node {node} is slowed down by syncs of files that it cannot keep open",
		"Raise that limit, or set files.open.max above the number of partitions that the node writes. " +
			"This notice ends within two minutes of the last such sync.", ""}
	// A node's disk is full.
	DiskFull = Kind{"disk_full", critical, "The disk of node {node} is full",
		"Delete old records with chronik topic empty, shorten the retention of large topics, or remove other programs' files. " +
			"If all of it is needed, enlarge the disk or add a node.", ""}
	// The write-ahead log waits for space on [its own disk](wal-disk.md#monitoring).
	WALDiskFull = Kind{"wal_disk_full", critical, "The WAL disk of node {node} is full",
		"Enlarge the disk, or remove other programs' files from it. Never delete files of the WAL.", ""}
	// The write-ahead log's own disk has no room for another WAL file.
	WALDiskLow = Kind{"wal_disk_low", warning, "The WAL disk of node {node} is filling up", WALDiskFull.next, ""}
	// A disk has less than 5% free space.
	DiskLow = Kind{"disk_low", warning, "The disk of node {node} is filling up", DiskFull.next, ""}
	// A disk will be full within a day; names the topics that grow, and a retention that fits. See
	// monitoring.md#the-forecast-of-disk-space.
	diskFilling = Kind{"disk_filling", warning, "The disk of node {node} will be full within a day", "{remedy}", "{preview}"}
	// Other files will fill the write-ahead log's own disk within a day.
	walDiskFilling = Kind{"wal_disk_filling", warning, "The WAL disk of node {node} will be full within a day", WALDiskFull.next, ""}
	// A disk responds slowly; critical if commits have waited 5 s for it.
	DiskSlow = Kind{"disk_slow", warning, "The disk of node {node} is slow or hangs",
		"Check the disk and what else uses it. The node leads again once its disk is fast and has space.", ""}
	demotedForDisk = Kind{DiskSlow.name, warning, "Node {node} is demoted because of its disk", DiskSlow.next, demoted.command}
	diskHung       = Kind{DiskSlow.name, critical, "The disk of node {node} hangs, and writes wait for it", DiskSlow.next, ""}
	// A file system is read-only, or returns I/O errors.
	diskFailed = Kind{"disk_failed", critical, "The disk of node {node} takes no writes",
		"Read the kernel's log. Stop the node, repair the file system or replace the disk, and start the node.", ""}
	// Appends to a leader or an in-sync replica fail.
	writesFail = Kind{"writes_failing", critical, "Node {node} cannot write {partitions}",
		"Check the disk, and read the kernel's log. This notice ends with the next write that succeeds, or a minute after the last attempt.", explainCommand}
	// Records have waited 5 s for the in-sync replicas, whatever the cause.
	commitsStall = Kind{"commits_stalled", critical, "Writes to {partitions} on node {node} are not acknowledged",
		"Check the disks and the network of the nodes that are waited for. If all nodes are busy, limit the clients with quotas.", explainCommand}
	// Appends to a replica outside the ISR fail.
	copiesFail = Kind{"replica_failing", warning, "Node {node} cannot write its replicas of {partitions}",
		"Check the disk, and read the kernel's log. The node tries again.", explainCommand}
	// Log compaction is failing.
	Uncleanable = Kind{"compaction", warning, "Compaction fails on node {node}", "Read the node's log; repair damage first.", ""}
	Cramped     = Kind{Uncleanable.name, warning, "Node {node} has too little space for compaction",
		"Delete or empty another topic, or enlarge the disk. The node then goes on by itself.", ""}
	// Records are corrupt, and no other replica can repair them.
	DamagedAlone = Kind{"damage_without_replica", critical, "{partitions} on node {node} {is} damaged, with no other replica",
		"Consumers cannot read the damaged offsets. Restore the files, or move the consumers past them.", "chronik audit"}
	CoordinatorDamaged = Kind{DamagedAlone.name, critical,
		"{partitions} on node {node} {is} damaged, with no intact replica in sync",
		"Groups, transactions or schemas there that are loaded are still served from memory: " +
			"save them before a restart. They cannot be loaded again. " +
			"Start the other replicas, or restore the files. " +
			"Otherwise see what is lost, and accept it by repeating the command without --dry-run. " +
			"If all replicas are damaged and none leads, first run 'chronik cluster elect --unclean TOPIC/PARTITION'.",
		"chronik topic empty {example} --dry-run"}
	// A replica has corrupt records.
	Damaged = Kind{"damage", warning, "{partitions} on node {node} {is} damaged",
		"The node repairs them from other replicas. Follow the repair, and check the disk.", "chronik audit"}
	// A node cannot open or read the files of a replica, or remove those of a deleted topic, for
	// example for lack of permission; critical without another replica.
	Unreadable = Kind{"files_unreadable", warning, "Node {node} cannot read the files of {partitions}",
		"Give the node's user read and write access to the files, or check the disk. The replicas then recover by themselves.", "chronik audit"}
	UnreadableAlone = Kind{Unreadable.name, critical, "Node {node} cannot read the files of {partitions} with no other replica",
		Unreadable.next, "chronik audit"}
	Unerased = Kind{Unreadable.name, warning, "Node {node} cannot remove the files of a deleted topic",
		"Correct their permissions, or remove them.", ""}
	// Replicas have different records at the same offsets.
	Differs = Kind{"replicas_differ", warning, "{partitions} led by node {node} had replicas with different records",
		"The wrong copy is repaired if most replicas agree. Compare the replicas again.", "chronik audit"}
	// A node has [records that may have been
	// acknowledged](damage.md#records-that-are-kept-aside), and that the other
	// replicas lack; or it cannot copy them to a file.
	RecordsKept = Kind{"records_kept", warning, "Node {node} has records of {partitions} that the other replicas lack",
		"Their producers may have sent them again. Print the file, produce only the records that the topic lacks, and delete it. " +
			"The node deletes it after 7 days.", "chronik log dump FILE"}
	KeepFails = Kind{RecordsKept.name, warning, "Node {node} cannot save records of {partitions} that the other replicas lack",
		"Free space on the disk, or check it. The node tries again, and until then the replica neither follows nor is removed.", ""}
	KeepWaits = Kind{RecordsKept.name, warning, "Node {node} may have records of {partitions} that the other replicas lack",
		"Keep its data. The replica has moved away, and is compared with the leader once there is one.", explainCommand}
	// A topic that is not compacted has a hole, or the bucket lacks records that a replica has.
	Missing = Kind{"records_missing", warning, "Node {node} has found that records of {partitions} are missing",
		"Produce the records again if you can. Deleting the records up to the end of the range ends this warning.", "chronik audit"}
	ObjectLost = Kind{Missing.name, warning, "Node {node} keeps records of {partitions} that the bucket has lost",
		"Remove what deletes objects, such as a lifecycle rule. Then run `chronik tier flush TOPIC` to upload them again.",
		"chronik tier verify"}
	// After `chronik recover`, another cluster runs with the same cluster ID. See
	// lost-majority.md#nodes-recovered-separately.
	SplitCluster = Kind{"split_cluster", critical, "Node {node} has found another cluster with this cluster's ID",
		"Clients may write to either, and the two cannot be merged. Stop the one that you give up, " +
			"move its data directories aside, and start its nodes again.", ""}
	// A node has formed a cluster by itself, and a member of another one dials it as its own. See
	// disks.md#an-empty-disk.
	Expected = Kind{"expected_elsewhere", critical, "Another cluster expects node {node} at its address",
		"If the node has lost its disk, it has formed a cluster of its own, and its clients' records miss the real one. " +
			"Export them, move its data directory aside, and start it with cluster.join. " +
			"If you have given up the other cluster, stop its nodes.", ""}
	// A node has stopped because the others have lost committed metadata. See
	// damage.md#damaged-metadata.
	Diverged = Kind{"metadata_diverged", critical, "Node {node} reports that the cluster has lost committed metadata",
		"Do not empty the stopped node: it may have the only copy of topics. Its last message names the next steps.", ""}
	// A node keeps records of topics that the metadata neither have nor remember as deleted. See
	// damage.md#damaged-metadata.
	UnknownTopics = Kind{"unknown_topics", warning, "Node {node} keeps records of topics that the metadata do not know",
		"Read the logs of nodes that do not start. If the topics were deleted, or you have saved their files, " +
			"stop the node and move these directories out of its data directory.", ""}
	// Another cluster, such as a promoted standby, has taken over this cluster's data in object
	// storage.
	Replaced = Kind{"region_replaced", critical, "Node {node} refuses writes, because another cluster has taken over",
		"Move the clients to the promoted cluster.", "chronik region status"}
	// The cluster cannot use its object storage, for example because a node has the wrong bucket.
	bucketFails = Kind{"bucket", warning, "The bucket cannot be used",
		"Correct the bucket or its credentials; until then, disks fill up.", "chronik tier check"}
	// Deleted records may have been in the bucket for more than two hours, or a receipt of
	// `chronik erase` is overdue or needs an operator. See erasure.md#when-erasure-is-late.
	Erasure = Kind{"erasure", warning, "Node {node} is late in erasing deleted records from the bucket",
		"Remove the cause, such as an offline partition or a bucket that refuses deletions; the node tries again.", "chronik tier check"}
	erasureLate = Kind{Erasure.name, warning, "Erasure {erasure} is overdue",
		"Remove the cause that its receipt names. Until it is complete, copies of the records may be left.",
		"chronik erasures {erasure}"}
	erasureStuck = Kind{Erasure.name, warning, "Erasure {erasure} needs an operator",
		erasureLate.next, erasureLate.command}
	// Uploads for tiered storage fail.
	Uploads = Kind{"uploads", warning, "Node {node} cannot upload {partitions}",
		"Restore access to the bucket; until then, the records stay on the disk.", "chronik tier check"}
	// Backups fail.
	Backups = Kind{"backups", warning, "Backups fail on node {node}",
		"Restore access to the bucket; until then, a restore loses recent changes.", "chronik tier check"}
	// Retention waits for a backup or a table that has stalled. See
	// recovery.md#deletions-wait-for-uploads.
	AwaitsBackup = Kind{"retention_waits", warning, "Retention waits for the backup of {partitions} on node {node}",
		"Get the uploads going again. The records are deleted without a backup once a disk is low on space, " +
			"or backup.keep.ms after they have expired.", "chronik tier check"}
	AwaitsTable = Kind{AwaitsBackup.name, warning, "Retention waits for the table of {partitions} on node {node}",
		"Get the table going again, or set chronik.table=none. " +
			"The table loses the records once a disk is low on space.",
		"chronik table list"}
	// An Iceberg table cannot be written.
	Tables = Kind{"tables", warning, "Node {node} cannot continue a table",
		"Remove the cause; the table then catches up. Retention waits for it while the disks have room.",
		"chronik table list"}
	// The bucket lacks a file of an Iceberg table, for example because its directory was deleted.
	// See tables.md#a-lost-data-file.
	TableDamaged = Kind{"table_damaged", warning, "Queries of a table on node {node} fail, because a file is missing",
		"Put the file back. Or start a new table: set chronik.table=none, delete the table's directory, " +
			"and set chronik.table=iceberg.", "chronik table list"}
	// A field's values are in several columns until its Iceberg table has been rewritten. See
	// tables.md#when-a-type-changes.
	TableSplit = Kind{"table_split", warning, "A table on node {node} has a split field until it is rewritten",
		"Wait for the rewrite, or remove what holds it up. Until it ends, query all columns of the field.",
		"chronik table list"}
	// A [table of latest rows](latest-rows.md#problems) is stale, or may have wrong rows.
	LatestStale = Kind{"latest_rows", warning, "Node {node} has a stale table of latest rows",
		"Remove the cause; the table then catches up.", "chronik table list"}
	LatestDoubtful = Kind{LatestStale.name, warning, "A table of latest rows on node {node} may have wrong rows",
		"Write the keys of those rows again, or tombstones for them; see docs/reference/latest-rows.md#problems.",
		"chronik table list"}
	// Uploads of recent records for a standby cluster or a backup fail.
	Region = Kind{"region", warning, "Node {node} does not upload recent records for the second region or the backup",
		"Check the access of both regions to the bucket.", "chronik region status"}
	// [Replication through object storage](zones.md#when-the-bucket-fails) is failing.
	Transit = Kind{"transit", warning, "Node {node} replicates to other racks over the network instead of the bucket",
		"Restore the access of all nodes to the bucket; until then, the cloud charges for this traffic.", "chronik tier check"}
	// A [migration link](../features/migration.md#watch-the-copy) has stopped copying partitions,
	// and needs an operator.
	LinkStopped = Kind{"link_stopped", warning, "{partitions} led by node {node} stopped following a link",
		"Decide how to go on before the source deletes more records.", "chronik link status"}
	// A migration link is retrying partitions after a failure.
	LinkWaits = Kind{"link_waits", warning, "Node {node} cannot copy {partitions} from the source of a link",
		"Check the source, the network and the link's login; the node tries again.", "chronik link status"}
	// A migration link has some other failure.
	LinkFails = Kind{"link", warning, "A link has problems on node {node}",
		"Remove the cause; the node tries again.", "chronik link status"}
	// A certificate has expired.
	Expired = Kind{"certificate_expired", critical, "A certificate of node {node} has expired",
		"Replace the file; no restart is needed. Until then, new connections fail.", ""}
	// A certificate expires within 30 days. A short-lived one is reported in the last quarter of
	// its lifetime.
	Expiring = Kind{"certificate_expiring", warning, "A certificate of node {node} expires soon",
		"Replace the file; no restart is needed.", ""}
	// [A bug has ended requests or background jobs](troubleshooting.md#a-node-logs-a-panic) within
	// the last hour.
	Panicked = Kind{"panic", warning, "A bug has ended requests or jobs on node {node}",
		"Report the bug, with the stack from the node's log. Jobs are retried. This notice ends an hour after the last panic.", ""}
	// [An assertion has failed](troubleshooting.md#a-node-logs-a-broken-invariant) since the node
	// started.
	BrokenInvariant = Kind{"invariant_broken", warning, "A bug has broken an invariant on node {node}",
		"Report the bug, with the lines \"an invariant is broken\" from the node's log. " +
			"This notice ends when the node restarts.", ""}
	// The cluster has ACLs, but a node does not enforce them.
	IgnoresRules = Kind{"acls_ignored", warning, "Node {node} ignores the cluster's ACLs",
		"Set acl=true on the node, and restart it.", ""}
	// Only one of a user's two SCRAM passwords was changed, so the old one may still work. See
	// security.md#manage-users.
	OldPassword = Kind{"old_password", warning, "Only one of a user's two passwords was changed",
		"Set both with chronik user password NAME. Until then, the old password works with the other mechanism.",
		"chronik user list"}
	// Everyone who signs in has full access, because no ACLs are enforced. See
	// ../operate/sign-on.md.
	OpenSignOn = Kind{"sign_on_without_acls", warning, "Everyone who signs in at node {node} has full access",
		"Set acl=true on all nodes, restart them, and give users or their roles permissions with chronik acl.", ""}
	// A node restricts its clients, but its cluster port admits everyone. See
	// security.md#between-nodes.
	OpenClusterPort = Kind{"cluster_port_open", warning, "The cluster port of node {node} bypasses logins and ACLs",
		"Create certificates with chronik cert cluster, and roll out cluster.tls=prefer " +
			"and then cluster.tls=required " +
			"(docs/operate/tls.md). If the network admits only the nodes, set cluster.tls=off.", ""}
	// Kafka clients must log in, but other hosts can read the metrics without a login. See
	// security.md#metrics-and-status.
	OpenMetrics = Kind{"metrics_open", warning, "The metrics of node {node} name topics and groups to everyone",
		"Give Prometheus a login, and then set http.reads.authorize=true. " +
			"To leave metrics and metadata open on purpose, set it to false.", ""}
	// A user has created another user's delegation token, which needs no permission without ACLs.
	// See security.md#who-may-manage-tokens.
	OpenTokens = Kind{"tokens_without_acls", warning, "Node {node} lets each user create delegation tokens of others",
		"Revoke unwanted tokens with chronik user password NAME --end-connections, and set acl=true. " +
			"If all users are trusted, set acl=false.", ""}
	// The node [keeps Kafka clients waiting](recovery.md#clients-during-a-restore) until the
	// cluster is restored.
	AwaitsRestore = Kind{"awaits_restore", warning, "Node {node} keeps Kafka clients waiting until the cluster is restored",
		"Run the restore. To start with an empty cluster instead, restart the nodes without restore.await.", "chronik restore --dry-run"}
	// A standby lacks [settings of its primary](recovery.md#settings-from-the-old-nodes-files), and
	// cannot be promoted.
	StandbySettings = Kind{"region_settings", warning, "Node {node} lacks settings of the primary cluster",
		"Add the settings on all nodes; until then, this standby cannot be promoted.", "chronik region status"}
	// A standby lacks state of its primary that is
	// [above its cluster level](region.md#cluster-levels).
	StandbyLevel = Kind{"region_level", warning, "This standby lacks state of the primary cluster, which has a higher level",
		"Raise this cluster's level. Records are copied meanwhile.", "chronik cluster upgrade --dry-run"}
	// A standby [cannot copy partitions](region.md#failures): they differ from the primary's, or
	// have made no progress for a minute.
	StandbyStuck = Kind{"region_stuck", warning, "Node {node} cannot copy {partitions} from the primary cluster",
		"Remove the cause; until then, a promotion loses the primary's newer records there.", "chronik region status"}
	// The file in [`apply.file`](apply.md#at-the-start-of-a-node) could not be applied.
	Unapplied = Kind{"apply_file", warning, "Node {node} has not applied all of apply.file",
		"Correct the file, or remove the cause; the node tries again.", ""}
	// The file in `apply.file` differs between nodes.
	filesDiffer = Kind{"apply_files_differ", warning, "The nodes have different files in apply.file",
		"Give all nodes the same file. A changed ConfigMap needs about a minute to reach all pods.", ""}
	// An operator has paused a consumer group or a queue.
	GroupPaused = Kind{"group_paused", warning, "A group is paused, so its members get no records",
		"Resume the group with chronik group resume once the reason for the pause is gone.", "chronik group list"}
	// A share group's dead letters cannot be written.
	DeadLetters = Kind{"dead_letters", warning, "Node {node} cannot write dead letters of {partitions}",
		"Remove the cause; the node keeps the records and tries again.", "chronik group lag"}
	// A share group's dead-letter topic is missing, or does not accept dead letters.
	DeadLetterTopic = Kind{"dead_letter_topic", warning, "The dead-letter topic of a share group takes no letters",
		"Repair the topic, or change the group's errors.deadletterqueue.topic.name; until then, dead records fill its window.", ""}
	// In the last hour, records were deleted before a share group had processed them.
	QueueLoss = Kind{"queue_loss", warning, "Unfinished records of share groups were deleted from {partitions} on node {node}",
		"Add members, raise the topic's retention or set the group's chronik.share.hold.retention=true; delete a group that is no longer used. This notice ends after an hour.", "chronik group lag"}
	// In the last hour, an idle group that had run more than once has lost its offsets in a topic
	// that keeps its records. See client-state.md#when-offsets-expire.
	OffsetsExpired = Kind{"offsets_expired", warning, "Idle groups of node {node} have lost offsets that they may need",
		"Delete unused groups, or set group.max.idle.ms. Reset a group before it runs again. " +
			"This notice ends after an hour.", "chronik group list"}
	// Producers, groups or other [client state](client-state.md) use 75% of their memory budget;
	// names the application that causes the growth.
	clientState = Kind{"client_state", warning, "Node {node} is running out of memory for {state}",
		"Stop the growth: {remedy}. If it is intended, raise the node's memory limit.", ""}
	// A share group without members is holding back retention or compaction.
	QueueHold = Kind{"queue_hold", warning, "Node {node} keeps expired records of {partitions} for share groups without members",
		"Start a member, delete the group, or set its chronik.share.hold.retention=false; until then, the topic grows.", "chronik group lag"}
	// A group or a queue is further behind than its `chronik.max.behind.ms` allows.
	GroupBehind = Kind{"group_behind", warning, "The group {group} is too far behind in {partitions}",
		"Remove the cause, or add members. If the delay is acceptable, raise the group's chronik.max.behind.ms.",
		"chronik explain {group}"}
	MoreBehind = Kind{GroupBehind.name, warning, "Further groups of node {node} are too far behind",
		GroupBehind.next, "chronik group lag"}
	// In the last 10 minutes, records were stored while a deduplication window was shorter than
	// `chronik.dedup.records`. See deduplication.md#a-short-window.
	ShortWindow = Kind{"dedup_window_short", warning, "Node {node} may have stored duplicates in {partitions}",
		"If memory is short, lower chronik.dedup.records or add nodes. If the bucket is slow, raise the topic's " +
			"local retention. This notice ends after 10 minutes.", ""}
	// A transaction has been open for 5 minutes.
	Transactions = Kind{"transactions", warning, "Open transactions hold up read_committed consumers of {partitions}",
		"If the producer is gone, abort its transaction or wait for its timeout.", "chronik txn list"}
	// Transactions could not be checked, because a coordinator is still loading.
	Unchecked = Kind{"unchecked", warning, "Node {node} could not check its transactions",
		"Look again in a moment: the coordinator may be loading them.", "chronik txn list"}
)

// with returns the kind with more fields filled in. It takes pairs of a field and its value.
func (k Kind) with(pairs ...string) *Kind {
	fill := strings.NewReplacer(pairs...).Replace
	k.summary, k.next, k.command = fill(k.summary), fill(k.next), fill(k.command)
	return &k
}
