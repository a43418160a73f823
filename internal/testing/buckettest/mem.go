package buckettest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/pace"
	"chronik/internal/remote/bucket"
)

// Mem is a bucket in memory. It fails as SetFaults says.
type Mem struct {
	clock clock.Clock
	mu    struct {
		sync.Mutex
		objects    map[string]memObject
		unfinished map[string]time.Time // uploads, by key
		rng        *rand.Rand
		faults     Faults
		calls      map[string]int
	}
}

type memObject struct {
	content  []byte // never changes
	modified time.Time
}

var _ bucket.Bucket = (*Mem)(nil)

// Faults says how a Mem fails. The values between 0 and 1 are probabilities per call.
type Faults struct {
	Away     bool    // every call fails, as if the store could not be reached
	SlowDown float64 // the store refuses the call and asks to wait for a second
	Timeout  float64 // the call has no effect, and fails after TimeoutAfter
	Lost     float64 // the call has its effect, but fails, because its response was lost
	Half     float64 // a Create reads half of its content and leaves an unfinished upload

	TimeoutAfter   time.Duration
	DelayMax       time.Duration // before every call
	BytesPerSecond int64         // of every read and Create; 0 for no limit
}

// NewMem returns an empty bucket. The seed decides which calls fail.
func NewMem(c clock.Clock, seed uint64) *Mem {
	m := &Mem{clock: c}
	m.mu.objects, m.mu.unfinished, m.mu.calls = map[string]memObject{}, map[string]time.Time{}, map[string]int{}
	m.mu.rng = rand.New(rand.NewPCG(seed, 0))
	return m
}

// SetFaults replaces the faults. The zero value ends them.
func (m *Mem) SetFaults(f Faults) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.faults = f
}

// Calls returns the number of calls of a method so far, by the Op of its errors: "create",
// "replace", "read", "stat", "list", "delete", "sweep".
func (m *Mem) Calls(op string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.calls[op]
}

// Corrupt flips the bits of mask in one byte of an object. It reports whether there is such a byte.
func (m *Mem) Corrupt(key string, offset int64, mask byte) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	o, ok := m.mu.objects[key]
	if !ok || offset < 0 || offset >= int64(len(o.content)) {
		return false
	}
	o.content = slices.Clone(o.content)
	o.content[offset] ^= mask
	m.mu.objects[key] = o
	return true
}

func (m *Mem) Name() string { return "memory:test" }

func (m *Mem) Close() error { return nil }

// fate is the set of faults chosen for one call.
type fate struct {
	Faults
	slowDown, timeout, lost, half bool
	delay                         time.Duration
}

// begin applies a call's delay, and returns an error if the call is to fail before it takes effect.
func (m *Mem) begin(ctx context.Context, op, key string) (fate, error) {
	m.mu.Lock()
	m.mu.calls[op]++
	f := fate{Faults: m.mu.faults}
	f.slowDown, f.timeout, f.lost, f.half = m.chanceLocked(f.SlowDown), m.chanceLocked(f.Timeout), m.chanceLocked(f.Lost), m.chanceLocked(f.Half)
	if f.DelayMax > 0 {
		f.delay = time.Duration(m.mu.rng.Int64N(int64(f.DelayMax)))
	}
	m.mu.Unlock()

	err := m.wait(ctx, f.delay)
	switch {
	case err != nil:
	case f.Away:
		err = errors.New("connection refused")
	case f.slowDown:
		return f, &bucket.Error{Op: op, Bucket: m.Name(), Key: key, Kind: bucket.ErrUnavailable, Err: errors.New("503 SlowDown"), RetryAfter: time.Second}
	case f.timeout:
		if err = m.wait(ctx, f.TimeoutAfter); err == nil {
			err = errors.New("time-out")
		}
	}
	return f, m.error(op, key, bucket.ErrUnavailable, err)
}

func (m *Mem) chanceLocked(p float64) bool { return p > 0 && m.mu.rng.Float64() < p }

func (m *Mem) wait(ctx context.Context, d time.Duration) error {
	clock.Sleep(ctx, m.clock, d)
	return ctx.Err()
}

// transfer waits for as long as a slow store needs for n bytes.
func (m *Mem) transfer(ctx context.Context, f fate, n int) error {
	if f.BytesPerSecond <= 0 {
		return nil
	}
	return m.wait(ctx, pace.Rate{PerSecond: float64(f.BytesPerSecond)}.Time(float64(n)))
}

// end returns an error if the call is to fail although it has taken effect.
func (m *Mem) end(f fate, op, key string) error {
	if f.lost {
		return m.error(op, key, bucket.ErrUnavailable, errors.New("the connection was closed before the response"))
	}
	return nil
}

func (m *Mem) error(op, key string, kind, err error) error {
	if err == nil {
		return nil
	}
	return &bucket.Error{Op: op, Bucket: m.Name(), Key: key, Kind: kind, Err: err}
}

func (m *Mem) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if err := bucket.CheckKey(key); err != nil {
		return m.error("create", key, bucket.ErrMisconfigured, err)
	}
	f, err := m.begin(ctx, "create", key)
	if err != nil {
		return err
	}
	if f.half {
		_, _ = io.CopyN(io.Discard, content, size/2)
		m.mu.Lock()
		defer m.mu.Unlock()
		m.mu.unfinished[key] = m.clock.Now()
		return m.error("create", key, bucket.ErrUnavailable, errors.New("connection reset by peer"))
	}
	all, err := io.ReadAll(io.LimitReader(content, size+1))
	if err == nil && int64(len(all)) != size {
		err = fmt.Errorf("it has %d bytes, want %d", len(all), size)
	}
	if err != nil {
		return m.error("create", key, bucket.ErrContent, err)
	}
	if err := m.transfer(ctx, f, len(all)); err != nil {
		return m.error("create", key, bucket.ErrUnavailable, err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.mu.objects[key]; ok {
		return &bucket.Error{Op: "create", Bucket: m.Name(), Key: key, Kind: bucket.ErrExists}
	}
	m.mu.objects[key] = memObject{all, m.clock.Now()}
	return m.end(f, "create", key)
}

func (m *Mem) Replace(ctx context.Context, key string, content []byte) error {
	if err := bucket.CheckKey(key); err != nil {
		return m.error("replace", key, bucket.ErrMisconfigured, err)
	}
	f, err := m.begin(ctx, "replace", key)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.objects[key] = memObject{slices.Clone(content), m.clock.Now()}
	return m.end(f, "replace", key)
}

func (m *Mem) ReadAt(ctx context.Context, key string, p []byte, offset int64) (int, error) {
	o, f, err := m.find(ctx, "read", key)
	if err != nil {
		return 0, err
	}
	n := copy(p, o.content[min(offset, int64(len(o.content))):])
	if err := m.transfer(ctx, f, n); err != nil {
		return 0, m.error("read", key, bucket.ErrUnavailable, err)
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (m *Mem) Stat(ctx context.Context, key string) (bucket.Object, error) {
	o, _, err := m.find(ctx, "stat", key)
	if err != nil {
		return bucket.Object{}, err
	}
	return bucket.Object{Key: key, Size: int64(len(o.content)), Modified: o.modified}, nil
}

func (m *Mem) find(ctx context.Context, op, key string) (memObject, fate, error) {
	if err := bucket.CheckKey(key); err != nil {
		return memObject{}, fate{}, m.error(op, key, bucket.ErrMisconfigured, err)
	}
	f, err := m.begin(ctx, op, key)
	if err != nil {
		return memObject{}, f, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	o, ok := m.mu.objects[key]
	if !ok {
		return o, f, &bucket.Error{Op: op, Bucket: m.Name(), Key: key, Kind: bucket.ErrNotFound}
	}
	return o, f, m.end(f, op, key)
}

func (m *Mem) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		if _, err := m.begin(ctx, "list", prefix); err != nil {
			yield(bucket.Object{}, err)
			return
		}
		m.mu.Lock()
		objects := maps.Clone(m.mu.objects)
		m.mu.Unlock()
		for _, key := range slices.Sorted(maps.Keys(objects)) {
			o := objects[key]
			if strings.HasPrefix(key, prefix) && key > after && !bucket.Foreign(key) &&
				!yield(bucket.Object{Key: key, Size: int64(len(o.content)), Modified: o.modified}, nil) {
				return
			}
		}
	}
}

func (m *Mem) Delete(ctx context.Context, keys ...string) error {
	if len(keys) == 0 {
		return nil
	}
	for _, key := range keys {
		if err := bucket.CheckKey(key); err != nil {
			return m.error("delete", key, bucket.ErrMisconfigured, err)
		}
	}
	f, err := m.begin(ctx, "delete", keys[0])
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range keys {
		delete(m.mu.objects, key)
	}
	return m.end(f, "delete", keys[0])
}

func (m *Mem) Sweep(ctx context.Context, prefix string, before time.Time) (int, error) {
	if _, err := m.begin(ctx, "sweep", prefix); err != nil {
		return 0, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	had := len(m.mu.unfinished)
	maps.DeleteFunc(m.mu.unfinished, func(key string, begun time.Time) bool {
		return strings.HasPrefix(key, prefix) && begun.Before(before)
	})
	return had - len(m.mu.unfinished), nil
}
