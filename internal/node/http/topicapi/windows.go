package topicapi

import (
	"math"
	"strconv"

	"chronik/internal/cluster/replica"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/metrics"
)

// windowView returns the deduplication window of a partition that this node leads; nil if it has
// none.
func windowView(p *replica.Partition) *api.DedupWindow {
	if p.Config().Dedup.Header == "" {
		return nil
	}
	return new(api.DedupWindow(p.Window()))
}

// windowSamples collects the windows of the partitions that this node leads.
func (a *API) windowSamples(out metrics.Samples) {
	type sample struct {
		replica.Window
		labels []string
	}
	var all []sample
	for _, p := range a.Replicas.Partitions() {
		if p.Config().Dedup.Header == "" || len(all) == replicaSeriesMax {
			continue
		}
		if _, _, led := p.Leader(); led {
			all = append(all, sample{p.Window(), []string{strconv.Itoa(int(p.ID().Partition)), p.Topic()}})
		}
	}
	each := func(value func(replica.Window) (n int64, known bool)) metrics.Series {
		return func(yield func(int64, []string) bool) {
			for _, s := range all {
				if n, known := value(s.Window); known && !yield(n, s.labels) {
					return
				}
			}
		}
	}
	out.Counters("chronik_dedup_dropped_records_total", "Records that this leader has dropped as duplicates.",
		each(func(w replica.Window) (int64, bool) { return w.Dropped, true }), "partition", "topic")
	out.Gauges("chronik_dedup_window_offsets", "Size of the window; below chronik.dedup.records while it is too short.",
		each(func(w replica.Window) (int64, bool) { return w.Offsets, true }), "partition", "topic")
	out.Gauges("chronik_dedup_window_seconds", "Time that the window covers at the present rate; absent while idle.",
		each(func(w replica.Window) (int64, bool) { return int64(math.Round(w.CoversSeconds)), w.CoversSeconds > 0 }),
		"partition", "topic")
	used, limit := a.Replicas.WindowBytes()
	out.Gauge("chronik_dedup_memory_bytes", "Memory that the node's windows hold.", used)
	out.Gauge("chronik_dedup_memory_max_bytes", "Limit of that memory.", limit)
}
