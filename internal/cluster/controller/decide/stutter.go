package decide

import (
	"fmt"
	"slices"
	"time"

	"chronik/internal/cluster/metadata"
)

// Suppose that a disk hangs for 1.5 s of every 2.5 s. No operation reaches metadata.StallMax, and a
// thousand quick ones in between keep the mean latency low. Yet most records wait. So the
// controller also adds up the time for which heartbeats show the disk in a long operation.

const (
	// A disk stutters if it has stalled for stutterMax within stutterWindow. That takes at least
	// two operations.
	stutterMax    = 2500 * time.Millisecond
	stutterWindow = 3 * stutterMax
	// stutterPatience lets the other brokers report the same stall.
	stutterPatience = 500 * time.Millisecond
)

// stutter has the recent stalls of a disk. Each part is what one heartbeat has added.
type stutter struct {
	notedAt time.Time
	parts   []stall
}

func (s *stutter) note(now time.Time, age time.Duration) {
	s.parts = slices.DeleteFunc(s.parts, func(part stall) bool { return now.Sub(part.at) > stutterWindow })
	if age >= crawlLatency && age <= metadata.StallMax {
		s.parts = append(s.parts, stall{now, min(age, now.Sub(s.notedAt))})
	}
	s.notedAt = now
}

func (s *stutter) total() (sum time.Duration) {
	for _, part := range s.parts {
		sum += part.age
	}
	return sum
}

func stutteringDisk(now time.Time, p *process, others []*process) symptom {
	total := p.stutter.total()
	if total < stutterMax {
		return symptom{}
	}
	s := symptom{
		fault: metadata.FaultDiskSlow, patience: stutterPatience,
		text: fmt.Sprintf("its disk is slow: it has stalled for %v of the last %v", total.Round(time.Millisecond), stutterWindow),
	}
	steady := func(other *process) bool {
		return other.stutter.total()*slowFactor <= total && other.longestStall(now) <= metadata.StallMax
	}
	return weigh(blameCPU(s, p, others), p, others, steady).ifDistinct()
}
