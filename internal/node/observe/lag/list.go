package lag

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/lists"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
)

// stepTime limits each of the two steps of List that read logs. If a step times out, markers count
// as lag, or the lag in seconds is unknown.
const stepTime = 80 * time.Millisecond

// Query selects a page of groups.
type Query struct {
	Name      string   // a substring of the group's name; case is ignored
	States    []string // in lower case; empty for all states
	Topics    []string // limits the groups, and their lag, to these topics; empty for all
	AllTopics bool     // the page has the lags of all topics, although Topics is empty
	ByLag     bool     // the largest lag first; otherwise by name
	After     *api.PageKey
	Limit     int
}

// Key returns the sort key of a group in the list.
func (q *Query) Key(name string, lag int64) api.PageKey {
	if q.ByLag {
		return api.PageKey{Rank: lag, Name: name}
	}
	return api.PageKey{Name: name}
}

// filter returns the groups that match the query, each reduced to the query's topics. It overwrites
// the slice views.
func (q *Query) filter(views []group.View) []group.View {
	name, topics := strings.ToLower(q.Name), map[string]bool{}
	for _, topic := range q.Topics {
		topics[topic] = true
	}
	matching := views[:0]
	for _, v := range views {
		if len(topics) > 0 {
			v.KeepTopics(func(topic string) bool { return topics[topic] })
		}
		assigned := slices.ContainsFunc(v.Members, func(m group.MemberView) bool { return len(m.Partitions) > 0 })
		if (len(topics) == 0 || len(v.Offsets) > 0 || assigned) && strings.Contains(strings.ToLower(v.Group), name) &&
			(len(q.States) == 0 || slices.Contains(q.States, strings.ToLower(v.State))) {
			matching = append(matching, v)
		}
	}
	return matching
}

// entry is a group with its lag, in a list of all groups or of the groups of one topic.
type entry struct {
	view *group.View
	backlog
	uncommitted int64 // set only when the groups of one topic are listed
	key         api.PageKey
}

// list is the state of one call of List.
type list struct {
	*Logs
	query   *Query
	entries []entry
	topics  map[string][]entry
}

// List returns one page of a coordinator's groups. It overwrites the slice views.
func List(
	ctx context.Context, img *metadata.Image, finder Finder, views []group.View, q *Query, now time.Time,
) api.GroupPage {
	views = q.filter(views)
	l := list{Logs: Find(ctx, img, finder, now, views...), query: q, topics: map[string][]entry{}}
	for i := range views {
		v := &views[i]
		l.entries = append(l.entries, entry{view: v, backlog: l.backlogOf(v, v.Offsets)})
		if len(q.Topics) > 0 || q.AllTopics {
			l.addToTopics(v)
		}
	}
	from, to := l.settle(ctx)
	shown := lists.Map(l.entries[from:to], func(e entry) group.View { return *e.view })
	ctx, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	l.Time(ctx, shown...)

	page := api.GroupPage{Total: len(views)}
	for i := range shown {
		page.Groups = append(page.Groups, l.Summary(&shown[i], now))
	}
	if to < len(l.entries) {
		page.Next = l.entries[to-1].key.String()
	}
	for _, topic := range slices.Sorted(maps.Keys(l.topics)) {
		first := l.largest(topic)
		sum := api.TopicLag{Topic: topic, Groups: len(l.topics[topic]), Lag: first.key.Rank, Group: first.key.Name}
		for _, e := range l.topics[topic] {
			sum.Uncommitted = max(sum.Uncommitted, l.total(e.backlog)+e.uncommitted-sum.Lag)
		}
		page.Topics = append(page.Topics, sum)
	}
	return page
}

// addToTopics adds a group to the list of each topic that it has committed or reads.
func (l *list) addToTopics(v *group.View) {
	entries := map[string]entry{}
	for topic, offsets := range byTopic(v.Offsets) {
		entries[topic] = entry{backlog: l.backlogOf(v, offsets)}
	}
	for _, r := range l.WithoutCommit(v) {
		e := entries[r.Topic]
		e.uncommitted += int64(r.End - r.Start)
		entries[r.Topic] = e
	}
	for topic, e := range entries {
		e.view = v
		l.topics[topic] = append(l.topics[topic], e)
	}
}

// settle sorts the entries and returns the range of the page.
//
// Exact lag is expensive, because markers and aborted records must be subtracted. So entries are
// sorted by an upper bound, and only those up to the end of the page are counted exactly. If that
// lowers a group from 1,000 to 10, it drops down, another moves up and is counted in the next
// round. Counting never raises a lag, so the order is final once the page has only counted groups.
// Groups that have read everything share their spans, which keeps the rounds few.
func (l *list) settle(ctx context.Context) (from, to int) {
	ctx, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	for {
		from, to = l.sort()
		deciding := l.entries[from:to]
		if l.query.ByLag {
			deciding = l.entries[:to]
		}
		var spans []bounds.Span
		for _, e := range deciding {
			spans = append(spans, e.spans...)
		}
		for topic := range l.topics {
			spans = append(spans, l.largest(topic).spans...)
		}
		if ctx.Err() != nil || !l.count(ctx, spans) {
			return from, to
		}
	}
}

// sort sorts the entries by their lag as estimated so far, and returns the range of the page.
func (l *list) sort() (from, to int) {
	for i := range l.entries {
		e := &l.entries[i]
		e.key = l.query.Key(e.view.Group, l.total(e.backlog))
		if l.query.After != nil && e.key.Compare(*l.query.After) <= 0 {
			from++
		}
	}
	slices.SortFunc(l.entries, func(a, b entry) int { return a.key.Compare(b.key) })
	return from, min(from+l.query.Limit, len(l.entries))
}

// largest returns the group with the largest lag in a topic, by the current estimates of the lags.
func (l *list) largest(topic string) (first entry) {
	for i, e := range l.topics[topic] {
		e.key = api.PageKey{Rank: l.total(e.backlog), Name: e.view.Group}
		if i == 0 || e.key.Compare(first.key) < 0 {
			first = e
		}
	}
	return first
}

// MergeTopics combines the field Topics of the pages of several coordinators.
func MergeTopics(pages []api.GroupPage) []api.TopicLag {
	byName := map[string]api.TopicLag{}
	for _, page := range pages {
		for _, t := range page.Topics {
			sum, seen := byName[t.Topic]
			t.Groups += sum.Groups
			atMost := max(t.Lag+t.Uncommitted, sum.Lag+sum.Uncommitted)
			if seen && (sum.Lag > t.Lag || sum.Lag == t.Lag && sum.Group < t.Group) {
				t.Lag, t.Group = sum.Lag, sum.Group
			}
			t.Uncommitted = atMost - t.Lag
			byName[t.Topic] = t
		}
	}
	return api.OrEmpty(lists.Map(slices.Sorted(maps.Keys(byName)), func(name string) api.TopicLag { return byName[name] }))
}
