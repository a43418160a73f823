package topicapi

import (
	"context"
	"maps"
	"slices"
	"strings"

	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/lag"
)

// figures has the numbers by which topics can be sorted. Only those that the chosen order needs are
// filled in.
type figures struct {
	api.TopicSummary
	lag api.TopicLag
}

// The sources that the number for sorting topics can come from.
const (
	fromMetadata = iota
	fromReplicas
	fromGroups
)

// orders has the values of the query parameter "sort" other than "name", each with the data that it
// needs and the number by which it ranks a topic.
var orders = map[string]struct {
	source int
	rank   func(*figures) int64
}{
	"partitions": {fromMetadata, func(f *figures) int64 { return int64(f.Partitions) }},
	"replicas":   {fromMetadata, func(f *figures) int64 { return int64(f.Replicas) }},
	"bucket":     {fromMetadata, func(f *figures) int64 { return f.BucketBytes }},
	"state": {fromMetadata, func(f *figures) int64 {
		return int64(f.Offline)<<40 + int64(f.UnderMinISR)<<20 + int64(f.UnderReplicated)
	}},
	"offsets": {fromReplicas, func(f *figures) int64 { return f.Offsets }},
	"disk":    {fromReplicas, func(f *figures) int64 { return f.DiskBytes }},
	"in":      {fromReplicas, func(f *figures) int64 { return int64(f.Traffic.BytesIn * 1000) }},
	"out":     {fromReplicas, func(f *figures) int64 { return int64(f.Traffic.BytesOut * 1000) }},
	"groups":  {fromGroups, func(f *figures) int64 { return int64(f.lag.Groups) }},
	"lag":     {fromGroups, func(f *figures) int64 { return f.lag.Lag + f.lag.Uncommitted }},
}

// Orders returns the names of the orders of topics.
func Orders() []string { return append([]string{"name"}, slices.Sorted(maps.Keys(orders))...) }

// SortKey returns the place of a topic in one of the [Orders].
func SortKey(by string, topic api.TopicSummary, lag api.TopicLag) api.PageKey {
	key := api.PageKey{Name: topic.Name}
	if order, ranked := orders[by]; ranked {
		key.Rank = order.rank(&figures{topic, lag})
	}
	return key
}

// topicOrder is the order of a list, and the place at which a page begins.
type topicOrder struct {
	by      string
	reverse bool
	after   *api.PageKey
}

func parseOrder(q *web.Query) topicOrder {
	o := topicOrder{by: q.Get("sort"), reverse: q.Flag("reverse", false)}
	_, ranked := orders[o.by]
	if !ranked && o.by != "" && o.by != "name" {
		q.Err = web.RefuseField("sort", "want %s", strings.Join(Orders(), ", "))
	}
	if after := q.Get("after"); after != "" && !ranked {
		o.after = &api.PageKey{Name: after}
	} else if after != "" {
		key, err := api.ParsePageKey(after)
		if o.after = &key; err != nil {
			q.Err = web.RefuseField("after", "%v", err)
		}
	}
	return o
}

func (o topicOrder) compare(a, b api.PageKey) int {
	if o.reverse {
		return b.Compare(a)
	}
	return a.Compare(b)
}

// page returns the first topics after o.after, and the parameter after of the next page.
func (o topicOrder) page(keys []api.PageKey, limit int) (page []api.PageKey, next string) {
	// Most sort keys, such as sizes, grow for all topics together. So to find where the page
	// begins, use the current value of the previous page's last topic, not the value that it had
	// then.
	if i := slices.IndexFunc(keys, func(k api.PageKey) bool { return o.after != nil && k.Name == o.after.Name }); i >= 0 {
		o.after = new(keys[i])
	}
	keys = slices.DeleteFunc(keys, func(k api.PageKey) bool { return o.after != nil && o.compare(k, *o.after) <= 0 })
	slices.SortFunc(keys, o.compare)
	if len(keys) <= limit {
		return keys, ""
	}
	if _, ranked := orders[o.by]; ranked {
		return keys[:limit], keys[limit-1].String()
	}
	return keys[:limit], keys[limit-1].Name
}

// ranked has the sort keys of topics in one order.
type ranked struct {
	keys    []api.PageKey
	sizes   *gatheredSizes // set if sorting needed the sizes, so that the page shows the same numbers
	missing []string
}

func (a *API) rank(r *web.Request, img *metadata.Image, topics []*metadata.Topic, by string) (result ranked) {
	order, byFigure := orders[by]
	lags := map[string]api.TopicLag{}
	switch order.source {
	case fromReplicas:
		result.sizes = new(a.gatherSizes(r, img, topics, -1, 0))
	case fromGroups:
		var all []api.TopicLag
		all, result.missing = a.topicLags(r)
		for _, l := range all {
			lags[l.Topic] = l
		}
	}
	for _, t := range topics {
		key := api.PageKey{Name: t.Name}
		if byFigure {
			summary := metadataSummary(img, t)
			if result.sizes != nil {
				result.sizes.addTo(&summary)
			}
			key = SortKey(by, summary, lags[t.Name])
		}
		result.keys = append(result.keys, key)
	}
	return result
}

// topicLags asks each node for the lags of the groups that it coordinates.
func (a *API) topicLags(r *web.Request) (lags []api.TopicLag, missing []string) {
	const path = "/v1/consumer-groups?limit=1&all_topics=true"
	var failed error
	pages, silent := web.AskLive(r, path, func(ctx context.Context) (page api.GroupPage) {
		failed = r.Client.Get(ctx, a.NodeID, path, &page)
		return page
	})
	if failed != nil {
		silent[a.NodeID] = failed
	}
	for _, text := range web.MissingNodes(silent) {
		missing = append(missing, "the order may be wrong: "+text)
	}
	return lag.MergeTopics(slices.Collect(maps.Values(pages))), missing
}
