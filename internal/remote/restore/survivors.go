package restore

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/ownership"
)

// Survivors is the view that the survivors of a lost majority have of the bucket while they are
// stopped. The lost nodes may have saved newer metadata there, and uploaded records.
type Survivors struct {
	Bucket bucket.Bucket
	Nodes  []kafka.BrokerID
	// Newest is the newest metadata of any survivor, and Committed metadata that are known to be
	// committed.
	Newest, Committed *metadata.Image
}

// Remains is what the bucket knows of a cluster that has lost its majority.
type Remains struct {
	// Image is the newer one of the survivors' and the bucket's metadata, with all later uploads.
	Image *metadata.Image
	// Backup is the number of the backup that Image comes from; 0 if it is the survivors'.
	Backup int64
	// Reported is when a lost node last wrote a report, for which it needs a controller.
	Reported time.Time
	Claim    int64 // the number of the next claim
	Notes    []string

	from *source // nil if there is no backup
}

// Read reads the bucket. With adopt, it also writes the manifests for uploads that no metadata
// name, without which Remains.Image must not be used, and lists the objects that it skips.
func (s Survivors) Read(ctx context.Context, adopt bool) (*Remains, error) {
	c := ownership.NewChain(s.Bucket, s.Newest.BucketDirectory())
	last, claim, err := c.NextClaim(ctx, s.Newest.ClusterID())
	if err != nil {
		return nil, err
	}
	r := &Remains{Image: s.Newest, Claim: claim}
	if last == nil {
		if ownership.HasTiers(s.Newest) || slices.ContainsFunc(s.Newest.Claims(), func(c metadata.Claim) bool { return c.Number > 1 }) {
			return nil, fmt.Errorf("%w: %s has no backup in %s", ownership.ErrIncomplete, s.Bucket.Name(), c.Directory)
		}
		return r, nil
	}
	_, saved, err := c.Read(ctx, last.Number)
	if err != nil {
		return nil, err
	}
	behind, err := ownership.Behind(s.Newest, s.Committed, last, saved)
	if err != nil {
		return nil, err
	}
	if behind { // the survivors' metadata could name objects that were deleted since
		r.Image = saved
		r.Backup = last.Number
	}
	all, err := backup.Reports(ctx, s.Bucket, c.Directory)
	if err != nil {
		return nil, err
	}
	for _, report := range all {
		if at := time.UnixMilli(report.Written); !slices.Contains(s.Nodes, report.Node) && at.After(r.Reported) {
			r.Reported = at
		}
	}
	r.from = &source{entry: last, saved: last, img: r.Image}
	r.from.report(all)
	found, err := r.from.search(ctx, c, true, adopt)
	if err != nil {
		return nil, err
	}
	if adopt && len(found.Skipped) > 0 {
		if err := keepSkipped(ctx, c, found.Skipped); err != nil {
			return nil, err
		}
	}
	r.from.extend(found)
	r.Image = r.from.img
	r.Notes = append(r.from.notes, unusable(found)...)
	return r, r.from.readPacks(ctx, c)
}

// recoveries takes the place of a cluster ID in the key of the Result that all recoveries share.
const recoveries = "recoveries"

// keepSkipped adds objects to those that [Service.Skipped] protects from deletion.
func keepSkipped(ctx context.Context, c *ownership.Chain, skipped []Objects) error {
	key := resultKey(c.Directory, recoveries)
	earlier, err := readResult(ctx, c.Bucket, key)
	if err != nil {
		return err
	}
	if earlier != nil {
		skipped = append(earlier.Skipped, skipped...)
	}
	content, _ := json.Marshal(Result{Version: ownership.Version, Skipped: skipped}) // never fails
	return c.Bucket.Replace(ctx, key, content)
}

// unusable describes the objects that a recovered cluster lacks or does not use.
func unusable(found *Found) (notes []string) {
	describe := func(o Objects) string {
		return fmt.Sprintf("the objects of %s/%d with offsets %d to %d", nameOr(o.Name, o.Topic), o.Partition, o.From, o.To-1)
	}
	for _, o := range found.Missing {
		notes = append(notes, describe(o)+" are missing from the bucket")
	}
	for _, o := range found.Skipped {
		if !o.Stale {
			notes = append(notes, describe(o)+" are not used: "+o.Reason)
		}
	}
	return notes
}

// Groups returns the offsets that a restore would commit, by group and sorted.
func (r *Remains) Groups() iter.Seq2[string, []backup.Offset] {
	return func(yield func(string, []backup.Offset) bool) {
		if r.from == nil {
			return
		}
		for _, group := range slices.Sorted(maps.Keys(r.from.known.offsets)) {
			deleted := func(o backup.Offset) bool { return r.Image.Topic(o.Topic) == nil }
			if !yield(string(group), slices.DeleteFunc(r.from.offsetsOf(group), deleted)) {
				return
			}
		}
	}
}

// Ends returns the offset up to which a restore would have a partition, and the highest offset that
// the partition is known to have reached.
func (r *Remains) Ends(id kafka.TopicPartition) (saved, reached kafka.Offset) {
	tier := r.Image.TierOf(id)
	if r.from == nil {
		return 0, tier.End
	}
	plan := r.from.plan(id, nil)
	reported, _ := r.from.reached(id, plan)
	saved = plan.End
	reached = max(saved, reported.End)
	if !r.Image.Uploads(r.Image.TopicByID(id.Topic)) {
		return 0, reached
	}
	return saved, reached
}
