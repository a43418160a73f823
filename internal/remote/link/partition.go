package link

import (
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
)

// partition is a linked partition that this node leads, for one leader epoch and one link state in
// the metadata. If either changes, the fetcher creates a new one.
type partition struct {
	*replica.Partition
	name  Name
	epoch kafka.LeaderEpoch
	topic *metadata.LinkedTopic
	state metadata.LinkedPartition

	// The remaining fields are guarded by fetcher.mu.
	fetchState *fetchState          // nil while no session fetches the partition
	busy       bool                 // a trim is running
	report     *metadata.LinkReport // for the controller; the partition waits for the result
	beginAt    kafka.Offset         // where a trim must move the log's start; see mustBegin
	outside    bool                 // the source has answered OFFSET_OUT_OF_RANGE
	fresh      bool                 // this fetcher has seen its creation, and has not fetched it yet
	fails      int                  // in a row
	retryAt    time.Time
	waits      string // why the partition makes no progress

	// The source's offsets as of its last response; NoOffset if unknown.
	sourceStart, sourceStable, sourceEnd kafka.Offset
	// trimTo is the source's log start. It is set only after the logs were compared.
	trimTo kafka.Offset
	// synced is the latest time at which this log is known to have had all of the source's records.
	synced time.Time
	// mark is the source's end at an earlier time. When the log reaches that end, synced advances
	// to that time.
	mark struct {
		end kafka.Offset
		at  time.Time
	}
	lastTimestamp int64
	// Totals of the fetched bytes and offsets, for estimates, and of the messages converted from
	// old formats.
	bytes, offsets, converted int64
}

// fetchState is a partition's position in a session. It lasts until the first error; the partition
// is then compared with the source again, and gets a new fetchState.
//
// A session fetches the next response while it appends the previous one, so end can be ahead of the
// log. Suppose that the log ends at 100, offsets 100 to 199 are being appended, and 200 to 299 have
// arrived. If the first append fails, so does the second, because it does not continue the log.
// Each piece refers to the fetchState that it was fetched for, so that the second error is ignored
// (liveLocked) and cannot stop the partition after it has begun anew.
//
// A new fetchState begins by fetching the log's last batch again, and compares it with the local
// one (last). If the source has lost records and written others since, the partition stops instead
// of mixing two histories.
type fetchState struct {
	*partition
	session     *session
	sourceID    kafka.TopicID
	sourceEpoch kafka.LeaderEpoch
	// end and lastEpoch describe the log after the appends that are under way.
	end       kafka.Offset
	lastEpoch kafka.LeaderEpoch
	// last is the header of the log's last batch, until it has been compared with the source's;
	// then nil.
	last    record.Batch
	doubted bool // the last response was NOT_LEADER_OR_FOLLOWER
	empty   int  // responses without records since the last one with some of this partition
}

func (p *partition) feed() replica.Feed { return p.Feed(p.epoch) }

func (t *fetchState) liveLocked() bool { return t.partition.fetchState == t }

// offset returns where the next fetch begins.
func (t *fetchState) offset() kafka.Offset {
	if t.last != nil {
		return t.end - 1
	}
	return max(t.end, t.state.Start)
}

// syncedLocked returns the current value of synced. A fetch session omits unchanged partitions from
// its responses, so for a partition that has caught up, each response counts.
func (p *partition) syncedLocked() time.Time {
	if t := p.fetchState; t != nil && p.sourceEnd != kafka.NoOffset && t.last == nil && t.end >= p.sourceEnd {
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
