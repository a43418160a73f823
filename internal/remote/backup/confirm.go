package backup

import (
	"cmp"
	"context"
	"time"

	"chronik/internal/cluster/metadata"
)

// Confirm reads from the bucket which cluster owns the directory, and returns an error if another
// cluster does, like [Service.Fenced]. Any object written before the call is visible to a cluster
// that takes the directory over later.
func (s *Service) Confirm(ctx context.Context) error {
	c := &chain{s.o.Bucket, s.o.Store.Image().BucketDirectory()}
	if _, err := s.check(ctx, c, 0); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.confirmed = s.mu.learned
	return cmp.Or(s.lostLocked(), s.mu.history.err)
}

// known returns the newest backup in a directory that this node has seen; nil if there is none.
func (s *Service) known(directory string) *Entry {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.directory != directory {
		return nil
	}
	return s.mu.last
}

// publishInterval returns the time between two packs of this node; 0 if it publishes none.
func (s *Service) publishInterval() time.Duration {
	return s.o.Store.Image().PublishInterval(s.o.Config.Load().RegionPublishInterval)
}

// interval returns the time between two steps: it is shorter while the node publishes.
func (s *Service) interval() time.Duration {
	c := s.o.Config.Load()
	if every := s.publishInterval(); every > 0 && s.o.Store.Image().Level() >= metadata.RegionLevel {
		return min(c.BackupInterval, every)
	}
	return c.BackupInterval
}

// backupOnly reports whether steps are frequent only because of metadata.BackupKey. Such steps read
// the bucket only before they write, so that an idle cluster makes no extra requests.
func (s *Service) backupOnly() bool {
	c := s.o.Config.Load()
	return c.RegionPublishInterval == 0 && 4*s.interval() <= c.BackupInterval && s.Fenced() == nil
}

// newest returns the last backup in the directory. owned is an error if another cluster owns the
// directory. If Confirm has just read the bucket, newest reuses its result.
func (s *Service) newest(ctx context.Context, c *chain) (last *Entry, owned, err error) {
	// A copy's probation assumes that the original checks the bucket every one and a half
	// intervals; see settles.
	every := s.o.Config.Load().BackupInterval
	limit := min(s.interval(), every/4)
	if s.backupOnly() {
		limit = every + every/4
	}
	s.mu.Lock()
	last, owned = s.mu.last, s.ownedLocked()
	age := s.o.Clock.Now().UnixMilli() - s.mu.confirmed
	recent := s.mu.failed == nil && s.mu.directory == c.directory && age >= 0 && age < limit.Milliseconds()
	s.mu.Unlock()
	if recent {
		return last, owned, nil
	}
	if last, err = s.check(ctx, c, 0); err != nil {
		return nil, nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return last, s.ownedLocked(), nil
}
