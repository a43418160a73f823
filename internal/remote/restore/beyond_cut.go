package restore

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/ownership"
	"chronik/internal/remote/recall"
)

// A restore aborts the transactions that its cut lacks, but it cannot take back a commit marker in
// a segment object or in a standby's log. Suppose that partition A was uploaded after cut 42, and
// the bucket has lost all cuts after 40. A's last transactions stay committed, while the restore
// aborts them in B's packs. Whatever else is lost, the markers themselves show that. So the end of
// each partition is read backwards, usually only as far as its last commit.

// BeyondCutHazard describes a partition with a commit marker that the cut lacks.
const BeyondCutHazard = "it may have committed transactions that other partitions lack"

const (
	// skewMax is the assumed limit of the clock skew between a cut and a commit marker.
	skewMax = time.Minute
	// mixedFor is how long before a cut its own markers may seem to mix with later ones in a log.
	mixedFor = time.Second
	// storeSkewMax is the assumed limit of the clock skew between a cut and the object store.
	storeSkewMax = time.Hour
	// searchBytes is how much of a log ReadLog reads at once.
	searchBytes = 1 << 20
)

// CommitSearch looks for a commit that a cut lacks, from the end of one partition backwards.
type CommitSearch struct {
	Cut     *backup.Cut // may be nil
	Cluster uint64      // the record.ClusterSum of the cluster that the cut belongs to
	Found   bool
	Aborts  bool // the searched batches have an abort marker
	Done    bool // earlier batches cannot change the result

	codecs record.Codecs
}

// SearchedLog is the part of store.Reader that a CommitSearch uses.
type SearchedLog interface {
	ReadCopy(dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) ([]byte, kafka.Offset, error)
	OffsetForTimestamp(millis int64, limit kafka.Offset) (kafka.TimestampOffset, bool, error)
}

// ReadLog searches the offsets [start, end) of a log. Days of other records may follow its last
// commit, so a long search stops at the records that are older than the cut. Looking that offset up
// opens all segments, which a short search avoids.
func (s *CommitSearch) ReadLog(l SearchedLog, start, end kafka.Offset) (err error) {
	var batches []byte
	read := 0
	mayLookUp := s.Cut != nil
	for to := end; to > start && !s.Done; {
		if mayLookUp && read >= searchBytes {
			mayLookUp = false
			first, ok, err := l.OffsetForTimestamp(s.Cut.Began-skewMax.Milliseconds(), to)
			if err != nil || !ok {
				return err
			}
			start = max(start, first.Offset)
		}
		from := max(start, to-max(end-to, 1)) // each step doubles the searched offsets
		for at := from; at < to; {
			var next kafka.Offset
			if batches, next, err = l.ReadCopy(batches[:0], at, searchBytes, end, true); err != nil {
				return err
			}
			if err := s.read(batches, at, to); err != nil {
				return err
			}
			read += len(batches)
			at = max(next, at+1)
		}
		to = from
	}
	return nil
}

// read searches the batches with offsets in [from, to).
func (s *CommitSearch) read(batches []byte, from, to kafka.Offset) error {
	for b, err := range record.Batches(batches) {
		if err != nil {
			return err
		}
		if b.BaseOffset() < from || b.BaseOffset() >= to {
			continue
		}
		switch m, ok, err := s.codecs.ReadMarker(b); {
		case err != nil:
			return err
		case m.Commits():
			own := m.Decision.Cluster == s.Cluster
			s.Found = s.Found || own && !s.Cut.Has(m.Decision)
			s.Done = s.Done || s.Found || !own || s.precedes(m.Millis, mixedFor)
		case ok:
			s.Aborts = true
		}
	}
	return nil
}

func (s *CommitSearch) precedes(millis int64, margin time.Duration) bool {
	return s.Cut != nil && millis < s.Cut.Began-margin.Milliseconds()
}

// beyondCut returns the partitions of img whose segment objects have commits that final.Cut lacks.
func (s *source) beyondCut(ctx context.Context, c *ownership.Chain, img *metadata.Image, final *FinalPacks) (all []kafka.TopicPartition, err error) {
	if s.saved.Transactions == "" || len(final.Packs) == 0 && !s.needsCut() || s.stoppedAfter(final) {
		return nil, nil
	}
	cluster := s.saved.Owner()
	if packs := final.Objects(); len(packs) > 0 { // they may be inherited
		cluster = packs[0].Cluster
	}
	var mu sync.Mutex
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(findsAtOnce)
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if p.Tier.Empty() {
				continue
			}
			reads.Go(contain.Func(func() error {
				search := tierSearch{chain: c, id: topic.TopicPartition(p.Index), tier: *p.Tier}
				search.CommitSearch = CommitSearch{Cut: final.Cut, Cluster: record.ClusterSum(cluster)}
				err := search.readManifest(ctx, format.ManifestKey(c.Directory, search.id, p.Tier.Manifest))
				mu.Lock()
				defer mu.Unlock()
				if search.Found {
					all = append(all, search.id)
				}
				return err
			}))
		}
	}
	err = reads.Wait()
	slices.SortFunc(all, kafka.TopicPartition.Compare)
	return all, err
}

// stoppedAfter reports whether the cluster said after its last cut and pack that it writes no cuts.
// Its uploads then waited for none, as in a cluster that never published, and the result says so.
func (s *source) stoppedAfter(final *FinalPacks) bool {
	if final.Cut == nil || s.needsCut() {
		return false
	}
	published := final.Cut.Began
	for _, o := range final.Objects() {
		published = max(published, o.Time)
	}
	for _, reported := range s.reporters {
		if reported > published {
			return true
		}
	}
	return false
}

// tierSearch is a CommitSearch in a partition's segment objects.
type tierSearch struct {
	CommitSearch
	chain *ownership.Chain
	id    kafka.TopicPartition
	tier  metadata.Tier
}

func (s *tierSearch) readManifest(ctx context.Context, key string) error {
	m, err := readManifest(ctx, s.chain.Bucket, key)
	if err != nil {
		return err
	}
	if m == nil {
		return s.readListed(ctx)
	}
	for _, o := range slices.Backward(m.Objects) {
		if err == nil && o.Transactions && !s.precedes(o.MaxTimestamp, skewMax) {
			err = s.readObject(ctx, o)
		}
	}
	for _, older := range slices.Backward(m.Older) {
		if err == nil && !s.Done && older.End > s.tier.Start && !s.precedes(older.MaxTimestamp, skewMax) {
			err = s.readManifest(ctx, older.Key)
		}
	}
	return err
}

// readListed searches a partition that has lost a manifest. Nothing says which objects have
// transactions, so it goes back as far as an object that was uploaded before the cut.
func (s *tierSearch) readListed(ctx context.Context) error {
	listed, err := recall.SalvageCopy(ctx, s.chain.Bucket, s.chain.Directory, s.id, s.tier)
	if err != nil {
		return err
	}
	for _, o := range slices.Backward(listed.Objects) {
		if s.Done {
			break
		}
		info, err := s.chain.Bucket.Stat(ctx, o.Key) // after a failure, readObject decides
		if err == nil && !info.Modified.IsZero() && s.precedes(info.Modified.UnixMilli(), storeSkewMax) {
			break
		}
		if err := s.readObject(ctx, o); err != nil {
			return err
		}
	}
	s.Done = true
	return nil
}

// readObject passes over what is missing or damaged, because a restore gets no commit from there.
func (s *tierSearch) readObject(ctx context.Context, o format.Object) error {
	if s.Done || o.End <= s.tier.Start || o.Start >= s.tier.End {
		return nil
	}
	content := bucket.NewReader(ctx, s.chain.Bucket, o.Key)
	index, err := format.Open(content, o.Size)
	if err != nil {
		return recall.UnlessLost(ctx, err)
	}
	step := 1
	for end := len(index.Intervals); end > 0 && !s.Done; {
		last := index.Intervals[end-1]
		if last.Length == 0 || last.Offset >= min(o.End, s.tier.End) || s.precedes(last.MaxTimestamp, skewMax) {
			end--
			continue
		}
		first := index.Intervals[max(0, end-step)]
		batches, _, err := index.Read(content, first.Offset, last.End()-first.Position)
		switch {
		case recall.UnlessLost(ctx, err) != nil:
			return recall.UnlessLost(ctx, err)
		case err != nil && step > 1: // damage costs only its own interval
			step = 1
			continue
		}
		if err := s.read(batches, s.tier.Start, min(o.End, s.tier.End)); err != nil {
			return err
		}
		end -= step
		step = min(2*step, surveyReadBytes/format.IndexStep)
	}
	return nil
}
