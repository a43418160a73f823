package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
)

// freshFor is how long a look at the bucket permits writes and deletions.
const freshFor = time.Second

// Guarded returns the bucket for all other writers of the node. Each write and each deletion first
// reads who owns the directory, unless that has just been done, and fails like [Service.Fenced].
func (s *Service) Guarded() bucket.Bucket { return guarded{s.o.Bucket, s} }

type guarded struct {
	bucket.Bucket
	s *Service
}

func (g guarded) permit(ctx context.Context, maxAge time.Duration) error {
	if _, err := g.s.look(ctx, &chain{g.Bucket, g.s.o.Store.Image().BucketDirectory()}, maxAge); err != nil {
		return err
	}
	return g.s.Fenced()
}

func (g guarded) permitWrite(ctx context.Context) error {
	// A node that publishes looks at the bucket after each pack anyway.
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

// Deletable returns a metadata offset: objects that the metadata no longer name at this offset may
// be deleted. It equals Saved once no other history can take the directory back.
func (s *Service) Deletable() metadata.Offset {
	h := s.history()
	if !h.settled && s.o.Store.Image().Level() >= metadata.ClaimLevel {
		return 0
	}
	return h.saved()
}

// Proven reports whether the bucket, when it last answered, was this cluster's. Only then may
// replicas delete their copies of uploaded records. A cluster that follows another cluster needs
// only that cluster's backups.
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

// Problem returns why this cluster cannot use the bucket until an operator acts; nil if there is no
// such reason. A failure of the store is not such a reason.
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

// Barred returns the error of Fenced if waiting does not help; otherwise nil.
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

// Wake makes Run look at the bucket soon.
func (s *Service) Wake() { signal(s.changed) }
