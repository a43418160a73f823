package fate

import (
	"math"
	"sync"
	"time"
)

// Unlimited is the value of a limit that is not set.
const Unlimited = -1

// Ledger has the logs and disks of one cluster. It is safe for concurrent use, and so are its logs.
type Ledger struct {
	began         time.Time
	checkInterval time.Duration

	mu    sync.Mutex // guards the fields below, and those of the logs
	logs  []*Log
	disks map[int]*disk // by node
	space Space         // while a change is under way, whatever deletes more
}

// New returns the ledger of a cluster whose nodes are about to start. checkInterval is their
// log.retention.check.interval.ms.
func New(checkInterval time.Duration, space Space) *Ledger {
	return &Ledger{began: time.Now(), checkInterval: checkInterval, disks: map[int]*disk{}, space: space}
}

// Shape is what does not change about a partition.
type Shape struct {
	Name         string
	Replicas     []int
	MinInsync    int
	SegmentBytes int64
	Tiered       bool
	TableLag     time.Duration // how long retention may wait for a healthy table
}

// Settings are the settings of a topic that delete records.
type Settings struct {
	Delete, Compact bool // cleanup.policy
	Retention       time.Duration
	RetentionBytes  int64
}

// Log is the ledger of one partition.
type Log struct {
	Shape
	ledger   *Ledger
	records  []record          // in the order in which they were sent, one batch at a time
	lastAway map[int]time.Time // by node; see SeenAway

	applying  []applied // the settings that a node may have, the newest last
	confirmed bool      // all nodes have the newest
	compacted bool      // at any time
	held      int64     // a share group may have finished all below this offset, and no more
	taken     int64     // the bytes that were deleted early
	dueBelow  int64     // the records below this offset must go without a regular check

	requested []Settings // all since the first; see standby.go
}

// applied are settings, and the times from which their limits may delete.
type applied struct {
	Settings
	timeFrom, sizeFrom time.Time
}

// record is a record that was sent. One that was not acknowledged may be in the log or not.
type record struct {
	key       string
	bytes     int64
	timestamp time.Time
	acked     bool
	offset    int64

	mayGo    string    // why it may go on all replicas; "" if it may not
	replaced bool      // compaction may remove it
	early    bool      // it may be deleted to free a disk
	taken    bool      // it has been
	goneBy   time.Time // when it must be gone; zero if it need not
	mustGo   string    // the reason for goneBy
	final    bool      // no change of the settings takes goneBy back
	copiedTo uint64    // has a bit for each node of the standby that has had it
}

// AddLog adds an empty partition.
func (l *Ledger) AddLog(shape Shape, s Settings) *Log {
	l.mu.Lock()
	defer l.mu.Unlock()
	g := &Log{
		Shape: shape, ledger: l, applying: []applied{{Settings: s}}, confirmed: true,
		compacted: s.Compact, held: math.MaxInt64, lastAway: map[int]time.Time{},
	}
	l.logs = append(l.logs, g)
	return g
}

// lock also brings the fates up to the present, so that no change acts on the past.
func (g *Log) lock() (unlock func()) {
	g.ledger.mu.Lock()
	g.review()
	return g.ledger.mu.Unlock
}

// Send notes a record before it is sent, and returns its number. bytes is the size of its value.
func (g *Log) Send(key string, bytes int64, timestamp time.Time) (number int) {
	g.ledger.mu.Lock()
	defer g.ledger.mu.Unlock()
	g.records = append(g.records, record{key: key, bytes: bytes, timestamp: timestamp})
	return len(g.records) - 1
}

// Acknowledge notes the offset of a record.
func (g *Log) Acknowledge(number int, offset int64) {
	g.ledger.mu.Lock()
	defer g.ledger.mu.Unlock()
	g.records[number].acked = true
	g.records[number].offset = offset
}

// Request notes a change of the settings before it is sent.
func (g *Log) Request(s Settings) { g.request(s, true) }

// RequestDefaults is like Request for the removal of overrides. s has the inherited values.
func (g *Log) RequestDefaults(s Settings) { g.request(s, false) }

func (g *Log) request(s Settings, explicit bool) {
	defer g.lock()()
	before, now := g.newest(), time.Now()
	lowered := Settings{
		Delete:         s.Delete && explicit,
		Retention:      ifLower(s.Retention, before.Retention),
		RetentionBytes: ifLower(s.RetentionBytes, before.RetentionBytes),
	}
	from := func(falls bool, last time.Time) time.Time {
		switch {
		case falls && explicit:
			return now
		case falls || !before.Delete:
			return g.ledger.firstCheck(now)
		}
		return last
	}
	next := applied{
		Settings: s,
		timeFrom: from(lowered.Retention != Unlimited, before.timeFrom),
		sizeFrom: from(lowered.RetentionBytes != Unlimited, before.sizeFrom),
	}
	g.applying = append(g.applying, next)
	g.requested = append(g.requested, s)
	g.compacted = g.compacted || s.Compact
	g.confirmed = false
	g.dueBelow = 0
	if !g.Tiered { // the bucket loses only whole segments
		g.dueBelow = g.offsetAfter(g.beyond(lowered))
	}
}

// ifLower returns the new value of a limit if it is lower than before, or else Unlimited.
func ifLower[T int64 | time.Duration](after, before T) T {
	if before == Unlimited || after < before {
		return after
	}
	return Unlimited
}

// Announce notes that the preview of the requested change says that it deletes the records below an
// offset now.
func (g *Log) Announce(below int64) {
	defer g.lock()()
	g.dueBelow = max(g.dueBelow, below)
}

// Confirm notes that all running nodes have the settings of the last request.
func (g *Log) Confirm() {
	defer g.lock()()
	g.applying = []applied{g.newest()}
	g.confirmed = true
}

func (g *Log) newest() applied { return g.applying[len(g.applying)-1] }

// Hold notes that a share group holds the records from an offset on. Call it after the first
// request of that kind is acknowledged, and before later ones, which raise the offset, are sent.
func (g *Log) Hold(from int64) {
	defer g.lock()()
	g.held = from
}

// RequestDeletion notes a request to delete the records below an offset, before it is sent.
func (g *Log) RequestDeletion(below int64) {
	defer g.lock()()
	if !g.newest().Delete {
		return
	}
	for r := range g.below(below) {
		r.allow("its deletion was requested")
	}
}

// ConfirmDeletion notes that such a request was acknowledged.
func (g *Log) ConfirmDeletion(below int64) {
	defer g.lock()()
	for r := range g.below(below) {
		r.demandForGood("its deletion was acknowledged")
	}
}

// SeenGone notes that consumers have found the log to start at an offset, for long enough that they
// can rely on it. What was deleted stays deleted, whatever the settings become.
func (g *Log) SeenGone(below int64) {
	defer g.lock()()
	for r := range g.below(below) {
		r.demandForGood("it had been deleted before")
	}
}

// Disturb notes a fault that may delay retention. The deadlines begin again, and the log may wait
// for the regular check.
func (g *Log) Disturb() {
	g.ledger.mu.Lock()
	defer g.ledger.mu.Unlock()
	g.dueBelow = 0
	for i := range g.records {
		g.records[i].release()
	}
}
