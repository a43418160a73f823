package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
)

// freshFor is how long after a check of the directory's owner this node may write and delete.
const freshFor = time.Second

// Guarded returns the bucket that the rest of the node must use for writing. Each write and
// deletion first checks who owns the directory, unless a recent check has, and returns the error of
// [Service.Fenced].
func (s *Service) Guarded() bucket.Bucket { return guarded{s.o.Bucket, s} }

type guarded struct {
	bucket.Bucket
	s *Service
}

func (g guarded) permit(ctx context.Context, maxAge time.Duration) error {
	if _, err := g.s.check(ctx, &chain{g.Bucket, g.s.o.Store.Image().BucketDirectory()}, maxAge); err != nil {
		return err
	}
	return g.s.Fenced()
}

func (g guarded) permitWrite(ctx context.Context) error {
	// A publishing node checks the owner after each pack anyway.
	err := g.permit(ctx, max(freshFor, min(2*g.s.publishInterval(), time.Minute)))
	if err == nil {
		g.s.unclaimed.Store(true)
	}
	return err
}

func (g guarded) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if err := g.permitWrite(ctx); err != nil {
		return err
	}
	return g.Bucket.Create(ctx, key, content, size)
}

func (g guarded) Replace(ctx context.Context, key string, content []byte) error {
	if err := g.permitWrite(ctx); err != nil {
		return err
	}
	return g.Bucket.Replace(ctx, key, content)
}

func (g guarded) Delete(ctx context.Context, keys ...string) error {
	if len(keys) == 0 {
		return nil
	}
	if err := g.permit(ctx, freshFor); err != nil {
		return err
	}
	return g.Bucket.Delete(ctx, keys...)
}

func (g guarded) Sweep(ctx context.Context, prefix string, before time.Time) (int, error) {
	if err := g.permit(ctx, freshFor); err != nil {
		return 0, err
	}
	return g.Bucket.Sweep(ctx, prefix, before)
}

func (g guarded) Download(ctx context.Context, key string, offset, length int64) io.ReadCloser {
	return bucket.Download(ctx, g.Bucket, key, offset, length)
}

// Deletable returns a metadata offset. Objects that were already unreferenced at this offset may be
// deleted. It is 0 while this cluster's claim is on probation, and equal to Saved afterwards.
func (s *Service) Deletable() metadata.Offset {
	h := s.history()
	if !h.settled && s.o.Store.Image().Level() >= metadata.ClaimLevel {
		return 0
	}
	return h.saved()
}

// Proven reports whether this cluster owned its directory at the last successful check. Only then
// may replicas delete their copies of uploaded records. For a standby it suffices that the bucket
// has the followed cluster's backups.
func (s *Service) Proven() bool {
	img := s.o.Store.Image()
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.mu.history.directory != img.BucketDirectory() || s.mu.history.err != nil:
		return false
	case img.Follows() != "":
		return s.mu.last != nil
	}
	return s.ownedLocked() == nil && !s.restoringLocked()
}

// Problem returns an error that keeps this cluster from using the bucket and that only an operator
// can fix; nil if there is none. Outages of the store do not count.
func (s *Service) Problem() error {
	img := s.o.Store.Image()
	s.mu.Lock()
	h, last, failed, lost := s.mu.history, s.mu.last, s.mu.failed, s.lostLocked()
	s.mu.Unlock()
	switch current := h.directory == img.BucketDirectory(); {
	case current && needsOperator(h.err):
		return h.err
	case current && errors.Is(lost, ErrFenced):
		return lost
	case current && last == nil && img.Follows() != "":
		return fmt.Errorf("%s has no backup of the followed cluster %s: correct the key bucket", s.o.Bucket.Name(), img.Follows())
	case misconfigured(failed) && UsesBucket(img) != "":
		return fmt.Errorf("broker %d cannot use its bucket: %w", s.o.NodeID, failed)
	}
	return nil
}

func misconfigured(err error) bool {
	return errors.Is(err, bucket.ErrMisconfigured) || errors.Is(err, bucket.ErrNotPermitted) ||
		errors.Is(err, bucket.ErrNoDirectory)
}

// Barred returns the error of Fenced, unless that error may go away by itself.
func (s *Service) Barred() error {
	if err := s.Fenced(); needsOperator(err) || errors.Is(err, ErrFenced) || errors.Is(err, errMinority) {
		return err
	}
	return nil
}

// shared returns an error unless most voters are known to have the bucket of this node.
func (s *Service) shared() error {
	if s.o.Shared == nil {
		return nil
	}
	return s.o.Shared()
}

// Wake makes Run check the bucket soon.
func (s *Service) Wake() { chans.Signal(s.changed) }
