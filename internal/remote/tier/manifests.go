package tier

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// manifestObjectsMax limits the objects in cached manifests. An object takes about 400 bytes.
const manifestObjectsMax = 50_000

// manifests reads and writes manifests, and keeps some in memory.
type manifests struct {
	bucket bucket.Bucket

	mu      sync.Mutex
	byKey   map[string]*format.Manifest // immutable
	objects int
}

func newManifests(b bucket.Bucket) *manifests {
	return &manifests{bucket: b, byKey: map[string]*format.Manifest{}}
}

// get returns the manifest with a key. The caller must not change it.
func (c *manifests) get(ctx context.Context, key string) (*format.Manifest, error) {
	c.mu.Lock()
	m := c.byKey[key]
	c.mu.Unlock()
	if m != nil {
		return m, nil
	}
	m, err := c.read(ctx, key)
	if err == nil {
		c.keep(key, m)
	}
	return m, err
}

// read reads a manifest from the bucket even if it is in memory. The error is a *lostManifest if it
// is missing or damaged.
func (c *manifests) read(ctx context.Context, key string) (*format.Manifest, error) {
	name, ok := format.ParseKey(key)
	if !ok || !name.Manifest {
		return nil, fmt.Errorf("%q is not the key of a manifest", key)
	}
	return c.readAs(ctx, key, name.ID)
}

// readAs is like read, for any key.
func (c *manifests) readAs(ctx context.Context, key string, id format.ID) (*format.Manifest, error) {
	b, err := bucket.ReadAll(ctx, c.bucket, key, format.ManifestBytesMax)
	if errors.Is(err, bucket.ErrNotFound) {
		return nil, &lostManifest{err}
	}
	if err != nil {
		return nil, err
	}
	m, err := format.DecodeManifest(id, b)
	if err != nil {
		return nil, &lostManifest{fmt.Errorf("%s/%s: %w", c.bucket.Name(), key, err)}
	}
	return m, nil
}

// create writes a manifest.
func (c *manifests) create(ctx context.Context, cluster string, p kafka.TopicPartition, m *format.Manifest) (format.ID, error) {
	b, id := m.Encode()
	key := format.ManifestKey(cluster, p, id)
	// An object with this key has the same content, because the key is derived from the content.
	if err := bucket.Ensure(ctx, c.bucket, key, b); err != nil {
		return id, err
	}
	c.keep(key, m)
	return id, nil
}

func (c *manifests) keep(key string, m *format.Manifest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, there := c.byKey[key]; there {
		return
	}
	// evict any manifest: most are replaced by their successors anyway
	for other, old := range c.byKey {
		if c.objects+len(m.Objects) <= manifestObjectsMax {
			break
		}
		c.objects -= len(old.Objects)
		delete(c.byKey, other)
	}
	c.byKey[key] = m
	c.objects += len(m.Objects)
}

// forget removes a superseded manifest from memory.
func (c *manifests) forget(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m := c.byKey[key]; m != nil {
		c.objects -= len(m.Objects)
		delete(c.byKey, key)
	}
}

// all yields the objects of a manifest in order. It reads each older manifest only when it gets
// there.
func (c *manifests) all(ctx context.Context, m *format.Manifest) iter.Seq2[format.Object, error] {
	return func(yield func(format.Object, error) bool) {
		for _, part := range m.Older {
			older, err := c.get(ctx, part.Key)
			if err != nil {
				yield(format.Object{}, err)
				return
			}
			for _, o := range older.Objects {
				if !yield(o, nil) {
					return
				}
			}
		}
		for _, o := range m.Objects {
			if !yield(o, nil) {
				return
			}
		}
	}
}
