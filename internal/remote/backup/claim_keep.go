package backup

import (
	"context"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
)

const (
	// claimPause is the least time between two claims, except those written for a backup.
	claimPause = 2 * time.Second
	// probationMargin is added to the time within which a running original cluster checks the
	// bucket.
	probationMargin = 2 * time.Second
)

// keepClaim renews the claim between backups, on the controller's node. It does so soon after an
// upload or a node's start, which fences earlier copies of the disks, and when a copy has started
// beside this cluster.
func (s *Service) keepClaim(ctx context.Context) {
	for ctx.Err() == nil {
		pause, wake := s.o.Config.Load().BackupInterval, s.renew
		if s.claimDue() {
			pause, wake = claimPause, nil
			if err := s.renewClaim(ctx); err != nil && ctx.Err() == nil {
				s.o.Logger.Debug("cannot renew the claim on the bucket; retrying", "error", err)
			}
		} else if h := s.history(); h.owned && !h.settled {
			pause = claimPause
		}
		pace.SleepOrWake(ctx, s.o.Clock, pause, wake)
	}
}

// watchUploads notes changes of the metadata after which the claim must be renewed soon.
func (s *Service) watchUploads(ctx context.Context, cursor *metadata.Cursor) {
	for batch := range cursor.Batches(ctx) {
		if slices.ContainsFunc(batch.Events, func(event metadata.Event) bool {
			switch event.(type) {
			case metadata.TierChanged, metadata.BrokerRegistered:
				return true
			}
			return false
		}) {
			s.urgent.Store(int64(s.o.Store.Image().Offset()))
			chans.Signal(s.renew)
		}
	}
}

func (s *Service) claimDue() bool {
	img, h := s.o.Store.Image(), s.history()
	switch {
	case img.Level() < metadata.ClaimLevel || img.Follows() != "" || s.o.Store.Controller() != s.o.NodeID:
		return false
	case errors.Is(h.err, errContested):
		return true
	case h.claim == nil || s.Fenced() != nil: // the first claim is written with a backup
		return false
	}
	age := s.o.Clock.Now().Sub(time.UnixMilli(h.claim.Written)).Abs()
	return int64(h.claimed) < s.urgent.Load() || !h.claim.Settled && s.settles() ||
		s.unclaimed.Load() && age >= s.o.Config.Load().BackupInterval
}

func (s *Service) renewClaim(ctx context.Context) error {
	if err := s.writing.TakeOrEnd(ctx); err != nil {
		return err
	}
	defer s.writing.Free()
	c := &chain{s.o.Bucket, s.o.Store.Image().BucketDirectory()}
	if _, err := s.check(ctx, c, freshFor); err != nil || !s.claimDue() {
		return err
	}
	if errors.Is(s.history().err, errContested) {
		return s.contest(ctx, c)
	}
	return s.claim(ctx, c, s.settles(), false)
}

// contest takes the directory back from a copy of this cluster whose claim is not settled.
func (s *Service) contest(ctx context.Context, c *chain) error {
	h := s.history()
	if !errors.Is(h.err, errContested) { // another check has ended meanwhile
		return s.Fenced()
	}
	s.o.Logger.Error("a copy of this cluster has started with the same bucket; taking the directory back. Stop the copy", "directory", c.directory)
	defer chans.Signal(s.changed) // the copy may have written the newest backup
	// The copy raised its leader epochs when it started. Force this cluster's epochs above them, or
	// the copy's uploads, packs and table commits would count as newer.
	err := s.claim(ctx, c, true, s.contested != h.claim.Number)
	if !errors.Is(err, errNoQuorum) {
		s.contested = h.claim.Number
	}
	return err
}

// settles reports whether this node's next claim is final.
//
// A snapshot of a running node looks like the disk of a crashed node. So after an unclean start,
// claims stay on probation for one and a half backup intervals plus a margin. If the original
// cluster is alive, it sees the claim within that time and takes the directory back. Meanwhile this
// cluster deletes nothing that its backups have released (see Deletable). A clean restart does not
// end the probation.
func (s *Service) settles() bool {
	h := s.history()
	probation := s.o.Config.Load().BackupInterval*3/2 + probationMargin
	doubtful := s.o.Unclean || h.claim != nil && !h.claim.Settled
	return !doubtful || h.settled || h.owned && s.o.Clock.Now().Sub(h.ownedAt) >= probation
}
