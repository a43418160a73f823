package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/schema"
)

const (
	// stateMax is the age at which the table is loaded again before a commit.
	//
	// Old versions are deleted, so a missing next version does not prove that one is the last.
	// Suppose that a node is suspended at version 10 while others commit up to 5,000. Its sweep
	// would delete their files. So a coordinator does not rely on a version that it has known for
	// longer than this.
	stateMax = time.Hour
	// cycleMax bounds one commit to the table, and collectMax the wait for the leaders' data files.
	// If a leader needs longer, its partitions wait for the next commit.
	cycleMax   = 10 * time.Minute
	collectMax = cycleMax / 2
	// retryMax is the longest pause after a failure.
	retryMax = 30 * time.Second
	// schemaRounds is how many times leaders are asked for a file, each time with more columns. In
	// the last round, values that do not fit are stored whole in kafka.value.
	schemaRounds = 4
)

// Properties of the table.
const (
	offsetsProperty = "chronik.offsets" // the next offset of each partition: 0:1200,1:1187
	skippedProperty = "chronik.skipped" // offsets that retention had deleted before they were written
	wholeProperty   = "chronik.whole"   // counts the values kept whole in kafka.value, because some field has no column
	topicProperty   = "chronik.topic"
	// unmatchedProperty counts the values that have no schema or do not match it.
	unmatchedProperty = "chronik.unmatched"
)

// coordinator commits the table of one topic.
//
// Each record must enter the table exactly once, although coordinators crash and two may run at the
// same time. So the offsets are stored in the table's own metadata, and one object commits both
// files and offsets. Suppose that version 7 ends at offset 1200, and two coordinators each get a
// file for 1200 to 1500. Only one of them can create version 8. The other loads it and continues at
// 1500; its file is never referenced, and is swept later.
type coordinator struct {
	s     *Service
	topic kafka.TopicID
	first kafka.TopicID // see metadata.Topic.FirstID
	name  string
	dir   string
	log   *slog.Logger
	ctx   context.Context
	stop  context.CancelFunc

	// Only the goroutine of run uses the following fields.
	table    *iceberg.Table // nil until the table is loaded, or if it must be loaded again
	loadedAt time.Time
	// hinted is the version that this coordinator last wrote to the version hint; 0 after the table
	// was loaded.
	hinted int
	// next is the offset at which each partition continues. It can be beyond the table's offset,
	// after markers and aborted records.
	next    map[int32]kafka.Offset
	epochs  epochs
	pruner  iceberg.Pruner
	swept   time.Time
	awaited time.Time // since when files have been missing from a table in a replicated bucket; zero if none are
	strayed bool      // a sweep has found a path outside of the table's location

	witness string // the key of a data file that has existed at the last check; see checkFiles

	rules     schema.Rules // of the last cycle
	rewriting rewriting
	erasing   erasing
	recalled  bool // the leaders have looked for the schemas of split fields
	// backlogs has the partitions that did not fit into the last files, each with answer.AtOnce of
	// its leader.
	backlogs map[int32]int

	mu struct {
		contain.Mutex
		status  Status
		erasing string // what the pending erasures wait for
	}
}

// Status is the state of a table as its coordinator knows it.
type Status struct {
	Topic string `json:"topic"`
	// LagRecords is the number of offsets that are committed in the log but not in the table, at
	// the last check; -1 before the first check.
	LagRecords int64 `json:"lag_records"`
	// Complete is when the table last had all committed records; zero if it never had.
	Complete  time.Time `json:"complete"`
	Rows      int64     `json:"rows"`
	Files     int64     `json:"files"`
	Bytes     int64     `json:"bytes"`
	Skipped   int64     `json:"skipped"`
	Whole     int64     `json:"whole"`
	Unmatched int64     `json:"unmatched"`
	Error     string    `json:"error,omitempty"` // the error of the last attempt
	// Confirmed is false while Complete is only the time at which the coordinator started.
	Confirmed bool `json:"confirmed,omitempty"`
	// Latest is set if the topic has a table of latest rows.
	Latest *LatestStatus `json:"latest,omitempty"`
	// Damage says which file the bucket has lost, and what to do; empty if none is known.
	Damage  string         `json:"damage,omitempty"`
	Rewrite *RewriteStatus `json:"rewrite,omitempty"`
}

// Lag returns how long the table has been behind the topic.
func (s *Status) Lag(now time.Time) time.Duration {
	if s.LagRecords <= 0 && s.Error == "" || s.Complete.IsZero() {
		return 0
	}
	return now.Sub(s.Complete)
}

func newCoordinator(ctx context.Context, s *Service, t *metadata.Topic, dir string) *coordinator {
	c := &coordinator{s: s, topic: t.ID, first: t.FirstID(), name: t.Name, dir: dir,
		log: s.o.Logger.With("topic", t.Name)}
	c.ctx, c.stop = context.WithCancel(ctx)
	c.mu.status = Status{Topic: t.Name, LagRecords: -1, Complete: s.o.Clock.Now()}
	// Schedule the first sweep an hour from now, so that a change of the leader does not cause a
	// sweep each time.
	c.swept = c.mu.status.Complete.Add(time.Hour - sweepInterval)
	return c
}

// Status returns the status after the last attempt.
func (c *coordinator) Status() Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.status
}

// run commits to the table at each commit interval until the context ends.
func (c *coordinator) run() {
	defer c.rewriting.abandon()
	defer c.stop()
	failures := 0
	for {
		began := c.s.o.Clock.Now()
		more, err := contain.Get(c.cycle)
		if errors.Is(err, contain.ErrPanic) {
			c.table = nil // it may be half changed, so load it again
		}
		if c.ctx.Err() != nil {
			return
		}
		pause := time.Duration(0)
		switch {
		case errors.Is(err, iceberg.ErrLost):
			failures, pause = 0, time.Second
		case err != nil:
			failures++
			pause = pace.Backoff(time.Second, retryMax, failures)
		default:
			failures = 0
		}
		c.report(err, failures)
		if err == nil && !more {
			c.await(began)
		} else if !clock.Sleep(c.ctx, c.s.o.Clock, pause) {
			return
		}
	}
}

// await waits until the commit interval has passed since began, or a step of a rewrite has ended.
// It notices changes of the interval.
func (c *coordinator) await(began time.Time) {
	for ended := false; !ended && c.ctx.Err() == nil; {
		left := c.interval() - c.s.o.Clock.Now().Sub(began)
		if left <= 0 || c.erasureDue() {
			return
		}
		timer := c.s.o.Clock.NewTimer(min(left, retryMax))
		ended = c.awaitStep(timer.C())
		timer.Stop()
	}
}

// failuresMin is the number of failures in a row that count as a problem: elections and the
// creation of a topic cause fewer.
const failuresMin = 4

// report logs a problem once, and logs when it has ended.
func (c *coordinator) report(err error, failures int) {
	text := fmt.Sprint(err)
	c.mu.Lock()
	before := c.mu.status.Error
	switch {
	case failures >= failuresMin:
		c.mu.status.Error = text
	case failures == 0:
		c.mu.status.Error = ""
	}
	c.mu.Unlock()
	switch {
	case failures == failuresMin:
		c.log.Warn("cannot add new records to the table; retrying", "error", err)
	case failures == 0 && before != "":
		c.log.Info("the table continues")
	}
}

func (c *coordinator) interval() time.Duration { return c.s.interval(c.topic) }

func (s *Service) interval(topic kafka.TopicID) time.Duration {
	t := s.o.Metadata.Image().TopicByID(topic)
	if t == nil {
		return time.Minute
	}
	resolved, _ := s.o.Config.Load().ResolveTopic(t.Config) // unknown keys were logged elsewhere
	return clock.Millis(resolved.TableIntervalMillis)
}

// cycle writes and commits the new records. It reports whether more records are waiting.
func (c *coordinator) cycle() (more bool, err error) {
	ctx, cancel := context.WithTimeout(c.ctx, cycleMax)
	defer cancel()
	began := c.s.o.Clock.Now()
	if err := c.fenced(); err != nil {
		return false, err
	}
	if err := c.load(ctx); err != nil {
		return false, err
	}
	c.checkFiles(ctx)
	if err := c.endStep(ctx); err != nil {
		return false, err
	}
	if err := c.erase(ctx); err != nil {
		return false, err
	}
	if !Enabled(c.s.o.Metadata.Image().TopicByID(c.topic)) { // it runs only for an erasure
		c.announce()
		return false, nil
	}
	answers, columns, err := c.collect(ctx)
	if err = cmp.Or(err, ctx.Err(), c.fenced()); err != nil { // check again: writing the files may have taken minutes
		return false, err
	}
	if columns, err = c.rewriteFirst(columns); columns == nil || err != nil {
		return err == nil, err
	}
	defer c.beginStep()
	return c.finish(answers, filesOf(answers), columns, began)
}

func filesOf(answers []*answer) (files []iceberg.DataFile) {
	for _, a := range answers {
		if a.File != nil {
			files = append(files, *a.File)
		}
	}
	return files
}

// finish commits the files of a cycle with the offsets in the answers, and maintains the table.
func (c *coordinator) finish(answers []*answer, files []iceberg.DataFile, columns *schema.Schema,
	began time.Time) (more bool, err error) {
	ctx, cancel := context.WithTimeout(c.ctx, cycleMax)
	defer cancel()
	var lag int64
	seen := counts{gaps: c.gapsIn(answers)}
	var problems []error
	next, lost, current := map[int32]kafka.Offset{}, map[int32]kafka.Offset{}, epochs{}
	for _, a := range answers {
		seen.whole += a.Whole
		seen.unmatched += a.Unmatched
		for _, p := range a.Partitions {
			if p.Error != "" {
				problems = append(problems, fmt.Errorf("partition %d: %s", p.Partition, p.Error))
			}
			switch {
			case p.Lost:
				lost[p.Partition] = p.From
			case p.From != kafka.NoOffset:
				next[p.Partition] = p.From
			}
			current[p.Partition] = p.Epoch
			lag += max(0, int64(p.End-p.From))
			seen.skipped += p.Skipped
		}
	}
	if seen.skipped > 0 {
		c.log.Error("retention deleted records before they were in the table; raise retention.ms", "offsets", seen.skipped)
	}
	before := c.epochs
	c.epochs = current
	for p := range lost {
		c.epochs[p] = before[p]
	}
	// Notes on columns must not wait until the records expire, nor a rewrite for the next record.
	noted := columns.ID != c.table.Meta.CurrentSchemaID && (columns.HasOrigin() || c.rewrites())
	isNew := c.table.Version == 0 // engines can also read a table without records
	if len(files)+len(seen.gaps) > 0 || seen.skipped > 0 || noted || isNew {
		if err := c.commit(ctx, files, columns, next, seen); err != nil {
			c.table = nil // the table's last version is unknown, so load it again
			return false, err
		}
	}
	moved := advance(c.next, next) // this also skips aborted records, which are in no data file
	if len(lost) > 0 {
		if err := c.remove(ctx, lost); err != nil {
			c.table = nil
			return false, err
		}
	}
	c.update(lag, began, len(problems) == 0 && !c.behindByRewrite())
	c.announce()
	c.maintain(ctx)
	c.hint(ctx)
	return lag > 0 && (moved || len(files)+len(lost) > 0), errors.Join(problems...)
}

// fenced is like Service.fenced, but also drops the cached table after an error. Another cluster
// may change the table, or the bucket's mount may have vanished, so that the last commit went to
// the empty directory beneath it.
func (c *coordinator) fenced() error {
	err := c.s.o.Fenced()
	if err != nil {
		c.table = nil
	}
	return err
}

// advance copies next into offsets, and reports whether any offset has changed.
func advance(offsets, next map[int32]kafka.Offset) (moved bool) {
	for p, offset := range next {
		moved, offsets[p] = moved || offsets[p] != offset, offset
	}
	return moved
}

// fresh reports whether the table was loaded or committed less than stateMax ago.
func (c *coordinator) fresh(now time.Time) bool {
	return now.Round(0).Sub(c.loadedAt.Round(0)).Abs() < stateMax
}

// load reads the table's last version, unless the cached version is still current.
func (c *coordinator) load(ctx context.Context) error {
	now := c.s.o.Clock.Now()
	if c.table != nil && c.fresh(now) && !c.superseded(ctx) && !c.vanished(ctx) {
		return nil
	}
	c.rewriting.abandon() // its files may be swept by now, or be those of a deleted table
	c.witness = ""
	t, err := iceberg.Load(ctx, c.s.o.Bucket, c.dir)
	if errors.Is(err, bucket.ErrNotFound) {
		c.reportDeleted()
		t, err = iceberg.Create(c.s.o.Bucket, c.dir), nil
		t.Meta.Properties[topicProperty] = c.name
		t.Meta.Properties[vectorizedProperty] = "true"
	}
	if err == nil {
		t.Codecs = c.s.o.Codecs
		t, err = c.adopt(ctx, t)
	}
	if err != nil {
		return err
	}
	next, epochs, err := progress(t)
	if err != nil {
		return err
	}
	c.table, c.next, c.epochs, c.loadedAt, c.hinted = t, next, epochs, now, 0
	if err = c.takeOver(ctx); err == nil {
		err = c.undoForeign(ctx)
	}
	if err != nil {
		c.table = nil
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.Version > 0 && c.mu.status.Rows == 0 {
		c.mu.status.Complete = time.UnixMilli(t.Meta.LastUpdatedMS)
	}
	return nil
}

// counts are increments of the counters in the table's properties.
type counts struct {
	skipped, whole, unmatched int64
	gaps                      map[int32]kafka.Offset // the new ones; see gapsProperty
}

func (c *coordinator) commit(ctx context.Context, files []iceberg.DataFile, columns *schema.Schema, next map[int32]kafka.Offset, seen counts) error {
	all := maps.Clone(c.next)
	maps.Copy(all, next)
	properties := c.progressProperties(all)
	for name, n := range map[string]int64{skippedProperty: seen.skipped, wholeProperty: seen.whole, unmatchedProperty: seen.unmatched} {
		if n > 0 {
			properties[name] = strconv.FormatInt(n+c.number(name), 10)
		}
	}
	c.noteGaps(properties, seen.gaps)
	if c.vanished(ctx) { // writing the files may have taken minutes
		return iceberg.ErrLost
	}
	t, err := c.table.Append(ctx, files, iceberg.Change{Schema: columns, Properties: properties, Now: c.commitTime()})
	if err != nil {
		return err
	}
	if times := schema.Times(columns.Fields); len(times) > len(schema.Times(c.table.Meta.Schema().Fields)) {
		c.log.Warn("Spark cannot read the table, because it has columns of the type time", "columns", times)
	}
	return c.use(ctx, t)
}

// use continues from a version that this coordinator has just committed. It returns ErrLost if the
// node was suspended meanwhile, because others may have committed since; see stateMax.
func (c *coordinator) use(ctx context.Context, t *iceberg.Table) error {
	now := c.s.o.Clock.Now()
	if !c.fresh(now) {
		return iceberg.ErrLost
	}
	c.table, c.loadedAt = t, now
	c.hint(ctx)
	return nil
}

// hint writes the version hint, by which engines without a catalog find the last version. It also
// does so after a load, because the previous coordinator may have died between commit and hint. A
// failed write is repeated in the next cycle.
func (c *coordinator) hint(ctx context.Context) {
	if c.table == nil || c.table.Version == c.hinted {
		return
	}
	if err := c.table.Hint(ctx); err != nil {
		c.log.Debug("version hint of the table not written", "error", err)
		return
	}
	c.hinted = c.table.Version
}

// number returns a numeric property of the table.
func (c *coordinator) number(name string) int64 {
	n, _ := strconv.ParseInt(c.table.Meta.Properties[name], 10, 64)
	return n
}

func (c *coordinator) update(lag int64, began time.Time, complete bool) {
	m, rewrite := c.table.Meta, c.rewriteStatus()
	c.mu.Lock()
	defer c.mu.Unlock()
	s := &c.mu.status
	s.LagRecords, s.Skipped, s.Whole, s.Unmatched = lag, c.number(skippedProperty), c.number(wholeProperty), c.number(unmatchedProperty)
	s.Rows, s.Files, s.Bytes = m.Total("total-records"), m.Total("total-data-files"), m.Total("total-files-size")
	s.Rewrite = rewrite
	if lag == 0 && complete {
		s.Complete = began
		s.Confirmed = true
	}
}

func encodeOffsets(next map[int32]kafka.Offset) string {
	return strings.Join(lists.Map(slices.Sorted(maps.Keys(next)), func(p int32) string { return fmt.Sprintf("%d:%d", p, next[p]) }), ",")
}

func decodeOffsets(text string) (map[int32]kafka.Offset, error) {
	next := map[int32]kafka.Offset{}
	if text == "" {
		return next, nil
	}
	for entry := range strings.SplitSeq(text, ",") {
		partition, offset, _ := strings.Cut(entry, ":")
		p, err := strconv.ParseInt(partition, 10, 32)
		o, err2 := strconv.ParseInt(offset, 10, 64)
		if err = errors.Join(err, err2); err != nil {
			return nil, err
		}
		next[int32(p)] = kafka.Offset(o)
	}
	return next, nil
}
