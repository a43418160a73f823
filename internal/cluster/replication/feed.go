package replication

import (
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
)

// feed is the leader's state for sending one partition to one follower. It begins with a Follow
// frame, and belongs to the connection on which that arrived.
type feed struct {
	o       *outbound
	request follow

	// Guarded by o.mu.
	state   feedState
	again   bool // leadership started during the answer: answer again before parking
	until   time.Time
	queued  bool // in o.mu.dirty
	starved bool // the window is full or a limit is reached; an ack queues the feed
	held    bool // in o.mu.held
	lagging bool // the high watermark moved since the last read
	listed  bool // in o.mu.lagging
	due     bool // the high watermark has waited long enough
	// early is the last ack that arrived before the session started. early.session is 0 if there
	// was none.
	early   ack
	window  window
	reply   *replica.FollowDecision // the answer for the sender to write, unless it is FollowStream
	session replica.Session         // nil until the session starts

	// Used by the sender.
	next          kafka.Offset
	highWatermark kafka.Offset // as last sent
	logStart      kafka.Offset
	perOffset     float64 // recent average of bytes per offset
	growth        growth
	limits        []limit
	limitsAt      metadata.Offset // of the image that limits were computed from; -1 at first
}

type feedState uint8

const (
	feedAdmitting feedState = iota // the Follow was not answered yet
	feedParked                     // the Follow is newer than this node's metadata
	feedStreaming
	feedMoved // to the other connection; acks may still arrive
	feedAnswering
	feedEnded
)

// newer reports whether f belongs to a later Follow of the same follower than g.
func (f *feed) newer(g *feed) bool {
	if f.request.brokerEpoch != g.request.brokerEpoch {
		return f.request.brokerEpoch > g.request.brokerEpoch
	}
	return f.request.session > g.request.session
}

// backlog estimates the number of bytes still to be sent.
func (f *feed) backlog(logEnd kafka.Offset) int64 {
	return int64(float64(logEnd-f.next) * f.perOffset)
}

// window counts the bytes of one partition that were sent and not acknowledged. An acknowledgement
// names an offset, so each entry maps the end offset of a frame to its size. At windowEntries
// entries, neighbours are merged, which only delays the release of their bytes. The window of an
// idle partition takes no memory.
type window struct {
	bytes   int64
	entries []windowEntry
}

const windowEntries = 32

type windowEntry struct {
	end   kafka.Offset
	bytes int64
}

func (w *window) sent(end kafka.Offset, bytes int64) {
	w.bytes += bytes
	if len(w.entries) == windowEntries {
		for i := range windowEntries / 2 {
			a, b := w.entries[2*i], w.entries[2*i+1]
			w.entries[i] = windowEntry{b.end, a.bytes + b.bytes}
		}
		w.entries = w.entries[:windowEntries/2]
	}
	w.entries = append(w.entries, windowEntry{end, bytes})
}

// acked returns how many bytes the acknowledgement releases.
func (w *window) acked(end kafka.Offset) (freed int64) {
	n := 0
	for n < len(w.entries) && w.entries[n].end <= end {
		freed += w.entries[n].bytes
		n++
	}
	if n > 0 {
		w.entries = w.entries[:copy(w.entries, w.entries[n:])]
		w.bytes -= freed
	}
	return freed
}
