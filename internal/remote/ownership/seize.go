package ownership

import (
	"context"
	"encoding/hex"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
)

// Behind reports whether the backup last, with the metadata saved, is newer than the metadata of
// the nodes that have survived a lost majority. newest is the newest of those, and committed is
// known to be committed. Behind fails if the backup is from another history.
func Behind(newest, committed *metadata.Image, last *Entry, saved *metadata.Image) (bool, error) {
	switch {
	case saved.Lineage() != newest.Lineage():
		return false, sameRecovery(newest.Lineage(), saved.Lineage())
	case divergence(last, saved, newest) == "":
		return false, nil
	case divergence(&Entry{Offset: committed.Offset()}, committed, saved) != "":
		return false, ErrSuperseded
	}
	return true, nil
}

// NextClaim returns the newest backup, or nil, and the number of a cluster's next claim. It fails
// if another cluster owns the directory.
func (c *Chain) NextClaim(ctx context.Context, cluster string) (*Entry, int64, error) {
	last, newest, err := c.ends(ctx, cluster)
	return last, newest.Number + 1, err
}

// ends returns the newest backup, which is nil if there is none, and a cluster's newest claim,
// which is then zero. It fails if another cluster owns the directory.
func (c *Chain) ends(ctx context.Context, cluster string) (*Entry, claim, error) {
	last, err := c.Newest(ctx, nil)
	if err == nil && last != nil {
		err = last.damaged
	}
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
	c := &Chain{b, img.BucketDirectory()}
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
			next := claim{Version: Version, Number: newest.Number + 1, ID: id, Node: node, Written: now.UnixMilli(), Backup: last.Number, Settled: true}
			err = c.claims(img.ClusterID()).write(ctx, next)
		} else {
			_, err = c.Add(ctx, Entry{
				Number: last.Number + 1, Cluster: img.ClusterID(), Owners: last.Owners, Written: now.UnixMilli(),
				Claim: id, Retention: last.Retention, Settings: last.Settings,
			}, img)
		}
		if err != nil {
			return err
		}
	}
	return fmt.Errorf("other nodes of the cluster keep writing to %s: stop them", b.Name())
}

// unseized returns an error if the last backup is from another recovery than own or its ancestors.
func (c *Chain) unseized(ctx context.Context, last *Entry, own metadata.Lineage) error {
	if last.Number == 0 {
		return nil
	}
	_, saved, err := c.Read(ctx, last.Number)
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
		"to join them, move this node's data directory aside, and start the node", saved)
}
