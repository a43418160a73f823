package serde

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/coord/schemas/avro"
	"chronik/internal/coord/schemas/jsonschema"
	"chronik/internal/coord/schemas/protobuf"
	"chronik/internal/coord/schemas/schema"
)

// Registry is the source of schemas.
type Registry interface {
	// Schema returns the schema with that ID. The error wraps ErrNotFound if there is none.
	Schema(ctx context.Context, id ID) (*schema.Source, error)
}

var (
	// ErrNotFound is wrapped by the error for an ID that no schema has.
	ErrNotFound = errors.New("the schema registry has no such schema")
	// ErrUnreadable is wrapped by the error for a schema that exists but cannot be parsed.
	ErrUnreadable = errors.New("the schema cannot be read")
	// ErrNotLoaded is returned by Cache.Peek for a schema that is not in memory.
	ErrNotLoaded = errors.New("the schema is not loaded")
)

// The bounds of a Cache. Beyond them it drops the least recently used schemas.
const (
	CacheSchemasMax   = 1000
	CacheTextBytesMax = 32 << 20 // includes the texts of referenced schemas
)

// Cache has parsed schemas by their IDs. It is safe for concurrent use.
type Cache[T any] struct {
	registry   Registry
	parse      func(*schema.Source) (T, error)
	clock      clock.Clock
	retryAfter time.Duration

	mu struct {
		contain.RWMutex
		entries map[ID]*entry[T]
		loading map[ID]chan struct{}
		loads   int64 // counts loads, and serves as the logical clock for entry.used
		bytes   int
	}
}

type entry[T any] struct {
	value T
	err   error
	until time.Time // when a cached err expires
	bytes int
	used  atomic.Int64
}

// NewCache returns an empty cache. It remembers for retryAfter that a schema does not exist or
// cannot be read. It does not remember other errors.
func NewCache[T any](
	r Registry, parse func(*schema.Source) (T, error), c clock.Clock, retryAfter time.Duration,
) *Cache[T] {
	cache := &Cache[T]{registry: r, parse: parse, clock: c, retryAfter: retryAfter}
	cache.mu.entries, cache.mu.loading = map[ID]*entry[T]{}, map[ID]chan struct{}{}
	return cache
}

// Len returns the number of IDs in memory.
func (c *Cache[T]) Len() int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return len(c.mu.entries)
}

// Peek is like Get, but returns ErrNotLoaded instead of asking the registry. It neither waits nor
// allocates.
func (c *Cache[T]) Peek(id ID) (value T, err error) {
	c.mu.RLock()
	e, now := c.mu.entries[id], c.mu.loads
	c.mu.RUnlock()
	if !c.current(e) {
		return value, ErrNotLoaded
	}
	if e.used.Load() != now {
		e.used.Store(now)
	}
	return e.value, e.err
}

func (c *Cache[T]) current(e *entry[T]) bool {
	return e != nil && (e.err == nil || c.clock.Now().Before(e.until))
}

// Get returns a schema. An error that wraps neither ErrNotFound nor ErrUnreadable means that the
// registry did not answer. Concurrent calls for one ID share a request.
func (c *Cache[T]) Get(ctx context.Context, id ID) (T, error) {
	for {
		value, err := c.Peek(id)
		if !errors.Is(err, ErrNotLoaded) {
			return value, err
		}
		loaded, busy, arrived := c.claim(id)
		if arrived {
			continue
		}
		if !busy {
			return c.load(ctx, id)
		}
		select {
		case <-loaded:
		case <-ctx.Done():
			return value, ctx.Err()
		}
	}
}

// claim makes the caller load a schema, unless another call is busy with that or the schema has
// arrived meanwhile. loaded is closed when the other call is done.
func (c *Cache[T]) claim(id ID) (loaded chan struct{}, busy, arrived bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	loaded, busy = c.mu.loading[id]
	arrived = c.current(c.mu.entries[id])
	if !busy && !arrived {
		c.mu.loading[id] = make(chan struct{})
	}
	return loaded, busy, arrived
}

func (c *Cache[T]) load(ctx context.Context, id ID) (T, error) {
	e := new(entry[T])
	err := contain.Do(func() error { // other calls wait for this one
		source, err := c.registry.Schema(ctx, id)
		if err != nil {
			return err
		}
		stored := *source
		stored.Stored = true
		if e.value, err = c.parse(&stored); err != nil {
			return fmt.Errorf("%w: %w", ErrUnreadable, err)
		}
		e.bytes = textBytes(source)
		return nil
	})
	if err != nil {
		e.err, e.until = err, c.clock.Now().Add(c.retryAfter)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.mu.loading[id])
	delete(c.mu.loading, id)
	if err == nil || c.retryAfter > 0 && (errors.Is(err, ErrNotFound) || errors.Is(err, ErrUnreadable)) {
		c.addLocked(id, e)
	}
	return e.value, err
}

func textBytes(s *schema.Source) int {
	bytes := len(s.Text)
	references, _ := s.Flatten() // cannot fail: the schema has been parsed
	for _, r := range references {
		bytes += len(r.Source.Text)
	}
	return bytes
}

func (c *Cache[T]) addLocked(id ID, e *entry[T]) {
	c.dropLocked(id)
	for len(c.mu.entries) >= CacheSchemasMax || len(c.mu.entries) > 0 && c.mu.bytes+e.bytes > CacheTextBytesMax {
		oldest, used := ID{}, c.mu.loads+1
		for id, o := range c.mu.entries {
			if u := o.used.Load(); u < used {
				oldest, used = id, u
			}
		}
		c.dropLocked(oldest)
	}
	// Entries that are used from now on will count as more recent than this new one.
	e.used.Store(c.mu.loads + 1)
	c.mu.entries[id], c.mu.bytes, c.mu.loads = e, c.mu.bytes+e.bytes, c.mu.loads+2
}

func (c *Cache[T]) dropLocked(id ID) {
	if e := c.mu.entries[id]; e != nil {
		c.mu.bytes -= e.bytes
		delete(c.mu.entries, id)
	}
}

// Parse parses a schema of any type; an empty type stands for Avro. The error wraps
// schema.ErrLimit if the schema exceeds a limit.
func Parse(source *schema.Source) (s schema.Schema, err error) {
	defer contain.Recover(&err)
	if !source.Stored {
		if err := source.Conflict(); err != nil {
			return nil, err
		}
	}
	if s, err = parse(source); err == nil && len(s.Canonical()) > schema.TextBytesMax {
		// Numbers can get longer in canonical form, and a registry must be able to parse the text
		// that it stores.
		return nil, schema.Limit("in canonical form the schema has more than %d bytes; split it with references",
			schema.TextBytesMax)
	}
	return s, err
}

// Example returns a value, as JSON, of a schema that a registry has stored.
func Example(source *schema.Source) ([]byte, error) {
	stored := *source
	stored.Stored = true
	s, err := Parse(&stored)
	if err != nil {
		return nil, err
	}
	return s.Example()
}

func parse(source *schema.Source) (schema.Schema, error) {
	switch source.Type {
	case schema.Avro, "":
		return avro.Parse(source)
	case schema.Protobuf:
		return protobuf.Parse(source)
	case schema.JSON:
		return jsonschema.Parse(source)
	}
	return nil, fmt.Errorf("the schema type %.40q is unknown; use AVRO, PROTOBUF or JSON", source.Type)
}
