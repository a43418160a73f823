package rackapi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/traffic"
	"chronik/internal/remote/transit"
)

// API serves the route.
type API struct {
	*web.Node
	Rates     *traffic.Rates
	Relay     *transit.Relay // nil on a node without a cluster listener
	HasBucket bool
}

// Feature returns the route and the metrics.
func (a *API) Feature() web.Feature {
	return web.Feature{Metrics: a.collect, Routes: []web.Route{web.Filtered("GET /v1/racks", a.getRacks)}}
}

const (
	// slowedMax is the number of slowed producers that are named for a topic.
	slowedMax = 10
	// largeBatch is the size from which a producer has followed the advice.
	largeBatch = 200 << 10
)

func (a *API) getRacks(r *web.Request) (any, error) {
	q := r.Query()
	limit, only := q.PageLimit(), q.Get("topic")
	if q.Err != nil {
		return nil, q.Err
	}
	img, visible := a.Metadata.Image(), r.VisibleTopics()
	local := func(context.Context) (topics []api.TopicRacks) {
		racks := len(racksOf(img))
		for id, counts := range a.Rates.Topics().Racks() {
			if t := img.TopicByID(id); t != nil && (only == "" || t.Name == only) && visible(t.Name) {
				topics = append(topics, api.TopicRacks{
					Topic: t.Name, Traffic: between(counts, racks), Slowed: slowed(r, counts), Advice: a.fallback(r, t, counts),
				})
			}
		}
		return topics
	}
	if r.Forwarded() {
		return local(r.Context()), nil
	}
	if only != "" {
		if err := r.MayRead(acl.Describe, acl.Topic, only); err != nil {
			return nil, err
		}
		if _, err := web.FindTopic(img, only); err != nil {
			return nil, err
		}
	}
	reports, silent := web.AskLive(r, "/v1/racks?"+q.Encode(), local)
	v := api.RacksView{Racks: racksOf(img), Missing: web.MissingNodes(silent)}
	v.Cloud = cloudOf(v.Racks, a.Kafka.Static)
	for b := range img.Brokers() {
		if b.Rack == "" && len(v.Racks) > 0 {
			v.Missing = append(v.Missing, fmt.Sprintf("node %d has no rack, so its replication is not counted and never takes the bucket: set its key rack", b.ID))
		}
	}
	v.Topics = merge(slices.Concat(slices.Collect(maps.Values(reports))...))
	for _, t := range v.Topics {
		v.Total = v.Total.Add(t.Traffic)
	}
	v.Topics, v.More = v.Topics[:min(limit, len(v.Topics))], len(v.Topics) > limit
	for i := range v.Topics {
		v.Topics[i].Advice = a.advice(img, v.Cloud, &v.Topics[i])
	}
	return v, nil
}

// racksOf returns the racks of the nodes.
func racksOf(img *metadata.Image) []string {
	racks := []string{}
	for b := range img.Brokers() {
		if b.Rack != "" {
			racks = append(racks, b.Rack)
		}
	}
	slices.Sort(racks)
	return slices.Compact(racks)
}

// between returns the part of a node's traffic that crosses racks. A client that does not name its
// rack is in each of them with the same probability.
func between(c *traffic.Racks, racks int) api.RackTraffic {
	if racks < 2 {
		return api.RackTraffic{}
	}
	share := float64(racks-1) / float64(racks)
	unnamed := max(0, c.Out-c.Ways[traffic.ReadNear]-c.Ways[traffic.ReadFar]-c.Ways[traffic.ReadHTTP])
	return api.RackTraffic{
		Replication: math.Round(c.Ways[traffic.Replicated]), ViaBucket: math.Round(c.Ways[traffic.Relayed]), Producers: math.Round(c.In * share),
		Consumers: math.Round(c.Ways[traffic.ReadFar]), ConsumersWithoutRack: math.Round(unnamed * share),
	}
}

// slowed returns the producers that have held back three quarters of their batches. As in
// GET /v1/clients, a client that may not describe the cluster sees only those with its principal.
func slowed(r *web.Request, c *traffic.Racks) (found []api.SlowedProducer) {
	if c.Ways[traffic.Replicated]+c.Ways[traffic.Relayed] == 0 { // the bucket is not what they wait for
		return []api.SlowedProducer{}
	}
	for p, b := range c.Delayed {
		if b.Count >= 10 && 4*b.Held >= 3*b.Count && b.Bytes/b.Count < largeBatch && (r.DescribesCluster || p.Principal == r.Client.Principal) {
			s := api.SlowedProducer{Client: p.Client, Principal: p.Principal, BatchBytes: b.Bytes / b.Count}
			s.Advice = slowedAdvice(&s)
			found = append(found, s)
		}
	}
	return firstSlowed(found)
}

func firstSlowed(all []api.SlowedProducer) []api.SlowedProducer {
	byName := func(a, b api.SlowedProducer) int {
		return cmp.Or(cmp.Compare(a.Client, b.Client), cmp.Compare(a.Principal, b.Principal))
	}
	slices.SortFunc(all, func(a, b api.SlowedProducer) int {
		return cmp.Or(byName(a, b), cmp.Compare(a.BatchBytes, b.BatchBytes))
	})
	all = slices.CompactFunc(all, func(a, b api.SlowedProducer) bool { return byName(a, b) == 0 })
	return api.OrEmpty(all[:min(len(all), slowedMax)])
}

// merge adds up the reports of the nodes, and returns the topics with traffic between racks, the
// most expensive first.
func merge(reports []api.TopicRacks) []api.TopicRacks {
	sums := map[string]api.TopicRacks{}
	for _, t := range reports {
		sum := sums[t.Topic]
		sums[t.Topic] = api.TopicRacks{
			Topic: t.Topic, Traffic: sum.Traffic.Add(t.Traffic), Slowed: firstSlowed(append(sum.Slowed, t.Slowed...)), Advice: append(sum.Advice, t.Advice...),
		}
	}
	maps.DeleteFunc(sums, func(_ string, t api.TopicRacks) bool { return t.Traffic == api.RackTraffic{} })
	return api.OrEmpty(slices.SortedFunc(maps.Values(sums), func(a, b api.TopicRacks) int {
		return cmp.Or(cmp.Compare(b.Traffic.Charged(), a.Traffic.Charged()), cmp.Compare(a.Topic, b.Topic))
	}))
}
