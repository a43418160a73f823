package link

import (
	"context"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
)

const (
	// speedSamples is the number of polls over which rates are averaged: a minute by default.
	speedSamples = 12
	// keepingUp is the backlog, measured as the time to copy it, below which a node counts as
	// keeping up with a busy source.
	keepingUp = 5 * time.Second
)

// Speed is how fast a node copies its partitions of a link, in bytes per second.
type Speed struct {
	Copied float64 `json:"copied"`
	// Growth is the rate at which the source gets new records. It is estimated like LagBytes.
	Growth float64 `json:"growth"`
}

// Left returns the seconds in which a node catches up with its source; false if it does not.
func (s Speed) Left(lagBytes int64) (seconds float64, ok bool) {
	switch lag := float64(lagBytes); {
	case lag == 0:
		return 0, true
	case lag <= s.Copied*keepingUp.Seconds():
		return lag / s.Copied, true
	case s.Copied > s.Growth:
		return lag / (s.Copied - s.Growth), true
	}
	return 0, false
}

// speedometer keeps recent samples of a fetcher's counters.
type speedometer struct {
	mu      sync.Mutex
	samples []speedSample // oldest first
}

type speedSample struct {
	at            time.Time
	copied, grown float64
}

// run samples a fetcher until ctx ends.
func (m *speedometer) run(ctx context.Context, f *fetcher) {
	ends, grown := map[kafka.TopicPartition]kafka.Offset{}, 0.0
	for {
		f.mu.Lock()
		if len(ends) > len(f.mu.partitions) { // the node leads fewer partitions
			clear(ends)
		}
		usual := f.offsetBytesLocked()
		for id, p := range f.mu.partitions {
			before, known := ends[id]
			if p.sourceEnd == kafka.NoOffset || known && p.sourceEnd == before {
				continue
			}
			if ends[id] = p.sourceEnd; known && p.sourceEnd > before {
				grown += float64(p.sourceEnd-before) * p.offsetBytes(usual)
			}
		}
		sample := speedSample{f.now(), float64(f.mu.bytes), grown}
		f.mu.Unlock()
		m.add(sample)
		if !clock.Sleep(ctx, f.s.o.Clock, f.s.o.Poll) {
			return
		}
	}
}

func (m *speedometer) add(s speedSample) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.samples = append(m.samples[max(0, len(m.samples)-speedSamples):], s)
}

// read returns the average speed; zero before the second sample.
func (m *speedometer) read() Speed {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.samples) == 0 {
		return Speed{}
	}
	first, last := m.samples[0], m.samples[len(m.samples)-1]
	span := last.at.Sub(first.at).Seconds()
	if span <= 0 {
		return Speed{}
	}
	return Speed{Copied: (last.copied - first.copied) / span, Growth: (last.grown - first.grown) / span}
}

// offsetBytesLocked returns the average size of an offset in all partitions.
func (f *fetcher) offsetBytesLocked() float64 {
	var bytes, offsets int64
	for _, p := range f.mu.partitions {
		bytes, offsets = bytes+p.bytes, offsets+p.offsets
	}
	return float64(bytes) / float64(max(1, offsets))
}

// offsetBytes returns the partition's average bytes per offset, or usual if it has fetched nothing
// yet.
func (p *partition) offsetBytes(usual float64) float64 {
	if p.offsets == 0 {
		return usual
	}
	return float64(p.bytes) / float64(p.offsets)
}
