package topicapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/clusterapi"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/traffic"
)

// API serves the routes.
type API struct {
	*web.Node
	Replicas *replica.Manager
	Rates    *traffic.Rates
	// Resize starts the moves that give a topic another replication factor.
	Resize func(ctx context.Context, r *web.Request, topic *metadata.Topic, replicas int) (api.ResultView, error)
}

// Feature returns the routes and the metrics.
func (a *API) Feature() web.Feature {
	return web.Feature{Metrics: a.collect, Routes: []web.Route{
		web.Filtered("GET /v1/topics", a.getTopics).Early().Counting(a.countTopics),
		web.Change("POST /v1/topics", a.createTopic).Needing(web.OnAny(acl.Create, acl.Topic)),
		web.Filtered("GET /v1/topics/{topic}", a.getTopic).Early().Needing(web.OnTopic(acl.Describe)).
			Counting(a.countPartitions),
		web.Change("PATCH /v1/topics/{topic}", a.changeTopic).Needing(web.OnTopic(acl.Alter).For("partitions"),
			web.OnCluster(acl.Alter).For("replicas"), web.OnTopic(acl.AlterConfigs).For("config")),
		web.Change("DELETE /v1/topics/{topic}", a.deleteTopic, "purge").Needing(web.OnTopic(acl.Delete).Later()),
		web.Filtered("GET /v1/topics/{topic}/partitions", a.getTopicPartitions).Needing(web.OnTopic(acl.Describe)),
		web.Filtered("GET /v1/topics/{topic}/config", a.getTopicConfig).Needing(web.OnTopic(acl.DescribeConfigs)),
		web.Change("DELETE /v1/topics/{topic}/records", a.emptyTopic).Needing(web.OnTopic(acl.Delete)),
		web.Filtered("GET /v1/topic-summaries", a.getTopicSummaries),
		web.Filtered("GET /v1/replica-sizes", a.getReplicaSizes).Counting(a.countReplicas),
	}}
}

func (a *API) countTopics(r *http.Request) int {
	return web.LimitedTo(r, a.Metadata.Image().TopicCount())
}

func (a *API) countPartitions(r *http.Request) int { return a.partitionsOf(r.PathValue("topic")) }

func (a *API) countReplicas(r *http.Request) int {
	query := r.URL.Query()
	if query.Get("all") == "true" {
		return a.Metadata.Image().PartitionCount()
	}
	return a.partitionsOf(query["topic"]...)
}

func (a *API) partitionsOf(topics ...string) (n int) {
	img := a.Metadata.Image()
	for _, name := range topics {
		if t := img.Topic(name); t != nil {
			n += t.Partitions.Len()
		}
	}
	return n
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
	topics, next := pageOfTopics(img, r.URL.Query().Get("after"), limit, func(t *metadata.Topic) bool { return visible(t.Name) })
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

// pageOfTopics returns up to limit matching topics whose names sort after the argument after. It
// also returns the value of after for the next page.
func pageOfTopics(img *metadata.Image, after string, limit int, match func(*metadata.Topic) bool) (page []*metadata.Topic, next string) {
	for t := range img.Topics() {
		switch {
		case !match(t) || t.Name <= after:
		case len(page) == limit:
			next = page[limit-1].Name
		default:
			page = append(page, t)
		}
	}
	return page, next
}

func (a *API) getTopicSummaries(r *web.Request) (any, error) {
	q := r.Query()
	limit, sizes := q.PageLimit(), q.Flag("sizes", true)
	internal, problems := q.Flag("internal", false), q.Flag("problems", false)
	order := parseOrder(&q)
	if q.Err != nil {
		return nil, q.Err
	}
	img, may := a.Metadata.Image(), r.Permissions(acl.Topic)
	only, contains := q.Get("topic"), strings.ToLower(q.Get("contains"))
	var matching, topics []*metadata.Topic
	for t := range img.Topics() {
		if (only == "" || t.Name == only) && (internal || !t.Internal) && strings.Contains(strings.ToLower(t.Name), contains) &&
			(!problems || hasProblems(topicView(img, t).Health)) && may(acl.Describe, t.Name) {
			matching = append(matching, t)
		}
	}
	all := a.rank(r, img, matching, order.by)
	keys, next := order.page(all.keys, limit)
	page := api.TopicPage{Topics: []api.TopicSummary{}, Missing: api.OrEmpty(all.missing), Next: next, Total: len(matching)}
	for _, key := range keys {
		t := img.Topic(key.Name)
		topics, page.Topics = append(topics, t), append(page.Topics, a.topicSummary(img, t, may))
	}
	if all.sizes == nil && sizes {
		all.sizes = new(a.gatherSizes(r, img, topics, -1, 0))
	}
	if all.sizes != nil {
		for i := range page.Topics {
			all.sizes.addTo(&page.Topics[i])
		}
		page.Missing = append(page.Missing, all.sizes.missing...)
	}
	return page, nil
}

func hasProblems(h api.Health) bool { return h.Offline+h.UnderMinISR+h.UnderReplicated > 0 }

// metadataSummary returns the figures of a topic that the metadata has.
func metadataSummary(img *metadata.Image, t *metadata.Topic) api.TopicSummary {
	v := topicView(img, t)
	s := api.TopicSummary{Name: v.Name, ID: v.ID, Internal: v.Internal, Replicas: v.Replicas, Health: v.Health, Features: []string{}}
	for p := range t.Partitions.All() {
		if p.Tier != nil {
			s.BucketBytes += p.Tier.Bytes
		}
	}
	return s
}

// topicSummary returns the state of a topic in the metadata, without sizes.
func (a *API) topicSummary(img *metadata.Image, t *metadata.Topic, may func(acl.Operation, string) bool) api.TopicSummary {
	s := metadataSummary(img, t)
	if source := kafkaapi.ForkSource(img, t); source != "" && may(acl.Describe, source) {
		s.ForkOf = source
	}
	if !may(acl.DescribeConfigs, t.Name) {
		return s
	}
	keys, _ := a.Kafka.Config.Load().ResolveTopic(t.Config) // the configuration was validated when it was set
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

// sizesMax is how long a response with sizes waits for an unresponsive node. Fenced nodes are not
// asked.
const sizesMax = 2 * time.Second

func (a *API) getTopicPartitions(r *web.Request) (any, error) {
	img := a.Metadata.Image()
	t, err := r.Topic(img, acl.Describe)
	if err != nil {
		return nil, err
	}
	q := r.Query()
	after, limit := q.Number("after", -1, -1, math.MaxInt32), q.PageLimit()
	if q.Err != nil {
		return nil, q.Err
	}
	found := a.gatherSizes(r, img, []*metadata.Topic{t}, after, limit)
	view := api.TopicPartitions{Topic: a.topicSummary(img, t, r.Permissions(acl.Topic)), Partitions: []api.SizedPartition{}, Missing: found.missing}
	view.MinInsync = img.MinInsyncReplicas(t, view.Topic.Replicas)
	found.addTo(&view.Topic)
	for p := range t.Partitions.All() {
		if int(p.Index) > after+limit {
			view.Next = strconv.Itoa(after + limit)
			break
		}
		if int(p.Index) > after {
			view.Partitions = append(view.Partitions, found.partition(t.Name, p))
		}
	}
	return view, nil
}

func (a *API) getReplicaSizes(r *web.Request) (any, error) {
	q := r.Query()
	after, limit := q.Number("after", -1, -1, math.MaxInt32), q.Number("limit", 0, 0, web.PageMax)
	all := q.Flag("all", false)
	if len(q.Values["topic"]) > web.PageMax {
		q.Err = web.RefuseField("topic", "want at most %d topics", web.PageMax)
	}
	if q.Err != nil {
		return nil, q.Err
	}
	img, may := a.Metadata.Image(), r.Permissions(acl.Topic)
	var topics []*metadata.Topic
	names := q.Values["topic"]
	if all {
		for t := range img.Topics() {
			names = append(names, t.Name)
		}
	}
	for _, name := range lists.Set(names) {
		if t := img.Topic(name); t != nil && may(acl.Describe, name) {
			topics = append(topics, t)
		}
	}
	return a.replicaSizes(topics, after, limit), nil
}

// replicaSizes returns the total size of this node's replicas, and the individual sizes of one page
// of partitions: after+1 to after+limit.
func (a *API) replicaSizes(topics []*metadata.Topic, after, limit int) api.ReplicaSizes {
	view := api.ReplicaSizes{Node: a.NodeID, Topics: []api.TopicReplicas{}}
	rates := a.Rates.Topics()
	for _, t := range topics {
		sum := api.TopicReplicas{Topic: t.Name, Traffic: rates.Of(t.ID), Replicas: []api.ReplicaSize{}}
		for p := range t.Partitions.All() {
			if !slices.Contains(p.Replicas, a.NodeID) {
				continue
			}
			local, err := a.Replicas.Partition(t.TopicPartition(p.Index))
			if err != nil { // the replica is not open yet
				continue
			}
			size := api.ReplicaSize{Partition: p.Index, DiskBytes: local.Size(), Start: kafka.NoOffset, End: kafka.NoOffset}
			if end, known := local.KnownHighWatermark(); known && p.Leader == a.NodeID {
				size.Start, size.End = min(local.LogStart(), end), end
				size.Dedup = windowView(local)
				sum.Leads++
				sum.Offsets += int64(size.End - size.Start)
			}
			sum.DiskBytes += size.DiskBytes
			if int(p.Index) > after && int(p.Index) <= after+limit {
				sum.Replicas = append(sum.Replicas, size)
			}
		}
		view.Topics = append(view.Topics, sum)
	}
	return view
}

// gatheredSizes are the responses of the nodes, by topic and node.
type gatheredSizes struct {
	topics  map[string]map[kafka.BrokerID]api.TopicReplicas
	missing []string
}

// gatherSizes calls replicaSizes on all nodes that have replicas of the topics.
func (a *API) gatherSizes(r *web.Request, img *metadata.Image, topics []*metadata.Topic, after, limit int) gatheredSizes {
	found := gatheredSizes{topics: map[string]map[kafka.BrokerID]api.TopicReplicas{}, missing: []string{}}
	query := url.Values{"after": {strconv.Itoa(after)}, "limit": {strconv.Itoa(limit)}}
	holders := map[kafka.BrokerID]bool{}
	for _, t := range topics {
		query.Add("topic", t.Name)
		found.topics[t.Name] = map[kafka.BrokerID]api.TopicReplicas{}
		for p := range t.Partitions.All() {
			for _, id := range p.Replicas {
				holders[id] = true
			}
		}
	}
	if len(topics) > web.PageMax {
		query.Del("topic")
		query.Set("all", "true")
	}
	ctx, cancel := context.WithTimeout(r.Context(), sizesMax)
	defer cancel()
	nodes := slices.Sorted(maps.Keys(holders))
	responses, errs := make([]api.ReplicaSizes, len(nodes)), make([]error, len(nodes))
	var asking contain.Group
	for i, id := range nodes {
		switch b := img.Broker(id); {
		case id == a.NodeID && a.Replicas != nil:
			responses[i] = a.replicaSizes(topics, after, limit)
		case b == nil || b.Fenced:
			errs[i] = errors.New("it is not live")
		default:
			asking.Go(func() { errs[i] = r.Client.Get(ctx, id, "/v1/replica-sizes?"+query.Encode(), &responses[i]) })
		}
	}
	asking.Wait()
	for i, id := range nodes {
		if errs[i] != nil {
			found.missing = append(found.missing, fmt.Sprintf("sizes and offsets do not include node %d: %v", id, errs[i]))
		}
		for _, t := range responses[i].Topics {
			if byNode := found.topics[t.Topic]; byNode != nil {
				byNode[id] = t
			}
		}
	}
	return found
}

func (g gatheredSizes) addTo(s *api.TopicSummary) {
	leads := 0
	for _, t := range g.topics[s.Name] {
		s.DiskBytes += t.DiskBytes
		s.Offsets += t.Offsets
		s.Traffic = s.Traffic.Add(t.Traffic)
		leads += t.Leads
	}
	s.Partial = leads < s.Partitions
}

func (g gatheredSizes) partition(topic string, p *metadata.Partition) api.SizedPartition {
	v := api.SizedPartition{PartitionView: clusterapi.PartitionView(p), Start: kafka.NoOffset, End: kafka.NoOffset, DiskBytes: []int64{}}
	for _, id := range p.Replicas {
		replicas := g.topics[topic][id].Replicas
		i, found := slices.BinarySearchFunc(replicas, p.Index, func(r api.ReplicaSize, index int32) int { return int(r.Partition - index) })
		if !found {
			v.DiskBytes = append(v.DiskBytes, -1)
			continue
		}
		v.DiskBytes = append(v.DiskBytes, replicas[i].DiskBytes)
		if id == p.Leader {
			v.Start, v.End, v.Dedup = replicas[i].Start, replicas[i].End, replicas[i].Dedup
		}
	}
	return v
}
