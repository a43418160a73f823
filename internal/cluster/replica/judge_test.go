package replica

import (
	"errors"
	"fmt"
	"iter"
	"testing"

	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// allFacts yields each combination of facts for a log from offset 10 to 40, and for an empty one.
func allFacts() iter.Seq[*facts] {
	return func(yield func(*facts) bool) {
		var f facts
		offsets := [][7]kafka.Offset{
			{10, 30, 40, 99, 99, 99, 99}, {10, 30, 40, 15, 99, 17, 99}, {10, 30, 40, 99, 15, 99, 99},
			{10, 30, 40, 99, 99, 99, 20}, {10, 10, 10, 99, 99, 99, 99},
		}
		flags := []*bool{&f.follows, &f.mirrored, &f.electedOutside, &f.discards, &f.discarded, &f.lossExplained,
			&f.repairable, &f.tiered, &f.suspect, &f.compacted, &f.cramped}
		for bits := range 1 << len(flags) {
			for i, flag := range flags {
				*flag = bits>>i&1 == 1
			}
			// No row reads both of a pair, and each flag of its own doubles the time.
			f.withdrawn, f.emptied, f.refilled = f.tiered, f.repairable, f.cramped
			for f.standing = metadata.Outside; f.standing <= metadata.InSync; f.standing++ {
				for _, o := range offsets {
					f.start, f.highWatermark, f.end, f.releasable, f.compared = o[0], o[1], o[2], o[3], o[4]
					f.queued, f.unsaved = o[5], o[6]
					if !yield(&f) {
						return
					}
				}
			}
		}
	}
}

// wanted is the table of the architecture page, written without the code's helpers.
func wanted(rm removal, f *facts) string {
	const nothing, refused = "nothing", "refused"
	startAt := func(to kafka.Offset, more string) string {
		if to <= f.start {
			return nothing
		}
		return fmt.Sprint("start ", to, more)
	}
	when := func(condition bool, then, otherwise string) string {
		if condition {
			return then
		}
		return otherwise
	}
	truncated, emptied := fmt.Sprint("truncate ", rm.to), fmt.Sprint("reset ", rm.to)
	needed := f.standing == metadata.InSync || f.standing == metadata.Eligible
	switch rm.reason {
	case byRetention:
		return when(f.repairable, nothing, startAt(min(rm.to, f.highWatermark, f.compared, f.queued, f.unsaved), ""))
	case byFullDisk:
		spared := !f.tiered && !f.cramped
		waits := f.repairable || rm.to > f.unsaved
		return when(spared || waits, nothing, startAt(min(rm.to, f.highWatermark, f.compared), ""))
	case byDeleteRecords:
		return when(rm.to > f.highWatermark, refused, startAt(rm.to, ""))
	case bySourceStart:
		return startAt(min(rm.to, f.highWatermark), "")
	case byLeaderStart:
		return startAt(min(rm.to, f.highWatermark, f.releasable, f.compared), "")
	case byMissedDeletion, byBatchStart:
		return startAt(rm.to, ", committed")
	case byTier:
		return when(f.electedOutside, startAt(rm.to, ", committed"), nothing)
	case byDivergence:
		committed := rm.to < f.highWatermark
		done := when(f.compacted && f.standing != metadata.InSync && rm.to > f.start,
			fmt.Sprint("reset ", f.start), truncated)
		kept := when(!f.mirrored && (committed || f.suspect), ", kept", "")
		kept = when(f.withdrawn && (committed || f.suspect || f.discarded), ", kept", kept)
		return when(committed && !f.lossExplained && !f.discarded, refused, done+kept)
	case byUnknownEpoch:
		forGood := f.withdrawn || (f.emptied && rm.to <= f.start)
		done := when(f.compacted && rm.to > f.start, fmt.Sprint("reset ", f.start), truncated)
		return when(forGood && f.standing != metadata.InSync && rm.to < f.end, done+", kept", nothing)
	case byDamage, byLostFraming:
		return when(f.follows && f.standing == metadata.Outside,
			when(rm.reason == byDamage, truncated, emptied), nothing)
	case byFutureEpoch:
		return when(needed, nothing, truncated+", kept")
	case bySourceLoss:
		return when(f.discards && rm.to < f.end, truncated, nothing)
	case byRefill:
		late := f.refilled && rm.to < f.start && !f.withdrawn
		return when(late && (f.mirrored || f.standing == metadata.Outside), truncated, nothing)
	case byLeaderReset:
		overlaps := rm.to < f.end && f.start < f.end
		refuses := f.standing == metadata.InSync || (needed && overlaps && !f.mirrored)
		return when(refuses, refused, emptied+when(f.mirrored || overlaps, "", ", lost ones kept"))
	case byEmptyEpoch, byTierEnd:
		return when(rm.reason == byTierEnd, emptied, truncated)
	case byBatchBase:
		return emptied
	}
	return "no rule"
}

func (v verdict) text() string {
	if v.refusal != nil {
		return "refused"
	}
	if v.kind == noRemoval {
		return "nothing"
	}
	text := fmt.Sprint([]string{"", "start ", "truncate ", "reset "}[v.kind], v.to,
		[]string{"", ", kept", ", lost ones kept"}[v.keeps])
	if v.commits {
		text += ", committed"
	}
	return text
}

// impossible reports whether no caller asks for a removal; see TestJudgeAssertsThatNothingIsLost.
func impossible(rm removal, f *facts) bool {
	if rm.reason == byBatchBase {
		return f.start < f.end
	}
	return (rm.reason == byEmptyEpoch || rm.reason == byTierEnd) && rm.to < f.end
}

// firstMistake returns the first verdict for a reason that is not as wanted; "" if there is none.
func firstMistake(reason removalReason) string {
	comparesTier := reason == byRetention || reason == byFullDisk || reason == byLeaderStart
	for f := range allFacts() {
		for _, to := range []kafka.Offset{5, 10, 20, 30, 35, 40, 45} {
			rm := removal{reason: reason, to: to}
			if impossible(rm, f) {
				continue
			}
			v := judge(rm, f)
			if got, want := v.text(), wanted(rm, f); got != want {
				return fmt.Sprintf("to offset %d with %+v: %s, want %s", to, *f, got, want)
			}
			if v.kind != noRemoval && v.bounded != comparesTier {
				return fmt.Sprintf("compared with the bucket: %v", v.bounded)
			}
		}
	}
	return ""
}

func TestJudgeOnAllFacts(t *testing.T) {
	for reason := range removalReasons {
		if mistake := firstMistake(reason); mistake != "" {
			t.Errorf("reason %d: %s", reason, mistake)
		}
	}
}

// The test above notices a row that allows all, and one that allows nothing.
func TestEachRowOfJudgeMatters(t *testing.T) {
	all := func(v verdict, _ *facts) verdict { return v }
	none := func(verdict, *facts) verdict { return verdict{} }
	for reason, row := range rules {
		broken := []func(verdict, *facts) verdict{none, all}
		if impossible(removal{reason: removalReason(reason)}, &facts{end: 1}) { // the row only asserts; see below
			broken = broken[:1]
		}
		for i, limit := range broken {
			rules[reason].limit = limit
			if firstMistake(removalReason(reason)) == "" {
				t.Errorf("reason %d: fault %d passes", reason, i)
			}
		}
		rules[reason] = row
	}
}

// Whatever the table says: a replica that can be elected at its word gives up committed records
// only below a new start, into a file aside, or because their source has them or has lost them.
func TestNeededReplicaKeepsCommittedRecords(t *testing.T) {
	for f := range allFacts() {
		if f.standing < metadata.Eligible || f.mirrored || f.discards || f.start == f.end {
			continue
		}
		for reason := range removalReasons {
			rm := removal{reason: reason, to: 20}
			if impossible(rm, f) {
				continue
			}
			if v := judge(rm, f); v.kind > raiseStart && v.keeps != keepRemoved {
				t.Fatalf("reason %d with %+v: %s", reason, *f, v.text())
			}
		}
	}
}

func TestJudgeAssertsThatNothingIsLost(t *testing.T) {
	for _, reason := range []removalReason{byEmptyEpoch, byTierEnd, byBatchBase} {
		func() {
			defer func() {
				if err, _ := recover().(error); !errors.Is(err, invariant.ErrBroken) {
					t.Errorf("reason %d: %v", reason, err)
				}
			}()
			judge(removal{reason: reason, to: 20}, &facts{start: 10, highWatermark: 30, end: 40})
		}()
	}
}
