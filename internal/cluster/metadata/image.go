package metadata

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata/tree"
)

// Image is the cluster's metadata at one offset. It is immutable. A changed image shares all
// unchanged parts.
type Image struct {
	offset         Offset
	clusterID      string
	nextProducerID kafka.ProducerID
	partitionCount int
	// configsEmptied is the last offset at which a resource lost its last key, and so was removed
	// from configs. See ConfigChangedAt.
	configsEmptied Offset

	deleted []kafka.TopicID // the most recently deleted topics, oldest first; copied at each deletion

	endedEpochs tree.Map[string, endedEpoch] // by the name of a deleted topic

	voters    []Voter // sorted by ID; replaced by each change
	formation []Voter
	// formedWithUsers means that the record that formed the cluster included users.
	formedWithUsers bool

	level          compat.Level
	formationLevel compat.Level

	topics  tree.Map[kafka.TopicID, *Topic]
	names   tree.Map[string, kafka.TopicID]
	unified tree.Map[string, string] // topic names that contain '.' or '_', keyed by the name with each '.' replaced by '_'
	brokers tree.Map[kafka.BrokerID, *Broker]
	configs tree.Map[Resource, *resourceConfig] // configurations of brokers and groups; empty ones are removed

	minInsync int // derived from level, brokers and configs; see findMinInsync

	acls        *acl.Set
	credentials tree.Map[ScramUser, ScramCredential]
	userForms   tree.Map[UserForm, int] // the number of users by the iterations and salt format of their credentials
	quotas      *Quotas
	tokens      tokens

	dropped tree.Map[kafka.TopicID, DroppedTier]
	forks   tree.Map[kafka.TopicID, []kafka.TopicID] // for each topic, the forks that share its objects in the bucket
	secret  []byte
	claims  []Claim // the latest claims on the bucket directory, oldest first; replaced by each change

	links links

	erasures erasures
}

type resourceConfig struct {
	values map[string]string
	offset Offset // the metadata offset of the last change
}

func compareResources(a, b Resource) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), strings.Compare(a.Name, b.Name))
}

// Empty returns the image before the first record.
func Empty() *Image {
	byID := func(a, b kafka.TopicID) int { return bytes.Compare(a[:], b[:]) }
	return &Image{
		topics:  tree.New[kafka.TopicID, *Topic](byID),
		names:   tree.New[string, kafka.TopicID](strings.Compare),
		unified: tree.New[string, string](strings.Compare),
		brokers: tree.New[kafka.BrokerID, *Broker](cmp.Compare[kafka.BrokerID]),
		configs: tree.New[Resource, *resourceConfig](compareResources),
		acls:    &acl.Set{},
		credentials: tree.New[ScramUser, ScramCredential](func(a, b ScramUser) int {
			return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Mechanism, b.Mechanism))
		}),
		quotas:    noQuotas,
		tokens:    noTokens(),
		dropped:   tree.New[kafka.TopicID, DroppedTier](byID),
		forks:     tree.New[kafka.TopicID, []kafka.TopicID](byID),
		userForms: tree.New[UserForm, int](compareUserForms),

		erasures:    noErasures(),
		endedEpochs: tree.New[string, endedEpoch](strings.Compare),
		links: links{
			byName:     tree.New[string, *Link](strings.Compare),
			topics:     tree.New[kafka.TopicID, *LinkedTopic](byID),
			partitions: tree.New[kafka.TopicPartition, LinkedPartition](kafka.TopicPartition.Compare),
		},
	}
}

// Offset returns the offset of the last applied entry.
func (img *Image) Offset() Offset { return img.offset }

// ClusterID returns the cluster's ID, which never changes.
func (img *Image) ClusterID() string { return img.clusterID }

// Voters returns the controller's voters, sorted by ID; the slice must not be changed. They follow
// a change of Raft's membership with the next record. In clusters formed by early releases the list
// is empty until the first change.
func (img *Image) Voters() []Voter { return img.voters }

// LostVote reports whether a voter has returned with an empty disk and has no vote yet: the vote of
// its former disk is lost.
func (img *Image) LostVote(b *Broker) bool {
	return slices.ContainsFunc(img.voters, func(v Voter) bool { return v.ID == b.ID && v.Directory != b.Directory })
}

// Formation returns the voters that formed the cluster, sorted by ID; the slice must not be
// changed.
func (img *Image) Formation() []Voter { return img.formation }

// Level returns the cluster's level, which limits what nodes may write (package compat). It never
// falls.
func (img *Image) Level() compat.Level { return img.level }

// Has reports whether the cluster's level allows the feature.
func (img *Image) Has(f compat.Feature) bool { return img.level.Has(f) }

// Require returns UNSUPPORTED_VERSION unless the cluster's level allows the feature.
func (img *Image) Require(f compat.Feature) error { return img.level.Require(f) }

// FormationLevel returns the level at which the cluster was formed.
func (img *Image) FormationLevel() compat.Level { return img.formationLevel }

// NextProducerID returns the first producer ID that was never allocated.
func (img *Image) NextProducerID() kafka.ProducerID { return img.nextProducerID }

// Topic returns the topic with that name, nil if there is none.
func (img *Image) Topic(name string) *Topic {
	id, ok := tree.Get(img.names, name)
	if !ok {
		return nil
	}
	return img.TopicByID(id)
}

// TopicByID returns the topic with that ID, nil if there is none.
func (img *Image) TopicByID(id kafka.TopicID) *Topic {
	topic, _ := tree.Get(img.topics, id)
	return topic
}

// Partition returns a partition by topic ID and index, nil if there is none.
func (img *Image) Partition(tp kafka.TopicPartition) *Partition {
	topic := img.TopicByID(tp.Topic)
	if topic == nil {
		return nil
	}
	return topic.Partitions.At(tp.Partition)
}

// TierOf returns the part of a partition's log that is in the bucket; the zero value if there is
// none.
func (img *Image) TierOf(tp kafka.TopicPartition) Tier {
	if p := img.Partition(tp); p != nil && p.Tier != nil {
		return *p.Tier
	}
	return Tier{}
}

// Topics yields all topics, sorted by name.
func (img *Image) Topics() iter.Seq[*Topic] {
	return func(yield func(*Topic) bool) {
		for _, id := range tree.All(img.names) {
			if !yield(img.TopicByID(id)) {
				return
			}
		}
	}
}

// Partitions yields all partitions with their topics, sorted by topic name and index.
func (img *Image) Partitions() iter.Seq2[*Topic, *Partition] {
	return func(yield func(*Topic, *Partition) bool) {
		for topic := range img.Topics() {
			for p := range topic.Partitions.All() {
				if !yield(topic, p) {
					return
				}
			}
		}
	}
}

// WasDeleted reports whether one of the recently deleted topics had this ID. Such an ID must not be
// reused, because a topic ID and an offset would then name two different records.
func (img *Image) WasDeleted(id kafka.TopicID) bool { return slices.Contains(img.deleted, id) }

// KnowsDeletionsSince reports whether WasDeleted covers all deletions after an earlier image.
func (img *Image) KnowsDeletionsSince(earlier *Image) bool {
	n := len(earlier.deleted)
	return len(img.deleted) < deletedLength || n > 0 && img.WasDeleted(earlier.deleted[n-1])
}

// TopicCount returns the number of topics.
func (img *Image) TopicCount() int { return tree.Len(img.topics) }

// PartitionCount returns the number of partitions of all topics.
func (img *Image) PartitionCount() int { return img.partitionCount }

// Collision returns another topic whose name differs only in '.' and '_', so that their metrics
// would collide; "" if there is none.
func (img *Image) Collision(name string) string {
	unified, has := unify(name)
	if !has {
		return ""
	}
	other, _ := tree.Get(img.unified, unified)
	if other == name {
		return ""
	}
	return other
}

func unify(name string) (unified string, has bool) {
	return strings.ReplaceAll(name, ".", "_"), strings.ContainsAny(name, "._")
}

// Broker returns a registered broker, nil if there is none.
func (img *Image) Broker(id kafka.BrokerID) *Broker {
	broker, _ := tree.Get(img.brokers, id)
	return broker
}

// Brokers yields the registered brokers, sorted by ID.
func (img *Image) Brokers() iter.Seq[*Broker] {
	return func(yield func(*Broker) bool) {
		for _, b := range tree.All(img.brokers) {
			if !yield(b) {
				return
			}
		}
	}
}

// BrokerCount returns the number of registered brokers, fenced ones included.
func (img *Image) BrokerCount() int { return tree.Len(img.brokers) }

// Config returns the configuration that was set on a resource; the map must not be changed.
func (img *Image) Config(r Resource) map[string]string {
	if r.Type == TopicResource {
		if topic := img.Topic(r.Name); topic != nil {
			return topic.Config
		}
		return nil
	}
	if c, ok := tree.Get(img.configs, r); ok {
		return c.values
	}
	return nil
}

// ConfigChangedAt returns the offset of the last change of a resource's configuration. If the image
// no longer records that change, it returns a later offset.
func (img *Image) ConfigChangedAt(r Resource) Offset {
	if r.Type == TopicResource {
		if topic := img.Topic(r.Name); topic != nil {
			return topic.ConfigOffset
		}
		return img.offset
	}
	if c, ok := tree.Get(img.configs, r); ok {
		return c.offset
	}
	return img.configsEmptied
}

// ConfiguredResources yields the brokers and groups that have configuration, sorted by type and
// name.
func (img *Image) ConfiguredResources() iter.Seq[Resource] {
	return func(yield func(Resource) bool) {
		for r := range tree.All(img.configs) {
			if !r.belongsToTopic() && r.Type != StaticResource && r != recoveryResource && !yield(r) {
				return
			}
		}
	}
}

// SameMembers reports whether two images have the same brokers, in the same state, and the same
// voters. It compares the brokers only by the root pointers of their trees, so it may return false
// for equal images that do not share a tree.
func (img *Image) SameMembers(other *Image) bool {
	return tree.Same(img.brokers, other.brokers) && slices.Equal(img.voters, other.voters)
}

// DefaultReplicationFactor returns 3 if at least three brokers are registered, fenced or not,
// else 1.
func (img *Image) DefaultReplicationFactor() int16 {
	if img.BrokerCount() >= 3 {
		return 3
	}
	return 1
}

// InternalTopics returns the internal topics that exist.
func (img *Image) InternalTopics() (topics []*Topic) {
	for _, name := range []string{kafka.OffsetsTopic, kafka.TransactionStateTopic, kafka.ShareGroupStateTopic, SchemasTopic} {
		if t := img.Topic(name); t != nil && t.Internal {
			topics = append(topics, t)
		}
	}
	return topics
}
