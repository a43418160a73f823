package traffic

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// topicSteps is the number of sampling periods for which traffic by topic is kept: a minute's
// worth, and the one in progress.
const topicSteps = 7

// topicStep counts the traffic of each topic in one sampling period. Each period has a new map, so
// deleted and idle topics need no cleanup.
type topicStep struct {
	began  time.Time
	topics sync.Map // *topicCounts by kafka.TopicID
}

type topicCounts struct{ bytesIn, recordsIn, bytesOut, recordsOut atomic.Int64 }

// countsOf returns the current counts of a topic; nil unless a [Rates] samples the meter.
func (m *Meter) countsOf(topic kafka.TopicID) *topicCounts {
	step := m.step.Load()
	if step == nil {
		return nil
	}
	counts, ok := step.topics.Load(topic)
	if !ok {
		counts, _ = step.topics.LoadOrStore(topic, new(topicCounts))
	}
	return counts.(*topicCounts)
}

// Topics returns the average traffic of the last minute, for the topics that had any. r may be nil.
// The sampling period in progress does not count, so the rates stay the same while someone pages
// through them.
func (r *Rates) Topics() map[kafka.TopicID]api.TopicTraffic {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	steps := r.mu.steps
	r.mu.Unlock()
	open := len(steps) - 1
	seconds := max(steps[open].began.Sub(steps[0].began).Seconds(), 1)
	rate := func(n *atomic.Int64) float64 { return math.Round(float64(n.Load())/seconds*1000) / 1000 }
	all := map[kafka.TopicID]api.TopicTraffic{}
	for _, step := range steps[:open] {
		for topic, counts := range step.topics.Range {
			id, c := topic.(kafka.TopicID), counts.(*topicCounts)
			all[id] = all[id].Add(api.TopicTraffic{
				BytesIn: rate(&c.bytesIn), BytesOut: rate(&c.bytesOut),
				RecordsIn: rate(&c.recordsIn), RecordsOut: rate(&c.recordsOut),
			})
		}
	}
	return all
}
