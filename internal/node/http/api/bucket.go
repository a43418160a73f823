package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// BackupsView is the response to GET /v1/backups: the clusters that can be restored from the
// bucket.
type BackupsView struct {
	Bucket    string       `json:"bucket"`
	Directory string       `json:"directory"`        // this cluster's directory in the bucket
	Fenced    string       `json:"fenced,omitempty"` // why this cluster does not use the bucket
	Clusters  []BackupView `json:"clusters"`
}

// BackupView is a cluster's newest backup.
type BackupView struct {
	Directory  string       `json:"directory"`
	Cluster    string       `json:"cluster"` // the ID of the cluster that uses the directory now
	Saved      time.Time    `json:"saved"`
	Topics     int          `json:"topics"`
	Partitions int          `json:"partitions"`
	HasObjects bool         `json:"has_objects"` // the bucket has objects of topics, which may be newer than the backup
	Restoring  bool         `json:"restoring"`   // a restore is in progress
	Restored   *RestoreView `json:"restored"`    // this cluster's restore from the directory; null if no restore has finished
}

// ProtectionView is the response to GET /v1/backups/topics: how far the topics would survive the
// loss of the cluster.
type ProtectionView struct {
	Enabled bool                  `json:"enabled"` // the cluster has backup.enable
	Topics  []TopicProtectionView `json:"topics"`  // by name, without internal topics
	// Barred says why this cluster cannot write to the bucket; absent if it can. It may be set
	// although backups are enabled.
	Barred string `json:"barred,omitempty"`
	// KeepSeconds is how long deleted topics and records can be restored.
	KeepSeconds float64            `json:"keep_seconds"`
	Deleted     []DeletedTopicView `json:"deleted"` // deleted topics that can be restored, the latest first
}

// TopicProtectionView says how well the bucket protects a topic against the loss of the cluster.
type TopicProtectionView struct {
	Topic string `json:"topic"`
	State string `json:"state"` // protected, behind, unprotected, opted_out, or stuck while it is restored
	// AgeSeconds is the age beyond which all committed records are in the bucket; null if unknown.
	AgeSeconds *float64 `json:"age_seconds"`
	Why        string   `json:"why,omitempty"` // why the topic is not protected
}

// Some values of the field State of a TopicProtectionView.
const (
	TopicProtected = "protected"
	TopicOptedOut  = "opted_out"
	TopicStuck     = "stuck"
)

// RestoreView describes a restore or, with the parameter directory, the plan of a restore.
type RestoreView struct {
	Directory string     `json:"directory"`
	Saved     time.Time  `json:"saved"`    // when the backup was written
	Finished  *time.Time `json:"finished"` // null for a plan
	Topics    int        `json:"topics"`
	Groups    int        `json:"groups"`
	Records   int64      `json:"records"` // number of offsets in the bucket
	Lost      []LostView `json:"lost"`    // records that the cluster had and the bucket lacks
	Failed    []string   `json:"failed"`
	// Missing are those records of the field lost whose objects are missing or damaged. The others
	// were never uploaded.
	Missing []LostView `json:"missing"`
	// Doubtful are restored records that the replaced cluster may have lost, as in an unclean
	// election. They are kept because they may be the last copy.
	Doubtful []LostView `json:"doubtful,omitempty"`
	// Reported is the time up to which the field lost lists all losses; null if unknown.
	Reported *time.Time `json:"reported"`
	// AbortedIn are the topics in which the restore aborts committed transactions, because the
	// transactions were not published completely. Empty in a plan.
	AbortedIn []string `json:"aborted_in"`
	// EmptyTopics had no remote storage: the topics are restored, but without their records.
	EmptyTopics    []string             `json:"empty_topics"`
	DroppedOffsets []DroppedOffsetsView `json:"dropped_offsets"`
	Skipped        []SkippedView        `json:"skipped"` // records in the bucket that are not restored
	Notes          []string             `json:"notes"`   // what an operator should check
	// MissingSettings has a message for each setting that the nodes need first; only in a plan.
	MissingSettings []string `json:"missing_settings,omitempty"`
	// SettingNotes are those notes that are about other differences in settings; only in a plan.
	SettingNotes []string `json:"setting_notes,omitempty"`
	// Saving is true until this cluster's own metadata backups and its own objects in the bucket
	// contain everything that was restored.
	Saving bool `json:"saving"`
	// Sparse is true if the fields records and lost may count offsets without a record, such as
	// those of transaction markers and of compacted records.
	Sparse bool `json:"sparse,omitempty"`
	// Hazards are the losses that need chronik restore --accept-loss. Only a plan has them.
	Hazards []HazardView `json:"hazards,omitempty"`
}

// HazardView is a loss that can split or abort transactions, or bring deleted values back.
type HazardView struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Why       string `json:"why"`
	// End is the offset after a gap; absent for other losses. A standby whose log has reached it is
	// not affected.
	End kafka.Offset `json:"end,omitempty"`
}

// PlanProgress is the response to GET /v1/backups?directory=D&progress=true until the plan is
// ready.
type PlanProgress struct {
	Progress string `json:"progress"`
}

// BackupOwner is the response to GET /v1/backups?owner=D: whether the cluster that uses a directory
// still runs.
type BackupOwner struct {
	Cluster string `json:"cluster"`
	Running bool   `json:"running"`
	// LeftSeconds is how much longer the cluster must be silent to count as stopped. Ask again
	// until it is 0.
	LeftSeconds float64 `json:"left_seconds"`
}

// DroppedOffsetsView names the topics in which the offsets of a group are not restored.
type DroppedOffsetsView struct {
	Group  string   `json:"group"`
	Topics []string `json:"topics"`
}

// SkippedView is a range of records in the bucket that the restore does not use. Their objects stay
// until the topic's retention ends.
type SkippedView struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from_offset"`
	To        kafka.Offset `json:"to_offset"` // exclusive
	Prefix    string       `json:"prefix"`    // common prefix of the objects' keys
	Reason    string       `json:"reason"`
}

// LostView is a range of lost records.
type LostView struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from_offset"`
	To        kafka.Offset `json:"to_offset"` // exclusive, as last reported
	Reported  time.Time    `json:"reported"`
}

// TierVerification is the response to GET /v1/tier/verify.
type TierVerification struct {
	Node     kafka.BrokerID `json:"node"`
	Objects  int            `json:"objects"` // objects that passed verification in this request
	Bytes    int64          `json:"bytes"`   // size of the record batches in these objects
	Findings []TierFinding  `json:"findings"`
	Next     string         `json:"next,omitempty"` // where the next request continues; absent once all is verified
}

// TierFinding is an object that differs from the metadata.
type TierFinding struct {
	Kind      string `json:"kind"`            // missing, damaged or unreferenced
	Topic     string `json:"topic,omitempty"` // absent if the cluster has no such topic
	Partition int32  `json:"partition"`
	Object    string `json:"object"`
	Detail    string `json:"detail"`
}

// The kinds of a TierFinding that mean lost records.
const (
	FindingMissing = "missing"
	FindingDamaged = "damaged"
)

// NeededLevelView is the cluster level at which a standby has all state of its primary.
type NeededLevelView struct {
	Level int32  `json:"level"`
	Why   string `json:"why"` // names what the standby lacks
}

// RegionView is the response to GET /v1/region: how this cluster follows another one.
type RegionView struct {
	// Follows is the followed cluster's directory in the bucket; empty if this cluster follows no
	// other.
	Follows string `json:"follows"`
	Cluster string `json:"cluster"` // the ID of the cluster that uses the directory now
	// Fenced is why this cluster does not use its directory in the bucket, if it follows no other
	// cluster.
	Fenced   string     `json:"fenced,omitempty"`
	Saved    *time.Time `json:"saved"` // when the other cluster last saved its metadata
	Promotes bool       `json:"promotes"`
	// Stalled is true if the standby may lack more than the other cluster's last minute. The bucket
	// should then be checked for hazards before a promotion.
	Stalled bool `json:"stalled,omitempty"`
	// Restores is true if the promotion is a restore.
	Restores bool `json:"restores,omitempty"`
	// MissingSettings are those problems that name a setting which the nodes need for a promotion.
	MissingSettings []string `json:"missing_settings,omitempty"`
	// NeedsLevel is set while the standby lacks state of the other cluster that is above its level.
	NeedsLevel *NeededLevelView `json:"needs_level,omitempty"`
	// Progress says what a restore or promotion is doing; absent without one.
	Progress string `json:"progress,omitempty"`
	// Published is true if the followed cluster publishes its new records
	// (region.publish.interval.ms).
	Published bool `json:"published"`
	// Unread is true while the nodes have not read enough of the bucket to know whether the
	// followed cluster publishes its records.
	Unread bool `json:"unread,omitempty"`
	// LagSeconds is the age up to which this cluster has all records of the followed cluster; null
	// if that cluster does not publish records, or if the age is not known yet.
	LagSeconds *float64 `json:"lag_seconds"`
	LagBytes   int64    `json:"lag_bytes"` // published, but not yet in this cluster
	// LagRecords is the number of offsets that the followed cluster is known to have and this
	// cluster lacks.
	LagRecords int64                 `json:"lag_records"`
	Problems   []string              `json:"problems"`
	Partitions []RegionPartitionView `json:"partitions"`
	// Kept are the topics that have left the followed cluster's backup, and still have records in
	// this cluster.
	Kept []KeptTopicView `json:"kept,omitempty"`
}

// KeptTopicView is a topic that a standby keeps, but gets no new records for. Deleting the topic in
// the followed cluster erases it.
type KeptTopicView struct {
	Topic      string     `json:"topic"`
	LastRecord *time.Time `json:"last_record"` // the largest timestamp of its records; null if unknown
}

// RegionPartitionView compares a partition with the same partition in the followed cluster.
type RegionPartitionView struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	End       kafka.Offset `json:"end_offset"`
	KnownEnd  kafka.Offset `json:"known_end_offset"` // the end offset in the followed cluster, as last reported
	Reported  *time.Time   `json:"reported"`
	Missing   int64        `json:"missing_records"`
	Waits     string       `json:"waits,omitempty"` // why the partition makes no progress
	// Differs is true if this cluster has records that the followed cluster has lost; see chronik
	// region discard.
	Differs bool `json:"differs,omitempty"`
	// Unaccepted is true if a restore or promotion waits for --accept-loss with this topic.
	Unaccepted bool `json:"unaccepted,omitempty"`
}

// TablesView is the response to GET /v1/tables.
type TablesView struct {
	Tables []TableView `json:"tables"`
}

// TableView is the table of a topic with chronik.table=iceberg.
type TableView struct {
	Topic string `json:"topic"`
	// Followed is true on a standby cluster, which does not write the table. The field error then
	// names the writer.
	Followed bool `json:"followed,omitempty"`
	// Records, files and bytes of the last commit.
	Records int64 `json:"records"`
	Files   int64 `json:"files"`
	Bytes   int64 `json:"bytes"`
	// LagRecords is the number of committed offsets that were not in the table after the last
	// attempt to extend the table; -1 if unknown.
	LagRecords int64 `json:"lag_records"`
	// LagSeconds is the time since the table had all committed records; 0 while the table is up to
	// date.
	LagSeconds float64 `json:"lag_seconds"`
	// AgeSeconds is the age beyond which all committed records are known to be in the table; absent
	// until the node that writes the table has caught up once.
	AgeSeconds *float64 `json:"age_seconds,omitempty"`
	// Skipped is the number of offsets that retention deleted before they were in the table.
	Skipped int64 `json:"skipped"`
	// KeptWhole is the number of record values that are stored whole in the column kafka.value,
	// because one of their fields has no column.
	KeptWhole int64 `json:"kept_whole"`
	// Unmatched is the number of values that have no schema or do not match their schema; these
	// values are in kafka.value, too. In a table of JSON, they are the values that are not objects.
	Unmatched int64 `json:"unmatched"`
	// Advice names the setting that would give columns to the unmatched values of a table of JSON.
	Advice string `json:"advice,omitempty"`
	// Rewriting says how far the table is with a rewrite that changes the type of a column.
	Rewriting string `json:"rewriting,omitempty"`
	// Damage says which of the table's files the bucket has lost, and what to do.
	Damage string `json:"damage,omitempty"`
	// Error is why the last attempt to extend the table failed.
	Error string `json:"error,omitempty"`
	// Latest is absent unless the topic has chronik.table.latest=true.
	Latest *LatestTableView `json:"latest,omitempty"`
}

// LatestTableView is the table with the latest row of each key of a topic.
type LatestTableView struct {
	// Rows, files and bytes of the last commit.
	Rows  int64 `json:"rows"`
	Files int64 `json:"files"`
	Bytes int64 `json:"bytes"`
	// Building is true while the table is built from all rows of the topic's first table. Queries
	// get the earlier rows until then, if there are any.
	Building bool `json:"building,omitempty"`
	// LagRecords is the number of offsets that the first table is ahead; -1 if unknown.
	LagRecords int64 `json:"lag_records"`
	// LagSeconds is for how long the first table has been ahead.
	LagSeconds float64 `json:"lag_seconds"`
	// AgeSeconds is the age beyond which the table is known to reflect all committed records;
	// absent until the node that writes the table has caught up once.
	AgeSeconds *float64 `json:"age_seconds,omitempty"`
	// Keyless is the number of records that were left out because they have no key.
	Keyless int64 `json:"keyless"`
	// Problems say why the table is stale or may have wrong rows. Health reports them too.
	Problems []string `json:"problems,omitempty"`
	// Advice is set if the table is empty because the records have no keys.
	Advice string `json:"advice,omitempty"`
	// Location is the table's directory; only in the description of one table, once it is built.
	Location string `json:"location,omitempty"`
}

// TableDetail is the response to GET /v1/tables/TOPIC.
type TableDetail struct {
	TableView
	// Location is the directory of the table, and metadata_location the metadata file of the
	// table's last version; empty before the first commit.
	Location         string       `json:"location"`
	MetadataLocation string       `json:"metadata_location"`
	Committed        *time.Time   `json:"committed"`
	Snapshots        int          `json:"snapshots"`
	Columns          []ColumnView `json:"columns"`
	// ColumnsWithheld is why columns is empty for this client: seeing the names of columns requires
	// the permission to read the topic.
	ColumnsWithheld string `json:"columns_withheld,omitempty"`
	// SplitFields are the fields whose values are in several columns.
	SplitFields []SplitField `json:"split_fields,omitempty"`
	// ColumnLimit is set if the table has reached that limit, so that new fields get no columns.
	ColumnLimit int `json:"column_limit,omitempty"`
	// Warning says why some query engines cannot read the table.
	Warning string `json:"warning,omitempty"`
}

// SplitField is a field of the record values with the columns that have its values.
type SplitField struct {
	Field   string   `json:"field"`
	Columns []string `json:"columns"`
	// Why says why the field stays split, or what will end that.
	Why string `json:"why"`
}

// ColumnView is a column of a table, or a field of a struct column. The name of a field begins with
// the name of its column and a dot.
type ColumnView struct {
	Name string `json:"name"`
	Type string `json:"type"`
	// Field is the field of the record values that the column holds; absent if field and column
	// have the same name.
	Field *string `json:"field,omitempty"`
}

// CatalogConfig is the response to GET /iceberg/v1/config.
type CatalogConfig struct {
	Defaults  map[string]string `json:"defaults"`
	Overrides map[string]string `json:"overrides"`
	Endpoints []string          `json:"endpoints"`
}

// CatalogNamespaces lists the namespaces of the catalog.
type CatalogNamespaces struct {
	Namespaces [][]string `json:"namespaces"`
}

// CatalogNamespace is a namespace of the catalog.
type CatalogNamespace struct {
	Namespace  []string          `json:"namespace"`
	Properties map[string]string `json:"properties"`
}

// CatalogTables lists the tables of a namespace.
type CatalogTables struct {
	Identifiers []CatalogTable `json:"identifiers"`
}

// CatalogTable is the name of a table in the Iceberg catalog.
type CatalogTable struct {
	Namespace []string `json:"namespace"`
	Name      string   `json:"name"`
}

// CatalogLoaded is a table with the metadata of its last version, as Iceberg specifies them.
type CatalogLoaded struct {
	MetadataLocation string            `json:"metadata-location"`
	Metadata         any               `json:"metadata"`
	Config           map[string]string `json:"config"`
}

// CatalogProblem is the body of every response of the catalog that reports an error.
type CatalogProblem struct {
	Error CatalogError `json:"error"`
}

// CatalogError is an error in Iceberg's form.
type CatalogError struct {
	Message string `json:"message"`
	Type    string `json:"type"`
	Code    int    `json:"code"`
}

// EarlierTable is part of the refusal of GET /v1/tables/TOPIC if the topic's table is turned off,
// but still in the bucket.
const EarlierTable = "Its earlier table is still in"
