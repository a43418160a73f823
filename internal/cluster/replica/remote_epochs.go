package replica

import (
	"context"
	"slices"
	"time"

	"chronik/internal/base/kafka"
)

// The leader epochs of tiered records are in the metadata (metadata.TierEpochs). The bucket is
// asked only for those that are not there: very old ones, and all without compat.TierEpochs.
//
// A client's request must not wait long for that, because a connection's responses go out in order.
// Suppose that a consumer asks about 100 partitions, one request each, during an outage. Even half
// a second for each would hold up its fetches of other topics for a minute. So after one wait in
// vain, the node does not wait for a while: it starts the download, and the client asks again.
const (
	epochWait      = 500 * time.Millisecond
	epochWaitPause = 5 * time.Second
)

// patience says how long a caller waits for leader epochs from the bucket.
type patience bool

const (
	untilContextEnds patience = true
	briefly          patience = false
)

// askForEpochs calls ask with the node's Remote.
func (p *Partition) askForEpochs(ctx context.Context, waits patience, ask func(context.Context, Remote) error) error {
	remote, err := p.remote()
	if err != nil {
		return err
	}
	if waits == untilContextEnds {
		return ask(ctx, remote)
	}
	wait := epochWait
	if last := p.node.epochsLate.Load(); last != nil && p.node.clock.Now().Sub(*last) < epochWaitPause {
		wait = 0
	}
	limited, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	err = ask(limited, remote)
	if err != nil && wait > 0 && limited.Err() != nil && ctx.Err() == nil {
		p.node.epochsLate.Store(new(p.node.clock.Now()))
	}
	return err
}

// remoteEpochAt returns the leader epoch of a record that is only in the bucket, or NoLeaderEpoch
// if the bucket has to be asked and does not answer soon.
func (p *Partition) remoteEpochAt(ctx context.Context, offset kafka.Offset) kafka.LeaderEpoch {
	l := p.RemoteLog()
	epoch := kafka.NoLeaderEpoch
	if l.Tier.Empty() || offset >= l.Tier.End {
		return epoch
	}
	for _, e := range l.Tier.Epochs.All() {
		if e.Offset <= offset {
			epoch = e.Epoch
		}
	}
	if epoch != kafka.NoLeaderEpoch {
		return epoch
	}
	err := p.askForEpochs(ctx, briefly, func(ctx context.Context, remote Remote) (err error) {
		epoch, err = remote.EpochAt(ctx, l, offset)
		return err
	})
	if err != nil {
		return kafka.NoLeaderEpoch
	}
	return epoch
}

// epochsFrom returns enough of the log's leader epochs to tell where asked ends: those of the tier,
// then those in the files.
func (p *Partition) epochsFrom(ctx context.Context, waits patience, asked kafka.LeaderEpoch, s Snapshot,
	local []kafka.EpochOffset) ([]kafka.EpochOffset, error) {
	l := p.RemoteLog()
	if l.Tier.Empty() {
		return local, nil
	}
	all := l.Tier.Epochs.All()
	if len(all) == 0 || asked < all[0].Epoch && all[0].Offset > l.Tier.Start {
		// The files may still have the epochs of deleted records, but after an unclean election
		// those can differ from the tier's (see preferTier). Suppose that the tier has epoch 4 from
		// offset 60 to 100, while the files say that epoch 3 ends at 100. So the files count only
		// for an epoch that no record of the tier can be newer than.
		if slices.ContainsFunc(local, func(e kafka.EpochOffset) bool { return l.Tier.LeaderEpoch <= e.Epoch && e.Epoch <= asked }) {
			return local, nil
		}
		err := p.askForEpochs(ctx, waits, func(ctx context.Context, remote Remote) (err error) {
			all, err = remote.Epochs(ctx, l)
			return err
		})
		if err != nil {
			return nil, kafka.ErrOffsetNotAvailable.With("%s-%d: cannot read the leader epochs below offset %d: %v", p.topic, p.id.Partition, s.LocalStart, err)
		}
	}
	for _, e := range local {
		if n := len(all); n == 0 || e.Epoch > all[n-1].Epoch {
			all = append(all, e)
		}
	}
	return all, nil
}
