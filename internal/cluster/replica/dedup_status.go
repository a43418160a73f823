package replica

import (
	"fmt"
	"sync"
	"time"

	"chronik/internal/base/kafka"
)

// Window describes a partition's deduplication on its leader.
type Window struct {
	Dropped int64 `json:"dropped"` // the records that this process has dropped as duplicates
	// Offsets is the size of the window: chronik.dedup.records, or less while it is too short.
	Offsets int64 `json:"window_offsets"`
	// CoversSeconds is the time in which the partition gets that many records, at the rate of the
	// last one or two minutes; 0 if it has got none.
	CoversSeconds float64 `json:"window_seconds"`
	// Short says why a batch of the last 10 minutes has met a window that was too short.
	Short string `json:"short,omitempty"`
	// NoIDs means that no record in the window has the header, as when its name is misspelled.
	NoIDs bool `json:"no_ids,omitempty"`
}

// windowView is the part of a window that Partition.Window reads. It has a mutex of its own,
// because a status must not wait for the disk.
type windowView struct {
	sync.Mutex
	offsets int64   // the size of a window that is too short; otherwise -1
	marks   [2]mark // an earlier end of the log and a later one, for the rate
	short   shortage
	noIDs   bool
}

// shortage is the last time that a batch met a window that was too short.
type shortage struct {
	at      time.Time
	offsets int64
	why     string
}

func (d *deduplication) noteShort(w *window, now time.Time) {
	s := shortage{at: now, offsets: int64(w.End() - w.Start())}
	switch {
	case w.Starved():
		s.why = "the node's memory for windows is used up"
	case w.failure != nil:
		s.why = "the older records could not be read"
	default:
		s.why = "the older records were not loaded within 2 s"
	}
	w.shown.Lock()
	if last := w.shown.short; last.why == s.why && now.Sub(last.at) < windowIdle {
		s.offsets = min(s.offsets, last.offsets)
	}
	w.shown.short = s
	w.shown.Unlock()
	p := d.p
	if suppressed, ok := p.node.windows.log.Allow(p.topic, now); ok {
		p.node.log.Warn("a deduplication window is too short; duplicates may be stored", "topic", p.topic,
			"partition", p.id.Partition, "offsets", s.offsets, "reason", s.why, "error", w.failure, "suppressed", suppressed)
	}
}

// Window returns the state of a partition whose topic has chronik.dedup.header.
func (p *Partition) Window() Window {
	s := Window{Offsets: int64(p.Config().Dedup.Records)}
	if !p.Config().Deduplicates() {
		return Window{Short: "there is no window, because the brokers' log.cleanup.policy compacts the topic"}
	}
	d := p.dedup.Load()
	if d == nil {
		return s
	}
	s.Dropped = d.dropped.Load()
	since, _ := p.leadership()
	w := d.current.Load()
	if w == nil || w.leadsSince != since {
		return s
	}
	now, end := p.node.clock.Now(), p.disk.LogEnd()
	w.shown.Lock()
	defer w.shown.Unlock()
	s.NoIDs = w.shown.noIDs
	if w.shown.offsets >= 0 {
		s.Offsets = w.shown.offsets
	}
	if from := w.shown.marks[0]; end > from.end {
		elapsed := max(now.Sub(from.at), time.Second)
		s.CoversSeconds = elapsed.Seconds() * float64(s.Offsets) / float64(end-from.end)
	}
	if short := w.shown.short; short.why != "" && now.Sub(short.at) < windowIdle {
		s.Short = fmt.Sprintf("the window had only %d of %d offsets, because %s",
			short.offsets, w.settings.Records, short.why)
	}
	return s
}

// HasShortenedBatches is config.Topic.HasShortenedBatches for the partition's topic.
func (p *Partition) HasShortenedBatches() bool { return p.Config().HasShortenedBatches() }

// WindowBytes returns the memory that this node's deduplication windows hold, and its limit.
func (m *Manager) WindowBytes() (used, limit int64) {
	return m.node.windows.budget.Used(), m.node.windows.budget.Limit
}

// mark is the end of a log at a time.
type mark struct {
	at  time.Time
	end kafka.Offset
}

// observe updates what Partition.Window shows. appending says that a batch meets the window. The
// caller holds the slot.
func (d *deduplication) observe(w *window, appending bool) {
	now, short := d.p.node.clock.Now(), w.Start() > w.Floor(d.p.LogStart())
	w.shown.Lock()
	if w.shown.offsets = -1; short {
		w.shown.offsets = int64(w.End() - w.Start())
	}
	w.shown.noIDs = !appending && !short && w.IDs() == 0 && w.End() > w.Start()
	if now.Sub(w.shown.marks[1].at) >= time.Minute {
		w.shown.marks = [2]mark{w.shown.marks[1], {now, d.p.disk.LogEnd()}}
	}
	w.shown.Unlock()
	if short && appending {
		d.noteShort(w, now)
	}
}
