package recall

import (
	"container/list"
	"context"
	"sort"
	"sync"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// catalog uses a partition's manifests in the bucket to find the object that contains an offset.
type catalog struct {
	o         *Options
	downloads *downloads
	streams   *streams
	heads     lru[kafka.TopicPartition, *head] // the newest manifest of each partition that was read
	older     lru[string, *format.Manifest]    // older manifests, by key
}

// head is the most recently loaded manifest of a partition. It stays valid for the offsets that it
// lists until they expire or the tier is emptied, so a new upload does not make readers of old
// records load another manifest. Only a lost object causes a reload.
type head struct {
	id         format.ID
	generation int32
	manifest   *format.Manifest
	losses     int64 // the value of downloads.losses before the manifest was loaded
	// followed is true if another cluster wrote the directory at that time. It may be rolled back,
	// and then lists other objects for the same offsets in the same generation.
	followed bool
}

// covers reports whether the cached manifest is current and contains offset.
func (h *head) covers(t *metadata.Tier, offset kafka.Offset) bool {
	if h.followed && h.id != format.ID(t.Manifest) {
		return false
	}
	return h.generation == t.Generation && h.manifest.Start() <= offset && offset < h.manifest.End()
}

// object returns the tier's object that contains an offset.
func (c *catalog) object(l replica.RemoteLog, offset kafka.Offset, wake chan<- struct{}) (*format.Object, error) {
	h, ok := c.heads.get(l.Partition)
	if !ok || !h.covers(l.Tier, offset) {
		id := format.ID(l.Tier.Manifest)
		if ok && h.id == id {
			return nil, kafka.ErrKafkaStorageError.With("the manifest %s lists the offsets %d to %d, not %d",
				format.ManifestKey(c.o.Directory(), l.Partition, id), h.manifest.Start(), h.manifest.End(), offset)
		}
		return nil, c.loadHead(l, id, wake)
	}
	if id := format.ID(l.Tier.Manifest); h.id != id && h.losses != c.downloads.losses.Load() {
		// A repair may have replaced the lost object. If the current manifest cannot be read, the
		// cached manifest still serves.
		if err := c.loadHead(l, id, wake); !c.downloads.hasFailed(format.ManifestKey(c.o.Directory(), l.Partition, id)) {
			return nil, err
		}
	}
	m := h.manifest
	if i := sort.Search(len(m.Older), func(i int) bool { return m.Older[i].End > offset }); i < len(m.Older) {
		var err error
		if m, err = c.olderManifest(m.Older[i].Key, wake); err != nil {
			return nil, err
		}
	}
	i := sort.Search(len(m.Objects), func(i int) bool { return m.Objects[i].End > offset })
	if i == len(m.Objects) || m.Objects[i].Start > offset {
		return nil, kafka.ErrKafkaStorageError.With("a manifest of %s has no object with offset %d", l.Partition, offset)
	}
	return &m.Objects[i], nil
}

func (c *catalog) loadHead(l replica.RemoteLog, id format.ID, wake chan<- struct{}) error {
	key := format.ManifestKey(c.o.Directory(), l.Partition, id)
	return c.downloads.start(key, wake, func(ctx context.Context) error {
		losses := c.downloads.losses.Load()
		followed := c.o.Follows != nil && c.o.Follows()
		m, size, err := c.loadManifest(ctx, key, id)
		if err == nil {
			c.heads.put(l.Partition, &head{id, l.Tier.Generation, m, losses, followed}, size)
		}
		return err
	})
}

func (c *catalog) olderManifest(key string, wake chan<- struct{}) (*format.Manifest, error) {
	if m, ok := c.older.get(key); ok {
		return m, nil
	}
	name, ok := format.ParseKey(key)
	if !ok {
		return nil, kafka.ErrKafkaStorageError.With("%q is not the key of a manifest", key)
	}
	return nil, c.downloads.start(key, wake, func(ctx context.Context) error {
		m, size, err := c.loadManifest(ctx, key, name.ID)
		if err == nil {
			c.older.put(key, m, size)
		}
		return err
	})
}

// loadManifest also returns the approximate size of the manifest in memory.
func (c *catalog) loadManifest(ctx context.Context, key string, id format.ID) (*format.Manifest, int64, error) {
	began := c.o.Clock.Now()
	b, err := bucket.ReadAll(ctx, c.o.Bucket, key, format.ManifestBytesMax)
	if err != nil {
		return nil, 0, err
	}
	// Measure the store's latency with manifests. For a part of a large object, a store may first
	// load megabytes from its disk.
	c.streams.responded(c.o.Clock.Now().Sub(began))
	m, err := format.DecodeManifest(id, b)
	if err != nil {
		return nil, 0, damaged(c.o.Bucket, key, err)
	}
	return m, int64(len(b)), nil
}

// lru maps keys to values and evicts the least recently used values when their size exceeds a
// limit. It can be used concurrently.
type lru[K comparable, V any] struct {
	mu      sync.Mutex
	limit   int64 // bytes
	bytes   int64
	entries map[K]*list.Element
	order   list.List // of *lruEntry, the most recently used first
}

type lruEntry[K comparable, V any] struct {
	key   K
	value V
	size  int64
}

func (c *lru[K, V]) get(k K) (value V, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[k]
	if e == nil {
		return value, false
	}
	c.order.MoveToFront(e)
	return e.Value.(*lruEntry[K, V]).value, true
}

// put adds or replaces a value and returns the forgotten values. It keeps the new value even if
// this alone exceeds the limit.
func (c *lru[K, V]) put(k K, v V, size int64) (forgotten []V) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[K]*list.Element{}
	}
	if old := c.entries[k]; old != nil {
		forgotten = append(forgotten, c.removeLocked(old))
	}
	c.entries[k] = c.order.PushFront(&lruEntry[K, V]{k, v, size})
	for c.bytes += size; c.bytes > c.limit && c.order.Len() > 1; {
		forgotten = append(forgotten, c.removeLocked(c.order.Back()))
	}
	return forgotten
}

// remove removes the key if its value is still v, and reports whether it did.
func (c *lru[K, V]) remove(k K, v V) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[k]
	has := e != nil && any(e.Value.(*lruEntry[K, V]).value) == any(v)
	if has {
		c.removeLocked(e)
	}
	return has
}

func (c *lru[K, V]) removeLocked(e *list.Element) V {
	entry := c.order.Remove(e).(*lruEntry[K, V])
	delete(c.entries, entry.key)
	c.bytes -= entry.size
	return entry.value
}

// values returns all values, without counting as a use.
func (c *lru[K, V]) values() []V {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make([]V, 0, c.order.Len())
	for e := c.order.Front(); e != nil; e = e.Next() {
		all = append(all, e.Value.(*lruEntry[K, V]).value)
	}
	return all
}

func (c *lru[K, V]) size() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes
}

func (c *lru[K, V]) setLimit(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limit = bytes
}
