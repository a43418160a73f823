package peer

import (
	"slices"
	"time"

	"chronik/internal/base/kafka"
)

// A link with too little bandwidth delivers, but late. Pings show that too, because they do not
// queue behind the frames that they count (delivery.go). If a ping said 12, and half a second later
// the receiver still waits for frame 10, the frames are in a queue.

const (
	// queueTime is the delay from which frames count as queued.
	queueTime = 450 * time.Millisecond
	// congestedAfter is how long they must queue without a break. It exceeds Limits.Lost, after
	// which a dead connection is replaced.
	congestedAfter = 3 * time.Second
)

// queue tracks how late the frames of a data connection arrive.
type queue struct {
	awaited uint64        // a ping has announced this many frames
	at      time.Duration // at this time
	since   time.Duration // frames have been late since then; 0 if they are not
	// waiting counts the checks since then at which the receiver waited for a frame, less those at
	// which it was busy. A slow disk delays frames, too.
	waiting int
}

func (l *link) noteQueueLocked(sent []sentFrames, now time.Duration) {
	q := &l.delivery.queue
	i := slices.IndexFunc(sent, func(s sentFrames) bool { return s.kind == l.kind && s.dialled != l.dialled })
	if i < 0 || now-q.at < queueTime {
		return
	}
	switch {
	case l.delivery.read.Load() >= q.awaited:
		*q = queue{}
	case q.since == 0:
		q.since = q.at
	case l.delivery.reading.Load():
		q.waiting = min(q.waiting+1, waitingMax)
	default:
		q.waiting = max(q.waiting-1, -waitingMax)
	}
	q.awaited = sent[i].frames
	q.at = now
}

// waitingMax bounds queue.waiting, so that it follows a change of the cause.
const waitingMax = 6

// Congested returns the peers whose frames have been queueing in the network for seconds, sorted.
func (n *Node) Congested() []kafka.BrokerID {
	var ids []kafka.BrokerID
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range n.mu.links {
		if q := &l.delivery.queue; q.since > 0 && q.at-q.since >= congestedAfter && q.waiting > 0 {
			ids = append(ids, l.peer.Load().Broker)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
