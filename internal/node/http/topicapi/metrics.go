package topicapi

import (
	"cmp"
	"slices"
	"strconv"

	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/observe/metrics"
	"chronik/internal/node/observe/traffic"
)

// These limits bound the series of one scrape; further topics and replicas are only counted. A
// topic has 10 series, and a replica 1, or 4 if it leads.
const (
	topicSeriesMax   = 5_000
	replicaSeriesMax = 10_000
)

// topicSample is a topic that has a replica on this node, or has had traffic there.
type topicSample struct {
	name     string
	traffic  *traffic.Total
	bytes    int64
	replicas []replicaSample
}

// replicaSample is a replica on this node.
type replicaSample struct {
	topic string
	index int32
	bytes int64
	leads bool
	// Only a leader has the following.
	replicas, inSync, minInsync int64
}

func (a *API) collect(out metrics.Samples) {
	a.countEmptyFetches()
	totals, all := a.Rates.Totals()
	img := a.Metadata.Image()
	idle := new(traffic.Total)
	var topics []*topicSample
	for t := range img.Topics() {
		s := a.sampleTopic(img, t)
		s.traffic = cmp.Or(totals[t.ID], idle)
		if len(s.replicas) > 0 || s.traffic != idle {
			topics = append(topics, s)
		}
	}
	slices.SortFunc(topics, busiestFirst)
	trafficSamples(out, &all)
	topicSamples(out, topics)
	replicaSamples(out, topics)
	a.windowSamples(out)
}

// countEmptyFetches moves the fetches that the replicas have counted to the counters of their
// topics, which do not fall when a replica leaves this node.
func (a *API) countEmptyFetches() {
	for _, p := range a.Replicas.Partitions() {
		if n := p.TakeEmptyFetches(); n > 0 {
			a.Kafka.Traffic.Of(p.ID().Topic).Add(traffic.Fetches, n)
		}
	}
}

func (a *API) sampleTopic(img *metadata.Image, t *metadata.Topic) *topicSample {
	s := &topicSample{name: t.Name}
	for p := range t.Partitions.All() {
		if !slices.Contains(p.Replicas, a.NodeID) {
			continue
		}
		r := replicaSample{topic: t.Name, index: p.Index, leads: p.Leader == a.NodeID}
		if local, err := a.Replicas.Partition(t.TopicPartition(p.Index)); err == nil { // else it is being created
			r.bytes = local.Size()
		}
		if r.leads {
			expected := img.Expected(p)
			r.replicas = int64(len(expected))
			r.inSync = r.replicas - int64(len(lists.Without(expected, p.ISR)))
			r.minInsync = int64(img.MinInsyncReplicas(t, len(p.Settled(p.Replicas))))
		}
		s.bytes += r.bytes
		s.replicas = append(s.replicas, r)
	}
	return s
}

// busiestFirst orders topics so that the limits leave out the least interesting. It compares totals
// instead of rates, because a series that comes and goes has no rate.
func busiestFirst(a, b *topicSample) int {
	moved := func(s *topicSample) int64 {
		return s.traffic.Counts[traffic.BytesIn] + s.traffic.Counts[traffic.BytesOut]
	}
	return cmp.Or(
		cmp.Compare(metrics.Truth(b.traffic.Recent), metrics.Truth(a.traffic.Recent)),
		cmp.Compare(moved(b), moved(a)),
		cmp.Compare(b.bytes, a.bytes),
		cmp.Compare(a.name, b.name),
	)
}

// trafficSamples collects the traffic of all topics. A sum over the series of topics would lack the
// omitted ones, and fall when a topic is deleted.
func trafficSamples(out metrics.Samples, all *traffic.Counts) {
	out.Counter("chronik_traffic_records_in_total", "Records appended to all topics.", all[traffic.RecordsIn])
	out.Counter("chronik_traffic_bytes_in_total", "Bytes appended to all topics.", all[traffic.BytesIn])
	out.Counter("chronik_traffic_bytes_out_total", "Bytes read from all topics.", all[traffic.BytesOut])
	out.Counter("chronik_traffic_bytes_rejected_total", "Bytes rejected by all topics.", all[traffic.BytesRejected])
	out.Counter("chronik_traffic_produces_total", "Produces to all topics.", all[traffic.Produces])
	const produce, produceHelp = "chronik_traffic_produce_errors_total", "Produces to all topics that got an error."
	out.Counter(produce, produceHelp, all[traffic.ProducesFailed], "kind", "failed")
	out.Counter(produce, produceHelp, all[traffic.ProducesRefused], "kind", "refused")
	out.Counter("chronik_traffic_fetches_total", "Fetches from all topics.", all[traffic.Fetches])
	const fetch, fetchHelp = "chronik_traffic_fetch_errors_total", "Fetches from all topics that got an error."
	out.Counter(fetch, fetchHelp, all[traffic.FetchesFailed], "kind", "failed")
	out.Counter(fetch, fetchHelp, all[traffic.FetchesRefused], "kind", "refused")
}

func topicSamples(out metrics.Samples, topics []*topicSample) {
	shown := topics[:min(len(topics), topicSeriesMax)]
	each := func(value func(*topicSample) int64, before ...string) metrics.Series {
		return func(yield func(int64, []string) bool) {
			labels := slices.Concat(before, []string{""})
			for _, t := range shown {
				labels[len(before)] = t.name
				if !yield(value(t), labels) {
					return
				}
			}
		}
	}
	counts := func(k traffic.Kind, before ...string) metrics.Series {
		return each(func(t *topicSample) int64 { return t.traffic.Counts[k] }, before...)
	}
	errors := func(failed, refused traffic.Kind) metrics.Series {
		return metrics.Concat(counts(failed, "failed"), counts(refused, "refused"))
	}
	out.Counters("chronik_topic_records_in_total", "Records that clients have appended.", counts(traffic.RecordsIn), "topic")
	out.Counters("chronik_topic_bytes_in_total", "Bytes of the batches that clients have appended, as they sent them.", counts(traffic.BytesIn), "topic")
	out.Counters("chronik_topic_bytes_out_total", "Bytes of the batches sent to consumers, share groups and HTTP clients.", counts(traffic.BytesOut), "topic")
	out.Counters("chronik_topic_bytes_rejected_total", "Bytes of the batches that exceeded max.message.bytes.", counts(traffic.BytesRejected), "topic")
	out.Counters("chronik_topic_produces_total", "Produce requests, once for each of their partitions.", counts(traffic.Produces), "topic")
	out.Counters("chronik_topic_produce_errors_total", "Produces that got an error.",
		errors(traffic.ProducesFailed, traffic.ProducesRefused), "kind", "topic")
	out.Counters("chronik_topic_fetches_total", "Fetch requests, once for each of their partitions, except the idle ones of a fetch session.",
		counts(traffic.Fetches), "topic")
	out.Counters("chronik_topic_fetch_errors_total", "Fetches that got an error.",
		errors(traffic.FetchesFailed, traffic.FetchesRefused), "kind", "topic")
	out.Gauges("chronik_topic_size_bytes", "Size of the topic's replicas on this node's disk.",
		each(func(t *topicSample) int64 { return t.bytes }), "topic")
	out.Gauge("chronik_topic_metrics_omitted", "Topics that were left out, because there are too many for one scrape.", int64(len(topics)-len(shown)))
}

func replicaSamples(out metrics.Samples, topics []*topicSample) {
	var unhealthy, others []*replicaSample
	for _, t := range topics {
		for i := range t.replicas {
			if r := &t.replicas[i]; r.inSync < r.replicas {
				unhealthy = append(unhealthy, r)
			} else {
				others = append(others, r)
			}
		}
	}
	all := slices.Concat(unhealthy, others)
	shown := all[:min(len(all), replicaSeriesMax)]
	led := lists.Filter(shown, func(r *replicaSample) bool { return r.leads })
	each := func(replicas []*replicaSample, value func(*replicaSample) int64) metrics.Series {
		return func(yield func(int64, []string) bool) {
			labels := make([]string, 2)
			for _, r := range replicas {
				labels[0] = strconv.Itoa(int(r.index))
				labels[1] = r.topic
				if !yield(value(r), labels) {
					return
				}
			}
		}
	}
	out.Gauges("chronik_partition_size_bytes", "Size of the partition's replica on this node's disk.",
		each(shown, func(r *replicaSample) int64 { return r.bytes }), "partition", "topic")
	out.Gauges("chronik_partition_replicas", "Replicas of a partition that this node leads, without those that a move is adding.",
		each(led, func(r *replicaSample) int64 { return r.replicas }), "partition", "topic")
	out.Gauges("chronik_partition_insync_replicas", "Those of them that are in sync.",
		each(led, func(r *replicaSample) int64 { return r.inSync }), "partition", "topic")
	out.Gauges("chronik_partition_min_insync_replicas", "The min.insync.replicas of a partition that this node leads; at most its replicas.",
		each(led, func(r *replicaSample) int64 { return r.minInsync }), "partition", "topic")
	out.Gauge("chronik_partition_metrics_omitted", "Replicas that were left out, because there are too many for one scrape.", int64(len(all)-len(shown)))
}
