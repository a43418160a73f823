package undo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/recall"
	"chronik/internal/remote/tier"
)

// Latest is the value of the restore time that means "the newest state".
const Latest = math.MaxInt64

// Origin is a topic that records are restored from.
type Origin struct {
	Topic   *metadata.Topic
	Deleted time.Time // zero if the topic exists
	At      int64     // milliseconds since 1970, or Latest
	Others  []Origin  // the other topics with that name
	// AcceptsLoss lets the restore go on although lost objects may make the topic inconsistent.
	AcceptsLoss bool

	byID   bool            // the topic was named by its ID
	cutOff *metadata.Topic // has partitions of Topic from before an election, or an ended backup; may be nil
}

// Find returns the topic that a restore of name refers to; ok is false if there is none. name may
// also be a topic ID.
//
// Several topics may have had the name. If a time is given, Find picks the topic that existed then.
// Otherwise it picks the newest one that has lost records. Suppose that "orders" is deleted by
// mistake, and a producer auto-creates it a second later. The new topic has lost nothing, so the
// restore finds the deleted one. However, Find prefers a restored topic to the topics that it was
// restored from.
func Find(img *metadata.Image, name string, at int64) (o Origin, ok bool) {
	all := Named(img, name)
	if len(all) == 0 {
		return o, false
	}
	if topic := belongsTo(img, all[0].Topic.ID); topic != nil {
		return Origin{Topic: topic, Deleted: img.Dropped(topic.ID).Since, At: at, cutOff: all[0].Topic}, true
	}
	if at == Latest {
		all = newest(all)
	}
	i := slices.IndexFunc(all, func(o Origin) bool { return o.hasLost() || HasCutOffs(img, o.Topic) })
	if all[0].Deleted.IsZero() && !slices.ContainsFunc(all[1:], func(o Origin) bool { return !descends(img, all[0].Topic, o.Topic.ID) }) {
		i = 0
	}
	if at != Latest {
		for i = len(all) - 1; i > 0 && all[i].Deleted.UnixMilli() < at; {
			i--
		}
	} else if i < 0 {
		i = slices.IndexFunc(all, func(o Origin) bool { return !o.Deleted.IsZero() })
	}
	i = max(i, 0)
	o = all[i]
	o.At, o.Others = at, slices.Delete(all, i, i+1)
	return o, true
}

func (o Origin) hasLost() bool {
	for p := range o.Topic.Partitions.All() {
		if p.Tier != nil && (p.Tier.Restorable > 0 || !o.Deleted.IsZero() && !p.Tier.Empty()) {
			return true
		}
	}
	return false
}

// omitsDeleted reports whether the topic was deleted, now or before an undo, while the bucket kept
// records that it had deleted earlier.
func (o Origin) omitsDeleted(img *metadata.Image) bool {
	for _, topic := range Incarnations(img, o.Topic) {
		for p := range topic.Partitions.All() {
			if p.Tier != nil && p.Tier.Restorable > 0 && img.TopicByID(topic.ID) == nil {
				return true
			}
		}
	}
	return false
}

// Whole reports whether the restore undoes a topic's deletion, so that the topic keeps its
// retention settings. Other restores bring back records that this retention might delete again.
func (o Origin) Whole() bool { return !o.Deleted.IsZero() && o.At == Latest && o.cutOff == nil }

// continuedBy reports whether a restored topic with this name takes the place of o, and so gets its
// table, its dead letters and its link. Only one topic may, or two would write to the same table.
// All others are copies.
func (o Origin) continuedBy(img *metadata.Image, name string) bool {
	if !o.Whole() || name != o.Topic.Name {
		return false
	}
	all := Incarnations(img, o.Topic)
	return len(all) > 0 && all[0].ID == o.Topic.ID
}

// Plan describes the records and groups that a restore brings back.
type Plan struct {
	Partitions []tier.Restored
	Groups     int      // the number of groups that get offsets
	Continues  bool     // the new topic takes the place of the deleted one, and is no copy
	Notes      []string // ways in which the result may surprise the user
	// Uncommitted are the consumer groups that get no offset in some partitions with records.
	Uncommitted []string
}

// prepare completes cmd so that it creates a restored topic. Unless it is a dry run, it also writes
// the topic's manifests, which tier.Manager.Unfork deletes, and commits its groups' offsets. The
// offsets are committed before the topic is created, so that a waiting consumer never finds the
// topic without them.
func (s *Service) prepare(ctx context.Context, o Origin, cmd *metadata.CreateTopic, dryRun bool) (*Plan, error) {
	if err := s.chooseCutOff(ctx, &o); err != nil {
		return nil, err
	}
	r := tier.Restore{
		Fork:      tier.Fork{Source: o.Topic, Name: cmd.Name, ID: cmd.ID, Before: o.At, CutOff: o.cutOff},
		Undeletes: !o.Whole() && o.At == Latest, Copy: !(&metadata.Topic{Config: cmd.Config}).Tiered(), DryRun: dryRun,
	}
	uploads := o.Deleted.IsZero() && s.o.Store.Image().Uploads(o.Topic) && !o.Topic.Loading()
	if uploads && !dryRun {
		r.Upload = s.o.Tier.FlushPartition
	}
	plan := &Plan{}
	var err error
	lacksTime := func() bool {
		return o.At != Latest && !slices.ContainsFunc(plan.Partitions, func(p tier.Restored) bool { return !p.Tier.Empty() })
	}
	plan.Partitions, err = s.o.Tier.Restore(ctx, r)
	if err == nil && uploads && dryRun && (lacksTime() || s.checkConsent(o, plan.Partitions) != nil) {
		// Upload even in a dry run: only that shows whether the restore would be refused, and the
		// upload is due anyway.
		r.Upload = s.o.Tier.FlushPartition
		plan.Partitions, err = s.o.Tier.Restore(ctx, r)
	}
	if err != nil {
		return nil, err
	}
	if lacksTime() {
		return nil, kafka.ErrInvalidRequest.With("the bucket has no records that topic %s had at %s; check the time and its zone",
			o.Topic.Name, timeText(time.UnixMilli(o.At)))
	}
	if err := s.checkConsent(o, plan.Partitions); err != nil {
		return nil, err
	}
	cmd.ForkOf = cmp.Or(o.cutOff, o.Topic).ID
	cmd.Tiers = lists.Map(plan.Partitions, func(p tier.Restored) metadata.Tier { return p.Tier })
	plan.Notes = s.notes(o, plan.Partitions)
	if uploads && r.Upload == nil {
		plan.Notes = append(plan.Notes, "a dry run does not count the newest records, which the restore uploads first")
	}
	if o.Deleted.IsZero() {
		return plan, nil
	}
	return plan, s.addBelongings(ctx, o, cmd, plan, dryRun)
}

// addBelongings is the part of prepare that gives the new topic what has belonged to a deleted one.
func (s *Service) addBelongings(
	ctx context.Context, o Origin, cmd *metadata.CreateTopic, plan *Plan, dryRun bool,
) error {
	img := s.o.Store.Image()
	cmd.Continues = kafka.TopicID{}
	plan.Continues = o.continuedBy(img, cmd.Name)
	if plan.Continues {
		cmd.Continues = o.Topic.FirstID()
	}
	saved, err := s.readGroups(ctx, o.Topic.ID)
	if err != nil {
		return err
	}
	for _, g := range saved.Groups {
		if plan.Continues && g.lacksOffsets(cmd.Tiers) {
			plan.Uncommitted = append(plan.Uncommitted, string(g.ID))
		}
	}
	groups := lists.Filter(saved.Groups, func(g savedGroup) bool { return len(g.Offsets) > 0 })
	link := saved.Link
	plan.Groups = len(groups)
	if link != nil && !rejoins(img, cmd, link) {
		plan.Notes = append(plan.Notes,
			"the restored topic is not part of link "+link.Topic.Link+", and clients can write to it")
		link = nil
	}
	if dryRun || (len(groups) == 0 && link == nil) {
		return nil
	}
	for i := range groups { // lower offsets beyond the restored records to their end
		offsets := slices.DeleteFunc(groups[i].Offsets, func(o savedOffset) bool { return o.Partition < 0 || int(o.Partition) >= len(cmd.Tiers) })
		for j := range offsets {
			offsets[j].Offset = min(offsets[j].Offset, cmd.Tiers[offsets[j].Partition].End)
		}
		groups[i].Offsets = offsets
	}
	if err := s.writeGroups(ctx, cmd.ID, groups, link); err != nil {
		return err
	}
	return s.commit(ctx, cmd.Name, cmd.ID, groups)
}

// AcceptLossKey sets Origin.AcceptsLoss, in the configuration of the request that restores a topic.
const AcceptLossKey = "restore.accept.loss"

// hazards says what harm the missing offsets can do to the restored records.
func hazards(partitions []tier.Restored) (all []string) {
	missing := slices.ContainsFunc(partitions, func(p tier.Restored) bool { return p.Missing > 0 })
	if missing && slices.ContainsFunc(partitions, func(p tier.Restored) bool { return p.Transactions }) {
		all = append(all, "transactions with records at these offsets are restored only in part")
	}
	if slices.ContainsFunc(partitions, func(p tier.Restored) bool { return p.Outdated }) {
		all = append(all, "values that were deleted or overwritten at these offsets come back")
	}
	return all
}

// checkConsent refuses a restore with hazards that were not accepted, as that of a cluster does.
func (s *Service) checkConsent(o Origin, partitions []tier.Restored) error {
	all := hazards(partitions)
	if len(all) == 0 || o.AcceptsLoss {
		return nil
	}
	var missing kafka.Offset
	for _, p := range partitions {
		missing += p.Missing
	}
	return kafka.ErrPolicyViolation.With("%d offsets of topic %s cannot be restored from the bucket, so %s. "+
		"To accept that, run `chronik topic restore` with --accept-loss, or add the setting %s=true to the request",
		missing, o.Topic.Name, strings.Join(all, ", and "), AcceptLossKey)
}

func (s *Service) notes(o Origin, partitions []tier.Restored) (notes []string) {
	var missing kafka.Offset
	for _, p := range partitions {
		missing += p.Missing
	}
	if missing > 0 {
		notes = append(notes, fmt.Sprintf("%d offsets are not restored: the bucket lacks them, or, in a compacted or tiered topic, "+
			"they are before a gap, which a restore at an earlier time reaches", missing))
	}
	if o.Topic.Tiered() && !s.o.Store.Image().Uploads(o.Topic) {
		notes = append(notes, "uploads were turned off by remote.log.copy.disable=true, "+
			"so the records after the last upload are not restored")
	}
	notes = append(notes, cutOffNotes(s.o.Store.Image(), o)...)
	notes = append(notes, endedBackupNotes(s.o.Store.Image(), o)...)
	notes = append(notes, hazards(partitions)...)
	skewed := lists.Filter(partitions, func(p tier.Restored) bool { return p.Skewed })
	notes = append(notes, clockNotes(len(skewed), len(partitions))...)
	notes = append(notes, transactionNotes(partitions)...)
	notes = append(notes, compactionNotes(o, partitions)...)
	if o.At == Latest && o.cutOff == nil && o.omitsDeleted(s.o.Store.Image()) {
		notes = append(notes, "records that were deleted before the topic are left out; "+
			"a restore at an earlier time has them")
	}
	if oldest := wall.Confirmed(s.o.Clock).Add(-s.o.Store.Image().Keep()); o.At < oldest.UnixMilli() {
		notes = append(notes, "records that were deleted before "+timeText(oldest)+" are not kept any more")
	}
	for _, other := range o.Others {
		if other.Deleted.IsZero() {
			notes = append(notes, "the topic that has this name now is another one; to restore from that one, name its ID "+other.Topic.ID.String())
		} else {
			notes = append(notes, fmt.Sprintf("another topic of that name was deleted at %s; to restore that one, name its ID %s",
				timeText(other.Deleted), other.Topic.ID))
		}
	}
	return notes
}

// compactionNotes says what the restored offsets lack. A backup follows its log's compaction, so
// the records are gone even if the compaction came after the time of the restore.
func compactionNotes(o Origin, partitions []tier.Restored) (notes []string) {
	thinned := len(lists.Filter(partitions, func(p tier.Restored) bool { return p.Thinned }))
	if thinned > 0 && !o.Whole() { // the undo of a deletion loses nothing that the topic had
		notes = append(notes, fmt.Sprintf("compaction has run on %d of %d partitions, and no restore brings back what it has removed: "+
			"they may have only the last record of each key, and so fewer records than offsets", thinned, len(partitions)))
	}
	if compacted := len(lists.Filter(partitions, func(p tier.Restored) bool { return p.Compacted })); compacted > 0 {
		notes = append(notes, fmt.Sprintf("%d of %d partitions have been compacted since that time: "+
			"they lack the keys that were written or deleted again afterwards", compacted, len(partitions)))
	}
	return notes
}

func clockNotes(skewed, partitions int) []string {
	if skewed == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%d of %d partitions end before records with an earlier timestamp or upload, so "+
		"clocks differ; if a producer's was ahead, a later time includes them", skewed, partitions)}
}

func transactionNotes(partitions []tier.Restored) (notes []string) {
	var shortened kafka.Offset
	for _, p := range partitions {
		shortened += p.Shortened
	}
	if shortened > 0 {
		notes = append(notes, fmt.Sprintf("%d offsets at the ends of partitions are left out, so that no transaction is restored in part", shortened))
	}
	if slices.ContainsFunc(partitions, func(p tier.Restored) bool { return p.Unmatched }) {
		notes = append(notes, "the last transactions may be committed in only some of their partitions, "+
			"because they were written without `chronik backup on`")
	}
	return notes
}

func timeText(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// Source is the replica.Source of the partitions of a topic that is being restored. Nodes without a
// bucket also need it, to refuse clients' writes to these partitions.
var Source replica.Source = restoring{}

type restoring struct{}

func (restoring) Feeds(_ *metadata.Image, topic *metadata.Topic) bool { return topic.Loading() }

func (restoring) Refusal(_ *metadata.Image, topic string) error {
	return kafka.ErrNotLeaderOrFollower.With("topic %s is being restored from the bucket", topic)
}

const (
	// stepMax limits how long one call of Load waits for replicas and coordinators.
	stepMax = 30 * time.Second
	// loadKept is how long the manifests of a load stay in memory. No last call of Load comes if
	// the topic is purged or its leader changes, and a load that goes on reads them again.
	loadKept = 5 * time.Minute
)

// Load implements tier.Loader. It appends a restored topic's records to the local log,
// unless the topic has tiered storage.
func (s *Service) Load(ctx context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) (ready bool, err error) {
	p, err := s.o.Replicas.Partition(id)
	if err != nil {
		return false, err
	}
	tier, feed := s.o.Store.Image().TierOf(id), p.Feed(epoch)
	end := p.LogEnd()
	if end < tier.End {
		part, err := s.loader(id, epoch).Append(ctx, p, tier)
		if gone := (*recall.Unreadable)(nil); errors.As(err, &gone) {
			return false, fmt.Errorf("restore partition %d: %w; put an intact copy there. Or remove the object, purge the new topic by its ID %s, "+
				"and restore again without its records; a compacted topic then leaves out the offsets below %d", id.Partition, err, id.Topic, gone.End)
		} else if err != nil {
			return false, fmt.Errorf("restore partition %d: %w", id.Partition, err)
		}
		end = part.Next
	}
	if err := feed.Await(ctx, end, s.o.Clock.Now().Add(stepMax)); err != nil || end < tier.End {
		return false, err
	}
	s.loads.Delete(id)
	if err := feed.Delete(ctx, tier.Start); err != nil || id.Partition > 0 {
		return err == nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, stepMax)
	defer cancel()
	saved, err := s.readGroups(ctx, id.Topic)
	if err == nil {
		err = s.commit(ctx, p.Topic(), id.Topic, saved.Groups)
	}
	if err == nil {
		err = s.rejoin(ctx, id.Topic, saved.Link)
	}
	return err == nil, err
}

// loader returns the Loader of a partition's last step, or a new one.
func (s *Service) loader(id kafka.TopicPartition, epoch kafka.LeaderEpoch) *recall.Loader {
	last, _ := s.loads.Load(id)
	if l, ok := last.(*recall.Loader); ok && l.Epoch == epoch {
		return l
	}
	l := &recall.Loader{Bucket: s.o.Bucket, Directory: s.o.Store.Image().BucketDirectory(), Memory: s.o.Memory, Epoch: epoch}
	s.loads.Store(id, l)
	s.o.Clock.AfterFunc(loadKept, func() { s.loads.Delete(id) })
	return l
}
