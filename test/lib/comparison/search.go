package comparison

import (
	"cmp"
	"math"
	"time"
)

const (
	probeDuration    = 5 * time.Second
	maxProbes        = 10
	maxConfirmations = 6
	leastRate        = 100  // records per second; the search gives up below
	resolution       = 1.08 // probes end when a rate this much higher has failed
	margin           = 0.97 // a rate at the very edge would often cost a second long run
	// probeMargin is lower, because a probe ends before a tenth too many records have piled up.
	probeMargin = 0.93
)

// search finds the highest rate that a product sustains. Short probes bracket the rate, and a long
// run confirms it. Probes tend to overestimate, so only the long run is a result.
type search struct {
	limited  bool
	most     int           // the highest rate whose long run fits on the disk
	duration time.Duration // of the long run
	// try measures a rate, and returns why the run must not be published, if so.
	try func(rate int, d time.Duration) (r *Result, flaw string, err error)

	failed     int    // the lowest rate that was not sustained; 0 if there is none
	failedFlaw string // of that run
}

// run searches, beginning with a rate.
func (s *search) run(first float64) (Side, error) {
	rate, err := s.probe(first)
	if err != nil {
		return Side{}, err
	}
	if s.failed > 0 {
		rate *= probeMargin
	}
	for i := 0; i < maxConfirmations && rate >= leastRate; i++ {
		r, flaw, err := s.try(s.round(rate), s.duration)
		if err != nil {
			return Side{}, err
		}
		if r.sustained(s.limited) {
			// If a disturbance has made the next rate fail, the result is too low.
			return Side{Run: r, Sustained: true, Failed: s.failed, Flaw: cmp.Or(flaw, s.failedFlaw)}, nil
		}
		s.failed, s.failedFlaw = r.Rate, flaw
		// A stall early in a run says little about the capacity, hence the lower bound.
		rate = max(0.8*rate, min(rate/resolution, margin*r.capacity(s.limited)))
	}
	return Side{Failed: s.failed, Flaw: s.failedFlaw}, nil
}

// probe returns the highest rate that has passed a short run, or 0.
func (s *search) probe(rate float64) (passed float64, err error) {
	for i := 0; i < maxProbes && rate >= leastRate; i++ {
		r, flaw, err := s.try(s.round(rate), probeDuration)
		if err != nil {
			return 0, err
		}
		if r.sustained(s.limited) {
			passed, rate = float64(r.Rate), 1.2*float64(r.Rate)
			if s.limited {
				rate = min(rate, max(passed*1.05, passed/r.diskLoad()))
			}
		} else {
			s.failed, s.failedFlaw = r.Rate, flaw
			step := 1 / resolution
			if passed == 0 && i >= 3 { // the estimates are poor, as when the delay is high but constant
				step = 0.6
			}
			rate = max(leastRate, min(step*float64(r.Rate), r.capacity(s.limited)))
		}
		failed := float64(s.failed)
		if passed >= float64(s.round(math.Inf(1))) || s.failed > 0 && failed <= max(passed*resolution, leastRate) {
			break
		}
		if s.failed > 0 && passed > 0 && (rate*margin < passed || rate > failed*margin) {
			rate = math.Sqrt(passed * failed)
		}
	}
	return passed, nil
}

// round returns a rate of at most s.most, rounded down to three digits.
func (s *search) round(rate float64) int {
	n, unit := int(min(rate, float64(s.most))), 1
	for n/unit >= 1000 {
		unit *= 10
	}
	return n / unit * unit
}
