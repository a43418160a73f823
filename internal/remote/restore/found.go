package restore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
)

// Found describes how the objects in the bucket differ from the objects that a backup names.
// Uploads are committed in the metadata, so the last backup of a lost cluster lacks its last
// uploads.
type Found struct {
	Version int         `json:"version"`
	Tiers   []FoundTier `json:"tiers"`   // partitions with uploads that continue those in the backup; newer topics first
	Skipped []Objects   `json:"skipped"` // objects that are newer than the backup, but not in Tiers
	Missing []Objects   `json:"missing"` // named by the backup, but not in the bucket
}

// FoundTier is a partition's uploaded range (metadata.Tier), extended by the objects that were
// uploaded after the backup.
type FoundTier struct {
	Topic       string            `json:"topic"` // the topic ID, in hexadecimal
	Name        string            `json:"name"`  // the topic's name; empty if it is not known
	Partition   int32             `json:"partition"`
	From        kafka.Offset      `json:"from"` // the first offset that the backup lacks
	Start       kafka.Offset      `json:"start"`
	End         kafka.Offset      `json:"end"`
	Manifest    string            `json:"manifest"` // the manifest's ID, in hexadecimal
	Objects     int32             `json:"objects"`
	Bytes       int64             `json:"bytes"`
	LeaderEpoch kafka.LeaderEpoch `json:"leaderEpoch"`      // the leader epoch of the last object
	Epochs      history.Lineage   `json:"epochs,omitempty"` // those of the found objects' records
}

// Objects describes the objects of a partition that cover the offsets [From, To).
type Objects struct {
	Topic     string       `json:"topic"` // the topic ID, in hexadecimal
	Name      string       `json:"name"`  // the topic's name; empty if it is not known
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from"`
	To        kafka.Offset `json:"to"`
	Reason    string       `json:"reason,omitempty"` // why the objects are skipped
	// Stale means that the objects were never part of the log, because a former leader wrote them.
	Stale bool `json:"stale,omitempty"`
}

// Search is a request to find the objects in a directory that are newer than a backup.
type Search struct {
	Directory string
	Image     *metadata.Image // the metadata in the backup
	Saved     int64           // when the backup was written, in milliseconds since 1970
	// Pinned are the partitions whose newer objects must not be used; see metadata.Pin.
	Pinned map[kafka.TopicPartition]bool
	// If Write is set, a manifest is stored for each partition with newer objects. Otherwise the
	// search is a dry run.
	Write bool
}

// search returns the objects that are newer than the backup that s holds. If take is false, all are
// reported as skipped.
func (s *source) search(ctx context.Context, c *ownership.Chain, take, write bool) (*Found, error) {
	found, err := Find(ctx, c.Bucket, Search{Directory: c.Directory, Image: s.img, Saved: s.saved.Written, Pinned: s.pinned, Write: take && write})
	if err != nil {
		return nil, fmt.Errorf("look for uploads after backup %d: %w", s.saved.Number, err)
	}
	found.Version = ownership.Version
	for i := range found.Tiers {
		t := &found.Tiers[i]
		t.Name = cmp.Or(t.Name, s.known.names[t.Topic])
		if !take {
			found.Skipped = append(found.Skipped, Objects{Topic: t.Topic, Name: t.Name, Partition: t.Partition, From: t.From, To: t.End,
				Reason: "they are newer than the backup, and an earlier release began this restore without them"})
		}
	}
	if !take {
		found.Tiers = nil
	}
	return found, nil
}

func foundKey(directory, cluster string) string {
	return directory + "/restores/" + cluster + ".found.json"
}

// FinalPacksKey returns the key of the object that lists the packs (package publish) that are used
// by a cluster's promotion.
func FinalPacksKey(directory, cluster string) string {
	return directory + "/restores/" + cluster + ".packs.json"
}

// find chooses which of the objects that are newer than the backup a promotion adopts, and stores
// them in f.found. The choice is made once and stored in the bucket, after the takeover and before
// open transactions are ended. It must not change later: the other cluster may upload more until it
// notices the takeover, and a tier must not grow over the offsets of the markers that this cluster
// appends.
func (f *Follower) find(ctx context.Context, from *source) error {
	img, b := f.store.Image(), f.chain.Bucket
	if f.found != nil || img.Promotes() == "" {
		return nil
	}
	key := foundKey(f.chain.Directory, img.ClusterID())
	content, err := bucket.ReadAll(ctx, b, key, resultBytesMax)
	if errors.Is(err, bucket.ErrNotFound) {
		if from.entry.Cluster != img.ClusterID() || from.entry.Restoring == 0 {
			return nil
		}
		content, err = f.decide(ctx, from, key)
	}
	if err != nil {
		return err
	}
	found := &Found{}
	if err = json.Unmarshal(content, found); err == nil && found.Version != ownership.Version {
		err = ownership.UnsupportedVersion(found.Version)
	}
	if err != nil {
		return fmt.Errorf("%s/%s: %w", b.Name(), key, err)
	}
	f.found = found
	return nil
}

// decide searches for newer objects, and stores the result under key for find.
func (f *Follower) decide(ctx context.Context, from *source, key string) ([]byte, error) {
	img, b := f.store.Image(), f.chain.Bucket
	// If the packs for the promotion are already chosen (FinalPacksKey), an older release began
	// this promotion: adopt no objects.
	_, err := b.Stat(ctx, FinalPacksKey(f.chain.Directory, img.ClusterID()))
	if err != nil && !errors.Is(err, bucket.ErrNotFound) {
		return nil, err
	}
	found, err := from.search(ctx, f.chain, err != nil, true)
	if err != nil {
		return nil, err
	}
	if img.Restores() {
		// The nodes download the copies, and meet their damage themselves.
		tiered := func(id kafka.TopicPartition) bool { return !from.copied(id) }
		if err := from.surveySegments(ctx, f.chain, found, tiered, surveysAtOnce(f.Static)); err != nil {
			return nil, err
		}
		if err := from.completeFound(ctx, f.chain, found); err != nil {
			return nil, err
		}
	}
	content, err := json.Marshal(found)
	if err != nil {
		return nil, err
	}
	return content, bucket.Write(ctx, b, key, content)
}

// rewindToPins replaces the uploaded range of each partition with a metadata.Pin by the range at
// the time of the pin, since later objects may have incomplete transactions.
func (s *source) rewindToPins() {
	s.pinned = map[kafka.TopicPartition]bool{}
	for topic := range s.img.Topics() {
		for p := range topic.Partitions.All() {
			if id := topic.TopicPartition(p.Index); s.img.TierOf(id).Pin.Set {
				s.pinned[id] = true
				if t := s.img.TierOf(id); t.Restorable > 0 && t.Start > t.Pin.End {
					s.notes = append(s.notes, fmt.Sprintf("an undo of the deletion of offsets %d to %d of %s/%d "+
						"may show transactions as committed that are aborted in other partitions",
						max(t.Pin.End, t.RestorableStart()), t.Start-1, topic.Name, p.Index))
				}
				tier := metadata.TierMessage(new(s.img.PublishedTier(id)))
				s.apply(&pb.Record{Kind: &pb.Record_TierChanged{TierChanged: &pb.TierChanged{TopicId: topic.ID[:], Index: p.Index, Tier: tier}}})
			}
		}
	}
}

// keepTiering undoes the end of tiered storage in backed-up topics whose leaders have not acted on
// it yet. They keep the records on their disks. This cluster would delete the same objects, but
// lacks these disks.
func (s *source) keepTiering() {
	for topic := range s.img.Topics() {
		served := false
		for p := range topic.Partitions.All() {
			served = served || !p.Tier.Served().Empty()
		}
		if !served || !s.img.Copies(topic) {
			continue
		}
		s.apply(&pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{
			ResourceType: int32(metadata.TopicResource), ResourceName: topic.Name,
			Set: metadata.ConfigEntries(map[string]string{"cleanup.policy": "delete", metadata.RemoteStorageKey: "true"}),
		}}})
		s.notes = append(s.notes, fmt.Sprintf("topic %s keeps remote.storage.enable=true and cleanup.policy=delete: "+
			"tiered storage was being turned off, and its older records are only there", topic.Name))
	}
}

// extend adds the found objects to the image, as if the backup had been written later.
func (s *source) extend(found *Found) {
	if found == nil || s.found != nil {
		return
	}
	s.found = found
	for _, t := range found.Tiers {
		id := ownership.ParseTopicID(t.Topic)
		if s.img.TopicByID(id) == nil {
			s.addTopic(id, t)
		}
		topic := s.img.TopicByID(id)
		if topic == nil {
			continue
		}
		copied := s.img.Copies(topic)
		if !topic.Tiered() && !copied {
			s.enableTier(topic)
		}
		s.addPartitions(topic, t.Partition+1)
		tier := metadata.Tier{Start: t.Start, End: t.End, Objects: t.Objects, Bytes: t.Bytes, LeaderEpoch: t.LeaderEpoch, Copy: copied}
		tier.Manifest = ownership.ParseTopicID(t.Manifest)
		tier.Epochs = tier.Epochs.Append(t.Epochs)
		p := s.img.Partition(topic.TopicPartition(t.Partition))
		if old := p.Tier; old != nil {
			if old.End >= t.End { // a later backup has arrived
				continue
			}
			if tier.Generation = old.Generation; old.Restorable > 0 {
				tier.Restorable = max(tier.Start-old.RestorableStart(), 0)
			}
		}
		s.apply(&pb.Record{Kind: &pb.Record_TierChanged{TierChanged: &pb.TierChanged{TopicId: id[:], Index: t.Partition, Tier: metadata.TierMessage(&tier)}}})
		s.apply(&pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: &pb.PartitionChanged{TopicId: id[:],
			Index: t.Partition, LeaderEpoch: int32(t.LeaderEpoch)}}})
	}
}

// continued returns the partitions for which newer objects were found, unless an earlier object is
// missing.
func (s *source) continued() map[kafka.TopicPartition]bool {
	all := map[kafka.TopicPartition]bool{}
	if s.found == nil {
		return all
	}
	for _, t := range s.found.Tiers {
		all[kafka.TopicPartition{Topic: ownership.ParseTopicID(t.Topic), Partition: t.Partition}] = true
	}
	for _, o := range s.found.Missing {
		delete(all, kafka.TopicPartition{Topic: ownership.ParseTopicID(o.Topic), Partition: o.Partition})
	}
	return all
}

func (s *source) apply(r *pb.Record) {
	s.img, _ = s.img.Apply(s.img.Offset(), &pb.Entry{Records: []*pb.Record{r}})
}

// keepAll is the configuration for a topic whose real configuration is not known.
func keepAll() []*pb.ConfigEntry {
	return []*pb.ConfigEntry{{Key: "cleanup.policy", Value: "delete"}, {Key: metadata.RemoteStorageKey, Value: "true"},
		{Key: "retention.bytes", Value: "-1"}, {Key: "retention.ms", Value: "-1"}}
}

// topicNameMax is the length of the longest name of a topic.
const topicNameMax = 249

// addTopic adds a topic that is newer than the backup. The topic is renamed if its name is taken.
func (s *source) addTopic(id kafka.TopicID, t FoundTier) {
	name, as := t.Name, ""
	if name == "" || s.img.Topic(name) != nil || s.img.Collision(name) != "" {
		suffix := "-" + t.Topic
		name = cmp.Or(name[:min(len(name), topicNameMax-len(suffix))], "restored") + suffix
		as = " as " + name
	}
	partitions := t.Partition + 1
	for at := range s.known.logs {
		if at.topic == t.Topic {
			partitions = max(partitions, at.partition+1)
		}
	}
	created := &pb.TopicCreated{Name: name, Id: id[:], Config: keepAll()}
	for range partitions {
		created.Partitions = append(created.Partitions, &pb.Partition{})
	}
	s.apply(&pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: created}})
	s.notes = append(s.notes, fmt.Sprintf("topic %s is newer than the backup: "+
		"it is restored%s from its objects, with the partitions that are known to have records "+
		"and without limits of retention; check its partitions and configuration", nameOr(t.Name, t.Topic), as))
}

func (s *source) enableTier(topic *metadata.Topic) {
	s.apply(&pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{
		ResourceType: int32(metadata.TopicResource), ResourceName: topic.Name, Set: keepAll(),
	}}})
	s.notes = append(s.notes, fmt.Sprintf("topic %s got remote storage after the backup: "+
		"it is restored without limits of retention; check its configuration", topic.Name))
}

// addPartitions raises a topic's number of partitions to count, if it has fewer.
func (s *source) addPartitions(topic *metadata.Topic, count int32) {
	have := int32(topic.Partitions.Len())
	for index := have; index < count; index++ {
		s.apply(&pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: &pb.PartitionChanged{TopicId: topic.ID[:],
			Index: index, Whole: &pb.Partition{}}}})
	}
	said := func(note string) bool { return strings.HasPrefix(note, "topic "+topic.Name+" ") }
	if have < count && !slices.ContainsFunc(s.notes, said) {
		s.notes = append(s.notes, fmt.Sprintf("topic %s got partitions after the backup: "+
			"those after the last one with objects are missing; check their number", topic.Name))
	}
}

// nameOr returns the name of a topic for a report, or its ID if that is all that is known.
func nameOr(name, id string) string { return cmp.Or(name, "(ID "+id+")") }
