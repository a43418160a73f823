package share

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
)

// LossesKept is how long a node reports a loss.
const LossesKept = time.Hour

// Loss counts the offsets of a share partition that were deleted before they were finished.
type Loss struct {
	Key
	Offsets     int64
	First, Last time.Time // of their deletions
}

// trim drops the offsets below the log start from a loaded window.
func (p *partition) trim() {
	bounds, err := p.log.Snapshot(p.epoch)
	if err != nil {
		return // another node leads
	}
	var removed int64
	p.update(func(w *window) { removed = w.trim(bounds.LogStart) })
	p.noteLoss(removed, bounds.LogStart)
}

func (p *partition) noteLoss(removed int64, logStart kafka.Offset) {
	if removed == 0 {
		return
	}
	p.warn("records were deleted before a share group finished them", "offsets", removed, "logStart", logStart)
	s, now := p.service, p.service.opts.Clock.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLossesLocked(now)
	l := cmp.Or(s.mu.losses[p.key], Loss{Key: p.key, First: now})
	l.Offsets, l.Last = l.Offsets+removed, now
	s.mu.losses[p.key] = l
}

func (s *Service) forgetLossesLocked(now time.Time) {
	maps.DeleteFunc(s.mu.losses, func(_ Key, l Loss) bool { return now.Sub(l.Last) >= LossesKept })
}

// Losses returns the recent losses on this node, sorted.
func (s *Service) Losses() []Loss {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLossesLocked(s.opts.Clock.Now())
	return slices.SortedFunc(maps.Values(s.mu.losses), func(a, b Loss) int {
		return cmp.Or(a.Partition.Compare(b.Partition), cmp.Compare(a.Group, b.Group))
	})
}
