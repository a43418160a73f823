//go:build integration

package table

import (
	"bytes"
	"context"
	"io"
	"iter"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"chronik/internal/remote/bucket"
)

// ending says what becomes of the last call of a process.
type ending int

const (
	unsent    ending = iota // it has no effect
	unheard                 // it has its effect, but the process is gone before the response
	underWay                // as unsent, but what it writes arrives later, when others may have continued
	suspended               // the process does not end: it continues after a pause, with this call
	endings
)

// mortal is the bucket as one process sees it. The process ends at one of its calls.
type mortal struct {
	bucket.Bucket
	late *sync.WaitGroup // requests that are under way

	mu struct {
		sync.Mutex
		at    string // the process ends at its next call for a key that contains it; "" for never
		how   ending
		pause time.Duration
		over  bool
	}
	end chan struct{} // closed at the last call
}

func newMortal(b bucket.Bucket, late *sync.WaitGroup) *mortal {
	return &mortal{Bucket: b, late: late, end: make(chan struct{})}
}

// doom ends the process at its next call for a key that contains a text.
func (m *mortal) doom(at string, how ending, pause time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.at, m.mu.how, m.mu.pause = at, how, pause
}

// next reports whether a call is the last one. A process that is gone has no more.
func (m *mortal) next(key string) (last, gone bool, how ending, pause time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.over || m.mu.at == "" || !strings.Contains(key, m.mu.at) {
		return false, m.mu.over, 0, 0
	}
	m.mu.at, m.mu.over = "", m.mu.how != suspended
	return true, false, m.mu.how, m.mu.pause
}

// write carries out a call of the process, unless it has ended. The calls of a process that is gone
// end with its context.
func (m *mortal) write(ctx context.Context, key string, do func(context.Context) error) error {
	return m.call(ctx, key, do, func(pause time.Duration) {
		m.late.Go(func() {
			time.Sleep(pause)
			_ = do(context.WithoutCancel(ctx))
		})
	})
}

// read is write for calls that change nothing.
func (m *mortal) read(ctx context.Context, key string, do func(context.Context) error) error {
	return m.call(ctx, key, do, func(time.Duration) {})
}

func (m *mortal) call(ctx context.Context, key string, do func(context.Context) error, later func(time.Duration)) error {
	last, gone, how, pause := m.next(key)
	if !last && !gone {
		return do(ctx)
	}
	anyway := context.WithoutCancel(ctx)
	if last {
		switch how {
		case unheard:
			_ = do(anyway)
		case underWay:
			later(pause)
		}
		close(m.end)
		if how == suspended {
			time.Sleep(pause)
			return do(anyway)
		}
	}
	<-ctx.Done()
	return ctx.Err()
}

func (m *mortal) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	all, err := io.ReadAll(content)
	if err != nil {
		return err
	}
	return m.write(ctx, key, func(ctx context.Context) error { return m.Bucket.Create(ctx, key, bytes.NewReader(all), size) })
}

func (m *mortal) Replace(ctx context.Context, key string, content []byte) error {
	return m.write(ctx, key, func(ctx context.Context) error { return m.Bucket.Replace(ctx, key, content) })
}

func (m *mortal) ReadAt(ctx context.Context, key string, p []byte, offset int64) (n int, err error) {
	err = m.read(ctx, key, func(ctx context.Context) (err error) {
		n, err = m.Bucket.ReadAt(ctx, key, p, offset)
		return err
	})
	return n, err
}

func (m *mortal) Stat(ctx context.Context, key string) (o bucket.Object, err error) {
	err = m.read(ctx, key, func(ctx context.Context) (err error) {
		o, err = m.Bucket.Stat(ctx, key)
		return err
	})
	return o, err
}

func (m *mortal) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		if err := m.read(ctx, prefix, func(context.Context) error { return nil }); err != nil {
			yield(bucket.Object{}, err)
			return
		}
		m.Bucket.List(ctx, prefix, after)(yield)
	}
}

func (m *mortal) Delete(ctx context.Context, keys ...string) error {
	return m.write(ctx, strings.Join(keys, ""), func(ctx context.Context) error { return m.Bucket.Delete(ctx, keys...) })
}

// draw returns a random end: at any call, or at one of the writes that make a commit. Pauses are
// often short, so that others commit at the same time.
func draw(rng *rand.Rand) (at string, how ending, pause time.Duration) {
	return []string{"/", "/data/", "-m0.avro", "/snap-", "/metadata/v", "/metadata/v", "hint"}[rng.IntN(7)], ending(rng.IntN(int(endings))), time.Duration(rng.Int64N(1 + rng.Int64N(int64(20*time.Second))))
}
