package kafkaapi

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	v1 "chronik/internal/node/http/api"
	"chronik/internal/remote/undo"
)

// CreateTopics with these keys in a topic's configuration restores a topic; see undo.Find. The keys
// are not stored.
const (
	RestoreOfKey = "restore.of" // the name of the source, or the ID of a deleted topic
	RestoreAtKey = "restore.at" // the time to restore to; see api.ParseTime
)

// These tagged fields are chronik's own extensions of the protocol, like baseTag.
const (
	purgeTag  = 10_000 // an empty tagged field of a DeleteTopics request
	resultTag = 10_000 // a tagged field with JSON, on a topic in a CreateTopics or DeleteTopics response
	// firstIDTag has metadata.Topic.Continues, on a topic in a DescribeShareGroupOffsets response.
	firstIDTag = 10_000
)

// FirstIDOf returns the ID by which dead letters name a topic; see metadata.Topic.FirstID.
func FirstIDOf(t *kmsg.DescribeShareGroupOffsetsResponseGroupTopic) kafka.TopicID {
	if id, _ := tagged(&t.UnknownTags, firstIDTag); len(id) == len(kafka.TopicID{}) {
		return kafka.TopicID(id)
	}
	return t.TopicID
}

// SetPurge makes a deletion final. The request may then also name topics that are already deleted
// but restorable.
func SetPurge(req *kmsg.DeleteTopicsRequest) { req.UnknownTags.Set(purgeTag, []byte{}) }

func purges(req *kmsg.DeleteTopicsRequest) (set bool) {
	_, set = tagged(&req.UnknownTags, purgeTag)
	return set
}

// jsonOf encodes a value that consists of texts and numbers, which cannot fail.
func jsonOf(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return text
}

// ResultOf returns the details of a restored, forked or deleted topic from a response's tagged
// fields; nil if there are none.
func ResultOf[T v1.RestoredTopicView | ForkNotes | v1.TopicDeletionView](tags *kmsg.Tags) (view *T) {
	if value, ok := tagged(tags, resultTag); !ok || json.Unmarshal(value, &view) != nil {
		return nil
	}
	return view
}

// ChooseName ends the refusals of the name for a restored topic. The command adds its flag.
const ChooseName = "choose another name"

// restoreOf is like forkOf, for a request that restores a topic.
func (h *Handlers) restoreOf(img *metadata.Image, r *Request, t *kmsg.CreateTopicsRequestTopic, given map[string]*string) (*fork, error) {
	if given[RestoreOfKey] == nil || given[ForkOfKey] != nil || given[ForkAtKey] != nil {
		return nil, kafka.ErrInvalidConfig.With("topic %s: a restore needs %s, and takes no keys of forks", t.Topic, RestoreOfKey)
	}
	name := *given[RestoreOfKey]
	at, err := h.forkTime(t.Topic, RestoreAtKey, given[RestoreAtKey])
	if err != nil {
		return nil, err
	}
	origin, found := undo.Find(img, name, at)
	if accept := given[undo.AcceptLossKey]; accept != nil {
		if origin.AcceptsLoss, err = strconv.ParseBool(*accept); err != nil {
			return nil, kafka.ErrInvalidConfig.With("topic %s: %s must be true or false, not %q", t.Topic, undo.AcceptLossKey, *accept)
		}
	}
	if found {
		name = origin.Topic.Name
	}
	if err := r.access.check(acl.Read, acl.Topic, name); err != nil && name == *given[RestoreOfKey] {
		return nil, err
	} else if err != nil { // the topic was given by ID, and err would reveal its name
		return nil, kafka.ErrTopicAuthorizationFailed.With("not authorized to read topic %s", *given[RestoreOfKey])
	}
	switch {
	case img.Follows() != "":
		return nil, kafka.ErrPolicyViolation.With("this cluster follows cluster %s: restore topics there", img.Follows())
	case img.Keep() == 0:
		return nil, kafka.ErrInvalidRequest.With("this cluster keeps nothing that was deleted, because %s is 0; "+
			"`chronik cluster config --config %[1]s=1d` keeps future deletions for a day", metadata.KeepKey)
	case h.Bucket == nil:
		return nil, errNoBucketHere(h.NodeID)
	case !found:
		return nil, kafka.ErrUnknownTopicOrPartition.With("no topic %s exists or is kept; `chronik backup status` lists the deleted topics", name)
	case origin.Deleted.IsZero() && !img.Keeps(origin.Topic) && !undo.HasCutOffs(img, origin.Topic) &&
		len(undo.EndedBackups(img, origin.Topic.ID)) == 0:
		return nil, kafka.ErrInvalidRequest.With("the records of topic %s are not in the bucket; `chronik backup status` says why", name)
	case img.Topic(t.Topic) != nil && t.Topic == name && origin.Whole():
		return nil, kafka.ErrTopicAlreadyExists.With("topic %s has been created again, and a restore overwrites "+
			"nothing. To get the deleted topic back under this name, stop its clients, run `chronik topic delete "+
			"%[1]s`, and then `chronik topic restore %[2]s --as %[1]s`. Otherwise, %[3]s",
			name, origin.Topic.ID, ChooseName)
	case img.Topic(t.Topic) != nil:
		return nil, kafka.ErrTopicAlreadyExists.With("topic %s already exists, and a restore overwrites nothing; %s", t.Topic, ChooseName)
	case t.Topic == origin.Topic.ID.String():
		return nil, kafka.ErrInvalidRequest.With("the restored topic needs a name: use %s, or %s", name, ChooseName)
	case kafka.IsInternalTopic(t.Topic) || t.Topic == metadata.SchemasTopic:
		return nil, kafka.ErrInvalidTopic.With("topic %s is internal; %s", t.Topic, ChooseName)
	}
	if len(t.ReplicaAssignment) == 0 && t.ReplicationFactor == -1 {
		brokers := len(slices.Collect(img.Brokers()))
		t.ReplicationFactor = int16(min(origin.Topic.Partitions.At(0).ReplicationFactor(), brokers))
	}
	restored := &fork{source: origin.Topic, origin: &origin, access: &r.access}
	return restored, inherit(t, origin.Topic, given, origin.Whole())
}

func errNoBucketHere(node kafka.BrokerID) error {
	return kafka.ErrInvalidRequest.With("node %d has no bucket; set its key bucket, or ask another node", node)
}

// restoredView describes the result of a restore.
func (h *Handlers) restoredView(ctx context.Context, cmd *metadata.CreateTopic, f *fork,
	plan *undo.Plan) *v1.RestoredTopicView {
	v := &v1.RestoredTopicView{Source: f.source.Name, SourceID: f.source.ID.String(), Groups: plan.Groups,
		Notes: append([]string{}, plan.Notes...)}
	if !f.origin.Deleted.IsZero() {
		v.Deleted = new(f.origin.Deleted.UTC())
	}
	if v.Deleted != nil && !plan.Continues && h.Tables != nil {
		ctx, cancel := h.within(ctx, tableSearchMillis)
		defer cancel()
		if directory, certain := h.Tables.Stored(ctx, f.source); directory != "" && certain {
			v.Notes = append(v.Notes,
				"the restored topic does not continue the Iceberg table of the deleted one, which stays in "+
					directory+"/")
		}
	}
	c, _ := h.Config.Load().ResolveTopic(cmd.Config) // the configuration has already been validated
	if plan.Continues && c.Table && !h.Store.Image().Uploads(f.source) {
		v.Notes = append(v.Notes,
			"rows of the Iceberg table beyond the restored offsets move to a snapshot tagged lost-…")
	}
	visible := func(group string) bool { return f.access.may(acl.Describe, acl.Group, group) }
	if groups := lists.Filter(plan.Uncommitted, visible); len(groups) > 0 {
		v.Notes = append(v.Notes, "with auto.offset.reset=latest, these groups skip what is produced "+
			"before they rejoin: "+human.List(groups, 20))
	}
	expires := false
	for i, p := range plan.Partitions {
		v.Partitions = append(v.Partitions, v1.RestoredPartition{Partition: int32(i), Start: int64(p.Tier.Start), End: int64(p.Tier.End)})
		expires = expires || p.Oldest > 0 && wall.Confirmed(h.Clock).UnixMilli()-p.Oldest > c.RetentionMillis
	}
	if expires && c.CleanupPolicy.Delete && c.RetentionMillis >= 0 {
		v.Notes = append(v.Notes, "some records are older than retention.ms, and expire at once; to keep them, restore with retention.ms=-1")
	}
	return v
}

// deleteKeeping deletes a topic so that it can be restored.
func (h *Handlers) deleteKeeping(ctx context.Context, topic *metadata.Topic,
	timeout time.Duration) (v v1.TopicDeletionView, _ error) {
	if h.Bucket == nil {
		return v, errNoBucketHere(h.NodeID)
	}
	if err := h.Bucket.Undo.Delete(ctx, topic, max(timeout, minWait)); err != nil {
		return v, err
	}
	img := h.Store.Image()
	kept := img.Dropped(topic.ID)
	if kept.Restorable == nil {
		return v, nil
	}
	v = undoOf(img, kept.Restorable, kept.Since)
	if o, _ := undo.Find(img, topic.Name, undo.Latest); o.Topic != nil && o.Topic.ID != topic.ID {
		v.Notes = append(v.Notes,
			"another topic has had this name; to restore this one, name its ID "+topic.ID.String())
	}
	return v, nil
}

// deleteUnkept deletes a topic that has no undo. If its backup was just turned off, that must be
// put aside first. Users turn backups off to do without a failed bucket, so after half of the
// timeout the deletion proceeds anyway.
func (h *Handlers) deleteUnkept(ctx context.Context, id kafka.TopicID,
	timeout time.Duration) (v v1.TopicDeletionView, _ error) {
	if h.Bucket != nil {
		waiting, cancel := h.within(ctx, int32(timeout.Milliseconds()/2))
		defer cancel()
		for _, d := range h.Store.Image().EndedBackupsOf(id) {
			_ = h.Bucket.Tier.AwaitEndedBackup(waiting, d.Topic) // the notes say what is missing
		}
	}
	img := h.Store.Image()
	topic := img.TopicByID(id)
	if err := h.deleteOne(ctx, id); err != nil || topic == nil {
		return v, err
	}
	v = undoOf(h.Store.Image(), topic, wall.Now(h.Clock))
	for _, d := range img.EndedBackupsOf(id) {
		if unkept := len(img.Unkept(d)); unkept > 0 {
			v.Notes = append(v.Notes, fmt.Sprintf("its backup, which was turned off, could not be put aside in time, "+
				"and is lost for %d of %d partitions", unkept, topic.Partitions.Len()))
		}
	}
	return v, nil
}

// undoOf says what a restore brings back if a topic is deleted at a time, without a purge.
func undoOf(img *metadata.Image, topic *metadata.Topic, deleted time.Time) (v v1.TopicDeletionView) {
	if !img.Keeps(topic) {
		for _, d := range undo.EndedBackups(img, topic.ID) {
			v.Notes = append(v.Notes, "its backup, which was turned off, can be restored until "+
				d.Since.Add(img.Keep()).UTC().Format(time.RFC3339)+"; to erase it, purge the ID "+d.Topic.String())
		}
		return v
	}
	v.RestorableUntil = new(deleted.Add(img.Keep()).UTC())
	if !img.Uploads(topic) {
		v.Partial = true
		v.Notes = []string{"uploads are turned off, so the records after the last upload are lost for good"}
	}
	return v
}

// purge permanently deletes a topic, which may already be deleted but restorable. The notes say
// where copies of its records remain.
func (h *Handlers) purge(ctx context.Context, d *deletion) (notes []string, err error) {
	img := h.Store.Image()
	topics := purgedWith(img, img.TopicOrRestorable(d.id), d.byName)
	if img.TopicByID(d.id) != nil {
		if err := h.deleteOne(ctx, d.id); err != nil {
			return nil, err
		}
	}
	for _, t := range undo.WithCutOffs(h.Store.Image(), topics) { // a leader may have added one meanwhile
		if h.Store.Image().Dropped(t.ID).Restorable == nil {
			continue
		}
		release := metadata.KeepTopic{ID: t.ID, Release: true}
		if err := metadata.Repeat(ctx, h.Clock, func() error { return h.Store.KeepTopic(ctx, release) }); err != nil {
			return nil, err
		}
	}
	return h.purgeCopies(ctx, topics, false), nil
}

// purgeSaveMillis limits how long a purge waits for a metadata backup that no longer has its
// topics.
const purgeSaveMillis = 5000

// savePurges writes a metadata backup, so that a restore of the cluster does not bring purged
// topics back. If that fails, it adds a warning to the results.
func (h *Handlers) savePurges(ctx context.Context, topics []deletion) {
	inBucket := func(d deletion) bool {
		return d.purge && d.valid && d.err == nil && h.Store.Image().HasDroppedTier(d.id)
	}
	if h.Bucket == nil || !slices.ContainsFunc(topics, inBucket) {
		return
	}
	ctx, cancel := h.within(ctx, purgeSaveMillis)
	defer cancel()
	if err := h.Bucket.Tier.Saved(ctx); err != nil {
		for i, d := range topics {
			if inBucket(d) {
				topics[i].result.Notes = append(d.result.Notes, "it stays in the bucket until this cluster can write there; see `chronik backup status`")
			}
		}
	}
}

// awaitUpload uploads the records that DeleteRecords is about to delete, if deletions are
// restorable. It returns the offset, with the high watermark in place of -1. Freeing disk space
// must not depend on the bucket, so after half of the timeout the deletion proceeds anyway, unless
// the node is stopping.
func (h *Handlers) awaitUpload(ctx context.Context, topic string, partition int32, offset kafka.Offset, timeoutMillis int32) (kafka.Offset, error) {
	img := h.Store.Image()
	t := img.Topic(topic)
	if t == nil || h.Bucket == nil {
		return offset, nil
	}
	id := t.TopicPartition(partition)
	p, err := h.Replicas.Partition(id)
	if err != nil || !p.Config().Undoable || !p.Config().CleanupPolicy.Delete || p.Source() != nil {
		return offset, nil
	}
	s, err := p.Bounds(kafka.NoLeaderEpoch)
	if err == nil && offset == -1 {
		offset = s.HighWatermark
	}
	if err != nil || offset > s.HighWatermark || offset <= s.LogStart || offset <= img.TierOf(id).End && !img.Borrows(id) {
		return offset, nil
	}
	waiting, cancel := h.within(ctx, timeoutMillis/2)
	defer cancel()
	// FlushPartition retries across leader changes, even if this node becomes the leader again.
	if err := h.Bucket.Tier.FlushPartition(waiting, id); ctx.Err() != nil {
		return offset, kafka.ErrNotLeaderOrFollower.With("%s-%d: the wait for the bucket was interrupted", topic, partition)
	} else if err != nil {
		h.Logger.Warn("deleting records that are not in the bucket, and cannot be restored", "topic", topic, "partition", partition,
			"to", int64(offset), "error", err)
	}
	return offset, nil
}
