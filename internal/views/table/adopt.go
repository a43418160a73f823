package table

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/views/table/iceberg"
)

const (
	// vectorizedProperty tells Spark whether to use Iceberg's vectorized reader. Before Iceberg
	// 1.10, that reader fails on the delta-encoded columns that older releases write. Their tables
	// lack the property.
	vectorizedProperty = "read.parquet.vectorization.enabled"
	// plainLevel is the cluster level from which no node writes delta-encoded columns that the
	// vectorized reader would have to read.
	plainLevel = 8

	// arrivalMax is how long a copied table waits for missing files of its last version.
	arrivalMax = 2 * time.Minute
)

// adopt updates the metadata of a table that was written at another location or by an older
// release, so that engines can read it.
func (c *coordinator) adopt(ctx context.Context, t *iceberg.Table) (_ *iceberg.Table, err error) {
	if t.Moved() || c.strayed && t.Version > 0 {
		c.strayed = false // if this fails, the table continues, and the next sweep finds the path again
		if t, err = c.relocate(ctx, t); err != nil {
			return nil, err
		}
	}
	properties := map[string]string{}
	if t.Meta.Properties[vectorizedProperty] == "" {
		properties[vectorizedProperty] = "false"
	}
	if len(properties) == 0 && !t.Meta.HasGaps() {
		return t, nil
	}
	return t.Amend(ctx, properties, c.s.o.Clock.Now())
}

func (c *coordinator) relocate(ctx context.Context, t *iceberg.Table) (*iceberg.Table, error) {
	now := c.s.o.Clock.Now()
	r, err := t.Relocate(ctx, now, !c.awaited.IsZero() && now.Sub(c.awaited) >= arrivalMax)
	if errors.Is(err, iceberg.ErrIncomplete) && c.awaited.IsZero() {
		c.awaited = now
	}
	if err != nil {
		return nil, fmt.Errorf("rewrite the paths of the table from %s: %w", t.Meta.Location, err)
	}
	c.awaited = time.Time{}
	if r.Table == t {
		return t, nil
	}
	c.log.Info("rewrote the paths of the table", "from", t.Meta.Location, "to", r.Table.Meta.Location)
	if r.Version < t.Version || r.Dropped > 0 {
		c.log.Warn("dropped snapshots whose files the bucket lacks; newer records are read from the topic again, and their data files stay",
			"lastVersion", t.Version, "usedVersion", r.Version, "olderSnapshots", r.Dropped)
	}
	if r.Missing != "" {
		c.log.Error("a data file of the table is lost or damaged: queries that need it fail", "key", r.Missing)
	}
	return r.Table, nil
}

// locate rewrites the path of a leader's file to this node's name for the bucket. It returns an
// error if the file is not there, because the leader has another bucket by mistake.
func (c *coordinator) locate(ctx context.Context, f *iceberg.DataFile) error {
	if c.table.Holds(f.Path) {
		return nil
	}
	key := c.table.Key(f.Path)
	if _, err := c.s.o.Bucket.Stat(ctx, key); err != nil {
		return fmt.Errorf("the leader wrote %s; set the same bucket on all nodes: %w", f.Path, err)
	}
	f.Path = iceberg.Location(c.s.o.Bucket, key)
	return nil
}
