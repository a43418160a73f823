package table

import (
	"context"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/lists"
	"chronik/internal/base/pace"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/schema"
)

// JavaScript and Go write the price 4.0 as 4, so a JSON field can begin as a long column and get
// fractions later. The leaders write those to an extra column, price_double. Before the coordinator
// commits their files, it rewrites them and all files of the table, so that price is a double
// column with all prices. Iceberg cannot promote a long, so that column has a new field ID.
//
// One commit replaces the table's files and its schema. It adds no rows, because incremental
// readers skip such commits. The new rows follow in the usual commit; after a crash between the
// two, they are read from the topic again. If the rewrite fails, the new rows are committed with
// the extra column, and a later attempt finds the field split in the table's own schema.

const (
	// widenMaxBytes is the size from which a table is not rewritten.
	widenMaxBytes = 1_000_000_000
	// widenMax bounds a rewrite, during which the table gets no rows. It is well below stateMax.
	widenMax = 20 * time.Minute
	// The pause after a failed rewrite doubles from the first to the last of these.
	widenPauseMin = time.Minute
	widenPauseMax = 24 * time.Hour
)

// widenings is what a coordinator remembers of its rewrites.
type widenings struct {
	inexact  map[int]bool // the IDs of the long columns with an integer that no double is equal to
	failures int
	next     time.Time // of the next attempt
}

// rewrite is a widening that is ready for its commit.
type rewrite struct {
	columns   *schema.Schema
	widenings []schema.Widening
	old       *iceberg.Merge     // all files of the table; nil if it has none
	replaced  []iceberg.DataFile // have the rows of old
	added     []iceberg.DataFile // have the new rows
}

// widen widens the columns that need it and allow it. files have the new rows, in those columns. It
// returns the files and columns to commit instead.
func (c *coordinator) widen(files []iceberg.DataFile,
	columns *schema.Schema) ([]iceberg.DataFile, *schema.Schema, error) {
	large := c.table.Meta.Total("total-files-size") >= widenMaxBytes
	if !c.exact() || large || c.s.o.Clock.Now().Before(c.widenings.next) {
		return files, columns, nil
	}
	r, err := c.rewrite(files, columns)
	if err != nil && c.ctx.Err() == nil {
		pause := pace.Backoff(widenPauseMin, widenPauseMax, c.widenings.failures)
		c.widenings.failures++
		c.widenings.next = c.s.o.Clock.Now().Add(pause)
		c.log.Warn("cannot rewrite the table to change a long column to double; the field keeps two columns for now",
			"error", err, "retryIn", pause)
	}
	if err := errors.Join(c.ctx.Err(), c.fenced()); err != nil || r == nil {
		return files, columns, err
	}
	if r.old != nil {
		ctx, cancel := context.WithTimeout(c.ctx, cycleMax)
		defer cancel()
		t, err := c.table.Replace(ctx, r.old, r.replaced, iceberg.Change{Schema: r.columns, Now: c.commitTime()})
		if err == nil {
			err = c.use(ctx, t)
		}
		if err != nil {
			c.table = nil // the table's last version is unknown, so load it again
			return nil, nil, err
		}
	}
	c.widenings.failures = 0
	c.log.Info("rewrote the table to change long columns to double",
		"columns", lists.Map(r.widenings, func(w schema.Widening) string { return w.Path }))
	return r.added, r.columns, nil
}

// rewrite writes the files for a widening. It returns nil if no column can be widened.
func (c *coordinator) rewrite(files []iceberg.DataFile, columns *schema.Schema) (*rewrite, error) {
	ctx, cancel := context.WithTimeout(c.ctx, widenMax)
	defer cancel()
	t := c.s.o.Metadata.Image().TopicByID(c.topic)
	if t == nil {
		return nil, nil
	}
	resolved, _ := c.s.o.Config.Load().ResolveTopic(t.Config) // unknown keys were logged elsewhere
	declared, err := valuesOf(&resolved).declared()
	if err != nil {
		return nil, err
	}
	for {
		r := new(rewrite)
		if r.columns, r.widenings = columns.Widen(declared, c.widenings.inexact); r.widenings == nil {
			return nil, nil
		}
		var inexact *datafile.InexactError
		if err := c.convert(ctx, r, files); err == nil {
			return r, nil
		} else if !errors.As(err, &inexact) {
			return nil, err
		}
		i := slices.IndexFunc(r.widenings, func(w schema.Widening) bool { return w.Wide == inexact.Column })
		w := r.widenings[i]
		c.widenings.inexact[w.Long] = true
		c.log.Info("a field keeps two columns, because a double cannot hold all of its integers", "column", w.Path)
	}
}

// convert fills in the files of a rewrite.
func (c *coordinator) convert(ctx context.Context, r *rewrite, added []iceberg.DataFile) (err error) {
	var old []iceberg.DataFile
	if r.old, err = c.table.Containing(ctx, func(*iceberg.DataFile) bool { return true }); err != nil {
		return err
	}
	if r.old != nil {
		old = r.old.Small
	}
	if err := checkBounds(slices.Concat(old, added), r.widenings); err != nil {
		return err
	}
	if r.added, err = c.convertFiles(ctx, r, added); err != nil {
		return err
	}
	r.replaced, err = c.convertFiles(ctx, r, old)
	return err
}

// checkBounds finds most integers that a double cannot hold without reading a data file.
func checkBounds(files []iceberg.DataFile, widenings []schema.Widening) error {
	for _, w := range widenings {
		for i := range files {
			for _, bounds := range [][]iceberg.KeyedBytes{files[i].LowerBounds, files[i].UpperBounds} {
				n := iceberg.Bound(bounds, int32(w.Long), 0)
				if _, exact := schema.LongAsDouble(n); !exact {
					return &datafile.InexactError{Column: w.Wide, Value: n}
				}
			}
		}
	}
	return nil
}

// convertFiles rewrites files a few at a time, so that the node's other tables get their turns.
func (c *coordinator) convertFiles(ctx context.Context, r *rewrite,
	files []iceberg.DataFile) (all []iceberg.DataFile, err error) {
	for len(files) > 0 {
		n := 0
		for size := int64(0); n < len(files) && size < iceberg.SmallBytes; n++ {
			size += files[n].Bytes
		}
		converted, err := c.convertSome(ctx, r, files[:n])
		if err != nil {
			return nil, err
		}
		all, files = append(all, converted...), files[n:]
	}
	return all, nil
}

func (c *coordinator) convertSome(ctx context.Context, r *rewrite,
	files []iceberg.DataFile) ([]iceberg.DataFile, error) {
	slot, err := c.s.building.takeLarge(ctx)
	if err != nil {
		return nil, err
	}
	defer slot.free()
	return c.combine(ctx, files, r.columns, r.widenings, nil)
}
