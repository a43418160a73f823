package table

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/coord/schemas/schema"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/iceberg"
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
		c.table = nil // its last version is unknown
		return
	}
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
	n, err := c.table.Sweep(ctx, now)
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

func (c *coordinator) merge(ctx context.Context) error {
	m, err := c.table.Mergeable(ctx)
	if m == nil || err != nil {
		return err
	}
	if err := c.s.building.TakeOrEnd(ctx); err != nil {
		return err
	}
	defer c.s.building.Free()
	files, err := c.combine(ctx, m.Small, nil)
	if lost := (*lostFile)(nil); errors.As(err, &lost) { // the manifests are merged without the files: otherwise their number would grow for ever
		c.log.Error("a data file of the table is lost or damaged: queries that need it fail", "error", err)
		m.Small, files, err = nil, nil, nil
	}
	if err != nil {
		return err
	}
	t, err := c.table.Replace(ctx, m, files, iceberg.Change{Now: c.s.o.Clock.Now()})
	if err != nil {
		return err
	}
	return c.use(ctx, t)
}

// combine writes the rows of files into larger files, except the rows that drop chooses. A nil drop
// keeps all rows.
func (c *coordinator) combine(ctx context.Context, small []iceberg.DataFile, drop func(partition int32, offset int64) bool) ([]iceberg.DataFile, error) {
	job := c.s.o.CPU.Begin(cpuShare)
	defer job.End()
	var files []iceberg.DataFile
	var w *datafile.Writer
	for i, f := range small {
		began := time.Now()
		if w == nil {
			w = datafile.NewWriter(c.table.Meta.Schema(), datafile.Format{})
		}
		if err := c.copyFile(ctx, w, f.Path, drop); err != nil {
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

// copyFile adds the rows of a data file to w, except for the rows that drop chooses.
func (c *coordinator) copyFile(ctx context.Context, w *datafile.Writer, path string, drop func(partition int32, offset int64) bool) error {
	key := c.table.Key(path)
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
	defer schema.Recover(&err) // a damaged file can contain anything
	return w.Copy(content, drop)
}
