package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// NewLink is the body of POST /v1/links.
type NewLink struct {
	Name   string   `json:"name"`
	Source []string `json:"source"` // HOST:PORT of brokers of the other cluster
	// Topics and Exclude are patterns with *, ? and [a-z]. By default, the link copies all topics
	// whose names do not begin with "_".
	Topics         []string          `json:"topics,omitempty"`
	Exclude        []string          `json:"exclude,omitempty"`
	BytesPerSecond int64             `json:"bytes_per_second,omitempty"` // the rate limit for all nodes together; by default none
	TopicConfig    map[string]string `json:"topic_config,omitempty"`     // settings for new topics, which override the source's
	Login          *LinkLogin        `json:"login,omitempty"`
	Scope          LinkScope         `json:"scope,omitzero"`
}

// LinkLogin says how the nodes log in at the source. If neither field is set, they connect without
// a login.
type LinkLogin struct {
	// Properties are those of a Kafka client, with certificates and keys as text. They cannot name
	// files. No response contains them.
	Properties map[string]string `json:"properties,omitempty"`
	// OnNodes means that each node has the properties in links/NAME.properties in its data
	// directory.
	OnNodes bool `json:"on_nodes,omitempty"`
}

// LinkChange is the body of PATCH /v1/links/{link}. Fields that are left out stay as they are.
type LinkChange struct {
	Source         []string   `json:"source,omitempty"` // new addresses of the same cluster; send login again if the link has one
	Topics         []string   `json:"topics,omitempty"` // new patterns; topics that are already linked stay linked
	Exclude        *[]string  `json:"exclude,omitempty"`
	BytesPerSecond *int64     `json:"bytes_per_second,omitempty"`
	Paused         *bool      `json:"paused,omitempty"`
	Login          *LinkLogin `json:"login,omitempty"`
	Scope          *LinkScope `json:"scope,omitempty"` // replaces the whole scope
}

// LinkDeletion is the body of DELETE /v1/links/{link}.
type LinkDeletion struct {
	Topics bool `json:"topics,omitempty"` // also delete the topics that are not open for writing
}

// LinkResumption is the body of POST /v1/links/{link}/resume.
type LinkResumption struct {
	Topic     string `json:"topic"`
	Partition *int32 `json:"partition,omitempty"` // by default all that have stopped
	// Action is retry (the default), skip to go on without what the source has deleted, discard to
	// remove what the source has lost, or recopy to delete the topic here and copy it anew.
	Action string `json:"action,omitempty"`
}

// LinkResult is the effect of a change of a link.
type LinkResult struct {
	// Account lists the source's topics, groups and schemas, and whether each was copied. It is set
	// for a deletion and for LinkAccounting.
	Account []LinkItem `json:"account,omitempty"`

	Name     string   `json:"name"`
	Topics   []string `json:"topics,omitempty"`   // the topics that will be created or get partitions, or that are deleted
	Resumed  []int32  `json:"resumed,omitempty"`  // the partitions that are copied again
	Problems []string `json:"problems,omitempty"` // why selected topics cannot be copied
	Warnings []string `json:"warnings,omitempty"` // what a deletion loses, or leaves at the source
	// Findings say what else the link leaves out.
	Findings []LinkFinding `json:"findings,omitempty"`
}

// LinksView is the response to GET /v1/links.
type LinksView struct {
	Links []LinkView `json:"links"`
}

// LinkView is a link to another Kafka cluster.
type LinkView struct {
	Name           string            `json:"name"`
	Source         []string          `json:"source"`
	Cluster        string            `json:"cluster"` // the ID of the source
	Topics         []string          `json:"topics"`
	Exclude        []string          `json:"exclude"`
	BytesPerSecond int64             `json:"bytes_per_second"`
	TopicConfig    map[string]string `json:"topic_config,omitempty"`
	Scope          LinkScope         `json:"scope"`
	Paused         bool              `json:"paused"`
	Login          string            `json:"login"` // none, sent or on_nodes
	Created        time.Time         `json:"created"`
	States         map[string]int    `json:"states"` // the number of topics in each state
	Stopped        int               `json:"stopped_partitions"`
}

// LinkStatusView is the response to GET /v1/links/{link}.
type LinkStatusView struct {
	Link LinkView `json:"link"`
	// Idle says why the link fetches nothing although nothing fails, as while it is paused.
	Idle string  `json:"idle,omitempty"`
	Lag  LinkLag `json:"lag"` // the lag of all topics together
	// CopiedPerSecond and GrowthPerSecond are the rates, in bytes, at which the nodes copied and
	// the source grew, averaged over the last minute.
	CopiedPerSecond int64 `json:"copied_bytes_per_second"`
	GrowthPerSecond int64 `json:"source_bytes_per_second"`
	// SecondsLeft is the time until the slowest node has caught up; null if that is unknown, or if
	// the source grows faster.
	SecondsLeft *float64          `json:"seconds_left"`
	Problems    []string          `json:"problems"`
	Notes       []string          `json:"notes,omitempty"` // what the link leaves out by design
	Holds       []LinkHold        `json:"holds"`           // reasons for stopped partitions come first
	Topics      []LinkedTopicView `json:"topics"`
}

// LinkLag sums up the lag of the partitions that the link is copying or should be copying.
type LinkLag struct {
	Partitions int `json:"partitions"`
	Stopped    int `json:"stopped"` // partitions that are stopped until an operator decides
	Waiting    int `json:"waiting"` // partitions that have failed and will be retried
	Unknown    int `json:"unknown"` // partitions whose lag is unknown, and missing from the totals
	// Records counts offsets: markers and records that compaction has removed count, too.
	Records int64    `json:"records"`
	Bytes   int64    `json:"bytes"`   // an estimate
	Seconds *float64 `json:"seconds"` // the largest lag in seconds among the partitions for which it is known
	// Skipped is the number of offsets that the source deleted before they were copied.
	Skipped int64 `json:"skipped_records"`
}

// LinkHold is one reason why partitions of a link make no progress.
type LinkHold struct {
	Stopped    string   `json:"stopped,omitempty"` // as in a partition's field stopped; absent if the partitions only wait
	Why        string   `json:"why"`               // the reason, as reported for the first example
	Partitions int      `json:"partitions"`
	Examples   []string `json:"examples"` // TOPIC/PARTITION
}

// LinkedTopicView is a topic that a link has created.
type LinkedTopicView struct {
	Name           string                `json:"name"`
	State          string                `json:"state"` // following, draining, sealed, open, returning or returned
	Since          time.Time             `json:"since"`
	PartitionCount int                   `json:"partition_count"`
	Lag            LinkLag               `json:"lag"`
	Partitions     []LinkedPartitionView `json:"partitions,omitempty"`
}

// LinkedPartitionView compares a partition with the same partition of the source.
type LinkedPartitionView struct {
	Partition int32        `json:"partition"`
	End       kafka.Offset `json:"end_offset"`        // the end of the committed records here; -1 if unknown
	SourceEnd kafka.Offset `json:"source_end_offset"` // as last fetched; -1 if unknown
	// LagRecords is null if the source's end is unknown.
	LagRecords *int64 `json:"lag_records"`
	LagBytes   int64  `json:"lag_bytes"` // an estimate
	// LagSeconds is the time since the field synced. During the initial copy, it is the age of the
	// newest copied record.
	LagSeconds *float64 `json:"lag_seconds"`
	// Synced is the last known time at which the copy had all records of the source, or else the
	// start of the initial copy.
	Synced    *time.Time    `json:"synced"`
	Waits     string        `json:"waits,omitempty"`   // why the partition makes no progress
	Stopped   string        `json:"stopped,omitempty"` // lost, truncated, recreated, differs or compacted
	Skipped   int64         `json:"skipped_records,omitempty"`
	Converted int64         `json:"converted_records,omitempty"` // the number of records converted from message formats 0 and 1
	Cutover   *kafka.Offset `json:"cutover_offset,omitempty"`
}

// LinkScope says what a link copies besides topics. By default that is everything.
type LinkScope struct {
	Skip   []string `json:"skip,omitempty"`   // groups, acls, quotas or schemas
	Groups []string `json:"groups,omitempty"` // patterns of the groups whose offsets are copied
	// SchemasTopic is the topic of the source's schema registry; by default _schemas.
	SchemasTopic string `json:"schemas_topic,omitempty"`
	// SchemaContext is the context, such as .old, that gets the schemas of the source's default
	// context.
	SchemaContext string `json:"schema_context,omitempty"`
}

// LinkFinding is something that a link does not copy, or that differs between the two clusters.
type LinkFinding struct {
	Severity string `json:"severity"` // error, warning or note
	About    string `json:"about"`
	Text     string `json:"text"`
}

// LinkCheck says whether a source can be migrated to this cluster. Numbers that are unknown are -1.
type LinkCheck struct {
	Possible bool           `json:"possible"` // none of the findings is an error, so the migration can begin
	Cluster  string         `json:"cluster"`  // the ID of the source
	Brokers  int            `json:"brokers"`
	Version  string         `json:"version"` // the source's Kafka version, guessed from the requests that it supports
	Topics   []CheckedTopic `json:"topics"`  // the topics that the link would create

	Bytes       int64 `json:"bytes"` // the size of one replica of these topics
	Replicas    int   `json:"replicas"`
	DiskBytes   int64 `json:"disk_bytes"`   // the size of all replicas, without the topics that are tiered here
	BucketBytes int64 `json:"bucket_bytes"` // the size of the topics that are tiered here
	FreeBytes   int64 `json:"free_bytes"`   // free space on the disks of all nodes
	// BytesPerSecond is the expected copy rate: the rate at which one node read a sample, or the
	// link's rate limit.
	BytesPerSecond int64 `json:"bytes_per_second"`
	Growth         int64 `json:"growth_bytes_per_second"` // how fast the topics grew in the last hour
	Seconds        int64 `json:"seconds"`                 // the estimated time until the copy has caught up

	Groups   int           `json:"groups"` // the number of groups with offsets in the topics
	Rules    int           `json:"rules"`
	Quotas   int           `json:"quotas"`
	Subjects int           `json:"subjects"`
	Users    []string      `json:"users"`    // users with a password or ACLs at the source, and no password here
	Findings []LinkFinding `json:"findings"` // the most severe first
}

// CheckedTopic is a topic of the source.
type CheckedTopic struct {
	Name       string `json:"name"`
	Partitions int    `json:"partitions"`
	Offsets    int64  `json:"offsets"`   // end offset minus start offset, summed over the partitions
	Bytes      int64  `json:"bytes"`     // the size of one replica
	Estimated  bool   `json:"estimated"` // the bytes are computed from a sample
	Policy     string `json:"cleanup_policy"`
}

// LinkVerification is the body of POST /v1/links/{link}/verify. The client repeats the request, at
// the same node, until the step is done.
type LinkVerification struct {
	Topics []string `json:"topics,omitempty"` // by default all
	Run    string   `json:"run,omitempty"`    // the field run of the previous response; absent in the first request
}

// LinkCutover is the body of POST /v1/links/{link}/cutover. The client repeats the request until
// the step is done.
type LinkCutover struct {
	Topics []string `json:"topics"` // the topics to open for writing, all together
	// Fence says how ACLs block writes at the source cluster: auto (the default), deny,
	// deny-and-allow or none.
	Fence    string `json:"fence,omitempty"`
	NoVerify bool   `json:"no_verify,omitempty"`
	Force    bool   `json:"force,omitempty"`  // do not ask the source, and abort open transactions
	Cancel   bool   `json:"cancel,omitempty"` // let producers write at the source again, and resume copying
	Run      string `json:"run,omitempty"`    // the field run of the previous response; lets a cancellation end the cutover
}

// LinkReturn is the body of POST /v1/links/{link}/back. The client repeats the request until the
// step is done.
type LinkReturn struct {
	Topics []string `json:"topics"`
	Cancel bool     `json:"cancel,omitempty"` // open the topics for writing again
	Force  bool     `json:"force,omitempty"`  // go on even if the source has changed, or cannot take all records and offsets
	Run    string   `json:"run,omitempty"`    // the field run of the previous response; lets a cancellation end the return
}

// LinkStepDone is the last step of a verification, a cutover, or a move back to the source.
const LinkStepDone = "done"

// LinkProgress is the state of a verification, a cutover, or a move back to the source.
type LinkProgress struct {
	Step  string `json:"step"`            // check, verify, fence, drain, groups, open, copy or done
	Waits string `json:"waits,omitempty"` // why the step is not complete
	// Did lists the changes that this request made; in a dry run, the changes that it would make.
	Did      []string `json:"did,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	Bytes    int64    `json:"bytes,omitempty"` // bytes that the step has read so far
	Run      string   `json:"run,omitempty"`   // send this as run in the next request

	Compared []ComparedPartition `json:"compared,omitempty"`
	Cutovers []CutoverPartition  `json:"cutovers,omitempty"`
	// Account lists the source's topics, groups and schemas, and whether each was copied. Commands
	// add it to their output; the route does not. See LinkAccounting.
	Account []LinkItem `json:"account,omitempty"`
}

// ComparedPartition is the result of the verification of a partition.
type ComparedPartition struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from_offset"`
	To        kafka.Offset `json:"to_offset"` // exclusive
	// SourceStart is below from_offset if the source has older records than this cluster.
	SourceStart kafka.Offset `json:"source_start_offset"`
	// SourceEnd is above to_offset if the source has newer records than were compared.
	SourceEnd  kafka.Offset `json:"source_end_offset"`
	Compacted  bool         `json:"compacted"`         // the last value of each key was compared
	Records    int64        `json:"records"`           // the number of records that both clusters have, without markers
	Committed  int64        `json:"committed_records"` // the common records that a read_committed consumer gets
	Hash       string       `json:"sha256,omitempty"`  // a hash of the records that both clusters have, and of the markers
	Difference string       `json:"difference,omitempty"`
}

// CutoverPartition has the first offset of a partition that did not come from the source.
type CutoverPartition struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`
}

// LinkAccounting is the body of POST /v1/links/{link}/account.
type LinkAccounting struct {
	Topics []string `json:"topics,omitempty"` // only group offsets in these topics are checked; by default all topics
	// Back asks for the report for moving these topics back to the source, which covers both
	// clusters.
	Back bool `json:"back,omitempty"`
}

// Outcomes of a LinkItem that the commands act on.
const (
	LinkPending = "pending"
	LinkFailed  = "failed"
)

// LinkItem says whether some topics, groups or schemas of a link's source were copied, and if not,
// why.
type LinkItem struct {
	Part    string   `json:"part"`    // topics, groups or schemas
	Outcome string   `json:"outcome"` // copied, returned, left out, pending or failed
	Why     string   `json:"why,omitempty"`
	Names   []string `json:"names,omitempty"` // if absent, the item is about all topics, groups or schemas
}
