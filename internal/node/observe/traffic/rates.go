package traffic

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/history"
)

const (
	// Step is the interval of samples.
	Step = 10 * time.Second
	// openStepMin is how long the current sampling period must have run before its rate is
	// meaningful.
	openStepMin = Step / 2
	// forgetSteps is the number of samples between two searches for writers that have stopped.
	forgetSteps = 30
)

// Rates keeps the totals of a node at each sampling period of the last hour.
type Rates struct {
	meter   *Meter
	latency func() []int64
	exists  func(kafka.TopicID) bool
	clock   clock.Clock
	started time.Time
	mu      struct {
		contain.Mutex
		samples *history.Ring[totals]
		sampled time.Time   // the time of the last sample
		steps   []topicStep // the oldest first; elements are never overwritten
		deleted Counts      // the traffic of the topics whose counters were dropped
	}
}

type totals struct {
	bytesIn, recordsIn, bytesOut, recordsOut int64
	latency                                  []int64
}

// NewRates takes the first sample; Run takes the others. latency returns the numbers of Produce
// requests so far in the buckets of a histogram. exists looks for a topic in the current metadata.
func NewRates(m *Meter, latency func() []int64, exists func(kafka.TopicID) bool, c clock.Clock) *Rates {
	r := &Rates{meter: m, latency: latency, exists: exists, clock: c, started: c.Now()}
	r.mu.samples = history.NewRing[totals](Step)
	r.mu.sampled = r.started
	r.mu.samples.Add(r.mu.sampled, r.totalsLocked())
	return r
}

// CountsSince returns when the node has begun to count; the zero time if that was an hour ago.
func (r *Rates) CountsSince() time.Time {
	if r.clock.Now().Sub(r.started) >= history.Span {
		return time.Time{}
	}
	return r.started.UTC()
}

// Run samples at the start of each sampling period, so at the same times on all nodes, until ctx
// ends.
func (r *Rates) Run(ctx context.Context) {
	for step := 1; ; step++ {
		now := r.clock.Now()
		if !clock.Sleep(ctx, r.clock, now.Truncate(Step).Add(Step).Sub(now)) {
			return
		}
		r.sample()
		if step%forgetSteps == 0 {
			r.meter.forget(now)
		}
	}
}

func (r *Rates) totalsLocked() totals {
	all := r.mu.deleted
	for _, c := range r.meter.counters() {
		counts := c.load()
		all.add(&counts)
	}
	return totals{all[BytesIn], all[RecordsIn], all[BytesOut], all[RecordsOut], r.latency()}
}

func (r *Rates) sample() {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.clock.Now()
	r.mu.samples.Add(now, r.totalsLocked())
	r.sampleTopicsLocked(now.Sub(r.mu.sampled))
	r.mu.sampled = now
}

// Interval is the traffic of one node in one sampling period ([Step]). Nodes send it to each other
// as JSON.
type Interval struct {
	Start      int64   `json:"start"`  // start of the sampling period, in Unix seconds
	Millis     int64   `json:"millis"` // the measured time
	BytesIn    int64   `json:"bytes_in,omitempty"`
	RecordsIn  int64   `json:"records_in,omitempty"`
	BytesOut   int64   `json:"bytes_out,omitempty"`
	RecordsOut int64   `json:"records_out,omitempty"`
	Latency    []int64 `json:"latency,omitempty"` // number of Produce requests in each latency bucket
}

// Intervals returns the traffic in each sampling period of the last hour, oldest first. The period
// in progress is included once half of it has passed, or if the node has just started.
func (r *Rates) Intervals() (all []Interval) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.clock.Now()
	var began time.Time
	var before totals
	for at, t := range r.mu.samples.All(now) {
		if !began.IsZero() {
			all = append(all, between(began, at, &before, &t))
		}
		began, before = at, t
	}
	if !began.IsZero() && (now.Sub(began) >= openStepMin || len(all) == 0) {
		all = append(all, between(began, now, &before, new(r.totalsLocked())))
	}
	return all
}

func between(began, ended time.Time, a, b *totals) Interval {
	v := Interval{
		Start: began.Truncate(Step).Unix(), Millis: ended.Sub(began).Milliseconds(),
		BytesIn: b.bytesIn - a.bytesIn, RecordsIn: b.recordsIn - a.recordsIn,
		BytesOut: b.bytesOut - a.bytesOut, RecordsOut: b.recordsOut - a.recordsOut,
	}
	if !slices.Equal(a.latency, b.latency) {
		v.Latency = slices.Clone(b.latency)
		for i, n := range a.latency {
			v.Latency[i] -= n
		}
	}
	return v
}

// Sum returns the rates of several nodes together. bounds are the upper bounds of the latency's
// buckets in seconds, without that of the last bucket.
func Sum(nodes map[kafka.BrokerID][]Interval, bounds []float64) api.RatesView {
	v := api.RatesView{StepSeconds: int(Step.Seconds()), Points: []api.RatePoint{}, Nodes: []api.NodeRates{}}
	// The nodes respond at different moments, so some may not have the latest step yet. Including
	// that step would show a dip.
	last := int64(math.MaxInt64)
	for _, intervals := range nodes {
		if len(intervals) > 0 {
			last = min(last, intervals[len(intervals)-1].Start)
		}
	}
	steps := map[int64][]Interval{}
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		var own []Interval
		for _, in := range nodes[id] {
			if in.Start <= last {
				steps[in.Start] = append(steps[in.Start], in)
			}
			if in.Start == last {
				own = append(own, in)
			}
		}
		if len(nodes[id]) > 0 {
			v.Nodes = append(v.Nodes, api.NodeRates{ID: id, Last: point(last, own, bounds)})
		}
	}
	for _, start := range slices.Sorted(maps.Keys(steps)) {
		v.Points = append(v.Points, point(start, steps[start], bounds))
	}
	return v
}

func point(start int64, intervals []Interval, bounds []float64) api.RatePoint {
	p := api.RatePoint{Time: time.Unix(start, 0).UTC()}
	latency := make([]int64, len(bounds)+1)
	for _, in := range intervals {
		seconds := float64(max(in.Millis, 1000)) / 1000 // a node's first step may be very short
		p.BytesIn += float64(in.BytesIn) / seconds
		p.BytesOut += float64(in.BytesOut) / seconds
		p.RecordsIn += float64(in.RecordsIn) / seconds
		p.RecordsOut += float64(in.RecordsOut) / seconds
		for i, n := range in.Latency {
			latency[min(i, len(bounds))] += n
		}
	}
	for _, rate := range []*float64{&p.BytesIn, &p.BytesOut, &p.RecordsIn, &p.RecordsOut} {
		*rate = math.Round(*rate*100) / 100
	}
	p.ProduceP50, p.ProduceP99 = quantile(0.5, latency, bounds), quantile(0.99, latency, bounds)
	return p
}

// quantile interpolates within a bucket, as Prometheus does. It is 0 for an empty histogram.
func quantile(q float64, buckets []int64, bounds []float64) float64 {
	var total int64
	for _, n := range buckets {
		total += n
	}
	if total == 0 {
		return 0
	}
	rank, lower := q*float64(total), 0.0
	for i, upper := range bounds {
		n := float64(buckets[i])
		if rank <= n {
			return math.Round((lower+(upper-lower)*rank/n)*1e6) / 1e6
		}
		rank, lower = rank-n, upper
	}
	return lower
}

// MergeClients merges lists of topics, and keeps the first topicsMax topics by name, each with its
// first clientsMax writers and groups. A list may name a topic more than once. Since all lists are
// truncated in name order, merging the truncated lists of several nodes gives the same result as
// merging their full lists.
func MergeClients(lists []api.ClientsView, topicsMax, clientsMax int) api.ClientsView {
	v := api.ClientsView{Topics: []api.TopicClients{}, Missing: []string{}}
	topics, more := map[string]*api.TopicClients{}, false
	for _, list := range lists {
		v.Missing, more = append(v.Missing, list.Missing...), more || list.Next != ""
		if list.WritersSince.After(v.WritersSince) {
			v.WritersSince = list.WritersSince
		}
		for _, t := range list.Topics {
			all := topics[t.Topic]
			if all == nil {
				all = &api.TopicClients{Topic: t.Topic, Writers: []api.WriterView{}, Groups: []api.ReaderView{}}
				topics[t.Topic] = all
			}
			all.Writers, all.MoreWriters = append(all.Writers, t.Writers...), all.MoreWriters || t.MoreWriters
			all.Groups, all.MoreGroups = append(all.Groups, t.Groups...), all.MoreGroups || t.MoreGroups
		}
	}
	names := slices.Sorted(maps.Keys(topics))
	if len(names) > topicsMax {
		names, more = names[:topicsMax], true
	}
	for _, name := range names {
		t := topics[name]
		t.Writers = first(t.Writers, clientsMax, &t.MoreWriters, func(a, b api.WriterView) (int, int) {
			return cmp.Or(cmp.Compare(a.Client, b.Client), cmp.Compare(a.Principal, b.Principal)),
				b.LastWrite.Compare(a.LastWrite)
		})
		t.Groups = first(t.Groups, clientsMax, &t.MoreGroups, func(a, b api.ReaderView) (int, int) {
			return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.GroupBase64, b.GroupBase64)),
				b.LastCommit.Compare(a.LastCommit)
		})
		v.Topics = append(v.Topics, *t)
	}
	if more && len(names) > 0 {
		v.Next = names[len(names)-1]
	}
	return v
}

// first sorts clients by name, keeps the newest report of each, and returns the first n clients. It
// sets more if there are more than n.
func first[T any](clients []T, n int, more *bool, compare func(a, b T) (byName, byAge int)) []T {
	slices.SortFunc(clients, func(a, b T) int {
		byName, byAge := compare(a, b)
		return cmp.Or(byName, byAge)
	})
	clients = slices.CompactFunc(clients, func(a, b T) bool {
		byName, _ := compare(a, b)
		return byName == 0
	})
	*more = *more || len(clients) > n
	return clients[:min(n, len(clients))]
}
