package table

import (
	"context"
	"errors"
	"fmt"

	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/iceberg"
)

// Users delete a table's directory to erase its rows, or to start it anew. A coordinator that went
// on from the version in its memory would commit snapshots whose files are gone. So it checks that
// this version still exists, and otherwise starts a new table.
//
// A deletion that overlaps a commit can still leave a version without its older files, as older
// releases always did. That cannot be told from a bucket that has lost files, whose other rows may
// be the only copy, so it is only reported.

// vanished reports whether the cached version of the table is known to be deleted.
func (c *coordinator) vanished(ctx context.Context) bool {
	return c.table.Version > 0 && c.absent(ctx, c.table.VersionKey())
}

// reportDeleted logs that a table is gone, if this coordinator has seen rows in it. Whoever deleted
// it by mistake has to learn that the new one lacks the older rows.
func (c *coordinator) reportDeleted() {
	if rows := c.Status().Rows; rows > 0 {
		c.log.Warn("the table's directory was deleted; starting a new table from the records that the topic still has",
			"directory", c.dir, "formerRows", rows)
	}
}

// absent is false after other errors, which the next write meets too.
func (c *coordinator) absent(ctx context.Context, key string) bool {
	_, err := c.s.o.Bucket.Stat(ctx, key)
	return errors.Is(err, bucket.ErrNotFound)
}

// checkFiles sets Status.Damage. It looks at one of the oldest data files, which any deletion of
// the directory takes.
func (c *coordinator) checkFiles(ctx context.Context) {
	if c.witness != "" && !c.absent(ctx, c.witness) {
		return
	}
	c.witness = "" // the table may no longer need it
	key, err := c.table.OldestFile(ctx)
	damage := ""
	switch {
	case errors.Is(err, bucket.ErrNotFound) || err == nil && key != "" && c.absent(ctx, key):
		damage = fmt.Sprintf("queries fail, because the bucket lacks %s; put it back, or start a new table from the "+
			"topic's records: set chronik.table=none, delete %s, and set chronik.table=iceberg",
			iceberg.Location(c.s.o.Bucket, key), c.table.Meta.Location)
	case err != nil:
		c.log.Debug("cannot check the oldest file of the table", "error", err)
		return
	default:
		c.witness = key
	}
	if damage != "" && c.Status().Damage == "" {
		c.log.Error("a file of the table is lost: queries that need it fail", "key", key)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.status.Damage = damage
}
