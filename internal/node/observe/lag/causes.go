package lag

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
)

const (
	// patience is how long a record may wait before the members count as stuck or slow. Most
	// clients commit every 5 s, and Kafka Streams every 30 s.
	patience = 30 * time.Second
	// A group that loses departuresMin members within stormWindow keeps rebalancing.
	departuresMin = 3
	stormWindow   = 10 * time.Minute
	// A partition is hot if it has hotPercent of its topic's lag.
	hotPercent = 80
	// namedMax limits the partitions and members that one check names.
	namedMax = 5
)

// Case is the evidence about a consumer group or streams group. Share groups have queue_waits.go.
type Case struct {
	Image *metadata.Image
	Now   time.Time
	View  *group.View    // from group.Service.View
	Shown *api.GroupView // with the lags in records and seconds
	// Refusals are those of all clients, in the topics that the reader may see. RefusalsMissing
	// says why there may be more.
	Refusals        []api.ClientRefusal
	RefusalsMissing string
	Expiry          func(api.GroupOffset) Expiry
	// LeaderLogs has the leaders' logs of the partitions that seem to end below their offset.
	LeaderLogs map[kafka.TopicPartition]bounds.Bounds
	// FirstTimes is [bounds.Finder.FirstTimes].
	FirstTimes func([]bounds.Span) map[bounds.Span]int64

	owners map[string]*group.MemberView // by TOPIC/PARTITION
	causes []string                     // those found so far
	busy   []string                     // partitions without an offset that are not quiet
}

// checks are the causes of lag that Explain looks for, the most certain first. A check returns its
// findings and, if it lacks the evidence to rule the cause out, the reason.
var checks = []struct {
	cause string
	find  func(*Case) (found []string, doubt string)
}{
	{"records deleted unread", (*Case).deleted},
	{"partitions without a leader", (*Case).offline},
	{"refused clients", (*Case).refused},
	{"no members", (*Case).empty},
	{"silent members", (*Case).silent},
	{"partitions without a member", (*Case).unassigned},
	{"repeated rebalances", (*Case).storm},
	{"quotas", (*Case).throttled},
	{"missing commits", (*Case).uncommitted},
	{"offsets beyond the end", (*Case).beyond},
	{"stuck members", (*Case).stuck},
	{"slow members", (*Case).slow},
	{"records about to expire", (*Case).expiring},
}

// Explain returns sentences about the causes of a group's lag, the causes that it has ruled out,
// and sentences about the others. Without lag, only the first check has anything to rule out.
func (c *Case) Explain() (causes, ruledOut, notRuledOut []string) {
	c.owners = map[string]*group.MemberView{}
	for i := range c.View.Members {
		for topic, partitions := range c.View.Members[i].Partitions {
			for _, p := range partitions {
				c.owners[nameOf(topic, p)] = &c.View.Members[i]
			}
		}
	}
	c.markSuspects()
	c.causes = c.FailedLogins()
	var doubts []string
	doubted := map[string][]string{}
	for i, check := range checks {
		found, doubt := check.find(c)
		switch c.causes = append(c.causes, atMost(found)...); {
		case len(found) > 0 || i > 0 && !c.Shown.Behind():
		case doubt == "":
			ruledOut = append(ruledOut, check.cause)
		default:
			doubts, doubted[doubt] = append(doubts, doubt), append(doubted[doubt], check.cause)
		}
	}
	return c.causes, ruledOut, lists.Map(lists.Set(doubts), func(doubt string) string { return strings.Join(doubted[doubt], ", ") + ": " + doubt })
}

// atMost counts the sentences after the first namedMax.
func atMost(sentences []string) []string {
	if more := len(sentences) - namedMax; more > 0 {
		return append(sentences[:namedMax], fmt.Sprintf("and %d more like that", more))
	}
	return sentences
}

// when returns a text if its condition holds.
func when(condition bool, text string) string {
	if !condition {
		return ""
	}
	return text
}

// unlessExplained qualifies a guess, if a more certain cause was found before.
func (c *Case) unlessExplained(guess string) string {
	return when(len(c.causes) > 0, "unless that is due to a problem above, ") + guess
}

const unsettled = "the group has no members, or they are not at work"

func (c *Case) unknownEnd() string {
	return when(c.Shown.LagPartial(), "the end of a partition is unknown")
}

func nameOf(topic string, partition int32) string { return fmt.Sprintf("%s/%d", topic, partition) }

func offsetName(o api.GroupOffset) string { return nameOf(o.Topic, o.Partition) }

func namesOf(offsets []api.GroupOffset) string {
	return human.List(lists.Map(offsets, offsetName), namedMax)
}

func lagOf(offsets []api.GroupOffset) (n int64) {
	for _, o := range offsets {
		n += o.Lag
	}
	return n
}

func memberName(m *group.MemberView) string {
	name := m.ID
	if m.Instance != "" {
		name = m.Instance
	}
	return fmt.Sprintf("member %q (client %q at %s)", name, m.Client, strings.TrimPrefix(m.Host, "/"))
}

func (c *Case) since(t time.Time) time.Duration { return max(0, c.Now.Sub(t)).Round(time.Second) }

// lagging returns the offsets with lag for which wanted is true.
func (c *Case) lagging(wanted func(api.GroupOffset) bool) []api.GroupOffset {
	return lists.Filter(c.Shown.Offsets, func(o api.GroupOffset) bool { return o.Lag > 0 && wanted(o) })
}

// perTopic returns a sentence for each topic of some offsets, which are sorted.
func perTopic(offsets []api.GroupOffset, say func(topic string, offsets []api.GroupOffset) string) (all []string) {
	for len(offsets) > 0 {
		n := 1
		for n < len(offsets) && offsets[n].Topic == offsets[0].Topic {
			n++
		}
		all = append(all, say(offsets[0].Topic, offsets[:n]))
		offsets = offsets[n:]
	}
	return all
}

// settled reports whether the group has members, and waits for nothing that would hold them up.
func (c *Case) settled() bool {
	return len(c.View.Members) > 0 && c.View.State == "Stable" && len(c.Shown.WaitsFor) == 0
}

func (c *Case) deleted() ([]string, string) {
	lost := lists.Filter(c.Shown.Offsets, func(o api.GroupOffset) bool { return o.Deleted > 0 })
	next := "members with auto.offset.reset=latest, the default, also skip the records that remain"
	if c.Shown.Pause != nil {
		next = "after its pause, it continues with the oldest records that remain"
	}
	found := perTopic(lost, func(_ string, lost []api.GroupOffset) string {
		return fmt.Sprintf("up to %d records of %s were deleted before the group read them, by retention or on "+
			"request; %s", api.DeletedUnread(lost), namesOf(lost), next)
	})
	// The gap closes with the next commit, but the leader remembers the fetches that ran into it.
	found = append(found, lists.Map(c.skips(), func(text string) string { return alike + " has lost its position: " + text })...)
	for _, r := range c.Shown.WithoutCommit {
		if r.Start > 0 {
			return found, fmt.Sprintf("the members have never committed in %s, whose first %d offsets are deleted", nameOf(r.Topic, r.Partition), r.Start)
		}
	}
	for _, o := range c.Shown.Offsets {
		if o.Offset >= 0 && o.Offset+1 == o.Start {
			return found, fmt.Sprintf("offset %d of %s was deleted unread, but may have been a transaction marker", o.Offset, offsetName(o))
		}
	}
	return found, cmp.Or(c.unknownEnd(), c.RefusalsMissing)
}

// alike is all that is known about the sender of a fetch: applications may share both.
const alike = "a member, or another client with its client ID and host,"

func (c *Case) skips() []string {
	return c.ofMembers(func(r *api.ClientRefusal) bool { return r.Error == kafka.ErrOffsetOutOfRange.Name && c.reads(r.Topic) })
}

func (c *Case) offline() ([]string, string) {
	var names []string
	check := func(topic string, partition int32) {
		if t := c.Image.Topic(topic); t != nil && t.Partitions.At(partition) != nil && t.Partitions.At(partition).Leader == kafka.NoLeader {
			names = append(names, nameOf(topic, partition))
		}
	}
	for _, o := range c.Shown.Offsets {
		check(o.Topic, o.Partition)
	}
	for _, r := range c.Shown.WithoutCommit {
		check(r.Topic, r.Partition)
	}
	if names == nil {
		return nil, ""
	}
	return []string{fmt.Sprintf("%s cannot be read without a leader; `chronik explain %s` says why", human.List(names, namedMax), names[0])}, ""
}

// reads reports whether the group has to do with a topic.
func (c *Case) reads(topic string) bool {
	return slices.Contains(c.View.Signs.Subscribed, topic) ||
		slices.ContainsFunc(c.View.Offsets, func(o group.OffsetView) bool { return o.Topic == topic }) ||
		slices.ContainsFunc(c.View.Members, func(m group.MemberView) bool { return m.Assigned[topic] > 0 })
}

// ofMembers describes refusals of requests that name no group, such as Fetch, whose client has the
// ID and the host of a current or recent member.
func (c *Case) ofMembers(wanted func(*api.ClientRefusal) bool) []string {
	return api.RefusalTexts(c.Refusals, c.Now, func(r *api.ClientRefusal) bool {
		return r.Group == "" && r.API != "Produce" && wanted(r) && c.isOfMember(r)
	})
}

func (c *Case) isOfMember(r *api.ClientRefusal) bool {
	current := func(m group.MemberView) bool { return m.Client == r.Client && m.Host == "/"+r.Host }
	recent := func(h group.Rebalance) bool { return h.Client == r.Client+" at "+r.Host }
	return slices.ContainsFunc(c.View.Members, current) || slices.ContainsFunc(c.View.History, recent)
}

func (c *Case) refused() ([]string, string) {
	for _, r := range c.Refusals {
		if r.Group == "" && r.Topic == "" && r.Error != api.Throttled && !c.isFailedLogin(&r) {
			return c.Refused(), fmt.Sprintf("a client was refused before it named a group (%s); GET /v1/health lists such clients", r.Error)
		}
	}
	return c.Refused(), c.RefusalsMissing
}

// Refused returns sentences about the group's refused clients. It also suits share groups.
func (c *Case) Refused() (found []string) {
	own := api.RefusalTexts(c.Refusals, c.Now, func(r *api.ClientRefusal) bool {
		return r.Group == c.View.Group && r.Group != "" && !c.hasSucceeded(r)
	})
	reading := c.ofMembers(func(r *api.ClientRefusal) bool {
		explained := r.Error == kafka.ErrOffsetOutOfRange.Name || r.Error == kafka.ErrUnknownTopicOrPartition.Name
		return !explained && c.reads(r.Topic) || LacksTopic(c.Image, r) && !c.reads(r.Topic)
	})
	for _, text := range own {
		if strings.Contains(text, kafka.ErrInconsistentGroupProtocol.Name) && c.View.Protocol != "" {
			text += fmt.Sprintf("; the group uses %q", c.View.Protocol)
		}
		found = append(found, "a client was refused: "+text+c.instanceAdvice(text))
	}
	return append(found, lists.Map(reading, func(text string) string { return alike + " was refused: " + text })...)
}

// LacksTopic reports whether an application has asked for a topic that is forbidden or still does
// not exist. librdkafka leaves such a topic out of its subscription, so nothing else shows it.
func LacksTopic(img *metadata.Image, r *api.ClientRefusal) bool {
	return r.API == "Metadata" && r.Client != api.CommandClientID &&
		(r.Error == kafka.ErrTopicAuthorizationFailed.Name || r.Error == kafka.ErrUnknownTopicOrPartition.Name && img.Topic(r.Topic) == nil)
}

func (c *Case) throttled() ([]string, string) {
	texts := c.ofMembers(func(r *api.ClientRefusal) bool {
		return r.Error == api.Throttled && r.API == "Fetch" && c.since(r.Last) <= 2*patience && c.Shown.Behind()
	})
	return lists.Map(texts, func(text string) string { return alike + " is slowed down by a quota: " + text }), c.RefusalsMissing
}

func (c *Case) empty() ([]string, string) {
	if len(c.View.Members) > 0 || c.Shown.Lag == 0 {
		return nil, ""
	}
	if text := c.lostText(); text != "" {
		return []string{text}, ""
	}
	last := slices.MaxFunc(c.Shown.Offsets, func(a, b api.GroupOffset) int { return a.Time.Compare(b.Time) })
	return []string{fmt.Sprintf("the group has no members, and last committed %v ago: its consumers are stopped, cannot join, "+
		"hang beyond max.poll.interval.ms, or assign partitions themselves", c.since(last.Time))}, ""
}

func (c *Case) silent() (found []string, doubt string) {
	for i := range c.View.Members {
		m := &c.View.Members[i]
		s, silent := c.View.Signs.Silent[m.ID]
		if !silent {
			continue
		}
		held := lists.Filter(slices.Collect(maps.Keys(c.owners)), func(name string) bool { return c.owners[name] == m })
		if slices.Sort(held); held != nil {
			found = append(found, fmt.Sprintf("%s has sent no heartbeat for %v, and keeps %s until it returns or its session expires in %v",
				memberName(m), c.since(s.Since), human.List(held, namedMax), max(0, s.Expires.Sub(c.Now)).Round(time.Second)))
		}
	}
	return found, ""
}

func (c *Case) unassigned() (found []string, doubt string) {
	subscribed := c.View.Signs.Subscribed
	if len(c.View.Members) == 0 || c.View.State != "Stable" || subscribed == nil && len(c.owners) == 0 {
		return nil, unsettled
	}
	if c.Shown.Pause != nil { // no member is meant to have a partition
		return nil, unsettled
	}
	for _, topic := range subscribed {
		if c.Image.Topic(topic) == nil {
			found = append(found, fmt.Sprintf("members subscribe to topic %q, which does not exist", topic))
		}
	}
	found = slices.Concat(found, c.withoutTopics(), c.unread())
	unowned := c.lagging(func(o api.GroupOffset) bool { return c.owners[offsetName(o)] == nil })
	return append(found, perTopic(unowned, func(topic string, offsets []api.GroupOffset) string {
		if slices.Contains(subscribed, topic) {
			return fmt.Sprintf("the assignor has given %s to no member, with a lag of %d", namesOf(offsets), lagOf(offsets))
		}
		return fmt.Sprintf("no member subscribes to topic %s, which has a lag of %d: %s",
			topic, lagOf(offsets), c.unlessExplained("subscribe to it again, or delete the group's offsets of it"))
	})...), ""
}

func (c *Case) storm() ([]string, string) {
	departures := lists.Filter(c.Shown.History, func(r api.RebalanceView) bool {
		departed := r.Cause == "member left" || r.Cause == "session expired" || strings.Contains(r.Cause, " in time")
		return departed && c.since(r.Time) <= stormWindow
	})
	// Members that stop together, as in a deployment, are not a storm.
	departures = slices.CompactFunc(departures, func(a, b api.RebalanceView) bool { return a.Epoch == b.Epoch })
	if len(departures) < departuresMin || !c.Shown.Behind() {
		return c.crashLoop(departures), ""
	}
	if age := c.Shown.LagSeconds; age != nil && *age < patience.Seconds() {
		return nil, fmt.Sprintf("members have left %d times, as in a rolling restart, but no record has waited for long", len(departures))
	}
	lost := fmt.Sprintf("the group has lost members %d times in %v (last: %s); they are restarted, crash, or exceed "+
		"max.poll.interval.ms or session.timeout.ms",
		len(departures), c.since(departures[0].Time), departures[len(departures)-1].Why())
	return []string{strings.Join(append([]string{lost}, c.crashLoop(departures)...), "; ")}, ""
}

// steady reports whether the members have had their partitions long enough to commit.
func (c *Case) steady() bool {
	n := len(c.View.History)
	return c.settled() && (n == 0 || c.since(c.View.History[n-1].Time) >= patience)
}

// uncommitted has only a doubt about members that are new, or that commit in other partitions and
// have been sent no record in this one. A healthy group that began at the end of a quiet partition
// looks the same.
func (c *Case) uncommitted() ([]string, string) {
	var names []string
	for _, r := range c.Shown.WithoutCommit {
		if r.End > r.Start {
			names = append(names, nameOf(r.Topic, r.Partition))
		}
	}
	if names == nil {
		return nil, ""
	}
	never := "the members have never committed in " + human.List(names, namedMax)
	const others = "are stuck at the first record, or have skipped the records with auto.offset.reset=latest"
	switch {
	case !c.steady():
		return nil, never + ", but may just have started"
	case len(c.Shown.Offsets) == 0:
		return []string{never + ": they do not commit, " + others}, ""
	}
	if c.busy = c.writtenSinceRebalance(); c.busy == nil {
		return nil, never + ": they " + others
	}
	return []string{fmt.Sprintf("the members have never committed in %s, although records have arrived there since "+
		"the last rebalance: they are stuck at the first record, or have paused the partition",
		human.List(c.busy, namedMax))}, ""
}

// still returns for how long a committed offset has not changed.
func (c *Case) still(o api.GroupOffset) time.Duration {
	return c.since(c.View.Signs.Moved[o.Topic][o.Partition].Time)
}

// beyond waits for a moment unless the leader confirms it, because the end may be a follower's.
func (c *Case) beyond() (found []string, doubt string) {
	for _, o := range c.Shown.Offsets {
		t := c.Image.Topic(o.Topic)
		if t == nil || o.End < 0 || o.Offset <= o.End {
			continue
		}
		if l, ok := c.LeaderLogs[t.TopicPartition(o.Partition)]; ok && o.Offset > l.End || c.still(o) >= patience/6 {
			found = append(found, fmt.Sprintf("the committed offset %d of %s is beyond the end, %d: "+
				"a consumer that starts there gets OFFSET_OUT_OF_RANGE and follows auto.offset.reset or, once the log "+
				"has grown, skips the records up to it. Stop the group, and correct it with "+
				"`chronik group reset-offsets GROUP --topic %[2]s --to POSITION`",
				o.Offset, offsetName(o), o.End))
		}
	}
	return found, c.unknownEnd()
}

// overdue returns the offsets of live members at which a record has waited for too long.
//
// Only its timestamp tells how long a record has waited, and producers choose that. Members that
// keep up with a backfill seem to be days behind, and those that commit once a minute seem stuck
// in between. Both have no more lag than a commit or two remove, so that leaves a doubt.
func (c *Case) overdue() (offsets []api.GroupOffset, doubt string) {
	if !c.settled() {
		return nil, unsettled
	}
	doubt = cmp.Or(c.unknownEnd(), when(c.Shown.Uncommitted > 0, "the members have not committed in all partitions"))
	for _, o := range c.lagging(func(o api.GroupOffset) bool { return c.owners[offsetName(o)] != nil }) {
		switch _, silent := c.View.Signs.Silent[c.owners[offsetName(o)].ID]; {
		case silent:
		case o.Deleted > 0:
			doubt = "retention or a deletion has overtaken them in " + offsetName(o)
		case o.LagSeconds == nil:
			doubt = "the age of the next record of " + offsetName(o) + " is unknown"
		case *o.LagSeconds == 0:
			doubt = fmt.Sprintf("%s last moved %v ago, and its timestamps are ahead of the node's clock", offsetName(o), c.still(o))
		case *o.LagSeconds < patience.Seconds():
		case o.Lag <= 2*c.View.Signs.Moved[o.Topic][o.Partition].Step && c.still(o) < 3*patience:
			doubt = offsetName(o) + " has old records, but only the lag of a commit or two"
		default:
			offsets = append(offsets, o)
		}
	}
	return offsets, doubt
}

func (c *Case) slow() ([]string, string) {
	overdue, doubt := c.overdue()
	moving := lists.Filter(overdue, func(o api.GroupOffset) bool { return c.still(o) < patience })
	return perTopic(moving, func(topic string, offsets []api.GroupOffset) string {
		worst := slices.MaxFunc(offsets, func(a, b api.GroupOffset) int { return int(a.Lag - b.Lag) })
		behind := fmt.Sprintf("the members read %s, but by the timestamps are %v behind in %s", topic, time.Duration(*worst.LagSeconds)*time.Second, offsetName(worst))
		total := lagOf(c.lagging(func(o api.GroupOffset) bool { return o.Topic == topic }))
		partitions := 0
		if t := c.Image.Topic(topic); t != nil {
			partitions = t.Partitions.Len()
		}
		readers := len(lists.Filter(c.View.Members, func(m group.MemberView) bool { return m.Assigned[topic] > 0 }))
		switch {
		case partitions > 1 && worst.Lag*100 >= total*hotPercent:
			return fmt.Sprintf("%s, which has %d%% of the lag: look for a hot key, or at %s", behind, worst.Lag*100/total, memberName(c.owners[offsetName(worst)]))
		case readers < partitions:
			return fmt.Sprintf("%s: add members (%d now, for %d partitions), or process records faster", behind, readers, partitions)
		}
		return behind + ": each partition has its own member, so add partitions, or process records faster"
	}), cmp.Or(doubt, when(len(c.skips()) > 0, "retention may have overtaken them"))
}

func (c *Case) expiring() ([]string, string) {
	endangered := c.lagging(func(o api.GroupOffset) bool { return c.Expiry(o).Used >= ExpiryWarning })
	return perTopic(endangered, func(_ string, offsets []api.GroupOffset) string {
		worst := slices.MaxFunc(lists.Map(offsets, c.Expiry), func(a, b Expiry) int { return cmp.Compare(a.Used, b.Used) })
		return worst.Warning(namesOf(offsets))
	}), when(c.Shown.LagSeconds == nil || c.Shown.Uncommitted > 0, "the age of the oldest unread record is unknown")
}
