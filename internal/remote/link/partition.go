package link

import (
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
)

// partition is a partition that this node leads, for one leader epoch and one state in the
// metadata. A change of either replaces the value.
type partition struct {
	*replica.Partition
	name  Name
	epoch kafka.LeaderEpoch
	topic *metadata.LinkedTopic
	state metadata.LinkedPartition

	// The remaining fields are guarded by fetcher.mu.
	stint   *stint               // nil while no session fetches the partition
	busy    bool                 // a chore changes the log
	report  *metadata.LinkReport // for the controller; the partition waits for the result
	beginAt kafka.Offset         // where a chore has to make the log begin; see receive
	outside bool                 // the source has answered OFFSET_OUT_OF_RANGE
	fresh   bool                 // this fetcher has seen its creation, and has not fetched it yet
	fails   int                  // in a row
	retryAt time.Time
	waits   string // why the partition makes no progress

	// As the source last said; NoOffset if it has not.
	sourceStart, sourceStable, sourceEnd kafka.Offset
	// trimTo is the source's log start, once the logs were compared.
	trimTo kafka.Offset
	// synced is a time at which the source had no record that this log lacks.
	synced time.Time
	// mark is the source's end at an earlier time, which becomes synced when the log reaches it.
	mark struct {
		end kafka.Offset
		at  time.Time
	}
	lastTimestamp int64
	// The bytes and offsets that were fetched, for estimates, and the messages of old formats.
	bytes, offsets, converted int64
}

// stint is the time in which one session fetches a partition without an error.
type stint struct {
	*partition
	session     *session
	sourceID    kafka.TopicID
	sourceEpoch kafka.LeaderEpoch
	// end and lastEpoch describe the log after the appends that are under way.
	end       kafka.Offset
	lastEpoch kafka.LeaderEpoch
	// last is the header of the log's last batch, until the source's batch was compared with it.
	last    record.Batch
	doubted bool // the last response was NOT_LEADER_OR_FOLLOWER
	empty   int  // responses without records since the last one with some of this partition
}

func (p *partition) feed() replica.Feed { return p.Feed(p.epoch) }

func (t *stint) liveLocked() bool { return t.partition.stint == t }

// offset returns where the next fetch begins.
func (t *stint) offset() kafka.Offset {
	if t.last != nil {
		return t.end - 1
	}
	return max(t.end, t.state.Start)
}

// syncedLocked returns synced. A session is silent about a partition that has not changed.
func (p *partition) syncedLocked() time.Time {
	if t := p.stint; t != nil && p.sourceEnd != kafka.NoOffset && t.last == nil && t.end >= p.sourceEnd {
		return later(p.synced, t.session.answered)
	}
	return p.synced
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
