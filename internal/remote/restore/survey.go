package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
	"chronik/internal/remote/recall"
)

// Backups and the newest packs say which records the bucket should have. A survey finds out which
// ones it has, so that a dry run shows the losses that the restore will have.

const (
	// A survey reads the records themselves only up to these totals, of segments and of packs.
	// Beyond them it would take as long as the restore.
	surveyBytesMax   = 256 << 20
	surveyObjectsMax = 256

	surveyReadBytes = 2 << 20
)

// surveysAtOnce returns how many objects a survey reads at the same time. Each takes up to 6 MiB.
// static may be nil.
func surveysAtOnce(static *config.Config) int {
	return cmp.Or(static, config.Default()).Memory.Count(16, 2)
}

// packSurvey is what a cluster's packs contain.
type packSurvey struct {
	copies  map[kafka.TopicPartition]history.Lineage // of the segment objects; see traceCopies
	cut     *backup.Cut                              // the one that a restore would use; may be nil
	damaged []string                                 // keys
	shallow bool                                     // only the indexes were read

	newest map[kafka.BrokerID]int64       // the time of each node's newest pack
	uncut  map[kafka.TopicPartition]int64 // the time of the first pack after the cut with a commit marker
	beyond []kafka.TopicPartition         // see source.beyondCut

	// The results of Copied.Search.
	inLogs     map[kafka.TopicPartition]string
	unsearched []string
}

// checks reports whether a survey reads a partition's records. A quick one does so only if their
// loss would be a Hazard.
func (s *source) checks(id kafka.TopicPartition) bool {
	topic := s.img.TopicByID(id.Topic)
	return !s.quick || s.saved.Transactions != "" || topic != nil && s.compacts(topic)
}

// copied reports whether a restore loads a partition's segment objects onto the disks.
func (s *source) copied(id kafka.TopicPartition) bool { return s.img.TierOf(id).Copy }

// surveyUnwatched finds the gaps of the logs that no node has watched throughout a restore.
func (s *source) surveyUnwatched(ctx context.Context, f *Follower, done Outcome) error {
	atOnce := surveysAtOnce(f.Static)
	found := *cmp.Or(s.found, &Found{})
	s.found = &found
	unwatched := func(id kafka.TopicPartition) bool { return s.copied(id) && !done.Watched[id] }
	if err := s.surveySegments(ctx, f.chain, s.found, unwatched, atOnce); err != nil {
		return err
	}
	return s.surveyPacks(ctx, f.chain, Copied{Cut: f.Cut}, time.UnixMilli(done.Finished), atOnce)
}

// surveyPacks sets s.inPacks, and adds all packs to s.packs.
func (s *source) surveyPacks(
	ctx context.Context, c *ownership.Chain, copied Copied, now time.Time, atOnce int,
) (err error) {
	final := s.final
	if err := final.chooseCut(ctx, c.Bucket, s.saved.Owner(), copied.Cut, now); err != nil {
		return err
	}
	var size int64
	objects := final.AllObjects()
	for _, o := range objects {
		size += o.Size
	}
	survey := &packSurvey{cut: final.Cut, damaged: final.Damaged, shallow: size > surveyBytesMax}
	if survey.copies, err = s.traceCopies(ctx, c); err != nil {
		return err
	}
	survey.newest = map[kafka.BrokerID]int64{}
	survey.uncut = map[kafka.TopicPartition]int64{}
	s.offline = final.Cut.OfflineLogs()
	if survey.beyond, err = s.beyondCut(ctx, c, s.img, final); err != nil {
		return err
	}
	if copied.Search != nil {
		survey.inLogs, survey.unsearched = copied.Search(ctx, final.Cut)
	}
	checks := func(id kafka.TopicPartition) bool { return !survey.shallow && s.checks(id) }
	var mu sync.Mutex
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(atOnce)
	for _, o := range final.Objects() {
		survey.newest[o.Node] = o.Time
	}
	var decided map[kafka.TopicPartition]kafka.Offset // an earlier restore has settled the markers below these
	if s.taken != nil && final.Inherited == nil {
		decided = LogEnds(s.taken.Logs)
	}
	for _, o := range objects {
		reads.Go(contain.Func(func() error {
			pack, damaged, err := readIntact(ctx, c.Bucket, o, checks)
			if errors.Is(err, bucket.ErrNotFound) {
				return nil
			} else if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			if damaged {
				survey.damaged = append(survey.damaged, o.Key)
			}
			final.Limit(pack)
			s.packs.Add(pack, nil)
			for _, e := range pack.Entries {
				// Entries from before a takeover or a forced claim have no undecided commits.
				if s.packs[e.Partition][0].Epoch-e.LeaderEpoch < metadata.PromotedEpochs {
					survey.noteCommits(o, &e, max(copied.Ends[e.Partition], decided[e.Partition]))
				}
			}
			return nil
		}))
	}
	s.inPacks = survey
	return reads.Wait()
}

// traceCopies returns the lineages of the backup copies that another leader has uploaded than the
// last one in the packs. Only those can be of another history.
func (s *source) traceCopies(
	ctx context.Context, c *ownership.Chain,
) (map[kafka.TopicPartition]history.Lineage, error) {
	all := map[kafka.TopicPartition]history.Lineage{}
	var mu sync.Mutex
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(findsAtOnce)
	for id, packed := range s.packs {
		tier := s.img.TierOf(id)
		if !tier.Copy || tier.Empty() || tier.LeaderEpoch == packed[0].Epoch {
			continue
		}
		reads.Go(contain.Func(func() error {
			m, err := readManifest(ctx, c.Bucket, format.ManifestKey(c.Directory, id, tier.Manifest))
			mu.Lock()
			defer mu.Unlock()
			if m != nil {
				all[id] = history.OfObjects(m.Objects)
			}
			return err
		}))
	}
	return all, reads.Wait()
}

// readIntact returns a pack's index in which the damaged entries are empty: they still show where a
// leader's records begin. It reads the records of the partitions for which checks is true.
func readIntact(ctx context.Context, b bucket.Bucket, o format.PackObject,
	checks func(kafka.TopicPartition) bool) (pack *format.Pack, damaged bool, err error) {
	pack, err = format.OpenPack(bucket.NewReader(ctx, b, o.Key), o.Size)
	if err != nil && !bucket.IsError(err) {
		return &format.Pack{}, true, ctx.Err()
	}
	if err != nil {
		return nil, false, err
	}
	checked := lists.Filter(pack.Entries, func(e format.PackEntry) bool { return checks(e.Partition) })
	if len(checked) == 0 {
		return pack, false, nil
	}
	from := checked[0].Position
	last := checked[len(checked)-1]
	batches := make([]byte, last.Position+last.Length-from)
	if _, err := b.ReadAt(ctx, o.Key, batches, from); err != nil {
		return nil, false, err
	}
	for i := range pack.Entries {
		if e := &pack.Entries[i]; checks(e.Partition) && e.Check(batches[e.Position-from:][:e.Length]) != nil {
			e.End = e.Start
			e.Markers = nil
			damaged = true
		}
	}
	return pack, damaged, nil
}

// uploaded returns the partitions that have segment objects, and whether a survey reads them.
func (s *source) uploaded() (all []kafka.TopicPartition, small bool) {
	var objects, size int64
	for topic := range s.topics() {
		for p := range topic.Partitions.All() {
			if !p.Tier.Empty() {
				all = append(all, topic.TopicPartition(p.Index))
				objects += int64(p.Tier.Objects)
				size += p.Tier.Bytes
			}
		}
	}
	return all, objects <= surveyObjectsMax && size <= surveyBytesMax
}

// surveySegments adds the offsets that cannot be read from the segment objects of some partitions
// to found.Missing.
func (s *source) surveySegments(ctx context.Context, c *ownership.Chain, found *Found,
	wanted func(kafka.TopicPartition) bool, atOnce int) error {
	all, small := s.uploaded()
	if !small {
		return nil
	}
	all = lists.Filter(all, wanted)
	unreadable := make([][]Objects, len(all))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(atOnce)
	for i, id := range all {
		reads.Go(contain.Func(func() (err error) {
			unreadable[i], err = unreadableIn(ctx, c, id, s.img.TierOf(id))
			return err
		}))
	}
	err := reads.Wait()
	found.Missing = slices.Concat(found.Missing, slices.Concat(unreadable...))
	return err
}

// unreadableIn reads a partition's uploaded records as a restore does.
func unreadableIn(ctx context.Context, c *ownership.Chain, id kafka.TopicPartition, tier metadata.Tier) (all []Objects, err error) {
	objects, err := recall.SalvageCopy(ctx, c.Bucket, c.Directory, id, tier)
	if err != nil {
		return nil, err
	}
	for at := tier.Start; at < min(tier.End, objects.Objects[len(objects.Objects)-1].End); {
		part, err := objects.Read(ctx, at, surveyReadBytes)
		switch gone, ok := errors.AsType[*recall.Unreadable](err); {
		case ok:
			all = append(all, Objects{Topic: id.Topic.Hex(), Partition: id.Partition, From: at, To: gone.End})
			at = gone.End
		case err != nil:
			return nil, err
		default:
			at = part.Next
		}
	}
	return all, nil
}

// missingRanges returns f.Missing by partition. f may be nil.
func (f *Found) missingRanges() map[kafka.TopicPartition]history.Ranges {
	if f == nil {
		return nil
	}
	all := map[kafka.TopicPartition]history.Ranges{}
	for _, o := range f.Missing {
		id := kafka.TopicPartition{Topic: ownership.ParseTopicID(o.Topic), Partition: o.Partition}
		all[id] = all[id].With(o.From, o.To)
	}
	return all
}

// forecastAborts adds to a dry run which committed transactions the restore will abort. These are
// usually the last seconds', but an offline partition can hold back the cuts.
func (s *source) forecastAborts(r *Result) {
	if s.inPacks != nil && s.inPacks.cut != nil && s.inPacks.cut.Whole != nil {
		r.Reported = min(r.Reported, s.inPacks.cut.RecordsUntil())
	}
	switch {
	case s.inPacks == nil || !s.needsCut() || !s.transactsAfter(s.inPacks.cut):
		r.Notes = append(r.Notes, "transactions that were committed in the last seconds "+
			"are aborted unless they are published completely; the result names their topics")
	case len(s.inPacks.inLogs) > 0:
		r.Reported = min(r.Reported, cmp.Or(s.inPacks.cut, &backup.Cut{}).Began)
		r.Notes = append(r.Notes, "the bucket has lost its newest lists of complete transactions (cuts); this cluster keeps "+
			"the commits that it has already copied, and aborts any later ones")
	case s.inPacks.cut == nil:
		r.Reported = 0
		r.Notes = append(r.Notes, "the bucket has no usable list of complete transactions (cut), so all transactions that are not in "+
			"uploaded segments will be aborted; if this is a copy of the bucket, bring it up to date first")
	default:
		began := s.inPacks.cut.Began
		r.Reported = min(r.Reported, began)
		r.Notes = append(r.Notes, fmt.Sprintf("any transaction that was committed after %s will be aborted, because the bucket "+
			"may have only part of it; the result names their topics", time.UnixMilli(began).UTC().Format(time.RFC3339)))
	}
}

// transactsAfter reports whether the packs have states of transactions that are newer than a cut,
// which may be nil.
func (s *source) transactsAfter(c *backup.Cut) bool {
	ends := map[int32]kafka.Offset{}
	if c != nil {
		for _, d := range c.Decided {
			ends[d.Partition] = d.Offset
		}
	}
	states := ownership.ParseTopicID(s.saved.Transactions)
	for id, packs := range s.packs {
		longer := func(p *history.Source) bool { return p.Log.End > ends[id.Partition] }
		if id.Topic == states && slices.ContainsFunc(packs, longer) {
			return true
		}
	}
	return false
}

// surveyNotes returns what a dry run has to say about its own survey.
func (s *source) surveyNotes() (notes []string) {
	if s.inPacks == nil {
		return nil
	}
	for _, key := range slices.Sorted(slices.Values(s.inPacks.damaged)) {
		notes = append(notes, key+DamagedSuffix)
	}
	for _, problem := range s.inPacks.unsearched {
		notes = append(notes, "not all logs of this cluster were checked, so the promotion may need --accept-loss for more topics: "+problem)
	}
	if _, small := s.uploaded(); !small || s.inPacks.shallow {
		notes = append(notes, "the backup is too large for a dry run to read all records: it has looked for missing objects, but not for damage in them")
	}
	return notes
}
