package lag

import (
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
)

// A committed offset does not say which record a member fails on. Suppose that it is 4:
//
//   - librdkafka and aiokafka commit in the background what they have handed to the application,
//     and kafka-go's ReadMessage commits before it returns. The record is 3, or an earlier one of a
//     batch.
//   - The Java client, kafka-python and franz-go commit a poll's records with the next poll, and
//     KafkaJS those that were processed. The record is 4, or a later one of the same poll.
//
// The coordinator cannot tell these apart, except that a member which has begun at the committed
// offset has no earlier record. A skip of record 3 makes the member begin at 4, so it either helps,
// or settles the question.

// lastMove returns an operator's last move of a partition; nil if none is known.
func (c *Case) lastMove(o api.GroupOffset) *group.LastMove {
	t := c.Image.Topic(o.Topic)
	if t == nil {
		return nil
	}
	i, found := slices.BinarySearchFunc(c.View.LastMoves, t.TopicPartition(o.Partition),
		func(lm group.LastMove, tp kafka.TopicPartition) int { return lm.Partition.Compare(tp) })
	if !found {
		return nil
	}
	return &c.View.LastMoves[i]
}

// standsAtMove returns the last move of a partition, if nothing else has been committed since.
func (c *Case) standsAtMove(o api.GroupOffset) *group.LastMove {
	if lm := c.lastMove(o); lm != nil && lm.Sequel == group.SequelNone && lm.To == o.Offset {
		return lm
	}
	return nil
}

// mayHoldEarlier reports whether a member may be at a record before the committed offset.
func (c *Case) mayHoldEarlier(o api.GroupOffset) bool {
	owner := c.owners[offsetName(o)]
	if owner == nil || o.Offset <= max(o.Start, 0) || c.standsAtMove(o) != nil {
		return false
	}
	// The time of the last change is exact only to a second, unless it was the last commit.
	moved := c.View.Signs.Moved[o.Topic][o.Partition].Time.Add(time.Second)
	return !slices.ContainsFunc(c.View.History, func(r group.Rebalance) bool {
		return r.Member == owner.ID && r.Cause == "member joined" && (r.Time.After(moved) || !r.Time.Before(o.Time))
	})
}

// markSuspects sets GroupOffset.MayHoldEarlier.
func (c *Case) markSuspects() {
	for i, o := range c.Shown.Offsets {
		c.Shown.Offsets[i].MayHoldEarlier = o.Lag > 0 && c.mayHoldEarlier(o)
	}
}

func (c *Case) stuck() (found []string, doubt string) {
	overdue, doubt := c.overdue()
	stuck := lists.Filter(overdue, func(o api.GroupOffset) bool { return c.still(o) >= patience })
	perMember := map[*group.MemberView]int{}
	for _, o := range stuck {
		perMember[c.owners[offsetName(o)]]++
	}
	found = c.ignoredMoves()
	for _, o := range stuck {
		owner := c.owners[offsetName(o)]
		why := "it may just have started"
		switch {
		case c.ignoredMove(o) != "":
			continue
		case c.steady() && len(found) < namedMax: // later ones are only counted
			why = c.suspects(o, perMember[owner] > 1)
		}
		found = append(found, fmt.Sprintf(
			"%s sends heartbeats, but %s has stayed at offset %d for %v, with a lag of %d: %s",
			memberName(owner), offsetName(o), o.Offset, c.still(o), o.Lag, why))
	}
	return found, doubt
}

// suspects says on which records a stuck member may fail, and what to do. hasOthers is true if the
// member is stuck in other partitions too.
func (c *Case) suspects(o api.GroupOffset, hasOthers bool) string {
	others := "has paused the partition, or does not commit; or the record is new, with an old timestamp"
	if hasOthers {
		others = "is held up in another of its partitions, " + others
	}
	next := placeOf(o, c.nearestRecord(o, 1))
	if !o.MayHoldEarlier {
		blame := "it fails on that record" + when(o.Lag > 1, " or a later one of the same poll")
		return fmt.Sprintf("%s. `%s` shows %v, and `%s` gives it up",
			c.unlessExplained(blame+", "+others), next.ReadCommand(), next, c.skipCommand(next))
	}
	previous := placeOf(o, c.nearestRecord(o, -1))
	return fmt.Sprintf("%s. That may be %v or an earlier one, if its client commits records when it polls them, "+
		"as librdkafka does; or else %v or a later one. First continue at the committed offset, with `%s`. "+
		"That gives up what the member has polled and not processed, perhaps a batch, which `%s` replays. "+
		"If the group stays stuck, explain it again",
		c.unlessExplained("it fails on a record, "+others), previous, next, c.skipCommand(previous),
		api.ReplayCommand(c.View.Group, offsetName(o), "OFFSET"))
}

func placeOf(o api.GroupOffset, at kafka.Offset) api.RecordPlace {
	return api.RecordPlace{Topic: o.Topic, Partition: o.Partition, Offset: at}
}

func (c *Case) skipCommand(p api.RecordPlace) string {
	return api.GroupCommand("skip", c.View.Group, []string{p.String()})
}

// markersMax is how many offsets nearestRecord looks at.
const markersMax = 8

// nearestRecord returns the first record from the committed offset on (step 1), or the last one
// before it (step -1). It passes transaction markers.
func (c *Case) nearestRecord(o api.GroupOffset, step kafka.Offset) kafka.Offset {
	first := o.Offset + min(step, 0)
	t := c.Image.Topic(o.Topic)
	if t == nil {
		return first
	}
	var spans []bounds.Span
	for at := first; len(spans) < markersMax && o.Start <= at && at < o.End; at += step {
		spans = append(spans, bounds.Span{ID: t.TopicPartition(o.Partition), From: at, To: at + 1})
	}
	times := c.FirstTimes(spans)
	for _, s := range spans {
		if _, isRecord := times[s]; isRecord {
			return s.From
		}
	}
	return first
}

// ownOffsets explains why a member does not continue at the offset of a move.
const ownOffsets = "a consumer that keeps its own offsets and seeks to them, as some sinks do, " +
	"has to be moved where it stores them"

// ignoredMoves returns sentences about the members that have not followed a move.
func (c *Case) ignoredMoves() (found []string) {
	for _, o := range c.Shown.Offsets {
		if text := c.ignoredMove(o); text != "" {
			found = append(found, text)
		}
	}
	return found
}

func (c *Case) ignoredMove(o api.GroupOffset) string {
	lm, owner := c.standsAtMove(o), c.owners[offsetName(o)]
	if lm == nil || owner == nil || !c.steady() || c.since(lm.Time) < patience {
		return ""
	}
	_, silent := c.View.Signs.Silent[owner.ID]
	var evidence string
	switch {
	case lm.Replays() && o.Lag > 0 && !silent:
		evidence = "it has committed no other offset since. Unless it now fails on records that it had passed, " +
			"it has kept its position"
	case lm.Dropped > 1:
		evidence = fmt.Sprintf("%s below it were dropped, the last with offset %d. Unless it is finishing a batch, "+
			"it has kept its position", human.Count(lm.Dropped, "commit"), lm.LastDropped)
	default:
		return ""
	}
	return fmt.Sprintf("%s did not continue at the new offset: %s, and %s; %s",
		memberName(owner), c.describeMove(o, lm), evidence, ownOffsets)
}

func (c *Case) describeMove(o api.GroupOffset, lm *group.LastMove) string {
	from := when(lm.From >= 0, fmt.Sprintf(" from offset %d", lm.From))
	return fmt.Sprintf("%s was moved%s to %d %v ago", offsetName(o), from, lm.To, c.since(lm.Time))
}

// moveNotes returns sentences about the commits after a move that a healthy member may also send.
func (c *Case) moveNotes() (notes []string) {
	for _, o := range c.Shown.Offsets {
		switch lm := c.lastMove(o); {
		case lm == nil || c.ignoredMove(o) != "":
		case lm.Sequel == group.SequelJumped:
			notes = append(notes, fmt.Sprintf("%s, and its next commit was already at %d or later: the member has "+
				"caught up between two commits, or did not continue at the new offset; %s",
				c.describeMove(o, lm), lm.From, ownOffsets))
		case lm.Dropped > 0:
			notes = append(notes, fmt.Sprintf("%s; dropped %s of records from before, the last with offset %d",
				c.describeMove(o, lm), human.Count(lm.Dropped, "late commit"), lm.LastDropped))
		}
	}
	return atMost(notes)
}

// crashesMin is the number of members that fail at the same offset in a crash loop.
const crashesMin = 2

// crashLoop returns the ranges of records in which one member after the other has ended without a
// commit. Each of them began at the committed offset, so the record is not before it.
func (c *Case) crashLoop(departures []api.RebalanceView) []string {
	loops := func(since time.Time, orderly bool) bool {
		ended := lists.Filter(departures, func(r api.RebalanceView) bool {
			return r.Time.After(since) && (orderly || r.Cause != "member left")
		})
		return len(ended)+min(len(c.View.Signs.Silent), 1) >= crashesMin
	}
	var ranges []api.LogRange
	stuck := func(o api.GroupOffset) bool {
		waited := c.still(o)
		if o.LagSeconds != nil { // a member that had left before the record came has not crashed on it
			waited = min(waited, time.Duration(*o.LagSeconds*float64(time.Second)))
		}
		return loops(c.Now.Add(-waited), true)
	}
	for _, o := range c.lagging(stuck) {
		if o.LagSeconds == nil || *o.LagSeconds >= patience.Seconds() {
			start := max(o.Offset, o.Start)
			ranges = append(ranges, api.LogRange{Topic: o.Topic, Partition: o.Partition, Start: start, End: o.End})
		}
	}
	// A healthy group may have begun after these records, so a few restarts prove nothing.
	if loops(c.lastProgress(), len(departures) >= departuresMin) {
		hasRecords := func(r api.LogRange) bool { return r.End > r.Start }
		ranges = append(ranges, lists.Filter(c.Shown.WithoutCommit, hasRecords)...)
	}
	if len(ranges) == 0 {
		return nil
	}
	names := lists.Map(ranges, func(r api.LogRange) string {
		return fmt.Sprintf("%s (%s)", nameOf(r.Topic, r.Partition), api.OffsetRange(r.Start, r.End))
	})
	first := api.RecordPlace{Topic: ranges[0].Topic, Partition: ranges[0].Partition, Offset: ranges[0].Start}
	partition := "TOPIC/PARTITION"
	if len(ranges) == 1 {
		partition = nameOf(first.Topic, first.Partition)
	}
	skip := api.GroupCommand("skip", c.View.Group, []string{partition + "@OFFSET"})
	return []string{fmt.Sprintf("one member after the other has ended without progress. If they crash on a record, "+
		"it is in %s, and need not be the first one. The application's log may name it, `%s` shows the first, and "+
		"`%s` gives one up", human.List(names, namedMax), first.ReadCommand(), skip)}
}

// lastProgress returns when a committed offset of the group last changed.
func (c *Case) lastProgress() (last time.Time) {
	for _, o := range c.Shown.Offsets {
		if moved := c.Now.Add(-c.still(o)); moved.After(last) {
			last = moved
		}
	}
	return last
}
