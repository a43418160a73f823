package listener

import (
	"slices"
	"time"
)

// delays estimates how long the node has kept a request waiting since its client sent it. While the
// read loop is held up by one request, the next ones wait unseen in the sockets, and their timeouts
// run. The time that a request takes to upload is not the node's delay.
//
// Java has five requests in flight, so a request has waited for at most the four before it. If each
// of them has held the read loop for 4 s, its timeout began 16 s ago.
//
// librdkafka fills both sockets with any number of requests. Its own holds about five steps of
// stepBytes. The node's may have grown to 32 MB, so marks record when its bytes arrived. librdkafka
// waits twice as long as it says, so the estimate is half of the time in both sockets. It is never
// less than the steps, because a proxy may hide a buffer.
type delays struct {
	steps  [5]time.Duration // how long the current step and the last ones have held the read loop
	busy   time.Duration    // how long all requests have held it since the socket was last empty
	bytes  int64            // size of the requests in the current step
	total  int64            // size of all finished requests
	marks  []mark           // in ascending order
	since  time.Time        // when the current request began to hold the read loop
	ended  time.Time        // when the previous one ceased to
	idle   time.Duration    // how much longer the read loop has lately waited than it was held
	unread func() int64     // returns the number of bytes in the node's socket; may be nil
}

// mark says that the connection's bytes below end had arrived at a time.
type mark struct {
	end int64
	at  time.Time
}

const (
	stepBytes = 900_000 // a little less than a full request
	// emptySocket is the idle time which shows that no request is waiting.
	emptySocket = 50 * time.Millisecond
	// markEvery is the least time between marks, and the least delay that is worth one.
	markEvery = time.Second
)

// arrive begins a request, whose first bytes the read loop has found.
func (d *delays) arrive(now time.Time) {
	d.since = now
	if d.idle += min(now.Sub(d.ended), emptySocket); d.idle >= emptySocket {
		clear(d.steps[:])
		d.busy = 0
		d.idle = 0
	}
}

func (d *delays) inSteps() (sum time.Duration) {
	for _, held := range d.steps {
		sum += held
	}
	return sum
}

// before returns how long the current request had waited at a time after its arrival.
func (d *delays) before(at time.Time) time.Duration {
	sum := d.inSteps() + at.Sub(d.since)
	if len(d.marks) == 0 {
		return sum
	}
	return max(sum, (sum+at.Sub(d.marks[0].at))/2)
}

// atMost returns the longest that the current request of librdkafka is likely to have waited: the
// whole time in both sockets, and at least half as much again as the steps, for hidden buffers. But
// it was sent after the socket was last empty. So the third request of a burst has waited for two.
func (d *delays) atMost(at time.Time) time.Duration {
	own := at.Sub(d.since)
	likely := d.inSteps() * 3 / 2
	switch {
	case d.unread == nil: // nothing is known about the node's socket
		likely = d.inSteps() * 2
	case len(d.marks) > 0:
		likely = max(likely, d.inSteps()+d.since.Sub(d.marks[0].at))
	}
	return min(likely, d.busy) + own
}

// finish ends a request. unlimited says that its client does not limit its requests in flight.
func (d *delays) finish(now time.Time, bytes int64, unlimited bool) {
	held := now.Sub(d.since)
	d.ended = now
	d.steps[0] += held
	d.busy += held
	d.idle = max(0, d.idle-held)
	d.total += bytes
	if unlimited {
		d.updateMarks()
	}
	if d.bytes += bytes; d.bytes >= stepBytes || !unlimited {
		copy(d.steps[1:], d.steps[:])
		d.steps[0], d.bytes = 0, 0
	}
}

func (d *delays) updateMarks() {
	due := len(d.marks) == 0 || d.since.Sub(d.marks[len(d.marks)-1].at) >= markEvery
	if due && d.unread != nil && d.inSteps() >= markEvery {
		d.marks = append(d.marks, mark{end: d.total + d.unread(), at: d.since})
	}
	d.marks = slices.DeleteFunc(d.marks, func(m mark) bool { return m.end <= d.total })
}
