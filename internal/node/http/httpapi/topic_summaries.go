package httpapi

import (
	"cmp"
	"net/http"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// The number of topics, partitions or subjects on a page.
const (
	summariesDefault = 100
	summariesMax     = 1000
)

func getTopicSummaries(c *Components, r *http.Request) (any, int, error) {
	q := queryReader{Values: r.URL.Query()}
	limit, sizes := q.number("limit", summariesDefault, 1, summariesMax), q.flag("sizes", true)
	internal, problems := q.flag("internal", false), q.flag("problems", false)
	if q.err != nil {
		return nil, statusRefused, q.err
	}
	if c.API == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	img, may := c.Metadata.Image(), c.topicRights(r)
	only, contains, after := q.Get("topic"), strings.ToLower(q.Get("contains")), q.Get("after")
	page := api.TopicPage{Topics: []api.TopicSummary{}, Missing: []string{}}
	var topics []*metadata.Topic
	for t := range img.Topics() {
		if only != "" && t.Name != only || t.Internal && !internal || !strings.Contains(strings.ToLower(t.Name), contains) ||
			problems && !hasProblems(topicView(img, t).Health) || !may(acl.Describe, t.Name) {
			continue
		}
		switch page.Total++; {
		case t.Name <= after:
		case len(topics) == limit:
			page.Next = topics[limit-1].Name
		default:
			topics, page.Topics = append(topics, t), append(page.Topics, c.topicSummary(img, t, may))
		}
	}
	if sizes {
		found := c.gatherSizes(r, img, topics, -1, 0)
		for i := range page.Topics {
			found.addTo(&page.Topics[i])
		}
		page.Missing = found.missing
	}
	return page, 0, nil
}

func hasProblems(h api.Health) bool { return h.Offline+h.UnderMinISR+h.UnderReplicated > 0 }

// topicSummary returns what the metadata say about a topic.
func (c *Components) topicSummary(img *metadata.Image, t *metadata.Topic, may func(acl.Operation, string) bool) api.TopicSummary {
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
	keys, _ := c.API.Config.Load().ResolveTopic(t.Config) // valid when it was set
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

func getTopicConfig(c *Components, r *http.Request) (any, int, error) {
	if c.API == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	img := c.Metadata.Image()
	t, status, err := c.topicWithRight(r, img, acl.DescribeConfigs)
	if err != nil {
		return nil, status, err
	}
	inherited := map[string]string{}
	for _, e := range c.API.TopicConfig(img, &metadata.Topic{}) {
		inherited[e.Key.Name] = e.Value
	}
	var view api.TopicConfig
	for _, e := range c.API.TopicConfig(img, t) {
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
	return view, 0, nil
}
