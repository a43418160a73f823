package metadata

import (
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
)

// ChangeLink is the command for all changes of a link. Exactly one of the fields from Put on is
// set. Nodes forward the command as JSON, so the names of fields are a format.
type ChangeLink struct {
	Link   string    `json:"link"`
	Time   time.Time `json:"time"` // by the sender's clock
	Reason string    `json:"reason"`

	// Put creates the link if its Offset is 0. Otherwise it replaces the link, or fails with
	// INVALID_UPDATE_VERSION if the link has changed since that offset.
	Put    *Link       `json:"put,omitempty"`
	Delete *DeleteLink `json:"delete,omitempty"`
	// Follow creates a linked topic, or adds the partitions that the topic lacks.
	Follow *FollowTopic `json:"follow,omitempty"`
	// Claim replaces the list of topics that the link has claimed, from TakeoverLevel on. Each
	// topic that is added or removed begins new leader epochs, so that a leader in the new epoch is
	// known to have applied the change.
	Claim *[]kafka.TopicID `json:"claim,omitempty"`
	// Topics changes the states or notes of topics.
	Topics []ChangeLinkedTopic `json:"topics,omitempty"`
	// Open opens sealed topics for writing. It names all of their partitions.
	Open []OpenPartition `json:"open,omitempty"`
	// Reports come from leaders. Those of former leaders are ignored.
	Reports []LinkReport `json:"reports,omitempty"`
	// Orders come from an operator.
	Orders []OrderPartition `json:"orders,omitempty"`
	// Recopy deletes topics that the link feeds, so that it copies them again from the start.
	Recopy []kafka.TopicID `json:"recopy,omitempty"`
	// Access copies changes of the source's ACLs or quotas.
	Access *CopyAccess `json:"access,omitempty"`
	// Inherit takes the state of a link from the cluster that this one follows or restores.
	Inherit *InheritLink `json:"inherit,omitempty"`
}

// Repeatable reports whether a second run recognizes the success of the first.
func (c ChangeLink) Repeatable() bool {
	return c.Follow != nil || c.Claim != nil || c.Topics != nil || c.Open != nil || c.Reports != nil || c.Inherit != nil
}

// DeleteLink removes a link. Topics that were cut over stay as ordinary topics. Any other topic of
// the link prevents the removal, unless Topics has it deleted.
type DeleteLink struct {
	Topics bool `json:"topics"` // delete the topics that are fed or returned
}

// CopyAccess changes ACLs or quotas, and sets the option LinkCopiedPrefix+Kind to Copied. It fails
// with INVALID_UPDATE_VERSION unless the link's Offset is Base.
type CopyAccess struct {
	Base   Offset        `json:"base"`
	Add    []acl.Rule    `json:"add"`
	Remove []acl.Rule    `json:"remove"`
	Quotas []QuotaChange `json:"quotas"`
	Kind   string        `json:"kind"`
	Copied string        `json:"copied"`
}

// FollowTopic describes a topic of the source.
type FollowTopic struct {
	Name     string            `json:"name"`
	ID       kafka.TopicID     `json:"id"` // random for a new topic: see Image.WasDeleted
	SourceID kafka.TopicID     `json:"source_id"`
	Config   map[string]string `json:"config"` // of a new topic; the caller has validated it
	Starts   []kafka.Offset    `json:"starts"` // the source's log start of each partition
	Notes    map[string]string `json:"notes"`  // of a new topic
	// Replaces names an empty local topic with the same name, which the link has claimed. It is
	// deleted in the same entry.
	Replaces *EmptyTopic `json:"replaces,omitempty"`
}

// EmptyTopic states that all leaders of a topic have reported a log end of 0. It is valid only as
// long as no leader epoch of the topic changes.
type EmptyTopic struct {
	ID     kafka.TopicID `json:"id"`
	Epochs int64         `json:"epochs"` // see Topic.Epochs
}

// ChangeLinkedTopic moves a topic from one state to another, or keeps the state if both are equal.
// INVALID_UPDATE_VERSION means that the topic is in neither state. A change of who may write begins
// a new leader epoch in all partitions: a leader in that epoch has applied the change.
type ChangeLinkedTopic struct {
	ID    kafka.TopicID      `json:"id"`
	From  LinkState          `json:"from"`
	To    LinkState          `json:"to"`
	Notes map[string]*string `json:"notes"` // nil removes a note
	// KeepNotes prevents existing notes from being overwritten.
	KeepNotes bool `json:"keep_notes,omitempty"`
}

// OpenPartition reports the final state of a sealed partition, as its leader has committed it. The
// leader epoch must be current, otherwise the command fails with INVALID_UPDATE_VERSION.
type OpenPartition struct {
	Partition       kafka.TopicPartition `json:"partition"`
	LeaderEpoch     kafka.LeaderEpoch    `json:"leader_epoch"`
	End             kafka.Offset         `json:"end"`
	HighestProducer kafka.ProducerID     `json:"highest_producer"`
}

// LinkReport is a change that the leader of a fed partition requests; one field from SourceEpoch on
// is set.
type LinkReport struct {
	Partition   kafka.TopicPartition `json:"partition"`
	LeaderEpoch kafka.LeaderEpoch    `json:"leader_epoch"`
	// SourceEpoch reports a leader epoch of the source. If the partition's own epoch is not higher,
	// it is raised to SourceEpoch + LinkEpochs.
	SourceEpoch *kafka.LeaderEpoch `json:"source_epoch,omitempty"`
	Stop        *LinkStop          `json:"stop,omitempty"`
	// Skip carries out OrderSkip: the copy continues at Skip.To.
	Skip *LinkStop `json:"skip,omitempty"`
	// Discard carries out OrderDiscard: a leader epoch with DiscardReason begins.
	Discard bool `json:"discard,omitempty"`
}

// OrderPartition gives an order for a stopped partition.
type OrderPartition struct {
	Partition kafka.TopicPartition `json:"partition"`
	Order     LinkOrder            `json:"order"`
}

// InheritLink is the state of a link in a backup, with the IDs that its topics have here.
type InheritLink struct {
	Link   *Link            `json:"link"` // nil if the link is gone
	Topics []InheritedTopic `json:"topics"`
}

// InheritedTopic is a linked topic with the state of each partition.
type InheritedTopic struct {
	Topic      LinkedTopic       `json:"topic"`
	Partitions []LinkedPartition `json:"partitions"`
}

const (
	// LinkEpochs is how far the leader epoch of a linked partition stays ahead of the source's.
	// Clients ignore metadata with a lower epoch than they have seen.
	LinkEpochs = 100
	// LinkProducerIDs is the distance between the producer IDs of a source and those that this
	// cluster allocates later.
	LinkProducerIDs kafka.ProducerID = 1 << 40
)
