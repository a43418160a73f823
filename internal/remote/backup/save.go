package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
)

// SaveLevel is the level from which nodes save their reports on request, and a restore takes
// objects that the last backup does not name.
const SaveLevel compat.Level = 8

const (
	// saveAttempts limits the attempts to write an object when other writers keep taking its key
	// first.
	saveAttempts = 10
	// savePause lets the clock advance, because a report is named after its time.
	savePause = 5 * time.Millisecond
)

var (
	errOvertaken = errors.New("it was written by another node")
	errNoLease   = errors.New("this node is cut off from its cluster")
)

// SaveMetadata returns once a backup includes this node's current metadata. Any node may write that
// backup, because images have only committed changes and no number is written twice.
func (s *Service) SaveMetadata(ctx context.Context) error {
	want := s.o.Store.Image().Offset()
	return s.atOnce(ctx, errOvertaken, func(c *chain) error {
		s.wrote.took = 0
		if err := s.lead(ctx, c, s.known(c.directory)); err != nil || s.Saved() >= want {
			return err
		}
		return fmt.Errorf("the newest backup: %w", errOvertaken)
	})
}

// SaveUpTo returns once a backup has the metadata up to an offset that this node has applied.
func (s *Service) SaveUpTo(ctx context.Context, at metadata.Offset) error {
	if s.Saved() >= at {
		return nil
	}
	return s.SaveMetadata(ctx)
}

// SaveReport writes the ends of this node's logs and the offsets of its groups.
func (s *Service) SaveReport(ctx context.Context) error {
	return s.atOnce(ctx, bucket.ErrExists, func(c *chain) error {
		s.reported.at = time.Time{}
		if err := s.report(ctx, c.directory); err != nil || !s.reported.postponed {
			return err
		}
		return errNoLease
	})
}

// atOnce calls write between two steps of Run, if this cluster may write to its directory. It
// retries while write returns the error again.
func (s *Service) atOnce(ctx context.Context, again error, write func(*chain) error) (err error) {
	img := s.o.Store.Image()
	switch {
	case img.Level() < metadata.TierLevel:
		return nil
	case img.Follows() != "":
		return errRestoring
	}
	if err := s.writing.TakeOrEnd(ctx); err != nil {
		return fmt.Errorf("wait for the bucket: %w", err)
	}
	defer s.writing.Free()
	c := &chain{s.o.Bucket, img.BucketDirectory()}
	for range saveAttempts {
		// Contest a copy's claim now: this node may be stopping, and get no other chance.
		if err = s.Confirm(ctx); errors.Is(err, errContested) {
			err = s.contest(ctx, c)
		}
		if err = cmp.Or(err, s.Fenced()); err != nil {
			return err
		}
		if err = write(c); !errors.Is(err, again) {
			break
		}
		<-s.o.Clock.NewTimer(savePause).C()
	}
	return err
}
