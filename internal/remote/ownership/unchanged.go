package ownership

import (
	"context"
	"errors"
	"strings"
	"time"

	"chronik/internal/remote/bucket"
)

// A node checks the owner after each pack, and before each report. Listing the backups and the
// claims for that costs as much as two writes, or 25 reads. But both are numbered without gaps:
// whoever takes the directory from a node that knows backup 41 and claim 7 must write backup 42 or
// claim 8. So if 42 and 8 are absent, and 41 and 7 are still there afterwards, a listing would show
// nothing new. Any other result leads to the listing.
//
// Claim 8 could have been written and pruned again, but then 7 is pruned too, unless that deletion
// failed half-way. To rule this out, the shortcut is taken only soon after the last check. A
// replicated bucket may get 43 before 42, so each node still lists once a minute.

const (
	// shortcutWithin is too short for another cluster to renew its claim until it prunes the first.
	shortcutWithin = (claimsKept - 1) * claimPause
	// listEvery is the longest time for which checks do without a listing.
	listEvery = time.Minute
)

// unchanged reports whether the backup and the claim in h are proven to be the newest ones still.
// checked is when the last check began.
func (s *Guard) unchanged(ctx context.Context, c *Chain, h *history, checked time.Time) (bool, error) {
	recent := func() bool {
		now := s.o.Clock.Now()
		return !now.Before(checked) && now.Sub(checked) < shortcutWithin &&
			now.Sub(h.listed) < min(listEvery, s.o.Config.Load().BackupInterval)
	}
	switch {
	case h.err != nil, h.claim == nil, h.backup == nil, h.backup != s.Known(c.Directory), !recent():
		return false, nil
	case strings.HasPrefix(c.Bucket.Name(), "file:"): // listings are free, and NFS caches that a file is absent
		return false, nil
	}
	claims := c.claims(s.o.Store.Image().ClusterID())
	for _, want := range []struct {
		key    string
		exists bool
	}{
		{c.Key(h.backup.Number + 1), false},
		{claims.key(h.claim.Number + 1), false},
		{c.Key(h.backup.Number), true},
		{claims.key(h.claim.Number), true},
	} {
		// Read, because the response to Stat has no error code that tells the store from a proxy.
		_, err := c.Bucket.ReadAt(ctx, want.key, make([]byte, 1), 0)
		switch {
		case errors.Is(err, bucket.ErrUnavailable):
			return false, err
		case want.exists && err != nil, !want.exists && !errors.Is(err, bucket.ErrNotFound):
			return false, nil
		}
	}
	return recent(), nil
}
