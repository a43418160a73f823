package table

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"chronik/internal/base/compat"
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
// The first of the later rows are usually the cluster's own: both logs had them when the data were
// copied. After a rollback or a lost majority, all may be. So the table returns only where it can
// read the records again, and otherwise goes by the leader epochs alone (lost.go).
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

// resumption is where a table continues after an undo.
type resumption struct {
	next   map[int32]kafka.Offset
	epochs epochs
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
	r, err := c.before(ctx, func(_ *iceberg.Table, e epochs) bool { return c.ahead(e) })
	if r == nil { // the leaders return errors about the epochs
		return err
	}
	if err := c.goBackByClaims(ctx, r); err != nil {
		return err
	}
	if !c.ahead(c.epochs) && maps.Equal(r.next, c.next) {
		return nil
	}
	c.log.Warn("a copy of this cluster has committed to the table; undoing that", "lastVersion", c.table.Version)
	return c.continueFrom(ctx, r.next, r.epochs)
}

// before returns the end of the rows that precede the last run of foreign versions; nil if that run
// is too long.
func (c *coordinator) before(ctx context.Context, foreign func(*iceberg.Table, epochs) bool) (*resumption, error) {
	r := &resumption{next: maps.Clone(c.next), epochs: maps.Clone(c.epochs)}
	for t := c.table; t != nil && foreign(t, r.epochs); {
		var next map[int32]kafka.Offset
		var err error
		switch {
		case c.table.Version-t.Version == foreignMax:
			return nil, nil
		case t.Version <= 1: // before the first version, the table had nothing
			t, r.epochs = nil, epochs{}
		default:
			if t, err = t.Previous(ctx); err == nil {
				next, r.epochs, err = progress(t)
			}
		}
		if errors.Is(err, bucket.ErrNotFound) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		for p, offset := range r.next { // the copy may also have removed records and added others
			r.next[p] = min(offset, next[p])
		}
	}
	return r, nil
}

// goBackByClaims moves r before the versions with foreign claims, in the partitions whose logs
// still have all records from there on.
func (c *coordinator) goBackByClaims(ctx context.Context, r *resumption) error {
	img := c.s.o.Metadata.Image()
	topic := img.TopicByID(c.topic)
	if topic == nil {
		return kafka.ErrUnknownTopicID
	}
	resolved, _ := c.s.o.Config.Load().ResolveTopic(topic.Config) // unknown keys were logged elsewhere
	if resolved.CleanupPolicy.Compact || !Enabled(topic) || !img.Has(compat.LowDisks) {
		return nil // the log would not keep its records until the table has read them again
	}
	own, err := c.before(ctx, c.isForeign)
	if own == nil {
		if err == nil {
			c.log.Warn("the table has too many updates that this cluster does not know of to undo them; " +
				"if a copy ran beside this cluster, its rows may stay until you start the table anew")
		}
		return err
	}
	asked := map[lane][]span{}
	for p := range topic.Partitions.All() {
		if from := own.next[p.Index]; from < r.next[p.Index] {
			l := lane{leader: p.Leader}
			asked[l] = append(asked[l], span{Partition: p.Index, From: from})
		}
	}
	for _, a := range c.askAll(ctx, asked, request{Topic: c.topic.Hex(), Check: true}) {
		for _, p := range a.Partitions {
			switch {
			case p.Error != "":
				return fmt.Errorf("partition %d: %s", p.Partition, p.Error)
			case p.Skipped == 0:
				r.next[p.Partition] = own.next[p.Partition]
				r.epochs[p.Partition] = own.epochs[p.Partition]
			}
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
	t, err := c.table.Amend(ctx, c.progressProperties(next), c.commitTime())
	if err != nil {
		return err
	}
	return c.use(ctx, t)
}
