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

// A copy of the cluster's data can commit to a table until the original takes the bucket back. The
// copy's start has raised its leader epochs, so its commits name epochs that the original never
// had.

// foreignMax is the number of commits of a copy that can be undone.
const foreignMax = 100

// progress returns the offsets and leader epochs of a version.
func progress(t *iceberg.Table) (map[int32]kafka.Offset, epochs, error) {
	next, err := decodeOffsets(t.Meta.Properties[offsetsProperty])
	if err != nil {
		return nil, nil, fmt.Errorf("property %s of %s: %w", offsetsProperty, t.MetadataLocation(), err)
	}
	return next, decodeEpochs(t.Meta.Properties[epochsProperty], next), nil
}

// superseded reports whether another writer is known to have committed. An idle table must notice
// such a commit before an election gives this cluster the epochs of a copy.
func (c *coordinator) superseded(ctx context.Context) bool {
	newer, err := c.table.Superseded(ctx)
	if err != nil { // a commit would find the newer version, too
		c.log.Debug("cannot look for a newer version of the table", "error", err)
	}
	return newer
}

// ahead reports whether one of the epochs is later than this node's metadata.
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
// Without a recent version of this cluster it changes nothing, and the leaders report the epochs.
func (c *coordinator) undoForeign(ctx context.Context) error {
	if !c.ahead(c.epochs) || c.s.o.Metadata.Image().Level() < lostLevel {
		return nil
	}
	// This cluster commits an epoch to its metadata before it commits the epoch to a table.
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
