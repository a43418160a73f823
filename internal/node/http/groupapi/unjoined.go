package groupapi

import (
	"context"
	"fmt"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/web"
)

// A group without members may be stopped, or read by consumers that use assign(). A recent commit
// does not tell which: the consumer may have been stopped since. Only the next commit does.

const (
	// nextCommitMin is longer than the default of auto.commit.interval.ms.
	nextCommitMin = 6 * time.Second
	// nextCommitMax fits in web.ChangeMax.
	nextCommitMax = 16 * time.Second
)

// nextCommitDue returns how long after the last commit the next one is overdue.
func nextCommitDue(u *group.Unjoined) time.Duration {
	if due := u.Interval * 3 / 2; u.Steady || due <= nextCommitMax {
		return max(due, nextCommitMin)
	}
	return nextCommitMin
}

// keepsCommitting returns why a group has running consumers that are not members; "" if it does
// not seem to. After a recent commit, it waits for the next one.
func (a *API) keepsCommitting(ctx context.Context, name string, status *group.Status) (string, error) {
	first := status.Unjoined
	if first == nil || nextCommitDue(first)-first.Ago > nextCommitMax {
		return "", nil
	}
	for u := first; u != nil && u.Ago < nextCommitDue(first); u = status.Unjoined {
		if u.Commits != first.Commits {
			return unjoinedReason(u, "keeps committing"), nil
		}
		if !clock.Sleep(ctx, clock.System{}, operateEvery) {
			return "", groupNames().unavailable(name)
		}
		var err error
		if status, err = a.operate(ctx, name, group.Operation{}); err != nil {
			return "", err
		}
	}
	return "", nil
}

// commitsSlowly is like keepsCommitting, for commits that are too far apart to wait for, such as
// those of Flink's checkpoints. The consumers may have been stopped.
func commitsSlowly(u *group.Unjoined) string {
	if u == nil || nextCommitDue(u)-u.Ago <= nextCommitMax {
		return ""
	}
	every, ago := u.Interval.Round(time.Second), u.Ago.Round(time.Second)
	return unjoinedReason(u, fmt.Sprintf("commits every %v, last %v ago", every, ago))
}

func unjoinedReason(u *group.Unjoined, commits string) string {
	return fmt.Sprintf("it has no members, but the client %q %s, as consumers do that use assign() and keep "+
		"their own positions", web.Clip(u.Client), commits)
}
