package recall

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/remote/bucket"
)

// Serving a whole object costs a store much less than serving the same bytes in ranges, because it
// can send the file without copying. So a sequential consumer gets one request for the rest of an
// object. For an object of 128 MiB, that is one request instead of 16.
//
// Each span of 8 MiB is still a separate download, which begins when the consumer reaches the
// previous span. In between, the request is idle and TCP holds the store back. If the consumer does
// not return within streamIdle, the request ends.

const (
	// streamIdle is how long a request to the store stays open for the object's next span (about 8
	// MiB). A slower consumer gets a range request for each span.
	streamIdle = 2 * time.Second
	// streamsIdleMax is the number of idle requests beyond which the oldest one ends, because each
	// can fill some MB of the kernel's buffers.
	streamsIdleMax = 8
)

// streams has the read requests to the store that are running, or idle between two spans of an
// object.
type streams struct {
	clock clock.Clock

	mu   sync.Mutex
	all  []*stream // oldest first
	fast time.Time // when a response last arrived within nearDelay
}

// stream is a request to the store for a span of an object (about 8 MiB), or for the whole rest of
// the object.
type stream struct {
	body   io.ReadCloser
	of     *streams
	object string
	end    int64     // the end of the requested byte range
	asked  time.Time // when the request was sent; zero once there was a response

	// Guarded by streams.mu.
	at   int64       // the end of the span that is being read, or was read last
	idle clock.Timer // nil while a span is being read
	then func()      // starts the download of the following span
}

// open returns a request that begins at part p. It resumes an idle request that stopped there, or
// starts a new one. A new request goes to the end of the object if whole is true.
func (s *streams) open(ctx context.Context, b bucket.Bucket, p part, whole bool) *stream {
	next := p.position() + p.rest()
	if t := s.resume(p.object.Key, p.position(), next); t != nil {
		return t
	}
	t := &stream{of: s, object: p.object.Key, at: next, end: next, asked: s.clock.Now()}
	if whole {
		t.end = max(next, p.object.Size)
	}
	t.body = bucket.Download(ctx, b, t.object, p.position(), t.end-p.position())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = append(s.all, t)
	return t
}

// resume returns the idle request that stopped at the byte position from, and prepares it to read
// up to the position to; nil if there is no such request.
func (s *streams) resume(object string, from, to int64) *stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.all {
		if t.idle != nil && t.object == object && t.at == from {
			t.idle.Stop()
			t.idle, t.at = nil, to
			return t
		}
	}
	return nil
}

// follow arranges for the function then to be called once a running request has read the span
// before p. It returns false if no request continues at p.
func (s *streams) follow(p part, then func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.all {
		if t.idle == nil && t.object == p.object.Key && t.at == p.position() && t.end > t.at {
			t.then = then
			return true
		}
	}
	return false
}

func (t *stream) Read(b []byte) (int, error) {
	n, err := t.body.Read(b)
	if n > 0 && !t.asked.IsZero() {
		t.of.responded(t.of.clock.Now().Sub(t.asked))
		t.asked = time.Time{}
	}
	return n, err
}

// pause is called when a span was read. It returns false if the request does not go on after the
// span.
func (t *stream) pause() bool {
	if t.end == t.at {
		return false
	}
	s := t.of
	s.mu.Lock()
	t.idle = s.clock.AfterFunc(streamIdle, func() { s.expire(t) })
	then := t.then
	t.then = nil
	var oldest *stream
	idle := 0
	for _, t := range slices.Backward(s.all) {
		if t.idle != nil {
			idle++
			oldest = t
		}
	}
	s.mu.Unlock()
	if idle > streamsIdleMax {
		s.expire(oldest)
	}
	if then != nil {
		then()
	}
	return true
}

// stop ends a request that is not idle.
func (t *stream) stop() {
	t.of.mu.Lock()
	t.of.removeLocked(t)
	t.of.mu.Unlock()
	_ = t.body.Close()
}

// expire ends a request if it is idle.
func (s *streams) expire(t *stream) {
	s.mu.Lock()
	expired := t.idle != nil && s.removeLocked(t)
	s.mu.Unlock()
	if expired {
		t.idle.Stop()
		_ = t.body.Close()
	}
}

func (s *streams) removeLocked(t *stream) bool {
	i := slices.Index(s.all, t)
	if i >= 0 {
		s.all = slices.Delete(s.all, i, i+1)
	}
	return i >= 0
}

// close ends the idle requests.
func (s *streams) close() {
	s.mu.Lock()
	all := slices.Clone(s.all)
	s.mu.Unlock()
	for _, t := range all {
		s.expire(t)
	}
}

const (
	// A store counts as near if a response begins within nearDelay. One connection is then as fast
	// as several.
	nearDelay = 5 * time.Millisecond
	// nearFor is how long a store counts as near after one fast response. It is long because a busy
	// store responds slowly, and parallel ranges would only add to its load.
	nearFor = time.Hour
)

// near reports whether the store has lately responded within nearDelay.
func (s *streams) near() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.fast.IsZero() && s.clock.Now().Sub(s.fast) < nearFor
}

// responded records the latency of a response: the delay until its first byte.
func (s *streams) responded(delay time.Duration) {
	if delay > nearDelay {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fast = s.clock.Now()
}

// timed is an io.ReaderAt that reports the duration of each read to streams.
type timed struct {
	io.ReaderAt
	of *streams
}

func (t timed) ReadAt(p []byte, offset int64) (int, error) {
	began := t.of.clock.Now()
	n, err := t.ReaderAt.ReadAt(p, offset)
	if n > 0 {
		t.of.responded(t.of.clock.Now().Sub(began))
	}
	return n, err
}
