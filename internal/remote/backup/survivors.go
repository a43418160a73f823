package backup

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
)

// Survivors is the view that the survivors of a lost majority have of the bucket while they are
// stopped. The lost nodes may have saved newer metadata there, and uploaded records.
type Survivors struct {
	Bucket bucket.Bucket
	Nodes  []kafka.BrokerID
	// Newest is the newest metadata of any survivor, and Committed metadata that are known to be
	// committed.
	Newest, Committed *metadata.Image
	Find              Finder
	Published         func(ctx context.Context, directory, cluster string) (map[kafka.TopicPartition][]Packed, error)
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
// name, without which Remains.Image must not be used.
func (s Survivors) Read(ctx context.Context, adopt bool) (*Remains, error) {
	c := &chain{s.Bucket, s.Newest.BucketDirectory()}
	last, newest, err := c.ends(ctx, s.Newest.ClusterID())
	if err != nil {
		return nil, err
	}
	r := &Remains{Image: s.Newest, Claim: newest.Number + 1}
	if last == nil {
		if hasTiers(s.Newest) || slices.ContainsFunc(s.Newest.Claims(), func(c metadata.Claim) bool { return c.Number > 1 }) {
			return nil, fmt.Errorf("%w: %s has no backup in %s", ErrIncomplete, s.Bucket.Name(), c.directory)
		}
		return r, nil
	}
	_, saved, err := c.read(ctx, last.Number)
	if err != nil {
		return nil, err
	}
	if err := s.choose(r, last, saved); err != nil {
		return nil, err
	}
	all, err := reports(ctx, s.Bucket, c.directory)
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
	found, err := r.from.search(ctx, s.Find, c.directory, true, adopt)
	if err != nil {
		return nil, err
	}
	r.from.extend(found)
	r.Image = r.from.img
	r.Notes = append(r.from.notes, unusable(found)...)
	r.from.packs, err = s.Published(ctx, c.directory, last.Owner())
	return r, err
}

// choose takes the metadata of the backup if they are newer than the survivors'. Older ones could
// name objects that were deleted since.
func (s Survivors) choose(r *Remains, last *Entry, saved *metadata.Image) error {
	switch {
	case saved.Lineage() != s.Newest.Lineage():
		return sameRecovery(s.Newest.Lineage(), saved.Lineage())
	case divergence(last, saved, s.Newest) == "":
		return nil
	case divergence(&Entry{Offset: s.Committed.Offset()}, s.Committed, saved) != "":
		return ErrSuperseded
	}
	r.Image = saved
	r.Backup = last.Number
	return nil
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
			notes = append(notes, describe(o)+" are not used, and may be deleted: "+o.Reason)
		}
	}
	return notes
}

// Ends returns the offset up to which a restore would have a partition, and the highest offset that
// the partition is known to have reached.
func (r *Remains) Ends(id kafka.TopicPartition) (saved, reached kafka.Offset) {
	tier := r.Image.TierOf(id)
	if r.from == nil {
		return 0, tier.End
	}
	saved, reported, _ := r.from.end(id, tier)
	reached = max(saved, reported.End)
	if !r.Image.Uploads(r.Image.TopicByID(id.Topic)) {
		return 0, reached
	}
	return saved, reached
}

// ends returns the newest backup, which is nil if there is none, and a cluster's newest claim,
// which is then zero. It fails if another cluster owns the directory.
func (c *chain) ends(ctx context.Context, cluster string) (*Entry, claim, error) {
	last, err := c.newest(ctx, nil)
	if err != nil {
		return nil, claim{}, err
	}
	if last != nil && last.Owner() != cluster {
		return nil, claim{}, fmt.Errorf("%w: cluster %s", ErrFenced, last.Owner())
	}
	newest, err := c.claims(cluster).newest(ctx, nil)
	if newest == nil {
		return last, claim{}, err
	}
	return last, *newest, nil
}

// seizeRounds is enough for the claim, the backup, the check of both, and two late writes of lost
// nodes.
const seizeRounds = 5

// Seize takes the directory in the bucket for a recovered cluster, whose first image is img. It
// writes the image's last claim, which the lost nodes do not know and which therefore fences them,
// and then a backup of the image. It can be repeated.
func Seize(ctx context.Context, b bucket.Bucket, img *metadata.Image, node kafka.BrokerID, now time.Time) error {
	c := &chain{b, img.BucketDirectory()}
	id := hex.EncodeToString(img.Claims()[len(img.Claims())-1].ID[:])
	for range seizeRounds {
		last, newest, err := c.ends(ctx, img.ClusterID())
		if err != nil {
			return err
		}
		if last == nil {
			last = &Entry{Owners: []string{img.ClusterID()}}
		}
		if newest.ID == id && last.Claim == id {
			return nil
		}
		if err := c.unseized(ctx, last, img.Lineage()); err != nil {
			return err
		}
		if newest.ID != id {
			next := claim{Version: version, Number: newest.Number + 1, ID: id, Node: node, Written: now.UnixMilli(), Backup: last.Number, Settled: true}
			err = c.claims(img.ClusterID()).write(ctx, next)
		} else {
			_, err = c.add(ctx, Entry{
				Number: last.Number + 1, Cluster: img.ClusterID(), Owners: last.Owners, Written: now.UnixMilli(),
				Claim: id, Retention: last.Retention,
			}, img)
		}
		if err != nil {
			return err
		}
	}
	return fmt.Errorf("other nodes of the cluster keep writing to %s: stop them", b.Name())
}

// unseized returns an error if the last backup is from another recovery than own or its ancestors.
func (c *chain) unseized(ctx context.Context, last *Entry, own metadata.Lineage) error {
	if last.Number == 0 {
		return nil
	}
	_, saved, err := c.read(ctx, last.Number)
	if err != nil {
		return err
	}
	return sameRecovery(own, saved.Lineage())
}

func sameRecovery(own, saved metadata.Lineage) error {
	if own == saved || own.Replaces(saved) {
		return nil
	}
	return fmt.Errorf("the cluster was already recovered from other nodes, as %s: "+
		"start this node on an empty data directory to join them", saved)
}
