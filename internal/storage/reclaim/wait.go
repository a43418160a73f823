package reclaim

import (
	"maps"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/storage/log"
)

// Retention waits until the copies of a log in the bucket, its backup and its table, have the
// expired records. A stalled copy makes the log grow, so the wait ends as soon as the disk of any
// replica is low on space, which is well before producers are affected.
//
// Retention is also how users erase records. The backup would have erased a record backup.keep.ms
// after it expired, so the wait for the backup ends then. The wait for a stalled table ends after
// Patience.TableWaitMax.
//
// These limits follow from the disks and the records' timestamps. So nothing has to survive a
// restart or reach the next leader, and followers just follow the leader's log start.

// Patience has what decides whether retention waits for the copies of a partition.
type Patience struct {
	Low bool // the disk of a replica is low on space; see space.Disk.Low
	// Keep is how long expired records may wait for a stalled backup. With 0, see unsavedFrom.
	Keep time.Duration
	// TableEnd is the first offset that must stay for the table, or NoHold.
	TableEnd kafka.Offset
	// TableWaitMax is how long expired records may wait for the table; 0 for no limit.
	TableWaitMax time.Duration
}

func (rt *Retention) patience(p Partition) Patience {
	if rt.o.Patience == nil {
		return Patience{TableEnd: NoHold}
	}
	return rt.o.Patience(p.ID())
}

// Copy names a copy of a log in the bucket.
type Copy int8

// The copies that retention waits for.
const (
	noCopy Copy = iota
	Backup
	Table
)

// A Wait says that a partition keeps expired records, because a copy lacks them.
type Wait struct {
	Partition kafka.TopicPartition
	For       Copy      // noCopy for a new leader that has yet to apply retention
	Since     time.Time // when retention first found the copy at end

	end    kafka.Offset
	config *config.Topic
	// backlog says that expired records may have piled up, so that a low disk cannot wait for the
	// next regular check.
	backlog bool
}

// waits are the partitions that have a Wait.
type waits struct {
	mu struct {
		sync.Mutex
		all map[Partition]Wait
	}
}

// set replaces a partition's wait. The zero Wait removes it.
func (ws *waits) set(p Partition, w Wait) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w == (Wait{}) {
		delete(ws.mu.all, p)
		return
	}
	last := ws.mu.all[p]
	if last.For == w.For && last.end == w.end {
		w.Since = last.Since
	}
	w.backlog = w.backlog || last.backlog
	if ws.mu.all == nil {
		ws.mu.all = map[Partition]Wait{}
	}
	ws.mu.all[p] = w
}

func (ws *waits) snapshot() map[Partition]Wait {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return maps.Clone(ws.mu.all)
}

func (rt *Retention) newWait(p Partition, c *config.Topic, of Copy, end kafka.Offset, backlog bool) Wait {
	return Wait{Partition: p.ID(), For: of, Since: rt.o.Clock.Now(), end: end, config: c, backlog: backlog}
}

// tableHold returns where the table ends, and the first offset that retention keeps for it.
func (rt *Retention) tableHold(p Partition, l *log.Log, c *config.Topic, start kafka.Offset) (end, hold kafka.Offset) {
	patience := rt.patience(p)
	end = patience.TableEnd
	if end >= start || patience.TableWaitMax == 0 {
		return end, end
	}
	return end, max(end, rt.overdueBelow(l, c, patience.TableWaitMax, start))
}

// overdueBelow returns the end of the records below start that have been expired for longer than
// wait; 0 without retention by time.
func (rt *Retention) overdueBelow(l *log.Log, c *config.Topic, wait time.Duration, start kafka.Offset) kafka.Offset {
	if c.RetentionMillis < 0 {
		return 0
	}
	// After an error, the result is still a valid start, and the next check goes on.
	millis := clock.AddMillis(c.RetentionMillis, wait.Milliseconds())
	overdue, _ := l.RetentionStart(wall.Confirmed(rt.o.Clock), millis, -1, start)
	return overdue
}

// awaitTable returns the wait for a table that ends at end. An outage stalls the backup too, whose
// time starts now, so that a low disk need not wait for it afterwards.
func (rt *Retention) awaitTable(p Partition, l *log.Log, c *config.Topic, end kafka.Offset) Wait {
	copyEnd := kafka.Offset(p.State().copyEnd.Load())
	if c.Undoable && !l.IsActive(max(copyEnd, p.LogStart())) { // only closed segments are uploaded
		rt.stuckAt(p, copyEnd)
	}
	return rt.newWait(p, c, Table, end, true)
}

// awaitBackup returns Deletion.Unsaved for the retention of the records below start, and the wait
// that follows from it.
func (rt *Retention) awaitBackup(p Partition, l *log.Log, c *config.Topic, start kafka.Offset) (kafka.Offset, Wait) {
	end, patience := kafka.Offset(p.State().copyEnd.Load()), rt.patience(p)
	patient := !patience.Low && patience.Keep > 0
	hold := end
	switch {
	case start <= end:
	case !patient:
		hold = rt.unsavedFrom(p, start, rt.space.Full())
	case !rt.waitedFor(p, end):
		p.State().retentionDue.Store(true) // see SetCopyEnd
	default:
		if overdue := rt.overdueBelow(l, c, patience.Keep, start); overdue > max(end, p.LogStart()) {
			rt.warnUnsaved(p, end, overdue)
			hold = overdue
		}
	}
	if hold >= start {
		return hold, Wait{}
	}
	return hold, rt.newWait(p, c, Backup, end, patient)
}

// reviewWaits applies retention to the partitions whose wait may have ended.
func (rt *Retention) reviewWaits() {
	due := false
	for p, w := range rt.waits.snapshot() {
		switch {
		case gone(p) || p.Role().follows():
			rt.waits.set(p, Wait{})
		case rt.mayEnd(p, w):
			p.State().retentionDue.Store(true)
			due = true
		}
	}
	if due {
		rt.retainDue()
	}
}

func (rt *Retention) mayEnd(p Partition, w Wait) bool {
	patience := rt.patience(p)
	if w.backlog && patience.Low {
		return true
	}
	switch w.For {
	case Backup:
		return w.config != retaining(p) || w.end != kafka.Offset(p.State().copyEnd.Load())
	case Table:
		return w.config != retaining(p) || w.end != patience.TableEnd
	}
	return false
}

// Stalled returns the waits of the partitions that this node leads, for copies that have stopped
// growing, sorted.
func (rt *Retention) Stalled() (stalled []Wait) {
	for p, w := range rt.waits.snapshot() {
		if w.For == noCopy || !p.Role().Leads {
			continue
		}
		interval := rt.o.Live.Load().RegionPublishInterval
		if w.For == Table {
			interval = clock.Millis(w.config.TableIntervalMillis)
		}
		if waited := rt.o.Clock.Now().Sub(w.Since); (waited-copyWait)/3 >= interval { // 3*interval could overflow
			stalled = append(stalled, w)
		}
	}
	slices.SortFunc(stalled, func(a, b Wait) int { return a.Partition.Compare(b.Partition) })
	return stalled
}
