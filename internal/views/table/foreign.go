package table

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/iceberg"
)

// A cluster that was started from a copy of this cluster's data can commit to its tables, until the
// original takes the bucket back. The table then has records that the original's topic never had.
// Such commits are recognized by their leader epochs: the copy raised them when it started, so they
// are ahead of the original's metadata.

// foreignMax is the largest number of commits by a copy that can be undone.
const foreignMax = 100

// progress returns the offsets and leader epochs that are stored in a version of a table.
func progress(t *iceberg.Table) (map[int32]kafka.Offset, epochs, error) {
	next, err := decodeOffsets(t.Meta.Properties[offsetsProperty])
	if err != nil {
		return nil, nil, fmt.Errorf("property %s of %s: %w", offsetsProperty, t.MetadataLocation(), err)
	}
	return next, decodeEpochs(t.Meta.Properties[epochsProperty], next), nil
}

// superseded reports whether another writer is known to have committed. Even an idle table checks
// this: after the next election, this cluster's epochs could reach those of a copy, and the copy's
// commit would no longer be recognized.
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

// undoForeign removes the records that a copy of the cluster has committed to the loaded table. If
// none of the recent versions is by this cluster, it changes nothing; the leaders then return
// errors about the epochs.
func (c *coordinator) undoForeign(ctx context.Context) error {
	if !c.ahead(c.epochs) || c.s.o.Metadata.Image().Level() < lostLevel {
		return nil
	}
	// This cluster's own epochs reach its metadata before they reach a table. So an epoch that is
	// still ahead after a barrier is foreign.
	if err := c.s.o.Barrier(ctx); err != nil || !c.ahead(c.epochs) {
		return err
	}
	shared := maps.Clone(c.next) // the copy may also have removed records and added others
	for t := c.table; t.Version > max(1, c.table.Version-foreignMax); {
		var err error
		if t, err = t.Previous(ctx); errors.Is(err, bucket.ErrNotFound) {
			return nil
		} else if err != nil {
			return err
		}
		next, own, err := progress(t)
		if err != nil {
			return err
		}
		for p, offset := range shared {
			shared[p] = min(offset, next[p])
		}
		if !c.ahead(own) {
			c.log.Warn("a copy of this cluster has committed to the table; undoing that", "ownVersion", t.Version, "lastVersion", c.table.Version)
			return c.continueFrom(ctx, shared, own)
		}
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
	properties := map[string]string{offsetsProperty: encodeOffsets(next), epochsProperty: e.encode(next)}
	t, err := c.table.Amend(ctx, properties, c.s.o.Clock.Now())
	if err != nil {
		return err
	}
	return c.use(ctx, t)
}
