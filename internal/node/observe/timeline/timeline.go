package timeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

const (
	entriesMax  = 2000
	examplesMax = 5
	textMax     = 300  // maximum bytes kept of a cause or a name; clients control these texts
	detailMax   = 1000 // the same for a configuration change
	valueMax    = 100  // the same for one value in it

	// configuredMax limits the topics in one entry about configuration. Such an entry keeps all
	// their names, because a reader needs a permission on each.
	configuredMax = 1000

	// An event is merged into one of the last foldDepth entries of its kind, if it comes within
	// foldPause of that entry's last event and within foldSpan of its first.
	foldDepth = 32
	foldPause = 5 * time.Second
	foldSpan  = time.Minute

	// controllerCheck is how often the controller's status is polled while no metadata arrive.
	// Without a controller no metadata arrive, so only polling shows its loss.
	controllerCheck = 15 * time.Second
)

// Metadata is a *[controller.Controller].
type Metadata interface {
	Image() *metadata.Image
	Subscribe(after metadata.Offset) *metadata.Cursor
	Status() controller.Status
}

// Timeline holds the most recent entries. Its methods are safe for concurrent use.
type Timeline struct {
	metadata Metadata
	clock    clock.Clock
	started  time.Time
	cursor   *metadata.Cursor
	image    *metadata.Image // the metadata before the cursor's next batch; owned by Run
	mu       struct {
		sync.Mutex
		entries    []*entry  // sorted by the time of their first event
		since      time.Time // the timeline is complete from this time on
		dropped    bool
		controller controller.Status // the controller's status when it was last checked
	}
}

// event is one thing that has happened.
type event struct {
	kind    *kind
	time    time.Time
	node    kafka.BrokerID // kafka.NoLeader for none
	detail  string         // completes the kind's sentence
	cause   string
	subject string // a topic or a partition; empty for events that are never merged into one entry

	resource metadata.Resource // the resource whose configuration has changed
}

// entry is an event, together with the similar events that were merged into it.
type entry struct {
	event
	last     time.Time
	count    int
	examples []string // names of the first affected objects; of all for topicConfigured
}

// New subscribes to the metadata. Call it before the metadata are replayed, to have the events from
// before the node's start.
func New(m Metadata, c clock.Clock) *Timeline {
	t := &Timeline{metadata: m, clock: c, started: c.Now(), image: m.Image()}
	t.cursor = m.Subscribe(t.image.Offset())
	t.mu.since, t.mu.controller.Leader = t.started, kafka.NoLeader
	return t
}

// Run follows the metadata until ctx ends.
func (t *Timeline) Run(ctx context.Context) {
	defer t.cursor.Close()
	for ctx.Err() == nil {
		wait, cancel := context.WithTimeout(ctx, controllerCheck)
		batch, err := t.cursor.Next(wait)
		cancel()
		if errors.Is(err, metadata.ErrClosed) {
			return
		}
		t.mu.Lock()
		t.checkControllerLocked()
		if err == nil {
			t.applyLocked(batch)
		}
		t.mu.Unlock()
	}
}

func (t *Timeline) checkControllerLocked() {
	before, now := t.mu.controller, t.metadata.Status()
	e := event{kind: &controllerElected, time: now.Since, node: now.Leader}
	switch {
	case now.Leader == kafka.NoLeader && before.Leader == kafka.NoLeader:
		return
	case now.Leader == kafka.NoLeader:
		e.kind, e.cause = &controllerLost, fmt.Sprintf("node %d was the controller, and no successor was known", before.Leader)
	case now.Leader == before.Leader && now.Term == before.Term:
		return
	case before.Elections == 0 && now.Elections <= 1:
		e.kind, e.cause = &controllerFound, fmt.Sprintf("the responding node has started; term %d", now.Term)
	default:
		e.cause = fmt.Sprintf("it won the election for term %d", now.Term)
		if before.Leader != kafka.NoLeader && before.Leader != now.Leader {
			e.cause += fmt.Sprintf(", after node %d had stopped, failed or lost contact", before.Leader)
		}
		if n := now.Elections - before.Elections; n > 1 {
			e.cause += fmt.Sprintf("; it was the last of %d elections", n)
		}
	}
	t.mu.controller = now
	t.addLocked(e)
}

// addLocked merges an event into a recent entry of similar events, or adds an entry.
func (t *Timeline) addLocked(e event) {
	e.cause, e.detail = clip(e.cause), human.Abridged(e.detail, detailMax)
	if into := t.similarLocked(&e); into != nil {
		into.last, into.count = e.time, into.count+1
		if len(into.examples) < examplesMax || e.kind == &topicConfigured {
			into.examples = append(into.examples, e.subject)
		}
		return
	}
	added := &entry{event: e, last: e.time, count: 1}
	if e.subject != "" {
		added.examples = []string{e.subject}
	}
	at := len(t.mu.entries)
	for at > 0 && t.mu.entries[at-1].time.UnixMilli() > e.time.UnixMilli() {
		at--
	}
	t.mu.entries = slices.Insert(t.mu.entries, at, added)
	if !t.mu.dropped && e.time.Before(t.mu.since) {
		t.mu.since = e.time
	}
	if len(t.mu.entries) > entriesMax {
		if last := t.mu.entries[0].last; !t.mu.dropped || last.After(t.mu.since) {
			t.mu.since, t.mu.dropped = last, true
		}
		t.mu.entries[0] = nil
		t.mu.entries = t.mu.entries[1:]
	}
}

// similarLocked returns the entry that an event belongs to, or nil.
func (t *Timeline) similarLocked(e *event) *entry {
	if e.subject == "" {
		return nil
	}
	for _, have := range slices.Backward(t.mu.entries[max(0, len(t.mu.entries)-foldDepth):]) {
		if have.kind != e.kind || have.node != e.node || have.detail != e.detail || !sameCause(have.cause, e.cause) {
			continue
		}
		// If the same partition, topic or node appears again, something else happened to it in
		// between, and merging the events would hide that.
		if e.time.Sub(have.last).Abs() > foldPause || e.time.Sub(have.time) > foldSpan || slices.Contains(have.examples, e.subject) {
			return nil
		}
		if len(have.examples) == configuredMax {
			return nil
		}
		return have
	}
	return nil
}

// sameCause ignores the numbers in causes, such as the offset at which a replica has caught up, but
// not those in the quoted name of a client.
func sameCause(a, b string) bool {
	if a == b || strings.Contains(a, `"`) {
		return a == b
	}
	words := func(r rune) rune {
		if r >= '0' && r <= '9' || r == '.' {
			return -1
		}
		return r
	}
	return strings.Map(words, a) == strings.Map(words, b)
}

func clip(text string) string { return human.Abridged(text, textMax) }

// Query selects entries.
type Query struct {
	Category string         // empty for all
	Node     kafka.BrokerID // kafka.NoLeader for all
	Until    int64          // only entries that began before this time, in milliseconds since 1970
	Limit    int            // maximum entries; exceeded to keep entries of the same millisecond on one page
	// HidesConfig reports whether to leave out a resource's keys and values; nil hides none.
	HidesConfig func(metadata.Resource) bool
}

// View returns entries, the newest first.
func (t *Timeline) View(q Query) api.TimelineView {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.checkControllerLocked()
	v := api.TimelineView{Since: t.mu.since.UTC(), Started: t.started.UTC(), Entries: []api.TimelineEntry{}}
	for _, e := range slices.Backward(t.mu.entries) {
		// A gap may hide events of any kind.
		matches := e.kind == &gap ||
			(q.Category == "" || q.Category == e.kind.category) && (q.Node == kafka.NoLeader || q.Node == e.node)
		if !matches || e.time.UnixMilli() >= q.Until {
			continue
		}
		if n := len(v.Entries); n >= q.Limit && v.Entries[n-1].Time.UnixMilli() > e.time.UnixMilli() {
			v.Next = strconv.FormatInt(v.Entries[n-1].Time.UnixMilli(), 10)
			break
		}
		shown := *e
		if q.HidesConfig != nil {
			shown.hideConfig(q.HidesConfig)
		}
		v.Entries = append(v.Entries, shown.view())
	}
	return v
}

// hideConfig removes the keys and values from an entry if hides returns true for any of the entry's
// resources.
func (e *entry) hideConfig(hides func(metadata.Resource) bool) {
	const hidden = "seeing the keys needs the permission DESCRIBE_CONFIGS"
	hidesTopic := func(name string) bool { return hides(metadata.Resource{Type: metadata.TopicResource, Name: name}) }
	switch {
	case e.kind == &topicConfigured && slices.ContainsFunc(e.examples, hidesTopic):
		e.detail = hidden
	case e.kind == &configured && hides(e.resource):
		e.detail = hidden
	}
}

func (e *entry) view() api.TimelineEntry {
	what := e.kind.noun + " " + e.subject
	if e.count > 1 {
		what = fmt.Sprintf("%d %ss", e.count, strings.ToLower(e.kind.noun))
	}
	summary := strings.NewReplacer("{node}", strconv.Itoa(int(e.node)), "{detail}", e.detail, "{owner}", clip(ownerOf(e.resource)),
		"{What}", what, "{what}", strings.ToLower(what[:1])+what[1:]).Replace(e.kind.sentence)
	v := api.TimelineEntry{
		Time: e.time.UTC(), Last: e.last.UTC(), Category: e.kind.category, Kind: e.kind.name, Severity: e.kind.severity,
		Summary: summary, Cause: e.cause, Count: e.count, Examples: slices.Clone(e.examples[:min(len(e.examples), examplesMax)]),
	}
	if e.node != kafka.NoLeader {
		v.Node = new(e.node)
	}
	return v
}
