package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
)

// findsAtOnce is the number of listings or reads that run at a time.
const findsAtOnce = 32

// listing holds the objects of a partition that were found in the bucket.
type listing struct {
	id    kafka.TopicPartition
	topic *metadata.Topic // the topic in the backup; nil if it is newer than the backup
	tier  metadata.Tier   // the partition's uploaded range according to the metadata backup
	epoch kafka.LeaderEpoch

	present   []metadata.OffsetRange // the offsets of the objects that begin within tier, merged
	beyond    []segment              // the objects that end after tier
	manifests []bucket.Object        // the newest ones, newest first; at most manifestsMax
	savedAt   time.Time              // when the manifest of tier was stored; zero if it is missing

	name    string // the topic's name
	written int64  // the time of the newest manifest, in milliseconds since 1970
	found   Found
}

type segment struct {
	format.Name
	key  string
	size int64
}

// Find compares the objects of a directory with a backup.
func Find(ctx context.Context, b bucket.Bucket, q Search) (*Found, error) {
	all, err := listPartitions(ctx, b, q)
	if err != nil {
		return nil, err
	}
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(findsAtOnce)
	for _, l := range all {
		reads.Go(contain.Func(func() error {
			l.findMissing()
			if err := l.continueTier(ctx, b, q); err != nil {
				return fmt.Errorf("partition %s: %w", l.id, err)
			}
			return nil
		}))
	}
	if err := reads.Wait(); err != nil {
		return nil, err
	}
	return collect(all), nil
}

// collect merges the listings of all partitions into one result. If two topics that are newer than
// the backup have the same name, the newer one comes first.
func collect(all []*listing) *Found {
	names, written := map[kafka.TopicID]string{}, map[kafka.TopicID]int64{}
	for _, l := range all {
		names[l.id.Topic], written[l.id.Topic] = cmp.Or(names[l.id.Topic], l.name), max(written[l.id.Topic], l.written)
	}
	slices.SortStableFunc(all, func(a, b *listing) int { return cmp.Compare(written[b.id.Topic], written[a.id.Topic]) })
	found := &Found{}
	for _, l := range all {
		for _, t := range l.found.Tiers {
			t.Name = names[l.id.Topic]
			found.Tiers = append(found.Tiers, t)
		}
		for _, o := range l.found.Skipped {
			o.Name = names[l.id.Topic]
			found.Skipped = append(found.Skipped, o)
		}
		found.Missing = append(found.Missing, l.found.Missing...)
	}
	return found
}

func newListing(img *metadata.Image, id kafka.TopicPartition) *listing {
	l := &listing{id: id, topic: img.TopicByID(id.Topic)}
	if l.topic != nil {
		l.name = l.topic.Name
	}
	if p := img.Partition(id); p != nil {
		l.epoch, l.tier = p.LeaderEpoch, img.TierOf(id)
	}
	return l
}

// findMissing adds to l.found.Missing the offset ranges that are in the bucket according to the
// backup, but in none of the listed objects.
func (l *listing) findMissing() {
	if l.tier.Empty() {
		return
	}
	at := l.tier.Start
	for _, s := range l.topic.Shares { // these records of a fork are in the objects of other topics
		if l.tier.Generation == 0 && int(l.id.Partition) < len(s.Ends) {
			at = max(at, s.Ends[l.id.Partition])
		}
	}
	for _, r := range append(l.present, metadata.OffsetRange{Start: l.tier.End, End: l.tier.End}) {
		if to := min(r.Start, l.tier.End); to > at {
			l.found.Missing = append(l.found.Missing, l.objects(at, to))
		}
		at = max(at, r.End)
	}
}

func (l *listing) objects(from, to kafka.Offset) Objects {
	return Objects{Topic: l.id.Topic.Hex(), Name: l.name, Partition: l.id.Partition, From: from, To: to}
}

// manifestsMax is the number of a partition's newest manifests that are read.
const manifestsMax = 4

// The reasons for not restoring objects that are in the bucket; see Objects.Reason.
const (
	skipGap       = "an object before them, or one of them, is missing or damaged"
	skipStale     = "their writer was not the leader of the partition any more"
	skipManifest  = "the list of the partition's earlier objects is missing or damaged"
	skipFork      = "the topic is a fork that is newer than the backup; create the fork again"
	skipWithdrawn = "the topic had no remote storage any more when the backup was written"
)

// continueTier finds the objects that were uploaded after the backup and continue its tier.
//
// An object has only records below the last stable offset, so it is valid whether or not its upload
// was committed. The exception is an object from an earlier leader epoch than the backup's: it was
// never committed, and may come from a cluster that was replaced.
func (l *listing) continueTier(ctx context.Context, b bucket.Bucket, q Search) error {
	// For a topic without tiered storage, newer objects may be from an unfinished rewrite of its
	// copy. Beyond a metadata.Pin, they may have transactions that are in no backup.Cut. In both
	// cases the records are restored from packs instead.
	if l.tier.Copy || q.Image.Copies(l.topic) || q.Pinned[l.id] {
		return nil
	}
	later, err := l.laterManifests(ctx, b, q.Directory)
	if err != nil {
		return err
	}
	if l.topic != nil && !l.topic.Tiered() && l.tier != (metadata.Tier{}) {
		if l.written > q.Saved { // otherwise the tier's objects are being deleted
			l.skip(l.tier.End, later, skipWithdrawn)
		}
		return nil
	}
	own := format.PartitionPrefix(q.Directory, l.id)
	if l.topic == nil && slices.ContainsFunc(later, func(m *format.Manifest) bool {
		return len(m.Objects) > 0 && !strings.HasPrefix(m.Objects[0].Key, own)
	}) {
		l.skip(later[0].Start(), later, skipFork)
		return nil
	}
	objects, epoch, err := l.chain(ctx, b, later)
	if err != nil || len(objects) == 0 {
		l.skip(l.tier.End, later, skipGap)
		return err
	}
	base := &format.Manifest{}
	if !l.tier.Empty() {
		if base, err = readManifest(ctx, b, format.ManifestKey(q.Directory, l.id, l.tier.Manifest)); base == nil || base.End() != l.tier.End {
			l.skip(l.tier.End, later, skipManifest)
			return err
		}
	}
	l.epoch = epoch
	l.skip(objects[len(objects)-1].End, later, skipGap)
	return l.extend(ctx, b, q, base, objects)
}

// laterManifests returns the newest manifests that reach beyond the offsets that the metadata
// backup lists (l.tier), and sets l.name and l.written from them.
func (l *listing) laterManifests(ctx context.Context, b bucket.Bucket, directory string) (later []*format.Manifest, err error) {
	saved := format.ManifestKey(directory, l.id, l.tier.Manifest)
	for _, o := range l.manifests {
		if o.Key == saved || o.Modified.Before(l.savedAt) {
			continue
		}
		m, err := readManifest(ctx, b, o.Key)
		if err != nil {
			return nil, err
		}
		if m != nil && m.End() > l.tier.End && m.LeaderEpoch >= l.epoch {
			later, l.name, l.written = append(later, m), cmp.Or(l.name, m.Topic), max(l.written, m.Written)
		}
	}
	return later, nil
}

// readManifest returns nil if the manifest is missing or damaged.
func readManifest(ctx context.Context, b bucket.Bucket, key string) (*format.Manifest, error) {
	content, err := bucket.ReadAll(ctx, b, key, format.ManifestBytesMax)
	if errors.Is(err, bucket.ErrNotFound) || errors.Is(err, bucket.ErrTooLarge) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	name, _ := format.ParseKey(key)
	if m, damaged := format.DecodeManifest(name.ID, content); damaged == nil {
		return m, nil
	}
	return nil, nil
}

// chain returns the intact objects that follow the offsets in the metadata backup (l.tier) and one
// another without a gap, and the leader epoch of the last one. If two objects begin at the same
// offset, the later leader's object counts.
func (l *listing) chain(ctx context.Context, b bucket.Bucket, later []*format.Manifest) (objects []format.Object, epoch kafka.LeaderEpoch, err error) {
	slices.SortFunc(l.beyond, func(a, b segment) int {
		return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(b.End, a.End))
	})
	at, epoch := l.tier.End, l.epoch
	for _, s := range l.beyond {
		// The first upload to an empty tier begins at the log start, which may be above the tier's
		// end. Only a manifest can distinguish this case from a missing object.
		begins := l.tier.Empty() && len(objects) == 0 && s.Start > at &&
			slices.ContainsFunc(later, func(m *format.Manifest) bool { return m.Start() == s.Start })
		if s.Start != at && !begins || s.Epoch < epoch {
			continue
		}
		content, err := openSegment(ctx, b, s)
		if err != nil {
			return nil, 0, err
		}
		if content != nil {
			objects, at, epoch = append(objects, content.Object(s.key, s.size)), s.End, s.Epoch
		}
	}
	return objects, epoch, nil
}

// openSegment returns nil if the object is gone, damaged, or not what its name says.
func openSegment(ctx context.Context, b bucket.Bucket, s segment) (*format.Segment, error) {
	for range WrongMax {
		content, err := format.Open(bucket.NewReader(ctx, b, s.key), s.size)
		switch {
		case errors.Is(err, bucket.ErrNotFound):
			return nil, nil
		case bucket.IsError(err):
			return nil, err
		case err == nil && content.Partition == s.Partition && content.Start == s.Start && content.End == s.End:
			return content, nil
		}
	}
	return nil, ctx.Err()
}

// skip reports the records from an offset on as present in the bucket but not restored.
func (l *listing) skip(from kafka.Offset, later []*format.Manifest, reason string) {
	end, stale := from, from
	for _, m := range later {
		if m.LeaderEpoch >= l.epoch {
			end = max(end, m.End())
		}
	}
	for _, s := range l.beyond {
		if s.Epoch >= l.epoch {
			end = max(end, s.End)
		} else {
			stale = max(stale, s.End)
		}
	}
	if o := l.objects(from, end); end > from {
		o.Reason = reason
		l.found.Skipped = append(l.found.Skipped, o)
	}
	if o := l.objects(end, stale); stale > end {
		o.Reason, o.Stale = skipStale, true
		l.found.Skipped = append(l.found.Skipped, o)
	}
}

// extend builds a manifest that adds objects to those that the metadata backup lists (l.tier). The
// result is deterministic, so that a retry writes the same manifest under the same key.
func (l *listing) extend(ctx context.Context, b bucket.Bucket, q Search, base *format.Manifest, objects []format.Object) error {
	t := FoundTier{Topic: l.id.Topic.Hex(), Partition: l.id.Partition, From: objects[0].Start, Start: l.tier.Start, LeaderEpoch: l.epoch}
	if l.tier.Empty() {
		t.Start = t.From
	}
	t.Epochs = history.OfObjects(objects)
	write := func(m *format.Manifest) error {
		content, id := m.Encode()
		if t.Manifest = id.String(); !q.Write {
			return nil
		}
		return bucket.Ensure(ctx, b, format.ManifestKey(q.Directory, l.id, id), content)
	}
	m := base
	m.Cluster, m.Topic, m.TopicID, m.Partition = q.Directory, l.name, t.Topic, t.Partition
	m.LeaderEpoch, m.Written = l.epoch, q.Saved
	for _, o := range objects {
		var older *format.Manifest
		if m, older = m.Extend(t.Start, o); older != nil {
			if err := write(older); err != nil {
				return err
			}
		}
	}
	if err := write(m); err != nil {
		return err
	}
	count, size := m.Totals()
	t.End, t.Objects, t.Bytes = m.End(), int32(min(count, math.MaxInt32)), size
	l.found.Tiers = append(l.found.Tiers, t)
	return nil
}

// arrivalObjects is the number of a tier's newest objects that may still be on their way to a
// replicated bucket.
const arrivalObjects = 64

// lacks returns the key of a missing object that a partition needs for the uploaded records (tier)
// from an offset on; empty if none is missing. A damaged manifest counts as arrived: it is rebuilt
// like any other damaged manifest.
func lacks(ctx context.Context, b bucket.Bucket, directory string, id kafka.TopicPartition, tier metadata.Tier, from kafka.Offset) (string, error) {
	key := format.ManifestKey(directory, id, tier.Manifest)
	content, err := bucket.ReadAll(ctx, b, key, format.ManifestBytesMax)
	if errors.Is(err, bucket.ErrNotFound) {
		return key, nil
	}
	if err != nil {
		return "", err
	}
	m, damaged := format.DecodeManifest(tier.Manifest, content)
	if damaged != nil {
		return "", nil
	}
	from = max(from, tier.Start)
	var keys []string
	for _, older := range m.Older {
		if older.End > from {
			keys = append(keys, older.Key)
		}
	}
	for _, o := range m.Objects {
		if o.End > from {
			keys = append(keys, o.Key)
		}
	}
	for _, key := range slices.Backward(keys[max(0, len(keys)-arrivalObjects):]) {
		if _, err := b.Stat(ctx, key); errors.Is(err, bucket.ErrNotFound) {
			return key, nil
		} else if err != nil {
			return "", err
		}
	}
	return "", nil
}
