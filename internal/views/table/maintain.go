package table

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/wall"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/schema"
)

// sweepInterval is the time between two searches for files that no snapshot names.
const sweepInterval = 24 * time.Hour

// sweepRetry is the time until the next sweep after a failure: a sweep reads all manifests.
const sweepRetry = time.Hour

// maintain merges small files and deletes old files. A failed step is repeated after the next
// commit.
func (c *coordinator) maintain(ctx context.Context) {
	if err := c.merge(ctx); err != nil {
		if !errors.Is(err, iceberg.ErrLost) {
			c.log.Warn("small files of the table not merged", "error", err)
		}
		c.table = nil // the table's last version is unknown, so load it again
		return
	}
	c.prune(ctx)
	now := c.s.o.Clock.Now()
	if c.table.Version == 0 || now.Sub(c.swept) < sweepInterval {
		return
	}
	// The node was suspended, so its version may be old. A sweep could delete the files of newer
	// versions.
	if !c.fresh(now) {
		c.table = nil
		return
	}
	n, err := c.table.Sweep(ctx, wall.Confirmed(c.s.o.Clock).Add(-wall.Behind(c.s.o.Clock)))
	if err != nil {
		c.log.Warn("old files of the table not deleted; trying again in an hour", "error", err)
		c.swept = now.Add(sweepRetry - sweepInterval)
		if errors.Is(err, iceberg.ErrOutside) {
			c.table, c.strayed = nil, true // the next load rewrites the paths
		}
		return
	}
	c.swept = now
	c.log.Debug("deleted old files of the table", "files", n)
}

// commitTime returns the time for a new version of the table. It is the confirmed time, because
// older snapshots expire by it, and a table's times never go back.
func (c *coordinator) commitTime() time.Time { return wall.Confirmed(c.s.o.Clock) }

// prune deletes the metadata that the last commit has made obsolete. It waits for the version hint,
// because engines without a catalog need the hinted version.
func (c *coordinator) prune(ctx context.Context) {
	if c.hinted != c.table.Version {
		return
	}
	if err := c.pruner.Prune(ctx, c.table, c.s.o.Clock.Now()); err != nil { // the daily sweep warns of a lasting failure
		c.log.Debug("cannot delete old metadata of the table; trying again after later commits", "error", err)
	}
}

func (c *coordinator) merge(ctx context.Context) error {
	m, err := c.table.Mergeable(ctx)
	if m == nil || err != nil {
		return err
	}
	columns := c.table.Meta.Schema().Rewritten()
	// Leave stale files to the rewrite, which may be converting them now.
	m.Small = slices.DeleteFunc(m.Small, func(f iceberg.DataFile) bool { return stale(&f, columns) })
	if len(m.Small) < 2 {
		m.Small = nil
	}
	slot, err := c.s.building.takeLarge(ctx)
	if err != nil {
		return err
	}
	defer slot.free()
	files, err := c.combine(ctx, c.table, m.Small, columns, nil)
	if lost := (*lostFile)(nil); errors.As(err, &lost) { // merge the manifests without the files, or their number would grow for ever
		c.log.Error("a data file of the table is lost or damaged: queries that need it fail", "error", err)
		m.Small, files, err = nil, nil, nil
	}
	if err != nil {
		return err
	}
	t, err := c.table.Replace(ctx, m, files, iceberg.Change{Now: c.commitTime()})
	if err != nil {
		return err
	}
	return c.use(ctx, t)
}

// combine writes the rows of files into larger files, except those for which drop returns true. A
// nil drop keeps all rows.
func (c *coordinator) combine(ctx context.Context, t *iceberg.Table, small []iceberg.DataFile, columns *schema.Schema,
	drop func(partition int32, offset int64) bool) ([]iceberg.DataFile, error) {
	job := c.s.o.CPU.Begin(cpuShare)
	defer job.End()
	var files []iceberg.DataFile
	var w *datafile.Writer
	for i, f := range small {
		began := time.Now()
		if w == nil {
			w = datafile.NewWriter(columns, datafile.Format{Codecs: c.s.o.Codecs})
		}
		if err := c.copyFile(ctx, t, w, f.Path, drop); err != nil {
			return nil, err
		}
		job.Pause(ctx, time.Since(began))
		if i < len(small)-1 && w.Size() < max(c.s.fileBytes(), iceberg.SmallBytes) {
			continue
		}
		merged, err := w.Close()
		if err != nil {
			return nil, err
		}
		w = nil
		if merged.Rows == 0 {
			continue
		}
		d, err := c.s.upload(ctx, c.dir, merged)
		if err != nil {
			return nil, err
		}
		files = append(files, *d)
	}
	return files, nil
}

// lostFile is the error for a data file that is missing from the bucket, or damaged.
type lostFile struct{ error }

func (e *lostFile) Unwrap() error { return e.error }

// copyFile adds the rows of a data file to w, except those for which drop returns true.
func (c *coordinator) copyFile(ctx context.Context, t *iceberg.Table, w *datafile.Writer, path string,
	drop func(partition int32, offset int64) bool) error {
	key := t.Key(path)
	if key == "" {
		return &lostFile{fmt.Errorf("%s: %w", path, iceberg.ErrOutside)}
	}
	content, err := bucket.ReadAll(ctx, c.s.o.Bucket, key, fileMaxBytes)
	if bucket.IsError(err) && !errors.Is(err, bucket.ErrNotFound) {
		return err
	}
	if err == nil {
		err = copyRows(w, content, drop)
	}
	if err != nil {
		return &lostFile{fmt.Errorf("%s: %w", path, err)}
	}
	return nil
}

func copyRows(w *datafile.Writer, content []byte, drop func(partition int32, offset int64) bool) (err error) {
	defer contain.Recover(&err) // a damaged file can contain anything
	return w.Copy(content, drop)
}

const (
	// vectorizedProperty tells Spark whether to use Iceberg's vectorized reader. Before Iceberg
	// 1.10, that reader fails on the delta-encoded columns that older releases write. Their tables
	// lack the property.
	vectorizedProperty = "read.parquet.vectorization.enabled"

	// arrivalMax is how long a table in a replicated bucket waits for missing files of its last
	// version.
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
	return t.Amend(ctx, properties, c.commitTime())
}

func (c *coordinator) relocate(ctx context.Context, t *iceberg.Table) (*iceberg.Table, error) {
	now := c.s.o.Clock.Now()
	r, err := t.Relocate(ctx, c.commitTime(), !c.awaited.IsZero() && now.Sub(c.awaited) >= arrivalMax)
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
