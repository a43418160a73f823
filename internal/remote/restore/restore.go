package restore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
)

// source is everything that a cluster is restored from: a metadata backup, the nodes' reports of
// their logs and groups, and the newest records (packs).
type source struct {
	entry     *ownership.Entry // the newest backup
	saved     *ownership.Entry // the backup that holds img; differs from entry while a cluster is being restored
	img       *metadata.Image
	retention *ownership.Retention // the retention settings that belong to img
	taken     *backup.Report       // the logs that the saved cluster took over from its predecessor and had not uploaded yet; may be nil
	known     *merged
	times     map[place]int64          // when each log was reported
	reporters map[kafka.BrokerID]int64 // when each of the cluster's nodes wrote its report
	final     *FinalPacks              // see readPacks
	packs     history.Packs
	chosen    history.Packs                 // those that the takeover has used; nil in a plan
	pinned    map[kafka.TopicPartition]bool // img has these partitions' uploads only up to their metadata.Pin
	found     *Found                        // the objects that img was extended with; nil until it is extended
	notes     []string                      // remarks about found
	limited   bool                          // only the group offsets of the transactions in cut are restored
	cut       *backup.Cut                   // the transactions that are completely in the bucket; nil if unknown
	uncut     bool                          // the cluster was not writing cuts (see Cut) when it was lost
	// At that time, some node was not publishing, and uploaded without waiting for cuts.
	silent bool

	damaged        string      // the key of a newer backup than saved, which is damaged; or empty
	damagedReports []string    // see backup.ReportReader
	inPacks        *packSurvey // nil unless surveyPacks was called
	heldOffsets    []string    // see heldOffsetNotes
	gapped         bool        // the saved cluster was itself restored, with Result.Gaps

	quick bool // see Service.AwaitPlan

	offline map[kafka.TopicPartition]backup.Log // see backup.Cut.Offline

	coordinators []*backup.Report     // the reports, the one with the latest groups first; see groups.go
	undecided    map[backup.Text]bool // see undecidedGroups
}

// readBackup reads a backup, without the reports of the nodes.
func readBackup(ctx context.Context, c *ownership.Chain, number int64) (*source, error) {
	entry, img, err := c.ReadIntact(ctx, number)
	if err != nil {
		return nil, err
	}
	s := &source{entry: entry, saved: entry, img: img, retention: entry.Retention}
	if entry.Number != number {
		s.damaged = c.Key(number)
		s.notes = append(s.notes, fmt.Sprintf("the backup %s is damaged, so backup %d is used: "+
			"later changes of topics, configuration, users and ACLs are lost", s.damaged, entry.Number))
	}
	s.rewindToPins()
	s.keepTiering()
	if len(entry.Owners) == 1 {
		return s, nil
	}
	result, unsaved, err := Takeover(ctx, c.Bucket, c.Directory, entry.Cluster)
	s.gapped = result != nil && result.Gaps
	if unsaved {
		s.taken = &backup.Report{Written: result.Finished, Logs: result.Ends}
	}
	return s, err
}

func readSource(ctx context.Context, c *ownership.Chain, number int64) (*source, error) {
	s, err := readBackup(ctx, c, number)
	if err != nil {
		return nil, err
	}
	var reports backup.ReportReader
	all, err := reports.Read(ctx, c.Bucket, c.Directory)
	if err != nil {
		return nil, err
	}
	s.damagedReports = reports.Damaged
	s.report(all)
	return s, nil
}

// report merges the nodes' reports into s. It ignores the reports of removed nodes, except those of
// a predecessor cluster whose groups the saved cluster may not have saved yet.
func (s *source) report(all []*backup.Report) {
	replaced := func(r *backup.Report) bool { return r.Cluster != "" && r.Cluster != s.saved.Cluster }
	all = slices.DeleteFunc(all, func(r *backup.Report) bool {
		removed := r.Written < s.saved.Written && s.img.Broker(r.Node) == nil
		unsaved := replaced(r) && s.taken != nil && s.taken.Logs != nil
		return removed && !unsaved || s.saved.Ousted(r.Cluster)
	})
	s.reporters, s.silent = map[kafka.BrokerID]int64{}, false
	for _, r := range all {
		if !replaced(r) {
			s.reporters[r.Node] = r.Complete()
			s.silent = s.silent || r.Unpublished && (s.cut == nil || r.Written > s.cut.Began)
		}
	}
	s.heldOffsets = heldOffsetNotes(slices.DeleteFunc(slices.Clone(all), replaced))
	s.noteCoordinators(all)
	all = lists.Map(all, s.withoutOverruled)
	if s.uncut = abandoned(s.cut, all); s.limited {
		s.undecided = undecidedGroups(s.cut, all)
		all = limitToCut(s.cut, all)
	}
	if s.taken != nil {
		all = slices.Insert(all, 0, s.taken)
	}
	s.known, s.times = merge(all), map[place]int64{}
	for _, r := range all {
		for _, l := range r.Logs {
			if at := (place{l.Topic, l.Partition}); s.known.logs[at].LeaderEpoch == l.LeaderEpoch {
				s.times[at] = r.Written
			}
		}
	}
}

// inspect returns a backup, extended by the bucket's newer data.
func (s *Service) inspect(ctx context.Context, c *ownership.Chain, number int64, quick bool) (*source, error) {
	from, err := readSource(ctx, c, number)
	if err != nil {
		return nil, err
	}
	from.quick = quick
	found, err := from.search(ctx, c, true, false)
	if err != nil {
		return nil, err
	}
	if err := from.surveySegments(ctx, c, found, from.checks, surveysAtOnce(s.o.Static)); err != nil {
		return nil, err
	}
	if err := from.completeFound(ctx, c, found); err != nil {
		return nil, err
	}
	from.extend(found)
	return from, from.readPacks(ctx, c)
}

// topics yields the users' topics, each forked topic after the topic that it was forked from.
func (s *source) topics() func(yield func(*metadata.Topic) bool) {
	return func(yield func(*metadata.Topic) bool) {
		for _, forks := range []bool{false, true} {
			for topic := range s.img.Topics() {
				if !topic.Internal && topic.ForkOf.IsZero() != forks && !yield(topic) {
					return
				}
			}
		}
	}
}

// beginRestore hands the restore to package standby, once this cluster owns the directory. It
// configures the cluster to follow the lost cluster and be promoted at once, which also recovers
// the records in packs.
func (s *Service) beginRestore(ctx context.Context, c *ownership.Chain) error {
	// Read the image first. The change below names its offset as Base, and so fails if the restore
	// ends meanwhile.
	img := s.o.Store.Image()
	last, err := c.Newest(ctx, nil)
	if err == nil {
		err = s.o.Guard.Learn(c.Directory, last)
	}
	if err != nil || last.Restoring == 0 {
		return err
	}
	from, err := c.Origin(ctx, last)
	if err != nil {
		return err
	}
	s.o.Logger.Warn("restoring the cluster from the bucket", "directory", c.Directory, "backup", last.Restoring, "cluster", from.Owner())
	return s.o.Store.SetConfig(ctx, metadata.SetConfig{Resource: allBrokers, Base: img.Offset(), Reason: "restoring the cluster", Values: map[string]*string{
		metadata.FollowsKey: &c.Directory, metadata.PromoteKey: new(from.Owner()), metadata.RestoresKey: new("true")}}, false)
}

// writeResult writes the result, unless an earlier attempt has written one.
func writeResult(ctx context.Context, c *ownership.Chain, cluster string, r *Result) error {
	content, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return bucket.Ensure(ctx, c.Bucket, resultKey(c.Directory, cluster), content)
}

func resultKey(directory, cluster string) string { return directory + "/restores/" + cluster + ".json" }

// fail adds a permanent error to r.Failed and returns nil. It returns a retriable error instead, so
// that the restore is repeated.
func (r *Result) fail(what string, err error) error {
	if err == nil {
		return nil
	}
	if k := (*kafka.Error)(nil); errors.As(err, &k) && !kerr.IsRetriable(kerr.ErrorForCode(k.Code)) {
		r.Failed = append(r.Failed, fmt.Sprintf("%s: %v", what, err))
		return nil
	}
	return fmt.Errorf("%s: %w", what, err)
}

// groups returns the source's groups, sorted, with their offsets in the topics that were restored
// into img. keep may change an offset, and returns false to drop it.
func (s *source) groups(img *metadata.Image, keep func(kafka.TopicPartition, *backup.Offset) bool) (all []backup.Group) {
	for _, id := range slices.Sorted(maps.Keys(s.known.offsets)) {
		g := backup.Group{ID: id}
		for _, o := range s.withStarts(id, s.offsetsOf(id)) {
			topic := img.Topic(o.Topic)
			if topic != nil && s.img.TopicByID(topic.ID) != nil && keep(topic.TopicPartition(o.Partition), &o) {
				g.Offsets = append(g.Offsets, o)
			} else if was := s.img.Topic(o.Topic); o.State != nil && topic != nil && was != nil && was.ID != topic.ID && !s.img.HasTier(was) {
				o.Offset = 0 // the topic begins empty; without a start offset, a share group would skip its first records
				g.Offsets = append(g.Offsets, o)
			}
		}
		splitShares(&g)
		g.HadMembers = s.known.hadMembers[id] && len(g.Offsets) > 0
		if len(g.Offsets) > 0 || g.Shares != nil {
			if known := s.known.offsets[id]; reflect.DeepEqual(g.Offsets, known) {
				g.Offsets = known // halves the memory of a restore
			}
			all = append(all, g)
		}
	}
	return all
}
