package console

import (
	"context"
	"net/url"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

func topicRoutes() []route {
	return []route{
		{path: "topics", section: "topics", page: topicsPage},
		{path: "topic", section: "topics", page: partitionsPage},
		{path: "topic-config", section: "topics", page: topicConfigPage},
		{path: "topic-create", section: "topics", action: createTopic},
		{path: "topic-fork", section: "topics", action: forkTopic},
		{path: "topic-restore", section: "topics", action: restoreTopic},
		{path: "topic-grow", section: "topics", action: growTopic},
		{path: "topic-replicas", section: "topics", action: resizeTopic},
		{path: "topic-set", section: "topics", action: setTopicKey},
		{path: "topic-unset", section: "topics", action: unsetTopicKey},
		{path: "topic-delete", section: "topics", action: deleteTopic},
	}
}

// topicRow is a row of the list of topics.
type topicRow struct {
	api.TopicSummary
	Lag *api.TopicLag // nil without groups
}

func (t topicRow) State() badge { return topicState(t.Health) }

// topicState names the worst state of a topic's partitions.
func topicState(h api.Health) badge {
	switch {
	case h.Offline > 0:
		return badge{"bad", count(h.Offline) + " offline"}
	case h.UnderMinISR > 0:
		return badge{"bad", count(h.UnderMinISR) + " below min. ISR"}
	case h.UnderReplicated > 0:
		return badge{"warn", count(h.UnderReplicated) + " under-replicated"}
	}
	return badge{"ok", "in sync"}
}

func topicsPage(r *request) (*page, error) {
	show := r.param("show")
	var list api.TopicPage
	err := r.get(link(v1("topic-summaries"), "contains", r.param("q"), "after", r.param("after"), "limit", pageRows,
		"internal", show != "", "problems", show == "problems"), &list)
	if err != nil {
		return nil, err
	}
	view := struct {
		Rows     []topicRow
		Missing  []string
		LagErr   error
		Largest  int64
		Bucket   bool // some topic has records in the bucket
		Filter   filter
		Show     string
		Pager    pager
		Narrowed bool
	}{
		Missing: list.Missing, Filter: r.filter("Filter by name"), Show: show, Narrowed: r.param("q")+r.param("after") != "",
		Pager: r.pagerAfter(list.Next, counted(list.Total, "topic")),
	}
	names := url.Values{"limit": {"1"}}
	for _, t := range list.Topics {
		names.Add("topic", t.Name)
	}
	var groups api.GroupPage
	if len(list.Topics) > 0 {
		view.LagErr = r.get(v1("consumer-groups")+"?"+names.Encode(), &groups)
	}
	for _, t := range list.Topics {
		row := topicRow{TopicSummary: t}
		if i := slices.IndexFunc(groups.Topics, func(l api.TopicLag) bool { return l.Topic == t.Name }); i >= 0 {
			row.Lag = &groups.Topics[i]
		}
		view.Rows, view.Largest = append(view.Rows, row), max(view.Largest, t.DiskBytes)
		view.Bucket = view.Bucket || t.BucketBytes > 0
	}
	view.Missing = append(view.Missing, groups.Missing...)
	tab := func(label, value string) anchor {
		return anchor{Label: label, URL: r.with("show", value, "after", ""), Current: show == value}
	}
	p := &page{
		Title: "Topics", Template: "topics", Data: view, Command: command("topic", "list"),
		Tabs:    []anchor{tab("All", ""), tab("With problems", "problems"), tab("With internal topics", "internal")},
		Buttons: []anchor{{Label: "Create topic", URL: "topic-create", Tone: "primary"}},
	}
	if show != "" {
		p.Command += " --internal"
	}
	return p, nil
}

// subjectsPatience is how long a page about a topic waits to learn whether the topic has schemas.
const subjectsPatience = 200 * time.Millisecond

// topicFrame returns a page about a topic, with its title, tabs and buttons. The tab whose route is
// being served is the current one.
func topicFrame(r *request, topic, template string, data any) *page {
	tab := func(label, path string) anchor {
		return anchor{Label: label, URL: link(path, "topic", topic), Current: r.path == path}
	}
	p := &page{
		Title: topic, Template: template, Data: data,
		Crumbs: []anchor{{Label: "Topics", URL: "topics"}},
		Tabs: []anchor{
			tab("Records", "records"), tab("Partitions", "topic"), tab("Configuration", "topic-config"),
			tab("Groups", "topic-groups"),
		},
		Buttons: []anchor{
			{Label: "Produce", URL: link("produce", "topic", topic), Tone: "primary"},
			{Label: "Fork", URL: link("topic-fork", "topic", topic)},
			{Label: "Restore", URL: link("topic-restore", "topic", topic)},
			{Label: "Delete", URL: link("topic-delete", "topic", topic), Tone: "danger"},
		},
	}
	if r.path == "topic-schemas" || mayHaveSchemas(r, topic) {
		p.Tabs = append(p.Tabs, tab("Schemas", "topic-schemas"))
	}
	// Without the summary, the page lacks only badges.
	summary := load[api.TopicPage](r, link(v1("topic-summaries"), "topic", topic, "internal", true, "sizes", false))
	var features []string
	for _, t := range summary.Value.Topics {
		p.Badges, features = []badge{topicState(t.Health)}, t.Features
		if t.Internal { // the cluster writes it
			p.Badges, p.Buttons = append(p.Badges, badge{Text: "internal"}), nil
		}
	}
	for _, feature := range features {
		p.Badges = append(p.Badges, badge{Text: feature})
	}
	if slices.Contains(features, api.FeatureLinked) { // records come from the link's source
		p.Buttons = []anchor{{Label: "Links", URL: "links"}}
	}
	if r.path == "table" || slices.Contains(features, api.FeatureTable) {
		p.Tabs = append(p.Tabs, tab("Table", "table"))
	}
	return p
}

// mayHaveSchemas reports whether a topic has subjects, or the registry does not say in time.
func mayHaveSchemas(r *request, topic string) bool {
	ctx, cancel := context.WithTimeout(r.Context(), subjectsPatience)
	defer cancel()
	brief := *r
	brief.Request = r.WithContext(ctx)
	subjects := load[api.SubjectPage](&brief, link(v1("subjects"), "topic", topic))
	return subjects.Value.Total > 0 || subjects.Err != nil && ctx.Err() != nil
}

// topicParam returns the parameter topic, which a path of /v1 cannot do without.
func topicParam(r *request) (string, error) {
	if r.param("topic") == "" {
		return "", badField("topic", "required; choose one in the list of topics")
	}
	return r.param("topic"), nil
}

type partitionRow struct {
	api.SizedPartition
	MinInsync int
}

// replicaChip is a replica in a partitionRow.
type replicaChip struct {
	Node         kafka.BrokerID
	Class, State string
	DiskBytes    int64
}

func (p partitionRow) Chips() (chips []replicaChip) {
	for i, id := range p.Replicas {
		chip := replicaChip{Node: id, Class: "out", State: "out of sync", DiskBytes: p.DiskBytes[i]}
		switch {
		case id == p.Leader:
			chip.Class, chip.State = "leader", "leader"
		case slices.Contains(p.ISR, id):
			chip.Class, chip.State = "", "in sync"
		}
		chips = append(chips, chip)
	}
	return chips
}

// Size returns the size of the largest replica.
func (p partitionRow) Size() int64 { return slices.Max(append([]int64{-1}, p.DiskBytes...)) }

func (p partitionRow) Offsets() kafka.Offset { return p.End - p.Start }

func (p partitionRow) State() badge {
	switch {
	case p.Leader == kafka.NoLeader:
		return badge{"bad", "offline"}
	case len(p.ISR) < p.MinInsync:
		return badge{"bad", "below min. ISR"}
	case p.Target != nil:
		return badge{"info", "moves to " + join(p.Target)}
	case len(p.ISR) < len(p.Replicas):
		return badge{"warn", "under-replicated"}
	}
	return badge{"ok", "in sync"}
}

func partitionsPage(r *request) (*page, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	var view struct {
		api.TopicPartitions
		Rows    []partitionRow
		Largest int64
		Pager   pager
	}
	if err := r.get(link(v1("topics", topic, "partitions"), "after", r.param("after"), "limit", pageRows), &view.TopicPartitions); err != nil {
		return nil, err
	}
	for _, p := range view.Partitions {
		row := partitionRow{p, view.MinInsync}
		view.Rows, view.Largest = append(view.Rows, row), max(view.Largest, row.Size())
	}
	view.Pager = r.pagerAfter(view.Next, "")
	p := topicFrame(r, topic, "topic", view)
	p.Command = commandOn("topic describe", topic)
	return p, nil
}
