package table

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/iceberg"
)

// A cluster that was started from a copy of this cluster's data can commit to its tables, until the
// original takes the bucket back. The table then has records that the original's topic never had.
//
// So each commit names the last claim on the bucket in its writer's metadata. Suppose that the copy
// writes claim 8 and commits, and the original takes the bucket back with claim 9. Its metadata
// lack the ID of claim 8, so it returns to the last version with a claim that they have.
//
// Commits of older releases, and those before the copy's first claim, are recognized by their
// leader epochs: the copy raised them when it started, so they are ahead of the original's metadata
// until its next election or claim.

// claimProperty has a metadata.Claim, as cluster:number:offset:ID.
const claimProperty = "chronik.claim"

// foreignMax is the largest number of a copy's commits that can be undone.
const foreignMax = 100

// progressProperties returns the properties that say where a version of the table ends, and which
// cluster has written it.
func (c *coordinator) progressProperties(next map[int32]kafka.Offset) map[string]string {
	properties := map[string]string{offsetsProperty: encodeOffsets(next), epochsProperty: c.epochs.encode(next)}
	img := c.s.o.Metadata.Image()
	if claims := img.Claims(); len(claims) > 0 {
		last := claims[len(claims)-1]
		properties[claimProperty] = fmt.Sprintf("%s:%d:%d:%x", img.ClusterID(), last.Number, last.Offset, last.ID)
	}
	return properties
}

// claimOf returns the claim of a version. ok is false if it has none, or that of another cluster,
// whose table a restore or a promotion has taken over.
func claimOf(t *iceberg.Table, cluster string) (claim metadata.Claim, ok bool) {
	text, ok := strings.CutPrefix(t.Meta.Properties[claimProperty], cluster+":")
	var id []byte
	_, err := fmt.Sscanf(text, "%d:%d:%x", &claim.Number, &claim.Offset, &id)
	copy(claim.ID[:], id)
	return claim, ok && err == nil
}

// isForeign reports whether a version with these epochs is not from this node's metadata.
func (c *coordinator) isForeign(t *iceberg.Table, e epochs) bool {
	img := c.s.o.Metadata.Image()
	claim, ok := claimOf(t, img.ClusterID())
	return ok && img.Disowns(claim) || c.ahead(e)
}

// superseded reports whether another writer is known to have committed. Even an idle table checks
// this, because a copy's commit is recognized only for a limited time.
func (c *coordinator) superseded(ctx context.Context) bool {
	newer, err := c.table.Superseded(ctx)
	if err != nil { // a commit would find the newer version, too
		c.log.Debug("cannot look for a newer version of the table", "error", err)
	}
	return newer
}

// ahead reports whether any of the epochs is above the leader epoch in this node's metadata.
func (c *coordinator) ahead(e epochs) bool {
	img := c.s.o.Metadata.Image()
	for index, epoch := range e {
		p := img.Partition(kafka.TopicPartition{Topic: c.topic, Partition: index})
		if p != nil && *epoch > p.LeaderEpoch {
			return true
		}
	}
	return false
}

// undoForeign removes the records that a copy of the cluster has committed to the loaded table.
func (c *coordinator) undoForeign(ctx context.Context) error {
	if !c.isForeign(c.table, c.epochs) {
		return nil
	}
	// This cluster's own claims and epochs reach its metadata before they reach a table. So those
	// that are still unknown after catching up with the metadata come from a copy of the cluster.
	if err := c.s.o.Barrier(ctx); err != nil || !c.isForeign(c.table, c.epochs) {
		return err
	}
	shared := maps.Clone(c.next) // the copy may also have removed records and added others
	for t := c.table; c.table.Version-t.Version < foreignMax; {
		var next map[int32]kafka.Offset // before the first version, the table had nothing
		own, version := epochs{}, t.Version-1
		if version > 0 {
			var err error
			if t, err = t.Previous(ctx); errors.Is(err, bucket.ErrNotFound) {
				break
			} else if err != nil {
				return err
			}
			if next, own, err = progress(t); err != nil {
				return err
			}
		}
		for p, offset := range shared {
			shared[p] = min(offset, next[p])
		}
		if version == 0 || !c.isForeign(t, own) {
			c.log.Warn("a copy of this cluster has committed to the table; undoing that",
				"ownVersion", version, "lastVersion", c.table.Version)
			return c.continueFrom(ctx, shared, own)
		}
	}
	if !c.ahead(c.epochs) { // otherwise the leaders return errors about the epochs
		c.log.Warn("a copy of this cluster has committed to the table too often to undo that; " +
			"its rows may stay until you start the table anew")
	}
	return nil
}

// continueFrom commits earlier offsets with their epochs, and removes the records after them.
func (c *coordinator) continueFrom(ctx context.Context, next map[int32]kafka.Offset, e epochs) error {
	version := c.table.Version
	c.epochs = e
	if err := c.remove(ctx, next); err != nil || c.table.Version > version {
		return err
	}
	t, err := c.table.Amend(ctx, c.progressProperties(next), c.commitTime())
	if err != nil {
		return err
	}
	return c.use(ctx, t)
}
