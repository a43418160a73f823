package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"chronik/internal/bucket"
	"chronik/internal/metadata"
)

// resultBytesMax limits the description of a restore.
const resultBytesMax = 256 << 20

// Overview lists the clusters in the bucket.
type Overview struct {
	Bucket    string
	Directory string   // of this cluster
	Fenced    error    // why this cluster must not use it; nil if it may
	Clusters  []*Saved // by directory
}

// Saved is a directory in the bucket with backups.
type Saved struct {
	Directory string
	Entry     *Entry // the newest backup
	// Restored is the result of this cluster's restore from the directory; nil if it has not finished, or there was none.
	Restored *Result
}

// Overview reads which clusters have backups in the bucket.
func (s *Service) Overview(ctx context.Context) (*Overview, error) {
	img := s.o.Store.Image()
	o := &Overview{Bucket: s.o.Bucket.Name(), Directory: img.BucketDirectory(), Fenced: s.Fenced()}
	for directory, err := range directories(ctx, s.o.Bucket) {
		if err != nil {
			return nil, err
		}
		entry, err := (&chain{s.o.Bucket, directory}).newest(ctx, nil)
		if err != nil {
			return nil, err
		}
		if entry == nil {
			continue
		}
		saved := &Saved{Directory: directory, Entry: entry}
		if saved.Restored, err = readResult(ctx, s.o.Bucket, resultKey(directory, img.ClusterID())); err != nil {
			return nil, err
		}
		o.Clusters = append(o.Clusters, saved)
	}
	return o, nil
}

// Plan returns what a restore from the directory would do.
func (s *Service) Plan(ctx context.Context, directory string) (*Result, error) {
	c := &chain{s.o.Bucket, directory}
	entry, err := c.newest(ctx, nil)
	switch {
	case err != nil:
		return nil, err
	case entry == nil:
		return nil, fmt.Errorf("%s has no backup of a cluster %s", s.o.Bucket.Name(), directory)
	case entry.Restoring != 0:
		entry.Number = entry.Restoring
	}
	from, err := c.source(ctx, entry.Number)
	if err != nil {
		return nil, err
	}
	if s.o.Published != nil && s.o.Store.Image().Level() >= metadata.RestoreLevel {
		if from.packs, err = s.o.Published(ctx, directory, from.entry.Owner()); err != nil {
			return nil, err
		}
	}
	r := from.plan(directory)
	for topic := range from.topics() {
		r.Failed = append(r.Failed, nameTaken(s.o.Store.Image(), topic)...)
	}
	return r, nil
}

// directories yields the top-level directories of the bucket. It lists one object of each.
func directories(ctx context.Context, b bucket.Bucket) func(yield func(string, error) bool) {
	return func(yield func(string, error) bool) {
		for after := ""; ; {
			directory := ""
			for o, err := range b.List(ctx, "", after) {
				if err != nil {
					yield("", err)
					return
				}
				if first, _, below := strings.Cut(o.Key, "/"); below {
					directory = first
					break
				}
			}
			if directory == "" || !yield(directory, nil) {
				return
			}
			after = directory + "0" // follows every key that begins with directory and a slash
		}
	}
}

func readResult(ctx context.Context, b bucket.Bucket, key string) (*Result, error) {
	content, err := bucket.ReadAll(ctx, b, key, resultBytesMax)
	if errors.Is(err, bucket.ErrNotFound) {
		return nil, nil
	}
	r := &Result{}
	if err == nil {
		err = json.Unmarshal(content, r)
	}
	if err == nil && r.Version != version {
		err = fmt.Errorf("format version %d is not supported; this release reads version %d", r.Version, version)
	}
	if err != nil {
		return nil, fmt.Errorf("result %s/%s: %w", b.Name(), key, err)
	}
	return r, nil
}
