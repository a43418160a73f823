package ownership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/wall"
	"chronik/internal/remote/bucket"
)

// A restore takes the directory from its owner, so it first finds out whether that cluster still
// runs. The two may share nothing but the bucket, and an idle cluster writes there only once a
// minute: one that failed a moment ago looks just the same. So the new cluster knocks, by writing
// an empty object, and the owner's controller answers by replacing it. That needs no clock, and
// costs the owner only the cheapest kind of request.
//
// Only a controller answers. Nodes without one may be what a disaster has left, out of the
// operator's reach, and nothing shows whether they will have a majority again.
//
// An owner without compat.Knocks counts as stopped once its next report is overdue.

const (
	// knockEvery is how often the owner looks for a knock.
	knockEvery = 5 * time.Second
	// knockWait allows for two looks, so that one may fail or fall into an election.
	knockWait = 12 * time.Second
	// knockPoll is how often the new cluster looks for the answer.
	knockPoll = time.Second
	// reportDelay is how much later than backup.interval.ms a node may write its next report.
	reportDelay = 7 * time.Second
)

func knockKey(directory string) string { return probePrefix + "owner-" + directory }

// AnswerKnocks shows new clusters that this one uses its directory, until ctx ends.
func (s *Guard) AnswerKnocks(ctx context.Context) {
	for clock.Sleep(ctx, s.o.Clock, knockEvery) {
		img := s.o.Store.Image()
		if !img.Has(compat.Knocks) || s.o.Store.Controller() != s.o.NodeID {
			continue
		}
		if img.Follows() != "" && img.Promotes() == "" {
			continue
		}
		key := knockKey(img.BucketDirectory())
		if o, err := s.o.Bucket.Stat(ctx, key); err != nil || o.Size > 0 || s.Confirm(ctx) != nil {
			continue // the next backup reports a failure of the bucket
		}
		if err := s.o.Bucket.Replace(ctx, key, []byte(img.ClusterID())); err != nil && ctx.Err() == nil {
			s.o.Logger.Warn("cannot tell a new cluster that this one still uses the bucket", "error", err)
		}
	}
}

// Life says whether the owner of a directory runs.
type Life struct {
	Owner   string
	Running bool
	// Left is how much longer an owner that cannot answer must be silent to count as stopped.
	Left time.Duration
}

// Knock watches the owner of another cluster's directory, for a few seconds.
func (s *Guard) Knock(ctx context.Context, directory string) (Life, error) {
	c := &Chain{s.o.Bucket, directory}
	last, err := c.Latest(ctx, nil)
	if err != nil {
		return Life{}, err
	}
	life := Life{Owner: last.Owner()}
	if life.Owner == s.o.Store.Image().ClusterID() {
		return life, nil
	}
	_, img, err := c.ReadIntact(ctx, cmp.Or(last.Restoring, last.Number))
	if err != nil {
		return Life{}, err
	}
	used, err := c.lastUse(ctx, last)
	if err != nil {
		return Life{}, err
	}
	wait := knockWait
	if !img.Has(compat.Knocks) {
		interval := s.o.Config.Load().BackupInterval
		silent := wall.Now(s.o.Clock).Sub(time.UnixMilli(used)).Abs()
		wait = interval + min(interval, reportDelay) - silent
	}
	if wait <= 0 {
		return life, nil
	}
	if life.Running, err = s.awaitLife(ctx, c, used, min(wait, knockWait)); !life.Running {
		life.Left = max(wait-knockWait, 0)
	}
	return life, err
}

// awaitLife knocks, and reports whether the owner answers or writes a report. used is the time of
// its last one. Reports from before the knock prove nothing: a replicated bucket gets them late.
func (s *Guard) awaitLife(ctx context.Context, c *Chain, used int64, wait time.Duration) (alive bool, err error) {
	key := knockKey(c.Directory)
	used = max(used, wall.Now(s.o.Clock).UnixMilli())
	if err := c.Bucket.Replace(ctx, key, nil); err != nil {
		return false, err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), checkWritesMax)
		defer cancel()
		_ = c.Bucket.Delete(ctx, key) // a leftover is replaced by the next knock
	}()
	for waited := time.Duration(0); waited < wait; waited += knockPoll {
		if !clock.Sleep(ctx, s.o.Clock, knockPoll) {
			return false, ctx.Err()
		}
		o, err := c.Bucket.Stat(ctx, key)
		if errors.Is(err, bucket.ErrNotFound) { // another new cluster has finished its knock
			err = c.Bucket.Replace(ctx, key, nil)
		}
		if err != nil || o.Size > 0 {
			return err == nil, err
		}
		if latest, err := c.lastUse(ctx, &Entry{}); err != nil || latest > used {
			return err == nil, err
		}
	}
	return false, nil
}

// lastUse returns the time of the backup last or of the newest report, whichever is later.
func (c *Chain) lastUse(ctx context.Context, last *Entry) (millis int64, err error) {
	all, err := ListReports(ctx, c.Bucket, c.Directory)
	if err != nil {
		return 0, err
	}
	millis = last.Written
	for _, key := range all {
		at, err := ReportTime(key)
		if err != nil {
			return 0, fmt.Errorf("report %s: %w", key, err)
		}
		millis = max(millis, at)
	}
	return millis, nil
}
