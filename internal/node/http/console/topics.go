package console

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/units"
	"chronik/internal/node/http/api"
	"chronik/internal/node/retention"
)

func topicRoutes() []route {
	return []route{
		{path: "topics", section: "topics", page: topicsPage, needs: needs{"GET /v1/topic-summaries"}},
		{path: "topic", section: "topics", page: partitionsPage, needs: needs{"GET /v1/topics/{topic}"}},
		{path: "topic-config", section: "topics", page: topicConfigPage, needs: needs{"GET /v1/topics/{topic}/config"}},
		{path: "topic-create", section: "topics", action: createTopic, needs: needs{"POST /v1/topics"}},
		{path: "topic-fork", section: "topics", action: forkTopic, needs: needs{"POST /v1/topics", "GET /v1/topics/{topic}/records"}},
		{path: "topic-restore", section: "topics", action: restoreTopic, needs: needs{"POST /v1/topics"}},
		{path: "topic-grow", section: "topics", action: growTopic, needs: needs{"PATCH /v1/topics/{topic} partitions"}},
		{path: "topic-replicas", section: "topics", action: resizeTopic, needs: needs{"PATCH /v1/topics/{topic} replicas"}},
		{path: "topic-set", section: "topics", action: setTopicKey, needs: needs{"PATCH /v1/topics/{topic} config"}},
		{path: "topic-unset", section: "topics", action: unsetTopicKey, needs: needs{"PATCH /v1/topics/{topic} config"}},
		{path: "topic-delete", section: "topics", action: deleteTopic, needs: needs{"DELETE /v1/topics/{topic}"}},
		{path: "topic-empty", section: "topics", action: emptyTopic, needs: needs{"DELETE /v1/topics/{topic}/records"}},
		{
			path: "topic-retention", section: "topics", action: changeRetention,
			needs: needs{"GET /v1/topics/{topic}/config", "PATCH /v1/topics/{topic} config"},
		},
		{path: "topics-deleted", section: "topics", page: deletedTopicsPage, needs: needs{"GET /v1/backups/topics"}},
	}
}

// topicRow is a row of the list of topics.
type topicRow struct {
	api.TopicSummary
	Lag *api.TopicLag // nil if no group reads the topic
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
	err := r.get(href(v1("topic-summaries"), "contains", r.param("q"), "after", r.param("after"), "limit", pageRows,
		"internal", show != "", "problems", show == "problems", "sort", r.param("sort"), "reverse", r.param("reverse")), &list)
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
		Sorting  sorting
	}{
		Sorting: sorting{r}, Bucket: r.param("sort") == "bucket",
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
	p := &page{
		Title: "Topics", Template: "topics", Data: view, Command: command("topic", "list", "--sort", cmp.Or(r.param("sort"), "name")),
		Tabs:    topicTabs(r),
		Buttons: []anchor{{Label: "Create topic", URL: "topic-create", Tone: "primary"}},
	}
	if r.param("reverse") == "true" {
		p.Command += " --reverse"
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
		return anchor{Label: label, URL: href(path, "topic", topic), Current: r.path == path}
	}
	p := &page{
		Title: topic, Template: template, Data: data,
		Crumbs: []anchor{{Label: "Topics", URL: "topics"}},
		Tabs: []anchor{
			tab("Records", "records"), tab("Keys", "latest"), tab("Partitions", "topic"), tab("Configuration", "topic-config"),
			tab("Groups", "topic-groups"),
		},
		Buttons: []anchor{
			{Label: "Produce", URL: href("produce", "topic", topic), Tone: "primary"},
			{Label: "Fork", URL: href("topic-fork", "topic", topic)},
			{Label: "Restore", URL: href("topic-restore", "topic", topic)},
			{Label: "Empty", URL: href("topic-empty", "topic", topic), Tone: "danger"},
			{Label: "Delete", URL: href("topic-delete", "topic", topic), Tone: "danger"},
		},
	}
	if r.path == "topic-schemas" || mayHaveSchemas(r, topic) {
		p.Tabs = append(p.Tabs, tab("Schemas", "topic-schemas"))
	}
	// Without the summary, the page lacks only badges.
	summary := load[api.TopicPage](r, href(v1("topic-summaries"), "topic", topic, "internal", true, "sizes", false))
	var features []string
	for _, t := range summary.Value.Topics {
		p.Badges, features = []badge{topicState(t.Health)}, t.Features
		if t.Internal { // only the cluster itself writes to it
			p.Badges, p.Buttons = append(p.Badges, badge{Text: "internal"}), nil
		}
	}
	for _, feature := range features {
		p.Badges = append(p.Badges, badge{Text: feature})
	}
	if slices.Contains(features, api.FeatureCompacted) { // a compacted topic usually does not allow deleting records
		p.Buttons = slices.DeleteFunc(p.Buttons, func(a anchor) bool { return a.Label == "Empty" })
	}
	if slices.Contains(features, api.FeatureLinked) { // records come from the link's source
		p.Buttons = []anchor{{Label: "Links", URL: "links"}}
	}
	if r.path == "table" || slices.Contains(features, api.FeatureTable) {
		p.Tabs = append(p.Tabs, tab("Table", "table"))
	}
	return p
}

// mayHaveSchemas reports whether a topic has subjects. It also returns true if the registry does
// not respond in time.
func mayHaveSchemas(r *request, topic string) bool {
	ctx, cancel := context.WithTimeout(r.Context(), subjectsPatience)
	defer cancel()
	brief := *r
	brief.Request = r.WithContext(ctx)
	subjects := load[api.SubjectPage](&brief, href(v1("subjects"), "topic", topic))
	return subjects.Value.Total > 0 || subjects.Err != nil && ctx.Err() != nil
}

// topicParam returns the parameter topic. It must not be empty, because it becomes a segment of a
// /v1 path.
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
		Windows bool // the topic drops duplicates
		Pager   pager
	}
	if err := r.get(href(v1("topics", topic, "partitions"), "after", r.param("after"), "limit", pageRows), &view.TopicPartitions); err != nil {
		return nil, err
	}
	for _, p := range view.Partitions {
		row := partitionRow{p, view.MinInsync}
		view.Rows, view.Largest = append(view.Rows, row), max(view.Largest, row.Size())
		view.Windows = view.Windows || p.Dedup != nil
	}
	view.Pager = r.pagerAfter(view.Next, "")
	p := topicFrame(r, topic, "topic", view)
	p.Command = commandOn("topic describe", topic)
	return p, nil
}

type keyRow struct{ api.TopicKey }

func (k keyRow) Short() string          { return human.Abridged(k.Value, 200) }
func (k keyRow) Meaning() string        { return keyMeaning(k.Name, k.Value) }
func (k keyRow) InheritedMeans() string { return keyMeaning(k.Name, k.Inherited) }

// keyMeaning returns a time or a size as people read it; "" for other values.
func keyMeaning(key, value string) string {
	n, err := strconv.ParseInt(value, 10, 64)
	switch {
	case err != nil || !strings.HasSuffix(key, ".ms") && !strings.HasSuffix(key, ".bytes"):
		return ""
	case n == 1<<63-1 || n == -1 && strings.Contains(key, "retention"):
		return "no limit"
	case n < 0, n < 1000 && !strings.HasSuffix(key, "retention.ms"): // explain even a small retention.ms: 7 is easily taken for days
		return ""
	case strings.HasSuffix(key, ".ms"):
		return millis(n)
	}
	return size(n)
}

func topicConfigPage(r *request) (*page, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	config := load[api.TopicConfig](r, v1("topics", topic, "config"))
	if api.Status(config.Err) == http.StatusNotFound {
		return nil, config.Err
	}
	view := struct {
		Topic, Retention string
		Err              error
		Own, Inherited   []keyRow
		Filter           filter
	}{Topic: topic, Retention: retentionOf(config.Value), Err: config.Err, Filter: r.filter("Filter by key")}
	for _, key := range config.Value.Keys {
		switch {
		case !strings.Contains(key.Name, strings.ToLower(r.param("q"))):
		case key.Source == api.SourceTopic:
			view.Own = append(view.Own, keyRow{key})
		default:
			view.Inherited = append(view.Inherited, keyRow{key})
		}
	}
	p := topicFrame(r, topic, "topic-config", view)
	p.Command = commandOn("topic describe", topic)
	return p, nil
}

// keyForm returns the key in the parameters, and a form that changes it.
func keyForm(r *request, verb string) (topic string, key api.TopicKey, f *form, err error) {
	if topic, err = topicParam(r); err != nil {
		return "", key, nil, err
	}
	var config api.TopicConfig
	if err := r.get(v1("topics", topic, "config"), &config); err != nil {
		return "", key, nil, err
	}
	i := slices.IndexFunc(config.Keys, func(k api.TopicKey) bool { return k.Name == r.param("key") })
	if i < 0 {
		return "", key, nil, statusError(http.StatusNotFound, "topics have no key %q", r.param("key"))
	}
	key = config.Keys[i]
	return topic, key, &form{
		Title: verb + " " + key.Name, Intro: key.Doc, Verb: verb, Crumbs: topicCrumbs(topic),
		Back: href("topic-config", "topic", topic), Danger: deletesRecords(key.Name), Harms: deletesRecords(key.Name),
	}, nil
}

// deletesRecords reports whether a change of a key can lead to the deletion of records.
func deletesRecords(key string) bool {
	return slices.Contains(retention.Keys, key) || key == "remote.log.delete.on.disable"
}

// plannedKey is the result of a change of a key. Its numbers are kept out of change.Will, because
// otherwise each new record would make the dry run count as out of date.
type plannedKey struct{ api.ResultView }

func (p *plannedKey) Amount() string {
	return p.Loss.Amount(func(bytes int64) string { return size(bytes) })
}

// keyChange returns the change of a key to value; nil removes the key from the topic.
func keyChange(topic string, key api.TopicKey, value *string) change {
	shown := func(value string) string {
		if meaning := keyMeaning(key.Name, value); meaning != "" {
			return value + " (" + meaning + ")"
		}
		if value == "" {
			return "the empty value"
		}
		return human.Abridged(value, 80)
	}
	to, flags := *cmp.Or(value, &key.Inherited), keyFlags(key.Name, value)
	will := key.Name + " will change from " + shown(key.Value) + " to " + shown(to) + "."
	if to == key.Value && value == nil {
		will = key.Name + " will be reset, and stays " + shown(to) + "."
	} else if to == key.Value {
		will = key.Name + " will be set to " + shown(to) + ", which is its value already."
	}
	return change{
		Result: new(plannedKey), Details: "topic-key-loss",
		Method: http.MethodPatch, Path: v1("topics", topic), Body: api.TopicChange{Config: map[string]*string{key.Name: value}},
		Command: commandOn("topic alter", topic, flags...),
		Will:    will,
		Did:     key.Name + " is now " + shown(to) + ".",
	}
}

// keyFlags returns the flags that set a key to value; nil removes the key.
func keyFlags(key string, value *string) []string {
	if value == nil {
		return []string{"--delete-config", key}
	}
	return []string{"--config", key + "=" + *value}
}

// valueField returns the input for the value of a key.
func valueField(key, current, valid string) field {
	value := field{Name: "value", Label: "Value", Value: current}
	if valid != "" {
		value.Help = "Valid: " + valid + "."
	}
	if u, ok := units.Of(key); ok && u == units.Milliseconds {
		value.Help += " Milliseconds, or a duration such as 7d."
	} else if ok {
		value.Help += " Bytes, or a size such as 1GiB."
	}
	if strings.HasSuffix(key, ".schema") {
		value.Kind = "textarea"
	}
	return value
}

// valueOf returns the content of a valueField, with any unit converted to a plain number.
func valueOf(r *request, key string) (string, error) {
	value, err := units.Plain(key, strings.ReplaceAll(r.param("value"), "\r\n", "\n"))
	if err != nil {
		return "", badField("value", "%v", err)
	}
	return value, nil
}

func setTopicKey(r *request) (*form, error) {
	topic, key, f, err := keyForm(r, "Change")
	if err != nil {
		return nil, err
	}
	f.Fields = []field{valueField(key.Name, key.Value, key.Valid)}
	f.Change = func() (change, error) {
		value, err := valueOf(r, key.Name)
		return keyChange(topic, key, &value), err
	}
	return f, nil
}

func unsetTopicKey(r *request) (*form, error) {
	topic, key, f, err := keyForm(r, "Reset")
	if err != nil {
		return nil, err
	}
	f.Change = func() (change, error) { return keyChange(topic, key, nil), nil }
	return f, nil
}
