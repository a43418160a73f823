package lag

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
)

// Some traps show no lag: the group has no offset where it does not get on, or its consumer is not
// a member yet.

// Notes returns sentences about what is over, or could go wrong, in a group that may well be
// healthy. Call Explain first.
func (c *Case) Notes() (notes []string) {
	for _, text := range api.RefusalTexts(c.Refusals, c.Now, c.hasSucceeded) {
		notes = append(notes, "a consumer had to wait for its group.instance.id, and has it now: "+text)
	}
	notes = append(notes, c.moveNotes()...)
	if c.isStreams() || RetriesOf(c.View) != "" { // both begin at the start of a partition
		return notes
	}
	if names := c.withoutOffset(); names != nil {
		notes = append(notes, WithoutOffsetText(names))
	}
	return notes
}

// WithoutOffsetText says what a restart can do in partitions without a committed offset. Without
// --topic, reset-offsets would move all partitions but these.
func WithoutOffsetText(partitions []string) string {
	return fmt.Sprintf("the group has no committed offset in %s, as is usual in a quiet partition. "+
		"With auto.offset.reset=latest, the default, a restart or a rebalance skips the records that arrive there "+
		"meanwhile. Set auto.offset.reset=earliest, which also reads the older records there, or stop the group and "+
		"run `chronik group reset-offsets GROUP --topic %s --to @TIME` with the time of the stop",
		human.List(partitions, namedMax), partitions[0])
}

// writtenSinceRebalance returns the assigned partitions without an offset that have a record which
// the members should have committed: one that is newer than the last rebalance, and has waited for
// too long.
//
// It looks 1, 2, 4, ... offsets back from the end, until a record is old enough. A quiet partition
// thus costs one read, or two if it ends with a transaction marker.
func (c *Case) writtenSinceRebalance() (names []string) {
	assigned := c.View.StateSince
	if n := len(c.View.History); n > 0 {
		assigned = c.View.History[n-1].Time.Add(c.View.History[n-1].Took)
	}
	if assigned.IsZero() {
		return nil
	}
	positioned := assigned.Add(patience / 6) // a member needs a moment to look up the end
	open := lists.Filter(c.Shown.WithoutCommit, func(r api.LogRange) bool {
		return r.End > r.Start && c.Image.Topic(r.Topic) != nil
	})
	for back := kafka.Offset(1); len(open) > 0; back *= 2 {
		spans := lists.Map(open, func(r api.LogRange) bounds.Span {
			id := c.Image.Topic(r.Topic).TopicPartition(r.Partition)
			return bounds.Span{ID: id, From: max(r.Start, r.End-back), To: r.End}
		})
		times := c.FirstTimes(spans)
		var further []api.LogRange
		for i, r := range open {
			millis, known := times[spans[i]]
			switch written := time.UnixMilli(millis); {
			case known && written.After(positioned) && c.since(written) >= patience:
				names = append(names, nameOf(r.Topic, r.Partition))
			case spans[i].From == r.Start:
			case known && written.After(positioned), !known && back == 1:
				further = append(further, r)
			}
		}
		open = further
	}
	slices.Sort(names)
	return names
}

// withoutOffset returns the quiet partitions that have no committed offset, of the topics in which
// the group has an offset or an assignment.
func (c *Case) withoutOffset() (names []string) {
	committed := map[string]bool{}
	topics := lists.Map(c.Shown.WithoutCommit, func(r api.LogRange) string { return r.Topic })
	for _, o := range c.Shown.Offsets {
		if o.Offset >= 0 {
			committed[offsetName(o)] = true
			topics = append(topics, o.Topic)
		}
	}
	for _, topic := range lists.Set(topics) {
		t := c.Image.Topic(topic)
		if t == nil {
			continue
		}
		for p := range int32(t.Partitions.Len()) {
			if name := nameOf(topic, p); !committed[name] && !c.isBusy(name) {
				names = append(names, name)
			}
		}
	}
	return names
}

func (c *Case) isBusy(partition string) bool {
	_, found := slices.BinarySearch(c.busy, partition)
	return found
}

func (c *Case) isStreams() bool {
	return c.View.Protocol == group.StreamsAssignor || c.View.Type == "streams"
}

// unread returns sentences about the subscribed topics of which no member has a partition, and in
// which no lag shows that.
func (c *Case) unread() (found []string) {
	if len(c.owners) == 0 { // the assignments may have a format of their own
		return nil
	}
	remedy := "the topic may be new; otherwise `chronik group remove-member` with any member starts a rebalance"
	if c.isStreams() {
		remedy = "the static members of a Kafka Streams application rebalance once all of them name the same " +
			"topics, so finish the rollout"
	}
	for _, topic := range c.View.Signs.Subscribed {
		assigned := slices.ContainsFunc(c.View.Members, func(m group.MemberView) bool { return m.Assigned[topic] > 0 })
		lags := len(c.lagging(func(o api.GroupOffset) bool { return o.Topic == topic })) > 0
		if !assigned && !lags && c.Image.Topic(topic) != nil {
			found = append(found, fmt.Sprintf("members subscribe to topic %s, but none has a partition of it: %s",
				topic, remedy))
		}
	}
	return found
}

// hasSucceeded reports whether a consumer was refused for its group.instance.id, which has passed
// to a new member since.
func (c *Case) hasSucceeded(r *api.ClientRefusal) bool {
	if r.Group != c.View.Group || r.Error != kafka.ErrUnreleasedInstanceID.Name {
		return false
	}
	return slices.ContainsFunc(c.View.Members, func(m group.MemberView) bool {
		return strings.Contains(r.Detail, "instance id "+m.Instance+" cannot") &&
			strings.Contains(r.Detail, "owned by ") && !strings.Contains(r.Detail, "owned by "+m.ID)
	})
}

// instanceAdvice says what to do about a consumer whose group.instance.id was taken; "" if the
// refusal has another cause.
func (c *Case) instanceAdvice(refusal string) string {
	if !strings.Contains(refusal, kafka.ErrUnreleasedInstanceID.Name) {
		return ""
	}
	for _, m := range c.View.Members {
		if strings.Contains(refusal, "owned by "+m.ID+" ") {
			return fmt.Sprintf("; if that member was killed, it keeps the group.instance.id %q until its session "+
				"expires (group.consumer.session.timeout.ms, 45 s by default), or until `chronik group remove-member` "+
				"removes it. If it still runs, give each consumer its own ID", m.Instance)
		}
	}
	return "; that member has left since, so the refused consumer can start again"
}

// FailedLogins returns sentences about the failed logins of the members' clients. It also suits
// share groups. After a change of the password, a member's old connection keeps up its heartbeats
// while each new one fails, which looks like a record that it cannot get past.
func (c *Case) FailedLogins() []string {
	return lists.Map(c.ofMembers(c.isFailedLogin), func(text string) string {
		return api.FailedLoginCause + alike + " opens no new connection until its credentials are corrected: " + text
	})
}

func (c *Case) isFailedLogin(r *api.ClientRefusal) bool {
	return r.Error == kafka.ErrSASLAuthenticationFailed.Name && c.isOfMember(r)
}

// withoutTopics returns sentences about subscriptions that come to nothing. Classic members resolve
// their patterns themselves, so the coordinator sees only that they name no topic.
func (c *Case) withoutTopics() []string {
	signs := &c.View.Signs
	if c.View.Type == "classic" && signs.Subscribed != nil && len(signs.Subscribed) == 0 {
		return []string{"the members subscribe to no topic: " +
			"if they use a pattern, it matches none that they may describe"}
	}
	return lists.Map(signs.Unmatched, func(pattern string) string {
		return fmt.Sprintf("members subscribe to the pattern %#q, which matches no topic that they may describe; "+
			"with group.protocol=consumer it must match the whole name, so a prefix needs .* after it",
			human.Abridged(pattern, patternShown))
	})
}

// patternShown limits a pattern in a sentence.
const patternShown = 200
