package topicapi

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/clusterapi"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/kafkaapi"
)

// API serves the routes.
type API struct {
	*web.Node
	Replicas *replica.Manager
	// Resize starts the moves that give a topic another replication factor.
	Resize func(ctx context.Context, r *web.Request, topic *metadata.Topic, replicas int) (api.ResultView, error)
}

// Feature returns the routes.
func (a *API) Feature() web.Feature {
	return web.Feature{Routes: []web.Route{
		web.Filtered("GET /v1/topics", a.getTopics).Early(),
		web.Change("POST /v1/topics", a.createTopic),
		web.Filtered("GET /v1/topics/{topic}", a.getTopic).Early(),
		web.Change("PATCH /v1/topics/{topic}", a.changeTopic),
		web.Change("DELETE /v1/topics/{topic}", a.deleteTopic, "purge"),
		web.Filtered("GET /v1/topics/{topic}/partitions", a.getTopicPartitions),
		web.Filtered("GET /v1/topics/{topic}/config", a.getTopicConfig),
		web.Filtered("GET /v1/topic-summaries", a.getTopicSummaries),
		web.Filtered("GET /v1/replica-sizes", a.getReplicaSizes),
	}}
}

// The number of topics on a page of GET /v1/topics.
const (
	topicsDefault = 1000
	topicsMax     = 10_000
)

func (a *API) getTopics(r *web.Request) (any, error) {
	limit := topicsDefault
	if given := r.URL.Query().Get("limit"); given != "" {
		n, err := strconv.Atoi(given)
		if err != nil || n < 1 || n > topicsMax {
			return nil, web.Errorf(http.StatusBadRequest, "limit=%s: want 1 to %d", given, topicsMax)
		}
		limit = n
	}
	img, visible := a.Metadata.Image(), r.Describable(acl.Topic)
	topics, next, _ := pageOfTopics(img, r.URL.Query().Get("after"), limit, func(t *metadata.Topic) bool { return visible(t.Name) })
	v := api.TopicsView{Offset: int64(img.Offset()), Topics: []api.TopicView{}, Next: next}
	for _, t := range topics {
		v.Topics = append(v.Topics, shownTopic(r, img, t))
	}
	return v, nil
}

func (a *API) getTopic(r *web.Request) (any, error) {
	img := a.Metadata.Image()
	t, err := r.Topic(img, acl.Describe)
	if err != nil {
		return nil, err
	}
	v := api.TopicDetail{TopicView: shownTopic(r, img, t), Detail: []api.PartitionView{}}
	v.MinInsync = img.MinInsyncReplicas(t, v.Replicas)
	for p := range t.Partitions.All() {
		v.Detail = append(v.Detail, clusterapi.PartitionView(p))
	}
	return v, nil
}

// shownTopic returns a topic, without its configuration unless the client may describe that.
func shownTopic(r *web.Request, img *metadata.Image, t *metadata.Topic) api.TopicView {
	v := topicView(img, t)
	if err := r.MayRead(acl.DescribeConfigs, acl.Topic, v.Name); err != nil {
		v.Config, v.ForkOf, v.ConfigWithheld = map[string]string{}, "", err.Error()
	}
	return v
}

func topicView(img *metadata.Image, t *metadata.Topic) api.TopicView {
	v := api.TopicView{Name: t.Name, ID: t.ID.String(), Internal: t.Internal, Config: t.Config, ForkOf: kafkaapi.ForkSource(img, t)}
	if v.Config == nil {
		v.Config = map[string]string{}
	}
	for p := range t.Partitions.All() {
		clusterapi.AddHealth(&v.Health, img, t, p)
		if p.Index == 0 {
			v.Replicas = p.ReplicationFactor()
		}
	}
	return v
}

// pageOfTopics returns the first topics after a name that match, the name after which the next page
// begins, and the number of matches on all pages.
func pageOfTopics(img *metadata.Image, after string, limit int, match func(*metadata.Topic) bool) (page []*metadata.Topic, next string, total int) {
	for t := range img.Topics() {
		if !match(t) {
			continue
		}
		switch total++; {
		case t.Name <= after:
		case len(page) == limit:
			next = page[limit-1].Name
		default:
			page = append(page, t)
		}
	}
	return page, next, total
}

func (a *API) getTopicSummaries(r *web.Request) (any, error) {
	q := web.Query{Values: r.URL.Query()}
	limit, sizes := q.Number("limit", web.PageDefault, 1, web.PageMax), q.Flag("sizes", true)
	internal, problems := q.Flag("internal", false), q.Flag("problems", false)
	if q.Err != nil {
		return nil, q.Err
	}
	img, may := a.Metadata.Image(), r.Permissions(acl.Topic)
	only, contains, after := q.Get("topic"), strings.ToLower(q.Get("contains")), q.Get("after")
	topics, next, total := pageOfTopics(img, after, limit, func(t *metadata.Topic) bool {
		return (only == "" || t.Name == only) && (internal || !t.Internal) && strings.Contains(strings.ToLower(t.Name), contains) &&
			(!problems || hasProblems(topicView(img, t).Health)) && may(acl.Describe, t.Name)
	})
	page := api.TopicPage{Topics: []api.TopicSummary{}, Missing: []string{}, Next: next, Total: total}
	for _, t := range topics {
		page.Topics = append(page.Topics, a.topicSummary(img, t, may))
	}
	if sizes {
		found := a.gatherSizes(r, img, topics, -1, 0)
		for i := range page.Topics {
			found.addTo(&page.Topics[i])
		}
		page.Missing = found.missing
	}
	return page, nil
}

func hasProblems(h api.Health) bool { return h.Offline+h.UnderMinISR+h.UnderReplicated > 0 }

// topicSummary returns the state of a topic in the metadata, without sizes.
func (a *API) topicSummary(img *metadata.Image, t *metadata.Topic, may func(acl.Operation, string) bool) api.TopicSummary {
	v := topicView(img, t)
	s := api.TopicSummary{Name: v.Name, ID: v.ID, Internal: v.Internal, Replicas: v.Replicas, Health: v.Health, Features: []string{}}
	if source := kafkaapi.ForkSource(img, t); source != "" && may(acl.Describe, source) {
		s.ForkOf = source
	}
	for p := range t.Partitions.All() {
		if p.Tier != nil {
			s.BucketBytes += p.Tier.Bytes
		}
	}
	if !may(acl.DescribeConfigs, t.Name) {
		return s
	}
	keys, _ := a.Kafka.Config.Load().ResolveTopic(t.Config) // valid when it was set
	add := func(feature string, on bool) {
		if on {
			s.Features = append(s.Features, feature)
		}
	}
	add(api.FeatureCompacted, keys.CleanupPolicy.Compact)
	add(api.FeatureTiered, keys.RemoteStorage)
	add(api.FeatureIndexed, keys.Search)
	add(api.FeatureTable, keys.Table)
	add(api.FeatureValidated, keys.Validation.On())
	add(api.FeatureLinked, img.LinkRefusal(t) != nil)
	return s
}

func (a *API) getTopicConfig(r *web.Request) (any, error) {
	img := a.Metadata.Image()
	t, err := r.Topic(img, acl.DescribeConfigs)
	if err != nil {
		return nil, err
	}
	inherited := map[string]string{}
	for _, e := range a.Kafka.TopicConfig(img, &metadata.Topic{}) {
		inherited[e.Key.Name] = e.Value
	}
	var view api.TopicConfig
	for _, e := range a.Kafka.TopicConfig(img, t) {
		key := api.TopicKey{
			Name: e.Key.Name, Value: e.Value, Source: api.SourceBroker, Inherited: cmp.Or(inherited[e.Key.Name], e.Key.Default),
			Valid: e.Key.Valid, Doc: e.Key.Doc, NoEffect: e.Key.NoEffect != "",
		}
		switch e.Source {
		case config.FromTopic:
			key.Source = api.SourceTopic
		case config.FromDefault:
			key.Source = api.SourceDefault
		}
		view.Keys = append(view.Keys, key)
	}
	return view, nil
}
