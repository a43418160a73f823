package sim

import (
	"context"
	"errors"
	"io"
	"iter"
	"sync/atomic"

	"chronik/internal/remote/bucket"
)

// severable is one node's way to the bucket.
type severable struct {
	bucket.Bucket
	severed atomic.Bool
}

func (s *severable) err(op, key string) error {
	return &bucket.Error{Op: op, Key: key, Kind: bucket.ErrUnavailable, Err: errors.New("this node cannot reach the bucket")}
}

func (s *severable) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if s.severed.Load() {
		return s.err("create", key)
	}
	return s.Bucket.Create(ctx, key, content, size)
}

func (s *severable) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	if s.severed.Load() {
		return func(yield func(bucket.Object, error) bool) { yield(bucket.Object{}, s.err("list", prefix)) }
	}
	return s.Bucket.List(ctx, prefix, after)
}
