package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/base/pace"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/schema"
)

// A field whose type changes gets a new column, which readers do not see until all files have it
// (schema/rewrite.go). The leaders write it from the start. A file that lacks it is stale, and the
// coordinator replaces the stale files in steps. Each step converts some files beside the commit
// loop, which then commits them in place of the old ones. The step that leaves no stale file also
// commits the new schema.
//
// All state is in the table: the schema says which rewrites have begun, and the statistics of each
// file say which columns it has. So any coordinator can continue, and a sweep finds the finished
// files in a snapshot. A crash loses one step.

const (
	// rewriteStepMax is the time after which a step begins no further file, unless the commit
	// interval is shorter. Short steps would use up the snapshots that incremental readers need.
	rewriteStepMax = time.Minute
	stepFilesMax   = 1000
	// New rows wait up to holdMax for the rewrite of a table below holdBytes, so that its readers
	// never see the field split.
	holdMax   = 10 * time.Second
	holdBytes = iceberg.SmallBytes
	// A table below awaitedBytes has not caught up until its rewrite has ended. For a larger one,
	// that can take hours.
	awaitedBytes = 1_000_000_000
	// The pause after a failed step doubles from the first to the last of these.
	stepPauseMin = 5 * time.Second
	stepPauseMax = time.Hour
)

// rewriting is what a coordinator remembers of its steps.
type rewriting struct {
	step     *step // nil between two steps
	left     int   // the stale files after the last step; 0 if unknown
	err      error // of the last step
	failures int
	next     time.Time // of the next attempt
}

// step is the conversion of some stale files. Its results may be read once done is closed.
type step struct {
	cancel context.CancelFunc
	done   chan struct{}

	converted map[string][]iceberg.DataFile // by the path of the file that they replace
	err       error
}

// ended returns a channel that is closed when the current step has ended; nil if there is none.
func (r *rewriting) ended() <-chan struct{} {
	if r.step == nil {
		return nil
	}
	return r.step.done
}

// abandon ends the current step. Its files are swept later.
func (r *rewriting) abandon() {
	if r.step != nil {
		r.step.cancel()
		<-r.step.done
		r.step = nil
	}
}

func (c *coordinator) rewrites() bool { return c.s.o.Metadata.Image().Has(compat.ColumnRewrites) }

// rules returns what decides on the rewrites of the table's columns.
func (v values) rules() (schema.Rules, error) {
	declared, err := v.declared()
	return schema.Rules{Declared: declared, JSONSchemas: v.Kind == config.TableRegistry}, err
}

// beginStep starts the next step, if the table needs one.
func (c *coordinator) beginStep() {
	r, t := &c.rewriting, c.table
	if r.step != nil || t == nil || !t.Meta.Schema().Rewriting() || c.s.o.Clock.Now().Before(r.next) {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, cycleMax)
	s := &step{cancel: cancel, done: make(chan struct{}), converted: map[string][]iceberg.DataFile{}}
	r.step = s
	go func() {
		defer close(s.done)
		defer cancel()
		s.err = contain.Do(func() error { return c.convertStale(ctx, t, s.converted) })
	}()
}

// convertStale does the work of a step. It runs beside the commit loop, so it uses only t.
func (c *coordinator) convertStale(ctx context.Context, t *iceberg.Table, done map[string][]iceberg.DataFile) error {
	began, columns := c.s.o.Clock.Now(), t.Meta.Schema().Rewritten()
	var files []iceberg.DataFile
	var refuted error
	err := t.EachFile(ctx, 0, func(f *iceberg.DataFile) {
		if len(files) < stepFilesMax && stale(f, columns) {
			files = append(files, *f)
		}
		refuted = cmp.Or(refuted, checkStatistics(f, columns))
	})
	err = cmp.Or(refuted, err)
	for i := 0; err == nil && i < len(files); i++ {
		var converted []iceberg.DataFile
		if converted, err = c.convertFile(ctx, t, files[i], columns); err == nil {
			done[files[i].Path] = converted
		}
		if c.s.o.Clock.Now().Sub(began) >= min(c.interval(), rewriteStepMax) {
			break
		}
	}
	return err
}

// convertFile holds a slot for one file only, so that new rows and other tables get their turns.
func (c *coordinator) convertFile(ctx context.Context, t *iceberg.Table, f iceberg.DataFile,
	columns *schema.Schema) ([]iceberg.DataFile, error) {
	slot, err := c.s.building.takeLarge(ctx)
	if err != nil {
		return nil, err
	}
	defer slot.free()
	return c.combine(ctx, t, []iceberg.DataFile{f}, columns, nil)
}

// stale reports whether a file lacks a column of a result of [schema.Schema.Rewritten].
func stale(f *iceberg.DataFile, columns *schema.Schema) bool {
	return slices.ContainsFunc(columns.Rewrites, func(r schema.Rewrite) bool { return lacks(f, r) })
}

func lacks(f *iceberg.DataFile, r schema.Rewrite) bool {
	return f.HasColumn(r.Old.LeafID()) && !f.HasColumn(r.New.LeafID())
}

// checkStatistics finds most reasons against a rewrite without reading a data file.
func checkStatistics(f *iceberg.DataFile, columns *schema.Schema) error {
	for _, r := range columns.Rewrites {
		refuted := r.IfEmpty && f.HasValues(r.Old.LeafID())
		if r.Old.Kind == schema.Long && r.New.Kind == schema.Double {
			_, low := schema.LongAsDouble(iceberg.Bound(f.LowerBounds, int32(r.Old.ID), 0))
			_, high := schema.LongAsDouble(iceberg.Bound(f.UpperBounds, int32(r.Old.ID), 0))
			refuted = !low || !high
		}
		if refuted && lacks(f, r) {
			return &datafile.InexactError{Rewrite: r}
		}
	}
	return nil
}

// endStep commits the result of the current step, if that has ended.
func (c *coordinator) endStep(ctx context.Context) error {
	r := &c.rewriting
	select {
	case <-r.ended():
	default:
		return nil
	}
	s := r.step
	r.step = nil
	var inexact *datafile.InexactError
	var err error
	switch {
	case errors.As(s.err, &inexact):
		s.err, err = nil, c.giveUp(ctx, inexact.Rewrite)
	case s.err == nil || len(s.converted) > 0:
		err = c.commitStep(ctx, s.converted)
	}
	if err != nil {
		c.table = nil // the table's last version is unknown, so load it again
		return err
	}
	if r.err = s.err; s.err == nil {
		r.failures = 0
		return nil
	}
	pause := pace.Backoff(stepPauseMin, stepPauseMax, r.failures)
	r.failures, r.next = r.failures+1, c.s.o.Clock.Now().Add(pause)
	c.log.Warn("cannot rewrite the table to change the type of a column; the field stays split for now",
		"error", s.err, "retryIn", pause)
	return nil
}

func (c *coordinator) giveUp(ctx context.Context, r schema.Rewrite) error {
	columns := c.table.Meta.Schema().Evolve(&schema.Shape{Inexact: []int{r.New.ID}})
	c.log.Info("a field keeps its columns, because not all of its values convert exactly",
		"column", r.Path, "type", r.New.TypeName())
	return c.commit(ctx, nil, columns, nil, counts{})
}

// commitStep replaces the converted files that the table still has, and ends the rewrites if no
// stale file is left.
func (c *coordinator) commitStep(ctx context.Context, converted map[string][]iceberg.DataFile) error {
	columns := c.table.Meta.Schema().Rewritten()
	if columns.Rewrites == nil { // a new value has ended the rewrite
		return nil
	}
	var files []iceberg.DataFile
	left := 0
	m, err := c.table.Containing(ctx, func(f *iceberg.DataFile) bool {
		now, replaced := converted[f.Path]
		if files = append(files, now...); !replaced {
			now = []iceberg.DataFile{*f}
		}
		if slices.ContainsFunc(now, func(f iceberg.DataFile) bool { return stale(&f, columns) }) {
			left++ // even a converted file, if another rewrite has begun since
		}
		return replaced
	})
	if err != nil {
		return err
	}
	change := iceberg.Change{Now: c.commitTime()}
	if left == 0 {
		change.Schema, change.Revised = columns.Final(), true
	}
	var t *iceberg.Table
	switch c.rewriting.left = left; {
	case m != nil:
		t, err = c.table.Replace(ctx, m, files, change)
	case left == 0:
		t, err = c.table.Append(ctx, nil, change)
	default:
		return nil
	}
	if err != nil {
		return err
	}
	if left == 0 {
		c.log.Info("rewrote the table to change the types of columns",
			"columns", lists.Map(columns.Rewrites, func(r schema.Rewrite) string { return r.Path }))
	}
	return c.use(ctx, t)
}

// rewriteFirst commits columns that begin a rewrite of a small table, and waits a while for its
// end. It returns the columns for the new rows, or nil if their files must be written again.
func (c *coordinator) rewriteFirst(columns *schema.Schema) (*schema.Schema, error) {
	begins := columns.Rewriting() && !c.table.Meta.Schema().Rewriting()
	if !begins || c.table.Meta.Total("total-files-size") >= holdBytes {
		return columns, nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, cycleMax)
	defer cancel()
	if err := c.commit(ctx, nil, columns, nil, counts{}); err != nil {
		c.table = nil // the table's last version is unknown, so load it again
		return nil, err
	}
	timer := c.s.o.Clock.NewTimer(holdMax)
	defer timer.Stop()
	for c.beginStep(); c.rewriting.step != nil && c.awaitStep(timer.C()); c.beginStep() {
		if err := errors.Join(c.ctx.Err(), c.fenced()); err != nil {
			return nil, err
		}
		if err := c.endStep(ctx); err != nil {
			return nil, err
		}
	}
	now := c.table.Meta.Schema()
	for _, r := range columns.Rewritten().Rewrites {
		if now.Rewritten().Column(r.New.ID) == nil { // it was given up, so the extra column needs only its own values
			return nil, nil
		}
	}
	return now, errors.Join(c.ctx.Err(), c.fenced())
}

// awaitStep reports whether the current step has ended before the timeout.
func (c *coordinator) awaitStep(timeout <-chan time.Time) bool {
	select {
	case <-c.rewriting.ended():
		return true
	case <-timeout:
	case <-c.ctx.Done():
	}
	return false
}

// behindByRewrite reports whether a rewrite keeps the table from counting as caught up.
func (c *coordinator) behindByRewrite() bool {
	m := c.table.Meta
	return m.Schema().Rewriting() && c.rewriting.err == nil && m.Total("total-files-size") < awaitedBytes
}

// RewriteStatus describes the fields that are split until the table is rewritten.
type RewriteStatus struct {
	Splits []string `json:"splits"` // one sentence for each field
	State  string   `json:"state"`  // it names no field
}

// needsLevel is the state of a rewrite below compat.ColumnRewrites.
const needsLevel = "the rewrite waits for cluster level 19; run 'chronik cluster upgrade'"

// rewriteStatus returns nil if no field waits for a rewrite.
func (c *coordinator) rewriteStatus() *RewriteStatus {
	r, columns := &c.rewriting, c.table.Meta.Schema()
	status := &RewriteStatus{State: "the table is being rewritten"}
	switch {
	case !c.rewrites():
		columns, status.State = columns.BeginRewrites(c.rules), needsLevel
	case r.err != nil:
		status.State = fmt.Sprintf("the rewrite has failed, and will be tried again: %v", r.err)
	case r.left > 0:
		status.State += fmt.Sprintf(", with %s to go", human.Count(r.left, "file"))
	}
	if !columns.Rewriting() {
		return nil
	}
	for _, s := range columns.Splits(c.rules.Declared) {
		if s.Becomes != "" {
			status.Splits = append(status.Splits,
				fmt.Sprintf("the field %q is in the columns %s", s.Field, strings.Join(s.Columns, ", ")))
		}
	}
	return status
}
