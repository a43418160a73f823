package history

import (
	"iter"
	"time"
)

// Span is how long a ring keeps a sample.
const Span = time.Hour

// Ring holds the samples of the last Span, oldest first. It allocates as it fills: 8 bytes and a T
// for each sample. A Ring is not safe for concurrent use.
type Ring[T any] struct {
	stepMillis int64
	samples    []sample[T]
	oldest     int // index in samples; 0 until the ring is full
}

type sample[T any] struct {
	millis int64 // Unix time; a third of the size of a time.Time
	value  T
}

// NewRing returns a ring that keeps one sample for each step. Steps begin at multiples of step in
// Unix time, so the rings of different nodes have the same steps.
func NewRing[T any](step time.Duration) *Ring[T] {
	if step < time.Millisecond || step > Span {
		panic("history: step out of range")
	}
	return &Ring[T]{stepMillis: step.Milliseconds()}
}

// Add records a sample, which replaces an earlier sample of the same step. If the clock was set
// back to an earlier step, Add drops the samples that are now in the future.
func (r *Ring[T]) Add(at time.Time, value T) {
	s := sample[T]{at.UnixMilli(), value}
	step := s.millis / r.stepMillis
	kept := len(r.samples)
	for kept > 0 && r.at(kept-1).millis/r.stepMillis >= step {
		kept--
	}
	most := int(Span.Milliseconds()/r.stepMillis) + 1 // add 1 for a sample at each end of the span
	switch {
	case kept == most:
		*r.at(0) = s
		r.oldest = (r.oldest + 1) % most
	case kept == len(r.samples)-1:
		*r.at(kept) = s
	case kept < len(r.samples) || kept == cap(r.samples):
		// Unlike append, this never allocates more than the ring can use.
		samples := make([]sample[T], kept, min(max(2*kept, 4), most))
		for i := range samples {
			samples[i] = *r.at(i)
		}
		r.samples, r.oldest = append(samples, s), 0
	default:
		r.samples = append(r.samples, s)
	}
}

// at returns the i-th oldest sample.
func (r *Ring[T]) at(i int) *sample[T] { return &r.samples[(r.oldest+i)%len(r.samples)] }

// All yields the samples of the Span before now with their times, oldest first.
func (r *Ring[T]) All(now time.Time) iter.Seq2[time.Time, T] {
	return func(yield func(time.Time, T) bool) {
		from := now.Add(-Span).UnixMilli()
		for i := range r.samples {
			if s := r.at(i); s.millis >= from && !yield(time.UnixMilli(s.millis), s.value) {
				return
			}
		}
	}
}
