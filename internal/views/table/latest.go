package table

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/latest"
)

const (
	// restFactor is the pause after a round, as a multiple of the time that it has worked.
	// Scattered updates rewrite most of the table, so a large one lags more instead of taking more
	// of the node.
	restFactor = 10
	// The second table looks for files to delete at the first interval while it has replaced ones,
	// and otherwise at the second.
	expireInterval     = time.Minute
	idleExpireInterval = time.Hour
)

// HasLatest reports whether the topic also has a table with the latest row of each key.
func HasLatest(t *metadata.Topic) bool { return Enabled(t) && wantsLatest(t.Config) }

func wantsLatest(overrides map[string]string) bool {
	return strings.EqualFold(strings.TrimSpace(overrides[config.TableLatestKey]), "true")
}

// CheckLatest returns an error if a change of a topic's overrides asks for the latest rows of a
// topic without a table. Turning off only chronik.table is allowed, and stops both tables.
func CheckLatest(before, after map[string]string) error {
	if wantsLatest(after) && !wantsLatest(before) && after[config.TableKey] != config.TableIceberg {
		return fmt.Errorf("%s=true needs a table from which the rows are taken: also set %s=%s",
			config.TableLatestKey, config.TableKey, config.TableIceberg)
	}
	return nil
}

// LatestDirectory returns the directory or location of a second table, given that of the first. It
// lies below that, so that a purge deletes both.
func LatestDirectory(first string) string { return first + "/latest" }

// LoadLatest returns the last version of a topic's table of latest rows. The error is
// bucket.ErrNotFound until it has been built.
func (s *Service) LoadLatest(ctx context.Context, t *metadata.Topic) (*iceberg.Table, error) {
	last, err := iceberg.OpenDerived(ctx, s.o.Bucket, LatestDirectory(Directory(s.o.Metadata.Image(), t)))
	if err == nil && last.Meta.Snapshot() == nil {
		return nil, fmt.Errorf("table %s: %w", last.Meta.Location, bucket.ErrNotFound)
	}
	return last, err
}

// deriver keeps the second table of one topic, on the node that coordinates the first. It has a
// goroutine of its own, and reads the first table from the bucket like any other reader. It also
// runs while the setting is off, to delete the table.
type deriver struct {
	s     *Service
	topic kafka.TopicID
	name  string
	first string // the first table's directory
	dir   string
	log   *slog.Logger
	ctx   context.Context
	stop  context.CancelFunc
	wake  chan struct{}

	// Only the goroutine of run uses the following fields.
	on       bool      // the setting, as it was last acted on
	followed goal      // what the last round has reached
	roundAt  time.Time // the end of the pause after the last round
	tidyAt   time.Time // of the next search for files to delete; zero for never
	damaged  int       // the version of the second table that cannot be read; 0 for none

	failures, tidyFailures int // in a row

	mu struct {
		contain.Mutex
		goal   goal
		status LatestStatus
		read   map[int32]kafka.Offset // the first table's offsets, as far as the second has them
	}
}

// goal is what the second table has to follow.
type goal struct {
	uuid     string // of the first table
	version  int
	offsets  string
	complete time.Time // when that version had all committed records; zero if unknown
	registry bool      // the topic's records have schemas in the registry
}

// same reports whether both goals need the same second table.
func (g goal) same(other goal) bool {
	return g.uuid == other.uuid && g.version == other.version && g.registry == other.registry
}

// assignDeriversLocked is assign for second tables.
func (s *Service) assignDeriversLocked(ctx context.Context, img *metadata.Image) {
	for id, d := range s.mu.derivers {
		if s.leads(img, img.TopicByID(id)) {
			chans.Signal(d.wake)
			continue
		}
		d.stop()
		delete(s.mu.derivers, id)
	}
	for t := range img.Topics() {
		concerned := t.Config[config.TableKey] != "" || t.Config[config.TableLatestKey] != ""
		if concerned && s.mu.derivers[t.ID] == nil && s.leads(img, t) {
			d := &deriver{s: s, topic: t.ID, name: t.Name, first: Directory(img, t), wake: make(chan struct{}, 1),
				log: s.o.Logger.With("topic", t.Name), tidyAt: s.o.Clock.Now()}
			d.dir = LatestDirectory(d.first)
			d.ctx, d.stop = context.WithCancel(ctx)
			d.reset()
			s.mu.derivers[t.ID] = d
			s.running.Go(d.run)
		}
	}
}

// announce tells the topic's deriver of the first table's last version.
func (c *coordinator) announce() {
	c.s.mu.Lock()
	d := c.s.mu.derivers[c.topic]
	c.s.mu.Unlock()
	if d == nil {
		return
	}
	m := c.table.Meta
	g := goal{uuid: m.TableUUID, version: c.table.Version, offsets: m.Properties[offsetsProperty]}
	if status := c.Status(); status.Confirmed {
		g.complete = status.Complete
	}
	d.aim(g)
	chans.Signal(d.wake)
}

func (d *deriver) run() {
	for {
		next, err := contain.Get(d.work)
		if err != nil { // a panic
			d.failed(err)
			next = d.roundAt
		}
		pause := idleExpireInterval
		if !next.IsZero() {
			pause = next.Sub(d.s.o.Clock.Now())
		}
		if pace.SleepOrWake(d.ctx, d.s.o.Clock, max(0, pause), d.wake); d.ctx.Err() != nil {
			return
		}
	}
}

// work does what is due, and returns when there will be more; zero if only a change will bring any.
func (d *deriver) work() (time.Time, error) {
	t := d.s.o.Metadata.Image().TopicByID(d.topic)
	if t == nil {
		return time.Time{}, nil
	}
	if on := wantsLatest(t.Config); on != d.on {
		d.on, d.tidyAt = on, d.s.o.Clock.Now()
		d.reset()
	}
	behind := d.on && runsFirst(d.s.o.Metadata.Image(), t) && d.follow(t)
	if !d.tidyAt.IsZero() && !d.s.o.Clock.Now().Before(d.tidyAt) {
		d.tidy()
	}
	if behind && (d.tidyAt.IsZero() || d.roundAt.Before(d.tidyAt)) {
		return d.roundAt, nil
	}
	return d.tidyAt, nil
}

// follow runs a round if one is needed and due. It reports whether one is still needed.
func (d *deriver) follow(t *metadata.Topic) (behind bool) {
	resolved, _ := d.s.o.Config.Load().ResolveTopic(t.Config) // unknown keys were logged elsewhere
	d.mu.Lock()
	g := d.mu.goal
	d.mu.Unlock()
	g.registry = resolved.TableValue == config.TableRegistry
	began := d.s.o.Clock.Now()
	switch {
	case g.version == 0: // the first table's coordinator has yet to check its table
		return false
	case g.same(d.followed):
		d.reached(g, began)
		return false
	case began.Before(d.roundAt):
		return true
	}
	worked, err := d.round(g)
	d.roundAt = d.s.o.Clock.Now().Add(restFactor * worked)
	if err != nil {
		d.failed(err)
		return true
	}
	d.followed = g
	d.succeeded(d.roundAt.Sub(began), worked > 0)
	d.reached(g, began)
	return false
}

func (d *deriver) expectReplaced() {
	if soon := d.s.o.Clock.Now().Add(expireInterval); d.tidyAt.IsZero() || d.tidyAt.After(soon) {
		d.tidyAt = soon
	}
}

// round updates the second table, and returns for how long it has worked on files.
func (d *deriver) round(g goal) (time.Duration, error) {
	r, err := d.plan(g)
	if err != nil || !r.Needed() {
		return 0, err
	}
	rebuilds := r.Rebuilds()
	d.begin(rebuilds)
	defer d.expectReplaced()
	steps := &steps{s: d.s}
	r.Host = d.host(steps)
	version := r.Second.Version
	t, err := r.Run(d.ctx)
	if errors.Is(err, latest.ErrDamaged) {
		d.noteDamage(version, err)
	}
	if err != nil {
		return steps.worked, err
	}
	if rebuilds {
		d.log.Info("built the table of latest rows", "rows", t.Meta.Total("total-records"), "location", t.Meta.Location)
	}
	d.damaged = 0
	d.hint(t)
	d.show(t)
	return steps.worked, nil
}

// plan loads both tables.
func (d *deriver) plan(g goal) (*latest.Round, error) {
	ctx, cancel := context.WithTimeout(d.ctx, cycleMax)
	defer cancel()
	if err := d.s.o.Fenced(); err != nil {
		return nil, err
	}
	second, err := iceberg.OpenDerived(ctx, d.s.o.Bucket, d.dir)
	if err != nil {
		return nil, err
	}
	first, err := iceberg.Load(ctx, d.s.o.Bucket, d.first)
	if err != nil {
		return nil, err
	}
	first.Codecs, second.Codecs = d.s.o.Codecs, d.s.o.Codecs
	d.show(second)
	if second.Version == d.damaged {
		second = second.Anew()
	}
	r := &latest.Round{First: first, Second: second, Topic: d.name, Gaps: map[int32]int64{},
		Properties: map[string]string{topicProperty: d.name}}
	for _, name := range []string{offsetsProperty, vectorizedProperty} {
		r.Properties[name] = first.Meta.Properties[name]
	}
	if marks := first.Meta.Properties[erasedProperty]; marks != "" {
		r.Properties[erasedProperty] = marks
	}
	for p, offset := range gapsOf(first.Meta) {
		r.Gaps[p] = int64(offset)
	}
	if g.registry {
		if r.Schemas = d.s.decoders; r.Schemas == nil {
			return nil, errors.New(NeedsRegistry)
		}
	}
	return r, nil
}

var errUnwanted = errors.New("the table of latest rows was turned off")

// mayWrite returns an error if the node must not add files to the second table. A round can take
// hours, so each of its steps asks.
func (d *deriver) mayWrite() error {
	img := d.s.o.Metadata.Image()
	if t := img.TopicByID(d.topic); !runsFirst(img, t) || !wantsLatest(t.Config) {
		return errUnwanted
	}
	return d.s.o.Fenced()
}

func (d *deriver) host(steps *steps) latest.Host {
	s := d.s
	return latest.Host{
		Bucket: s.o.Bucket, Codecs: s.o.Codecs, Memory: s.o.Memory, Upload: s.uploadAs,
		FileBytes: int64(min(s.fileBytes(), iceberg.SmallBytes)),
		Step: func(ctx context.Context, work func(context.Context) error) error {
			if err := d.mayWrite(); err != nil {
				return err
			}
			return steps.run(ctx, work)
		},
		Reserve: func(ctx context.Context, many bool) (func(), error) {
			slot := &s.fewKeys
			if many {
				slot = &s.manyKeys
			}
			return slot.Free, slot.TakeOrEnd(ctx)
		},
		Now: func() (time.Time, error) { return wall.Confirmed(s.o.Clock), d.mayWrite() },
	}
}

// steps runs the work of a round, a file at a time.
type steps struct {
	s      *Service
	worked time.Duration
}

// run does one step in a slot. It pauses for the CPU budget only after that, so that the first
// tables' files wait for one step at most.
func (st *steps) run(ctx context.Context, work func(context.Context) error) error {
	slot, err := st.s.building.takeLarge(ctx)
	if err != nil {
		return err
	}
	job := st.s.o.CPU.Begin(cpuShare)
	defer job.End()
	began := st.s.o.Clock.Now()
	err = func() error {
		defer slot.free()
		ctx, cancel := context.WithTimeout(ctx, stepMax)
		defer cancel()
		return work(ctx)
	}()
	if err != nil {
		return err
	}
	took := st.s.o.Clock.Now().Sub(began)
	st.worked += took
	job.Pause(ctx, took)
	return ctx.Err()
}

// stepMax bounds a step. It leaves the files that wait for its slot half of their time.
const stepMax = collectMax / 2

func (d *deriver) noteDamage(version int, err error) {
	if d.damaged != version {
		d.log.Warn("building the table of latest rows again", "error", err)
	}
	d.damaged, d.followed = version, goal{}
}

// hint writes the version hint. A failure is repeated by the next search for files to delete.
func (d *deriver) hint(t *iceberg.Table) {
	ctx, cancel := context.WithTimeout(d.ctx, retryMax)
	defer cancel()
	if err := t.Hint(ctx); err != nil {
		d.log.Debug("version hint of the table of latest rows not written", "error", err)
	}
}

// tidy deletes the second table's replaced files, or all of them if the setting is off.
func (d *deriver) tidy() {
	ctx, cancel := context.WithTimeout(d.ctx, cycleMax)
	defer cancel()
	do := d.remove
	if d.on {
		do = d.expire
	}
	d.tidyAt = d.s.o.Clock.Now().Add(expireInterval) // also after a panic
	pause, err := do(ctx)
	switch {
	case err != nil:
		d.tidyAt = d.s.o.Clock.Now().Add(expireInterval)
	case pause == 0:
		d.tidyAt = time.Time{}
	default:
		d.tidyAt = d.s.o.Clock.Now().Add(pause)
	}
	d.reportTidy(err)
}

func (d *deriver) expire(ctx context.Context) (pause time.Duration, _ error) {
	if err := d.s.o.Fenced(); err != nil {
		return 0, err
	}
	e, err := iceberg.Expire(ctx, d.s.o.Bucket, d.dir, d.s.o.Codecs, wall.Confirmed(d.s.o.Clock))
	switch {
	case err != nil:
		return 0, err
	case e.Last == nil: // if there was a table, a round builds it again
		d.followed = goal{}
		chans.Signal(d.wake)
		return idleExpireInterval, nil
	case e.Missing != nil:
		d.noteDamage(e.Last.Version, e.Missing)
		chans.Signal(d.wake)
		return expireInterval, nil
	}
	d.hint(e.Last)
	if e.Pending {
		return expireInterval, nil
	}
	return idleExpireInterval, nil
}

// remove deletes the second table. If there was one, it looks again later, for the files of a
// writer that had not yet heard of the change.
func (d *deriver) remove(ctx context.Context) (pause time.Duration, _ error) {
	found, err := iceberg.RemoveDerived(ctx, d.s.o.Bucket, d.dir, func() error {
		// This node's metadata may be older than the table.
		if err := errors.Join(d.s.o.Barrier(ctx), d.s.o.Fenced()); err != nil {
			return err
		}
		if t := d.s.o.Metadata.Image().TopicByID(d.topic); t == nil || wantsLatest(t.Config) {
			return errors.New("the topic has changed")
		}
		return nil
	})
	switch {
	case err != nil && !found: // most topics never had the table, and the first one reports the bucket
		return expireInterval, nil
	case err != nil || !found:
		return 0, err
	}
	d.log.Info("deleted the table of latest rows", "directory", d.dir)
	return eraseSettle, nil
}
