package lag

import (
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
)

// Some traps show no lag: the group has no offset where it does not get on, or its consumer is not
// a member yet.

// Notes returns sentences about what could go wrong in a group that may well be healthy.
func (c *Case) Notes() []string {
	if c.isStreams() || RetriesOf(c.View) != "" { // both begin at the start of a partition
		return nil
	}
	names := c.withoutOffset()
	if names == nil {
		return nil
	}
	return []string{WithoutOffsetText(names)}
}

// WithoutOffsetText says what a restart can do in partitions without a committed offset.
func WithoutOffsetText(partitions []string) string {
	return fmt.Sprintf("the group has no committed offset in %s, as is usual in a quiet partition. "+
		"With auto.offset.reset=latest, the default, a restart or a rebalance skips the records that arrive there "+
		"meanwhile: set auto.offset.reset=earliest, or set an offset with `chronik group reset-offsets`",
		human.List(partitions, namedMax))
}

// withoutOffset returns the partitions that have no committed offset, of the topics in which the
// group has an offset or an assignment.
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
			if name := nameOf(topic, p); !committed[name] {
				names = append(names, name)
			}
		}
	}
	return names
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
