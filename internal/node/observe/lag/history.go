package lag

import (
	"context"
	"maps"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/history"
)

const (
	step = 10 * time.Second // time between samples
	// idleMax is how long a group is sampled after the last request for it.
	idleMax = 2 * time.Hour
	// groupsMax limits the groups that are sampled, each with up to 12 KB, or 32 KB for a share
	// group. Beyond it, the least recently requested group is dropped.
	groupsMax = 500
)

// HistoryOptions configure a History.
type HistoryOptions struct {
	Clock clock.Clock
	// Go runs a function in a goroutine whose context ends when the node stops.
	Go func(func(context.Context)) bool
	// Measure returns the lag of the given groups. It omits those that this node does not
	// coordinate.
	Measure func(ctx context.Context, groups map[string]bool) []api.GroupSummary
}

// History samples the lag of the groups that clients have asked for. It has a goroutine only while
// there are such groups. It is safe for concurrent use.
type History struct {
	o  HistoryOptions
	mu struct {
		contain.Mutex
		groups map[string]*series // nil while no goroutine samples
	}
}

type series struct {
	since, asked time.Time
	samples      *history.Ring[sample]
}

type sample struct {
	records int64
	seconds float64 // the lag in seconds; negative if unknown
	queue   *api.QueueCounts
}

// NewHistory returns a History without groups.
func NewHistory(o HistoryOptions) *History { return &History{o: o} }

// Watch starts or extends the sampling of groups, and records their current lag as a sample.
func (h *History) Watch(groups ...api.GroupSummary) {
	now := h.o.Clock.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range groups {
		if h.mu.groups == nil {
			h.mu.groups = map[string]*series{}
			h.o.Go(contain.Restarting(h.o.Clock, h.run))
		}
		name := groups[i].ExactName()
		if h.mu.groups[name] == nil {
			h.makeRoomLocked()
			h.mu.groups[name] = &series{since: now, samples: history.NewRing[sample](step)}
			h.mu.groups[name].add(now, &groups[i])
		}
		h.mu.groups[name].asked = now
	}
}

func (h *History) makeRoomLocked() {
	if len(h.mu.groups) < groupsMax {
		return
	}
	var oldest *series
	for _, s := range h.mu.groups {
		if oldest == nil || s.asked.Before(oldest.asked) {
			oldest = s
		}
	}
	maps.DeleteFunc(h.mu.groups, func(_ string, s *series) bool { return s == oldest })
}

// add records a sample, unless the lag is unknown: a graph must not show a dip for a leader that is
// down.
func (s *series) add(now time.Time, g *api.GroupSummary) {
	if g.LagPartial || len(g.Topics) == 0 {
		return
	}
	one := sample{records: g.Lag, seconds: -1, queue: g.Queue}
	if g.LagSeconds != nil {
		one.seconds = *g.LagSeconds
	}
	s.samples.Add(now, one)
}

// Of returns the samples of a group and extends its sampling; ok is false if the group is not
// sampled. The caller fills in the result's node ID.
func (h *History) Of(group string) (v api.LagHistory, ok bool) {
	now := h.o.Clock.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.mu.groups[group]
	if s == nil {
		return v, false
	}
	s.asked = now
	v = api.LagHistory{Group: group, Since: s.since, Interval: step.Seconds(), Samples: []api.LagSample{}}
	for at, one := range s.samples.All(now) {
		row := api.LagSample{Time: at, Lag: one.records, Queue: one.queue}
		if one.seconds >= 0 {
			row.Seconds = &one.seconds
		}
		v.Samples = append(v.Samples, row)
	}
	return v, true
}

func (h *History) run(ctx context.Context) {
	// Sample in the middle of each ring step, so that jitter leaves no step empty.
	for clock.Sleep(ctx, h.o.Clock, step-time.Duration(h.o.Clock.Now().Add(-step/2).UnixNano())%step) {
		wanted := h.wanted()
		if len(wanted) == 0 {
			return
		}
		h.record(h.o.Measure(ctx, wanted))
	}
}

func (h *History) record(measured []api.GroupSummary) {
	now := h.o.Clock.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range measured {
		if s := h.mu.groups[measured[i].ExactName()]; s != nil {
			s.add(now, &measured[i])
		}
	}
}

// wanted forgets idle groups and returns the others. If none is left, the sampling goroutine must
// exit.
func (h *History) wanted() map[string]bool {
	now, wanted := h.o.Clock.Now(), map[string]bool{}
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.mu.groups, func(_ string, s *series) bool { return now.Sub(s.asked) > idleMax })
	for name := range h.mu.groups {
		wanted[name] = true
	}
	if len(wanted) == 0 {
		h.mu.groups = nil
	}
	return wanted
}
