package metadata

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata/tree"
)

// Tier is the part of a partition's log that is in the bucket: the offsets from Start up to End. It
// is immutable.
type Tier struct {
	// Start equals End if everything in the bucket has expired. The next upload then starts at End
	// or above.
	Start, End  kafka.Offset
	Manifest    [16]byte // names the manifest that lists the objects; zero in a fork that started without records
	Objects     int32
	Bytes       int64             // total size of the record batches
	LeaderEpoch kafka.LeaderEpoch // the epoch of the leader that committed the tier
	// Generation counts how often the partition's objects were replaced, or all deleted, while the
	// partition continued to exist. In a later generation, the same offsets may be uploaded again
	// in other objects.
	Generation int32
	// Copy is true for the backup of a log that stays whole on the disks; see backup.go.
	Copy bool
	// Restorable is the number of offsets before Start whose records are deleted, but can be
	// restored; see backup.go.
	Restorable kafka.Offset
	// Loading is true in a restored topic until its replicas have loaded the records that they need
	// from the bucket.
	Loading bool
	Pin     Pin
	Epochs  TierEpochs // empty in a copy, and without compat.TierEpochs
	// Refills is true on a standby while its replicas may begin after LocalFrom, although the
	// followed cluster has the records in between; see refill.go in package standby.
	Refills bool
}

// LocalFrom returns the offset from which a replica must have the records on its disk.
func (t Tier) LocalFrom() kafka.Offset {
	if t.Copy {
		return t.Start
	}
	return t.End
}

// Drops reports whether the change from t to next removes objects whose records the log may still
// have, as the end of tiered storage does.
func (t Tier) Drops(next Tier) bool { return next.End < t.End || next.Copy && !t.Served().Empty() }

// Pin is an earlier state of a tier, which a restore or a standby uses instead of the current
// state. It is set while the newer objects may contain transactions that no cut lists as completely
// uploaded (see pin.go in package tier). The records of those newer objects are also in packs, the
// uploads of recent records.
type Pin struct {
	Set      bool
	End      kafka.Offset
	Manifest [16]byte
	Objects  int32
	Bytes    int64
}

// PublishedTier is like TierOf, but returns the tier that a restore or a standby uses; see Pin.
func (img *Image) PublishedTier(tp kafka.TopicPartition) Tier {
	t := img.TierOf(tp)
	// The records after Pin.End must come from the uploads of recent records (packs). Those are
	// kept only while the topic uploads.
	if t.Pin.Set && img.Uploads(img.TopicByID(tp.Topic)) {
		t.End, t.Manifest, t.Objects, t.Bytes = max(t.Pin.End, t.Start), t.Pin.Manifest, t.Pin.Objects, t.Pin.Bytes
		t.Epochs = t.Epochs.Within(t.Start, t.End)
	}
	t.Pin = Pin{}
	return t
}

// String describes the tier for messages.
func (t Tier) String() string {
	return fmt.Sprintf("offsets %d to %d in %d objects with %d bytes (manifest %x, generation %d)",
		t.Start, t.End, t.Objects, t.Bytes, t.Manifest, t.Generation)
}

// Empty reports whether the tier has no records. A nil tier is empty.
func (t *Tier) Empty() bool { return t == nil || t.Start == t.End }

// Range returns the offsets of the tier. It accepts a nil tier.
func (t *Tier) Range() (start, end kafka.Offset) {
	if t == nil {
		return 0, 0
	}
	return t.Start, t.End
}

// Equal reports whether t and other are the same tier; both may be nil.
func (t *Tier) Equal(other *Tier) bool {
	return t == other || t != nil && other != nil && *t == *other
}

// Share names a topic whose objects hold some of a fork's records: in each partition, those from
// the end of the previous share up to Ends.
//
// A fork copies no objects, so its source's objects must outlive the source. Suppose that B is
// forked from A at offset 100, and C from B at 150. Then C has the shares (A, 100) and (B, 150).
// Even if A and B are deleted, their objects stay for as long as C has records in them; see
// Image.SharesOf.
type Share struct {
	Topic kafka.TopicID
	Ends  []kafka.Offset // the end of the share in each partition
}

// OffsetRange is the range of offsets from Start up to End.
type OffsetRange struct{ Start, End kafka.Offset }

// DroppedTier is the tier of a deleted topic whose objects still exist.
type DroppedTier struct {
	Topic      kafka.TopicID
	Name       string
	Since      time.Time // when the topic was deleted
	Restorable *Topic    // the topic at its deletion; nil unless it can be restored
	// CutOff is true if no such topic has existed, and Restorable has the records that elections
	// have cut off the topic Restorable.ForkOf (cut_off.go), or its ended backup (ended_backup.go).
	CutOff bool
}

// ChangeTier changes a partition's [Tier] after an upload, a rise of its start, or both. It is a
// compare-and-set on the leader epoch and the manifest. Base is the manifest on which the change
// was computed, zero if there was none. So if a deposed leader and its successor both upload
// offsets 100 to 199, only one manifest is committed.
//
// After FENCED_LEADER_EPOCH or INVALID_UPDATE_VERSION the change never takes effect. After
// REQUEST_TIMED_OUT it may have been committed: the uploaded objects must stay, and the command can
// be repeated.
//
// Start never decreases. End decreases only if everything is deleted from the bucket, which gives
// an empty tier with another manifest. The manifest may stay the same if only Start changes, or the
// tier becomes empty without ending earlier. A backup copy with the next Generation is exempt from
// the rules for Start and End: it replaces the old copy as a whole. A merge of small objects has
// the next Generation too. Otherwise the controller sets Generation. It always sets LeaderEpoch,
// Restorable and Pin, and limits Epochs to the tier's offsets.
type ChangeTier struct {
	Partition   kafka.TopicPartition
	LeaderEpoch kafka.LeaderEpoch
	Base        [16]byte
	Tier        Tier
	Release     kafka.Offset // deleted records below this offset are not kept any more
	// Pin saves the tier's state before the change in Tier.Pin, unless that is set already.
	Pin    bool
	Unpin  bool
	Reason string
}

// RemoteStorageKey is the configuration key of a topic whose sealed segments go to the bucket.
const RemoteStorageKey = "remote.storage.enable"

// Tiered reports whether the topic's sealed segments go to the bucket.
func (t *Topic) Tiered() bool { return isTrue(t.Config[RemoteStorageKey]) }

func isTrue(value string) bool { return strings.EqualFold(strings.TrimSpace(value), "true") }

// Uploads reports whether a topic's new records go to the bucket.
func (img *Image) Uploads(t *Topic) bool {
	return t.Tiered() && !isTrue(t.Config["remote.log.copy.disable"]) || img.Copies(t)
}

// HasTier reports whether a topic is tiered or backed up, or once was and still has records in the
// bucket.
func (img *Image) HasTier(t *Topic) bool {
	if t.Tiered() || img.Copies(t) {
		return true
	}
	for p := range t.Partitions.All() {
		if p.Tier != nil {
			return true
		}
	}
	return false
}

// DroppedTiers yields the deleted topics whose objects are still in the bucket, sorted by topic ID.
// Store.ForgetTier removes a topic from the list.
func (img *Image) DroppedTiers() iter.Seq[DroppedTier] {
	return func(yield func(DroppedTier) bool) {
		for _, d := range tree.All(img.dropped) {
			if !yield(d) {
				return
			}
		}
	}
}

// HasDroppedTier reports whether the topic is one of DroppedTiers.
func (img *Image) HasDroppedTier(id kafka.TopicID) bool {
	_, ok := tree.Get(img.dropped, id)
	return ok
}

// DroppedTierCount returns the number of DroppedTiers.
func (img *Image) DroppedTierCount() int { return tree.Len(img.dropped) }

// SharesOf returns the offset ranges in a partition's objects that forks still need, one range for
// each such fork. The partition's topic may have been deleted.
func (img *Image) SharesOf(tp kafka.TopicPartition) []OffsetRange {
	var ranges []OffsetRange
	forks, _ := tree.Get(img.forks, tp.Topic)
	for _, id := range forks {
		if r := img.TopicOrRestorable(id).shared(tp); r.Start < r.End {
			ranges = append(ranges, r)
		}
	}
	return ranges
}

// ForksOf returns the topics that still have records in objects of a topic, which may have been
// deleted. They include deleted topics that can be restored.
func (img *Image) ForksOf(id kafka.TopicID) []*Topic {
	var topics []*Topic
	forks, _ := tree.Get(img.forks, id)
	for _, fork := range forks {
		topic := img.TopicOrRestorable(fork)
		for p := range topic.Partitions.All() {
			if r := topic.shared(kafka.TopicPartition{Topic: id, Partition: p.Index}); r.Start < r.End {
				topics = append(topics, topic)
				break
			}
		}
	}
	return topics
}

// shared returns the range of this topic's records that are stored in the objects of another
// topic's partition. A fork's partitions have the same indexes as its source's.
func (t *Topic) shared(tp kafka.TopicPartition) OffsetRange {
	p := t.Partitions.At(tp.Partition)
	if p == nil || p.Tier == nil || p.Tier.RestorableStart() == p.Tier.End || p.Tier.Generation > 0 { // a fork shares nothing once all its records in the bucket were deleted or replaced
		return OffsetRange{}
	}
	start := p.Tier.RestorableStart()
	for _, s := range t.Shares {
		if int(tp.Partition) >= len(s.Ends) {
			continue
		}
		end := s.Ends[tp.Partition]
		if s.Topic == tp.Topic {
			return OffsetRange{start, end}
		}
		start = max(start, end)
	}
	return OffsetRange{}
}

// SharedEnd returns the offset below which a fork's partition has its records in other topics'
// objects.
func (t *Topic) SharedEnd(partition int32) (end kafka.Offset) {
	for _, s := range t.Shares {
		if int(partition) < len(s.Ends) {
			end = max(end, s.Ends[partition])
		}
	}
	return end
}

// InheritedShares returns Topic.Shares for a new fork of t whose partitions end at these offsets.
func (t *Topic) InheritedShares(ends []kafka.Offset) []Share {
	var shares []Share
	before := make([]kafka.Offset, len(ends)) // for each partition, the end of the earlier shares
	for _, s := range append(t.Shares[:len(t.Shares):len(t.Shares)], Share{Topic: t.ID, Ends: ends}) {
		own, any := Share{Topic: s.Topic, Ends: make([]kafka.Offset, len(ends))}, false
		for i, end := range ends {
			p := t.Partitions.At(int32(i))
			if s.Topic == t.ID || i < len(s.Ends) && p != nil && p.Tier != nil && p.Tier.Generation == 0 {
				own.Ends[i] = min(end, s.Ends[i])
			}
			if own.Ends[i] > before[i] {
				before[i], any = own.Ends[i], true
			}
		}
		if any {
			shares = append(shares, own)
		}
	}
	return shares
}

// addForks registers topic as a fork of each topic in its Shares.
func (img *Image) addForks(topic *Topic) {
	for _, s := range topic.Shares {
		forks, _ := tree.Get(img.forks, s.Topic)
		img.forks = tree.With(img.forks, s.Topic, append(forks[:len(forks):len(forks)], topic.ID))
	}
}

func (img *Image) removeForks(topic *Topic) {
	for _, s := range topic.Shares {
		forks, _ := tree.Get(img.forks, s.Topic)
		rest := slices.DeleteFunc(slices.Clone(forks), func(id kafka.TopicID) bool { return id == topic.ID })
		if len(rest) == 0 {
			img.forks = tree.Without(img.forks, s.Topic)
		} else {
			img.forks = tree.With(img.forks, s.Topic, rest)
		}
	}
}

// BucketDirectoryKey is the cluster-wide broker configuration key that names the cluster's
// directory in the bucket.
const BucketDirectoryKey = "bucket.directory"

// BucketDirectory returns the directory of this cluster's objects in the bucket: the cluster's ID
// or, in a restored or following cluster, the ID of the original cluster. The directory does not
// change while topics have records in the bucket.
func (img *Image) BucketDirectory() string {
	config := img.Config(allBrokers)
	return cmp.Or(config[FollowsKey], config[BucketDirectoryKey], img.clusterID)
}

// Tiers reports whether any topic has records in the bucket, or may upload some.
func (img *Image) Tiers() bool {
	for topic := range img.Topics() {
		if img.HasTier(topic) {
			return true
		}
	}
	return img.DroppedTierCount() > 0
}
