package replica

import (
	"context"
	"fmt"

	"chronik/internal/base/kafka"
)

// The leader of a mirrored partition adds no epoch to its log. So it refuses a follower whose last
// record is from a later epoch than all of its own, until the source has supplied that epoch to it
// too. On a standby, that may never happen.
//
// Suppose that a topic has left the backup, and a leader of release 0.16.0 has emptied its log for
// that. Its followers now have the only copies, and are refused for good. The leader cannot be
// upgraded first, because it is the only in-sync replica. So each follower acts by itself: it keeps
// its records aside, truncates its log, and follows again.

// DropUnknownEpochs is for a follower that its leader has refused for the epoch of its last record.
// It changes nothing if the leader may still get that epoch. The caller has to follow again.
func (p *Partition) DropUnknownEpochs(ctx context.Context, epoch kafka.LeaderEpoch) (dropped bool, err error) {
	f, m := p.facts()
	if v := judge(removal{reason: byUnknownEpoch, to: f.start}, &f); v.kind == noRemoval {
		return false, nil
	}
	answer, err := p.node.callLeader(m, &compareRequest{action: askLeaderEpochs, id: p.id})
	if err != nil {
		return false, fmt.Errorf("compare the log with the leader's: %w", err)
	}
	if len(answer) == 0 { // the leader is damaged, which may hide its epochs
		return false, nil
	}
	if err := p.order(epoch); err != nil {
		return false, err
	}
	defer p.ordered.Free()
	l, err := p.disk.Log()
	if err != nil {
		return false, err
	}
	from := max(agreedBy(answer, l), p.disk.LogStart())
	done, err := p.applyRemoval(ctx, removal{reason: byUnknownEpoch, to: from})
	return done != noRemoval, err
}
