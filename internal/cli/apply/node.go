package apply

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cli/state"
	"chronik/internal/node/admin"
	"chronik/internal/node/broker"
)

const (
	// pollInterval is the time between two checks of the file's size and modification time.
	pollInterval = time.Second
	// wholeWait is how long the first run waits for all brokers to be live, so that each one leads
	// some of the new partitions.
	wholeWait = 10 * time.Second
	// quietFailures is the number of failures in a row that are not reported: nodes that apply the
	// file at once get in each other's way.
	quietFailures = 2
	firstRetry    = 250 * time.Millisecond
	retryMax      = 30 * time.Second
	nodeTimeout   = 30 * time.Second // time limit of each request
)

// watcher applies the file of apply.file.
type watcher struct {
	*broker.Inside
	cluster  *cluster
	declared map[string]admin.NewTopic // the topics of the file; nil until it could be read

	files    []string // other files that the applied file refers to
	stamp    string   // identifies the state of all files just before they were last read
	failures int      // number of consecutive failed runs
	since    time.Time
	logged   string // the last error that was logged
	// open has the fields of the file that the last complete run could not apply; nil before that
	// run. Later runs apply only these fields, so that they do not keep undoing an operator's
	// changes.
	open map[string]bool
}

// OnNode applies the file of apply.file, and again when it changes, until ctx ends. It repeats a
// run that has failed. It deletes nothing.
func OnNode(ctx context.Context, node *broker.Inside) {
	here := admin.Client{Send: func(ctx context.Context, _ kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
		return node.Request(ctx, req)
	}}
	w := &watcher{Inside: node, cluster: &cluster{Client: limited(here, nodeTimeout), registry: node.Registry}}
	w.cluster.resize = func(ctx context.Context, topic string, replicas int, check bool) error {
		if check { // skip checks: the node has all permissions, and retries a failed change
			return nil
		}
		return node.Resize(ctx, topic, replicas)
	}
	w.declare()
	for began := w.Clock.Now(); w.Clock.Now().Sub(began) < wholeWait; {
		if whole, _ := w.formed(ctx); whole || !clock.Sleep(ctx, w.Clock, 50*time.Millisecond) {
			break
		}
	}
	for ctx.Err() == nil {
		err := contain.Do(func() error { return w.apply(ctx) }) // the same file would end every node
		if ctx.Err() != nil {
			return
		}
		w.report(err)
		w.wait(ctx)
	}
}

// declare tells the node the topics of the file, for auto-creation. Mistakes elsewhere in the file
// do not count; apply reports them. If it is not even YAML, the topics of its last version stay.
func (w *watcher) declare() {
	_ = contain.Do(func() error {
		file, err := os.Open(w.File)
		if err != nil {
			return err
		}
		defer func() { _ = file.Close() }()
		topics, err := state.ReadTopics(w.File, file)
		if err != nil {
			return err
		}
		w.declared = map[string]admin.NewTopic{}
		for name, t := range topics {
			w.declared[name] = newTopic(name, t)
		}
		return nil
	})
	w.Expect(w.declared)
}

func (w *watcher) formed(ctx context.Context) (whole bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, wholeWait)
	defer cancel()
	return w.Formed(ctx)
}

func (w *watcher) apply(ctx context.Context) error {
	before := w.stamp
	w.stamp = w.stampNow()
	want, files, err := readFile(w.File, nil)
	// The list of referenced files has changed. Note their state and read again, so that no edit
	// between the two goes unnoticed.
	if !slices.Equal(files, w.files) {
		w.files = files
		w.stamp = w.stampNow()
		want, _, err = readFile(w.File, nil)
	}
	if w.stamp != before {
		w.failures, w.open = 0, nil
	}
	if w.stamp != before || w.declared == nil {
		w.declare()
	}
	if err == nil {
		err = w.identify(want)
	}
	if err != nil {
		w.Identify("")
		w.failures = max(w.failures, quietFailures)
		return err
	}
	if _, err := w.formed(ctx); err != nil {
		return err
	}
	p, err := newPlan(ctx, w.cluster, want, false, nil)
	if err != nil {
		return err
	}
	if w.open != nil {
		p.limitTo(w.open)
	}
	p.holdDeletions()
	if err := joinSome(p.check(ctx)); err != nil {
		return err
	}
	for _, note := range p.notes {
		w.Logger.Warn("check the file", "file", w.File, "note", note)
	}
	err, done := p.run(ctx), 0
	for _, c := range p.changes() {
		if c.Done {
			done++
			w.Logger.Info("changed", "file", w.File, "change", c.String())
		}
	}
	if p.changesAccess && done > 0 {
		if note := w.cluster.Unconfirmed(ctx); note != "" { // requests stay on this node, so it names the fenced ones
			w.Logger.Warn("access has not changed everywhere", "file", w.File, "note", note)
		}
	}
	if err == nil {
		w.open = p.open
	}
	if err == nil && len(p.unmet) == 0 {
		w.Logger.Info("file applied", "file", w.File, "changes", done)
	}
	return joinSome(append(p.unmet, err))
}

// identify publishes a digest of the file's content, by which the health check finds nodes whose
// files differ. The digest does not depend on comments, order or file names.
func (w *watcher) identify(want *state.State) error {
	text, err := want.Encode()
	w.Identify(fmt.Sprintf("%x", sha256.Sum256(text)))
	return err
}

// limitTo drops from the run all changes except those of the given fields of the file. Changes of
// retention are never dropped, because they depend on each other.
func (p *plan) limitTo(fields map[string]bool) {
	for _, c := range p.changes() {
		c.held = !fields[c.place.Field] && !c.affectsRetention
	}
}

// holdDeletions drops from the plan the changes that would delete records. It treats the retention
// changes of the cluster and of the topics as a unit, because they are safe only together.
func (p *plan) holdDeletions() {
	together := false
	for _, c := range p.changes() {
		if c.Deletes && !c.held {
			c.held = true
			together = together || p.clusterChange != nil && p.clusterChange.affectsRetention
			p.cannot(c.place, "not applied, because a node deletes nothing: %s. Confirm it with `chronik apply`, or change the file",
				strings.Join(append(c.Losses, c.Details...)[:max(1, len(c.Losses))], "; "))
		}
	}
	for _, c := range p.changes() {
		if together && c.affectsRetention {
			c.held, p.open[c.place.Field] = true, true
		}
	}
}

func (w *watcher) report(err error) {
	if err == nil {
		w.failures, w.since, w.logged = 0, time.Time{}, ""
		w.Report(w.since, nil)
		return
	}
	if w.since.IsZero() {
		w.since = w.Clock.Now()
	}
	if w.failures++; w.failures <= quietFailures {
		w.Logger.Debug("file not applied yet", "file", w.File, "error", err)
		return
	}
	if err.Error() != w.logged {
		w.logged = err.Error()
		w.Logger.Error("file not applied completely; the node tries again", "file", w.File, "error", err)
	}
	w.Report(w.since, err) // report after logging, because a probe's error refers to the log
}

// wait returns when a failed run is due for a retry, or when the files have changed. Either way, it
// first waits until the files are unchanged for pollInterval, or since the last run, because an
// editor may be writing them.
func (w *watcher) wait(ctx context.Context) {
	pause, interval := pace.Backoff(firstRetry, retryMax, max(0, w.failures-1)), pollInterval
	if w.failures > 0 {
		interval = min(interval, pause)
	}
	for last := w.stamp; clock.Sleep(ctx, w.Clock, interval); {
		now := w.stampNow()
		switch pause -= interval; {
		case now != last:
			last, interval = now, pollInterval
		case now != w.stamp, w.failures > 0 && pause <= 0:
			return
		}
	}
}

// stampNow returns a text that changes whenever the files change. It follows symbolic links,
// because Kubernetes updates files by replacing links.
func (w *watcher) stampNow() string {
	var stamp strings.Builder
	for _, name := range append([]string{w.File}, w.files...) {
		if info, err := os.Stat(name); err == nil {
			fmt.Fprint(&stamp, info.Size(), info.ModTime().UnixNano())
		}
		stamp.WriteByte('\n')
	}
	return stamp.String()
}
