package replica

import (
	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
	"chronik/internal/storage/reclaim"
)

// This file decides whether records of a replica may be destroyed. It has no I/O, lock or clock.
// removal.go gathers the facts and acts on the verdict.

// A removal is a request to destroy records of this replica.
type removal struct {
	reason removalReason
	to     kafka.Offset   // the new start of the log, its new end, or both
	state  log.ResetState // of a reset, without its offset
	// proposal has what the store knows of a removal by retention or a full disk; nil for others.
	proposal *reclaim.Deletion
}

type removalKind int8

const (
	noRemoval  removalKind = iota
	raiseStart             // removes the records below an offset
	truncate               // removes those from an offset on
	reset                  // removes all, and continues at an offset
)

type removalReason int8

const (
	byRetention      removalReason = iota // a limit of retention
	byFullDisk                            // disk.full.retention.ms, or local copies of tiered records
	byDeleteRecords                       // a client's request
	bySourceStart                         // the source of a mirrored partition has deleted the records
	byLeaderStart                         // the leader has
	byMissedDeletion                      // an earlier leader has, while this replica was away
	byTier                                // the bucket has the committed records, and these may differ
	byBatchStart                          // the last step of appendStraddling
	byDivergence                          // the leader's log has other records, or fewer
	byDamage                              // the leader has an intact copy
	byFutureEpoch                         // see dropFutureEpochs
	bySourceLoss                          // see Feed.Discard
	byUnknownEpoch                        // see DropUnknownEpochs
	byRefill                              // see followRefill
	byEmptyEpoch                          // an epoch without records blocks the leader's
	byLeaderReset                         // the log cannot continue from the leader's
	byLostFraming                         // damage hides where to truncate
	byTierEnd                             // the log ends before the records in the bucket do
	byBatchBase                           // the first step of appendStraddling
	removalReasons
)

// A rule is the row of one reason.
type rule struct {
	kind removalKind
	// limit gets the verdict to do all that was asked for, and returns what remains of it.
	limit func(verdict, *facts) verdict
}

var rules = [removalReasons]rule{
	byRetention:      {raiseStart, judgeRetention},
	byFullDisk:       {raiseStart, judgeFullDisk},
	byDeleteRecords:  {raiseStart, judgeRequest},
	bySourceStart:    {raiseStart, judgeCommitted},
	byLeaderStart:    {raiseStart, judgeLeaderStart},
	byMissedDeletion: {raiseStart, judgeDeleted},
	byTier:           {raiseStart, judgeTier},
	byBatchStart:     {raiseStart, judgeDeleted},
	byDivergence:     {truncate, judgeDivergence},
	byDamage:         {truncate, judgeDamage},
	byFutureEpoch:    {truncate, judgeFutureEpoch},
	bySourceLoss:     {truncate, judgeSourceLoss},
	byUnknownEpoch:   {truncate, judgeUnknownEpoch},
	byRefill:         {truncate, judgeRefill},
	byEmptyEpoch:     {truncate, judgeNothingAfter},
	byLeaderReset:    {reset, judgeLeaderReset},
	byLostFraming:    {reset, judgeDamage},
	byTierEnd:        {reset, judgeNothingAfter},
	byBatchBase:      {reset, judgeEmpty},
}

// facts are all that a verdict depends on.
type facts struct {
	follows  bool
	standing metadata.Standing
	mirrored bool // a Source writes the partition

	start, highWatermark, end kafka.Offset

	// What began the current leader epoch.
	electedOutside, discards bool
	// What has happened since the high watermark last moved.
	discarded, lossExplained bool

	// For raising the start.
	repairable bool         // the log is damaged, and other replicas may have what it lacks
	tiered     bool         // the bucket has readable records
	cramped    bool         // this replica leads, and producers stop unless the disk in question gets space
	queued     kafka.Offset // a queue has not finished the records from here on
	unsaved    kafka.Offset // the backup is still expected to get the records from here on
	releasable kafka.Offset // a follower keeps its tiered records from here on
	compared   kafka.Offset // the bucket may lack this replica's tiered records from here on

	// For a truncation.
	suspect   bool // an election may have lost the records at the removal's offset
	compacted bool // they may have replaced older values of their keys, which are gone
	withdrawn bool // see metadata.Image.Withdrawn
	emptied   bool // a standby's leader has removed records, and has no segment objects to load
	refilled  bool // a standby's leader may have copied its log again since this replica last matched it
}

// A verdict says what to do about a removal.
type verdict struct {
	kind    removalKind  // noRemoval if there is nothing to do, or not now; reset may stand for truncate
	to      kafka.Offset // perhaps less than was asked for
	keeps   keeping
	commits bool // the records below to were committed, although the high watermark may be lower
	bounded bool // facts.compared limits this removal
	refusal error
}

// keeping says which records are copied aside before a removal; see store.Kept.
type keeping int8

const (
	keepNothing keeping = iota
	keepRemoved         // all from the offset of the removal on
	keepLost            // those that an election may have lost
)

func judge(rm removal, f *facts) verdict {
	row := rules[rm.reason]
	v := row.limit(verdict{kind: row.kind, to: rm.to}, f)
	if v.kind == raiseStart && v.to <= f.start {
		return verdict{}
	}
	return v
}

func judgeCommitted(v verdict, f *facts) verdict {
	v.to = min(v.to, f.highWatermark)
	return v
}

// judgeRetention waits for queues and for the backup.
func judgeRetention(v verdict, f *facts) verdict {
	v.to = min(v.to, f.queued, f.unsaved)
	return judgeSpare(v, f)
}

// judgeFullDisk lets a replica's trouble delete records on the others only if producers depend on
// it. A higher start reaches all replicas, at the latest when this one is elected. Copies of tiered
// records are no loss.
//
// It does not wait for queues. It waits for the backup with all records, because a part of them
// might free no space.
func judgeFullDisk(v verdict, f *facts) verdict {
	if (!f.tiered && !f.cramped) || f.unsaved < v.to {
		return verdict{}
	}
	return judgeSpare(v, f)
}

// judgeSpare deletes nothing on a damaged replica. Followers adopt their leader's start, so it
// would delete the copies that can repair it.
func judgeSpare(v verdict, f *facts) verdict {
	if f.repairable {
		return verdict{}
	}
	v.to = min(v.to, f.highWatermark, f.compared)
	v.bounded = true
	return v
}

func judgeRequest(v verdict, f *facts) verdict {
	if v.to > f.highWatermark {
		return verdict{refusal: kafka.ErrOffsetOutOfRange.With("offset %d is above the high watermark %d",
			v.to, f.highWatermark)}
	}
	return v
}

func judgeLeaderStart(v verdict, f *facts) verdict {
	v.to = min(v.to, f.highWatermark, f.releasable, f.compared)
	v.bounded = true
	return v
}

// judgeDeleted is for records that have been deleted before, and so were committed.
func judgeDeleted(v verdict, _ *facts) verdict {
	v.commits = true
	return v
}

func judgeTier(v verdict, f *facts) verdict {
	if !f.electedOutside {
		return verdict{}
	}
	return judgeDeleted(v, f)
}

// judgeDivergence destroys no record that may be committed on the leader's word alone. It refuses,
// unless the metadata show an election that can explain the leader's log. In that case the follower
// keeps the records aside.
//
// The high watermark does not tell all that is committed. Suppose that broker 3 has acknowledged
// offsets up to 299, and is down while broker 1 is elected with a log that has lost all from 141
// on. After its start, broker 3 knows no high watermark. But the controller has marked that
// election, because broker 1 had no witness, so broker 3 keeps the offsets 141 to 299. Once it
// is in sync again, the mark no longer concerns it (metadata.Partition.Suspect).
func judgeDivergence(v verdict, f *facts) verdict {
	committed := v.to < f.highWatermark
	if committed && !f.lossExplained && !f.discarded {
		return verdict{refusal: kafka.ErrKafkaStorageError.With(
			"the leader requested truncation to offset %d, below the high watermark %d; rejected",
			v.to, f.highWatermark)}
	}
	atSource := f.mirrored && !f.withdrawn // it still has its records, or has lost them itself
	if !atSource && (committed || f.suspect) {
		v.keeps = keepRemoved
	}
	if f.withdrawn && f.discarded { // a leader of release 0.16.0 has emptied what may be the last copy
		v.keeps = keepRemoved
	}
	if f.compacted && f.standing < metadata.InSync && v.to > f.start { // keys would be lost
		v.kind = reset
		v.to = f.start
	}
	return v
}

// judgeDamage gives up a damaged log's records only if no election needs them. The caller has had
// the leader verify its copy.
func judgeDamage(v verdict, f *facts) verdict {
	if !f.follows || f.standing > metadata.Outside {
		return verdict{}
	}
	return v
}

// judgeFutureEpoch also truncates a crashed member of the ELR, whose log would win every
// comparison.
func judgeFutureEpoch(v verdict, f *facts) verdict {
	if f.standing >= metadata.Eligible {
		return verdict{}
	}
	v.keeps = keepRemoved
	return v
}

// judgeSourceLoss waits for the leader epoch that began for this removal. In any other, other
// brokers may have led and continued the log.
func judgeSourceLoss(v verdict, f *facts) verdict {
	if !f.discards || v.to >= f.end {
		return verdict{}
	}
	return v
}

// judgeUnknownEpoch lets a follower wait while its leader may still get the records: they are in
// the bucket, or the leader is loading them again and already has the first.
func judgeUnknownEpoch(v verdict, f *facts) verdict {
	leaderEmptied := f.emptied && v.to <= f.start
	if f.standing == metadata.InSync || v.to >= f.end || !(f.withdrawn || leaderEmptied) {
		return verdict{}
	}
	v.keeps = keepRemoved
	if f.compacted && v.to > f.start { // keys would be lost
		v.kind = reset
		v.to = f.start
	}
	return v
}

// judgeRefill empties a follower that begins too late. A standby has the records in its bucket.
// After the promotion, no election may need the replica.
func judgeRefill(v verdict, f *facts) verdict {
	dispensable := !f.withdrawn && (f.mirrored || f.standing == metadata.Outside)
	if !f.refilled || v.to >= f.start || !dispensable {
		return verdict{}
	}
	return v
}

// judgeLeaderReset never empties a log that would be elected without a comparison.
func judgeLeaderReset(v verdict, f *facts) verdict {
	overlaps := max(v.to, f.start) < f.end
	switch {
	case f.standing == metadata.InSync:
		return verdict{refusal: kafka.ErrInvalidRequest.With("it is in the in-sync set and does not reset its log")}
	case f.mirrored:
	case overlaps && f.standing == metadata.Eligible:
		return verdict{refusal: kafka.ErrInvalidRequest.With("it has all committed records and does not reset its log")}
	case overlaps:
		// The leader would have ordered a truncation if the logs diverged. This one has only missed
		// deletions of a compacted topic.
	default:
		v.keeps = keepLost
	}
	return v
}

// judgeNothingAfter is for removals that must destroy no record from their offset on.
func judgeNothingAfter(v verdict, f *facts) verdict {
	if v.to < f.end {
		return verdict{refusal: invariant.Broken("a cut at offset %d would destroy the records up to %d", v.to, f.end)}
	}
	return v
}

func judgeEmpty(v verdict, f *facts) verdict {
	if f.start < f.end {
		return verdict{refusal: invariant.Broken("a reset would destroy the offsets %d to %d", f.start, f.end-1)}
	}
	return v
}
