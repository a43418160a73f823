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

type topicCounts struct {
	bytesIn, recordsIn, bytesOut, recordsOut atomic.Int64
	racks                                    rackCounts
}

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

// TopicRates has the average traffic of each topic in one minute.
type TopicRates struct {
	steps   []*topicStep
	seconds float64
}

// Topics returns the traffic of the last minute, in constant time. r may be nil. The sampling
// period in progress does not count, so the rates stay the same while someone pages through them.
func (r *Rates) Topics() TopicRates {
	if r == nil {
		return TopicRates{seconds: 1}
	}
	r.mu.Lock()
	steps := r.mu.steps
	r.mu.Unlock()
	open := len(steps) - 1
	return TopicRates{steps[:open], max(steps[open].began.Sub(steps[0].began).Seconds(), 1)}
}

// Of returns the rates of a topic.
func (r TopicRates) Of(topic kafka.TopicID) api.TopicTraffic {
	var bytesIn, recordsIn, bytesOut, recordsOut int64
	for _, step := range r.steps {
		if counts, ok := step.topics.Load(topic); ok {
			c := counts.(*topicCounts)
			bytesIn, recordsIn = bytesIn+c.bytesIn.Load(), recordsIn+c.recordsIn.Load()
			bytesOut, recordsOut = bytesOut+c.bytesOut.Load(), recordsOut+c.recordsOut.Load()
		}
	}
	rate := func(n int64) float64 { return math.Round(float64(n)/r.seconds*1000) / 1000 }
	return api.TopicTraffic{BytesIn: rate(bytesIn), BytesOut: rate(bytesOut), RecordsIn: rate(recordsIn), RecordsOut: rate(recordsOut)}
}
