package table

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/schema"
)

// A table's coordinator erases the rows of erased records, also in a table that is turned off:
//
//  1. It replaces the data files that have such rows, a minute's work at a time. A commit that does
//     so ends all earlier snapshots. The last commit names the erasure in erasedProperty. Leaders
//     leave the records out of new files.
//  2. After eraseSettle, queries on the old snapshots have ended, and no older write is left. It
//     then deletes the files that the table does not name.
//  3. It waits until the table of latest rows has followed, and tells the receipt.
//
// Only the result of the first step is stored. A new coordinator repeats the others.

// erasing is a coordinator's progress with the pending erasures.
type erasing struct {
	batch []*metadata.Erasure // those in the first step
	clean map[string]bool     // the paths of the data files without their rows
	swept map[string]bool     // the marks of those that are past the second step
	// spared has the paths of kept files (see keptHas), each with the last erasure that it lacks.
	spared map[string]metadata.ErasureID

	next     time.Time          // when the next step is due
	known    metadata.ErasureID // the newest erasure at the last step
	failures int
}

const (
	// erasurePoll is the time between two looks at the table of latest rows.
	erasurePoll = 30 * time.Second
	// erasedFilesMax is how long later erasures can postpone the second step.
	erasedFilesMax = time.Hour
)

// erasureDue reports whether erase has something to do.
func (c *coordinator) erasureDue() bool {
	img := c.s.o.Metadata.Image()
	pending := pendingIn(img, img.TopicByID(c.topic))
	if len(pending) == 0 {
		return false
	}
	return pending[len(pending)-1].ID > c.erasing.known || !c.s.o.Clock.Now().Before(c.erasing.next)
}

// erase does the next step of the pending erasures. Its failure must not hold up new rows, so it
// returns an error only if the table has to be loaded again.
func (c *coordinator) erase(ctx context.Context) error {
	if !c.erasureDue() {
		return nil
	}
	// Had this node lost the table before an erasure, its successor might not know of that yet.
	img, w := c.s.o.Metadata.Image(), &c.erasing
	topic := img.TopicByID(c.topic)
	if !c.s.leads(img, topic) {
		return context.Canceled
	}
	pending := pendingIn(img, topic)
	if len(pending) == 0 {
		return nil
	}
	pause, waiting, err := c.eraseStep(ctx, pending)
	if err == nil {
		w.failures = 0
	} else {
		if w.failures == 0 && !errors.Is(err, iceberg.ErrLost) && c.ctx.Err() == nil {
			c.log.Warn("cannot erase records from the table; retrying", "error", err)
		}
		pause, waiting = pace.Backoff(stepPauseMin, eraseSettle, w.failures), err.Error()
		w.failures++
	}
	w.next, w.known = c.s.o.Clock.Now().Add(pause), pending[len(pending)-1].ID
	c.mu.Lock()
	c.mu.erasing = waiting
	c.mu.Unlock()
	if c.table == nil {
		return err
	}
	return nil
}

// eraseStep returns the pause until the next step, and what the erasures wait for.
func (c *coordinator) eraseStep(ctx context.Context, pending []*metadata.Erasure) (time.Duration, string, error) {
	if c.table.Version == 0 {
		return c.eraseAbsent(ctx, pending)
	}
	applied, w := marksOf(c.table.Meta), &c.erasing
	var settled, unapplied []*metadata.Erasure
	pause := eraseSettle
	for _, e := range pending {
		if at, ok := applied[markOf(e)]; !ok {
			unapplied = append(unapplied, e)
		} else if age := c.commitTime().Sub(at).Abs(); age < eraseSettle {
			pause = min(pause, eraseSettle-age)
		} else {
			settled = append(settled, e)
		}
	}
	if len(unapplied) > 0 {
		w.batch = slices.DeleteFunc(w.batch, func(e *metadata.Erasure) bool { _, ok := applied[markOf(e)]; return ok })
		if len(w.batch) == 0 { // later erasures wait for the next batch, or they could keep this one from ending
			w.batch, w.clean = unapplied, map[string]bool{}
		}
		if err := c.eraseRows(ctx); err != nil {
			return 0, "", err
		}
		pause = 0
	}
	waiting := "its files are being rewritten, and the old ones are deleted ten minutes later"
	// The files that a later erasure has just replaced get their time too, within a limit.
	overdue := func(e *metadata.Erasure) bool { return c.commitTime().Sub(applied[markOf(e)]) >= erasedFilesMax }
	if len(settled) == 0 || len(settled) < len(pending) && !slices.ContainsFunc(settled, overdue) {
		return pause, waiting, nil
	}
	if err := c.deleteErased(ctx, settled); err != nil {
		return 0, "", err
	}
	if err := c.finishErasures(ctx, settled); !errors.Is(err, errLatestBehind) {
		return pause, waiting, err
	}
	return min(pause, erasurePoll), errLatestBehind.Error(), nil
}

// eraseAbsent is eraseStep for a table without a version.
func (c *coordinator) eraseAbsent(ctx context.Context, pending []*metadata.Erasure) (time.Duration, string, error) {
	if Enabled(c.s.o.Metadata.Image().TopicByID(c.topic)) { // an earlier coordinator may still win it
		return time.Second, "its first commit is not done yet", nil
	}
	for _, err := range c.s.o.Bucket.List(ctx, c.dir+"/", "") {
		return erasurePoll, "files are left that belong to no table; delete " + c.table.Meta.Location, err
	}
	return erasurePoll, "", c.finishErasures(ctx, pending)
}

// eraseRows does a part of the first step.
func (c *coordinator) eraseRows(ctx context.Context) error {
	began, w := c.s.o.Clock.Now(), &c.erasing
	rows, err := c.erasedRows(ctx)
	if err != nil {
		return err
	}
	var files []iceberg.DataFile
	err = c.table.EachFile(ctx, 0, func(f *iceberg.DataFile) {
		if !w.clean[f.Path] && rows.mayBeIn(f) {
			files = append(files, *f)
		}
	})
	replaced := map[string][]iceberg.DataFile{}
	for ; err == nil && len(files) > 0 && c.s.o.Clock.Now().Sub(began) < rewriteStepMax; files = files[1:] {
		err = c.eraseFrom(ctx, files[0], rows, replaced)
	}
	if err != nil && len(replaced) == 0 {
		return err
	}
	change := iceberg.Change{Now: c.commitTime()}
	if len(files) == 0 && err == nil {
		change.Properties = map[string]string{erasedProperty: c.marksWith(w.batch, change.Now)}
	}
	return errors.Join(err, c.commitErased(ctx, replaced, change))
}

// fileHas reports whether a data file has any of the rows.
func (c *coordinator) fileHas(ctx context.Context, path string, rows rowSet) (found bool, err error) {
	err = c.s.withFile(ctx, c.table, path, func(content []byte) error {
		o, err := datafile.NewReader(c.s.o.Codecs).Open(bytes.NewReader(content), int64(len(content)))
		for group := 0; err == nil && group < o.Groups() && !found; group++ {
			err = o.Keys(group, func(row *datafile.Keyed) error {
				found = found || rows.has(row.Partition, row.Offset)
				return nil
			})
		}
		return err
	})
	return found, err
}

// eraseFrom adds a file to replaced if it has any of the rows.
func (c *coordinator) eraseFrom(ctx context.Context, f iceberg.DataFile, rows rowSet,
	replaced map[string][]iceberg.DataFile) error {
	found, err := c.fileHas(ctx, f.Path, rows)
	if err != nil || !found {
		c.erasing.clean[f.Path] = err == nil
		return err
	}
	slot, err := c.s.building.takeLarge(ctx)
	if err != nil {
		return err
	}
	defer slot.free()
	instead, err := c.combine(ctx, c.table, []iceberg.DataFile{f}, c.table.Meta.Schema(), rows.has)
	if err != nil {
		return err
	}
	replaced[f.Path] = instead
	for _, f := range instead {
		c.erasing.clean[f.Path] = true
	}
	return nil
}

// commitErased leaves the table's history alone if that cannot have the rows. An earlier snapshot
// has rows that the current one lacks only if the topic has lost them, which leaves a tag.
func (c *coordinator) commitErased(ctx context.Context, replaced map[string][]iceberg.DataFile,
	change iceberg.Change) (err error) {
	t, before := c.table, c.table.Meta
	switch {
	case len(replaced) > 0 || before.Tagged():
		c.rewriting.abandon() // it may be converting a file with the rows
		t, err = t.Erase(ctx, replaced, change)
	case change.Properties != nil:
		t, err = t.Amend(ctx, change.Properties, change.Now)
	default:
		return nil
	}
	if err == nil {
		err = c.use(ctx, t)
	}
	if err != nil {
		c.table = nil // the table's last version is unknown, so load it again
		return err
	}
	if n := before.Total("total-records") - t.Meta.Total("total-records"); n > 0 || before.Tagged() {
		c.log.Info("erased rows from the table, and ended its earlier snapshots and tags", "rows", n)
	}
	c.announce()
	return nil
}

// deleteErased is the second step.
func (c *coordinator) deleteErased(ctx context.Context, settled []*metadata.Erasure) error {
	w := &c.erasing
	if !slices.ContainsFunc(settled, func(e *metadata.Erasure) bool { return !w.swept[markOf(e)] }) {
		return nil
	}
	c.rewriting.abandon() // its files are not named yet
	t, err := c.table.DeleteUnnamed(ctx, c.commitTime(), c.keptHas(ctx, settled))
	if t == nil || c.use(ctx, t) != nil {
		c.table, c.strayed = nil, errors.Is(err, iceberg.ErrOutside)
		return cmp.Or(err, iceberg.ErrLost)
	}
	if err != nil {
		return err
	}
	w.swept, w.spared = map[string]bool{}, nil
	for _, e := range settled {
		w.swept[markOf(e)] = true
	}
	return nil
}

// keptHas returns a test for whether a file that a rollback has kept has rows at the erased
// offsets. The others stay, because they may have the only copy of their records.
func (c *coordinator) keptHas(ctx context.Context, settled []*metadata.Erasure) func(path string) (bool, error) {
	w, rows, last := &c.erasing, rowSet{}, settled[len(settled)-1].ID
	for _, e := range settled {
		for _, p := range e.Partitions {
			if p.Partition.Topic == c.topic {
				rows[p.Partition.Partition] = rows[p.Partition.Partition].With(p.Offsets.List())
			}
		}
	}
	if w.spared == nil {
		w.spared = map[string]metadata.ErasureID{}
	}
	return func(path string) (bool, error) {
		if w.spared[path] == last { // an earlier attempt has run out of time
			return false, nil
		}
		found, err := c.fileHas(ctx, path, rows)
		if !found && err == nil {
			w.spared[path] = last
		}
		return found, err
	}
}

// rowSet has offsets of rows, by partition. The epochs of its ranges mean nothing.
type rowSet map[int32]erased.List

func (s rowSet) has(partition int32, offset int64) bool {
	return s[partition].Overlaps(kafka.Offset(offset), kafka.Offset(offset)+1)
}

func (s rowSet) mayBeIn(f *iceberg.DataFile) bool {
	first := iceberg.Bound(f.LowerBounds, schema.PartitionID, 0)
	last := iceberg.Bound(f.UpperBounds, schema.PartitionID, math.MaxInt32)
	lowest := iceberg.Bound(f.LowerBounds, schema.OffsetID, 0)
	highest := iceberg.Bound(f.UpperBounds, schema.OffsetID, math.MaxInt64-1)
	for p, l := range s {
		if int64(p) >= first && int64(p) <= last && l.Overlaps(kafka.Offset(lowest), kafka.Offset(highest)+1) {
			return true
		}
	}
	return false
}

// erasedRows returns the rows that the erasures of the batch take.
//
// A row does not say its leader epoch. Suppose that offset 120 of epoch 7 is erased, an unclean
// election ends that epoch at 100, and a stranger's record gets the offset 120. Its row must stay.
// So a range counts only up to the end of its epoch, unless the table has yet to notice the loss.
func (c *coordinator) erasedRows(ctx context.Context) (rowSet, error) {
	topic := c.s.o.Metadata.Image().TopicByID(c.topic)
	if topic == nil {
		return nil, kafka.ErrUnknownTopicID
	}
	rows := rowSet{}
	for p := range topic.Partitions.All() {
		var listed erased.List
		for _, e := range c.erasing.batch {
			listed = listed.With(e.Offsets(topic.TopicPartition(p.Index)))
		}
		if listed.Empty() {
			continue
		}
		ends := map[kafka.LeaderEpoch]kafka.Offset{}
		for r := range listed.All() {
			ends[r.Epoch] = 0
		}
		read := c.epochs[p.Index]
		if read != nil {
			ends[*read] = 0
		}
		if err := c.askEnds(ctx, p, ends); err != nil {
			return nil, fmt.Errorf("partition %d: %w", p.Index, err)
		}
		var ranges []erased.Range
		for r := range listed.All() {
			ranges = append(ranges, erased.Range{From: r.From, End: min(r.End, ends[r.Epoch])})
			if read != nil {
				ranges = append(ranges, erased.Range{From: max(r.From, ends[*read]), End: r.End})
			}
		}
		rows[p.Index] = erased.ListOf(slices.DeleteFunc(ranges, func(r erased.Range) bool { return r.End <= r.From })...)
	}
	return rows, nil
}

// askEnds sets the end of each leader epoch in ends.
func (c *coordinator) askEnds(ctx context.Context, p *metadata.Partition,
	ends map[kafka.LeaderEpoch]kafka.Offset) error {
	q := &request{Topic: c.topic.Hex(), Ends: true}
	for _, epoch := range slices.Sorted(maps.Keys(ends)) {
		q.Partitions = append(q.Partitions, span{Partition: p.Index, Epoch: &epoch})
	}
	a, err := c.s.ask(ctx, p.Leader, q)
	if err != nil {
		return err
	}
	if len(a.Partitions) != len(q.Partitions) {
		return fmt.Errorf("broker %d has answered for %d of %d epochs", p.Leader, len(a.Partitions), len(q.Partitions))
	}
	for i, asked := range q.Partitions {
		ends[*asked.Epoch] = a.Partitions[i].End
	}
	return nil
}

// epochEnds answers askEnds.
func (s *Service) epochEnds(ctx context.Context, q *request) (*answer, error) {
	id, err := parseTopic(q.Topic)
	if err != nil {
		return nil, err
	}
	a := &answer{Partitions: slices.Clone(q.Partitions)}
	for i, p := range a.Partitions {
		at := kafka.TopicPartition{Topic: id, Partition: p.Partition}
		_, _, epoch, err := s.o.Log.Bounds(at)
		switch {
		case err != nil:
		case p.Epoch == nil || *p.Epoch >= epoch:
			a.Partitions[i].End = math.MaxInt64
		default:
			a.Partitions[i].End, err = s.o.Log.EndOfEpoch(ctx, at, *p.Epoch)
		}
		if err != nil {
			return nil, err
		}
	}
	return a, nil
}
