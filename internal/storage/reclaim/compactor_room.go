package reclaim

import (
	"errors"
	"time"

	"chronik/internal/storage/space"
)

// cramp says that a compaction had no room for that many bytes.
type cramp struct {
	bytes int64
	at    time.Time
}

// setCramp returns the previous value. The zero value stands for none.
func (cp *Compactor) setCramp(p Partition, now cramp) (before cramp) {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	if cp.mu.cramped == nil {
		cp.mu.cramped = map[Partition]cramp{}
	}
	before = cp.mu.cramped[p]
	if cp.mu.cramped[p] = now; now.bytes == 0 {
		delete(cp.mu.cramped, p)
	}
	return before
}

// lacksRoom defers a compaction that has found no space.
func (cp *Compactor) lacksRoom(p Partition, err error) {
	needed := max(cp.space.Room(space.Compaction), 0) + 1
	if refusal := new(space.Refusal); errors.As(err, &refusal) {
		needed = max(refusal.Bytes, 1)
	}
	if cp.setCramp(p, cramp{needed, cp.o.Clock.Now()}).bytes == 0 {
		cp.o.Logger.Warn("compaction deferred: no space left", "partition", p.Name(), "error", err)
	}
}

// awaitsRoom reports whether the last compaction has found no space, and the next would too. After
// a while it is tried anyway, because newer records may have replaced those that it would keep.
func (cp *Compactor) awaitsRoom(p Partition) bool {
	cp.mu.Lock()
	last := cp.mu.cramped[p]
	cp.mu.Unlock()
	return last.bytes > 0 && cp.o.Clock.Now().Sub(last.at).Abs() < crampedRetry && cp.roomToRewrite(last.bytes) != nil
}
