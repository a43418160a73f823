package recall

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
)

// storeClock moves only while the store responds, and its timers end when the test wants.
type storeClock struct {
	clock.System
	now    atomic.Int64 // nanoseconds
	mu     sync.Mutex
	timers []func()
}

func (c *storeClock) Now() time.Time { return time.Unix(0, c.now.Load()) }

func (c *storeClock) AfterFunc(_ time.Duration, f func()) clock.Timer {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timers = append(c.timers, f)
	return c.System.AfterFunc(time.Hour, f)
}

func (c *storeClock) expire() {
	c.mu.Lock()
	timers := c.timers
	c.timers = nil
	c.mu.Unlock()
	for _, f := range timers {
		f()
	}
}

// objectStore has the objects of a bucket. Each request takes a time of the clock until the first
// byte.
type objectStore struct {
	bucket.Bucket
	clock storeClock
	delay time.Duration
	load  time.Duration // in addition, for objects with records

	mu     sync.Mutex
	ranges []string
	open   int
}

// from makes a store the one that the reader of a history uses.
func (h *history) from(s *objectStore) *objectStore {
	s.Bucket = h.bucket
	h.reader.o.Bucket, h.reader.o.Clock, h.reader.streams.clock, h.reader.cache.clock = s, &s.clock, &s.clock, &s.clock
	return s
}

func (s *objectStore) ReadAt(ctx context.Context, key string, p []byte, offset int64) (int, error) {
	s.wait(key)
	return s.Bucket.ReadAt(ctx, key, p, offset)
}

func (s *objectStore) Download(ctx context.Context, key string, offset, length int64) io.ReadCloser {
	s.wait(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open++
	s.ranges = append(s.ranges, rangeOf(offset, length))
	return &body{ReadCloser: bucket.Download(ctx, s.Bucket, key, offset, length), of: s}
}

func (s *objectStore) wait(key string) {
	s.clock.now.Add(int64(s.delay))
	if k, _ := format.ParseKey(key); !k.Manifest {
		s.clock.now.Add(int64(s.load))
	}
}

func rangeOf(offset, length int64) string { return fmt.Sprintf("%d+%d", offset, length) }

func (s *objectStore) state() (open int, ranges []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open, slices.Clone(s.ranges)
}

type body struct {
	io.ReadCloser
	of     *objectStore
	closed sync.Once
}

func (b *body) Close() error {
	b.closed.Do(func() {
		b.of.mu.Lock()
		defer b.of.mu.Unlock()
		b.of.open--
	})
	return b.ReadCloser.Close()
}

// TestConsumerPauses checks that the request of a consumer which does not go on ends, and that the
// consumer can continue later.
func TestConsumerPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, orders, nil)
		s := h.from(&objectStore{})
		h.add(300, 50_000, 0, nil)
		h.upload()
		_, res, err := h.read(h.query(0, 1))
		must(t, err)
		idle := func() bool { return h.reader.downloads.waiting() == 0 }
		testkit.Eventually(t, "the end of the downloads", idle)
		if open, ranges := s.state(); open != 1 || len(ranges) != 1 {
			t.Errorf("%d requests for the ranges %v wait for the consumer, want one for the whole object", open, ranges)
		}
		s.clock.expire()
		if open, _ := s.state(); open != 0 {
			t.Errorf("%d requests are open after %v", open, streamIdle)
		}
		h.readAll(res.Next, func() int { return 1 << 20 })
	})
}

// TestSlowConsumer checks that a consumer which needs long for what was downloaded does not keep a
// request waiting.
func TestSlowConsumer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, orders, nil)
		s := h.from(&objectStore{})
		h.add(300, 50_000, 0, nil)
		h.upload()
		h.readAll(0, func() int {
			testkit.Eventually(t, "the end of the downloads", func() bool { return h.reader.downloads.waiting() == 0 })
			s.clock.now.Add(int64(streamIdle))
			s.clock.expire()
			return 4 << 20
		})
		_, ranges := s.state()
		for _, r := range ranges[1:] {
			var at, length int64
			if _, err := fmt.Sscanf(r, "%d+%d", &at, &length); err != nil || length > bucket.PartSize+partBytes {
				t.Errorf("the ranges %v were downloaded", ranges)
				break
			}
		}
	})
}

// TestIdleRequestsAreBounded checks that the request which has waited longest ends if there are too
// many.
func TestIdleRequestsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &objectStore{Bucket: buckettest.NewMem(clock.System{}, 0)}
		all := streams{clock: &s.clock}
		for i := range 2 * streamsIdleMax {
			segment := &format.Segment{Intervals: []format.Interval{{Length: 10}, {Position: 10, Length: 10}}}
			p := part{object: &format.Object{Key: fmt.Sprint(i), Size: 30}, segment: segment}
			if !all.open(t.Context(), s, p, true).pause() {
				t.Fatal("the request does not go on")
			}
		}
		if open, _ := s.state(); open != streamsIdleMax || all.all[0].object != fmt.Sprint(streamsIdleMax) {
			t.Errorf("%d requests are open, the oldest one for object %s", open, all.all[0].object)
		}
		all.close()
		if open, _ := s.state(); open != 0 {
			t.Errorf("%d requests are open at the end", open)
		}
	})
}
