package group

import "maps"

// StreamsAssignor is the name of Kafka Streams' assignor in a classic group.
const StreamsAssignor = "stream"

// topicsOf returns the topics that a member of a classic group subscribes to with the group's
// protocol. The result is nil if they are unknown, as in a group that is not one of consumers.
func (g *classic) topicsOf(mb *member) map[string]struct{} {
	topics := map[string]struct{}{}
	if !g.isConsumer() || g.protocol == nil || !subscribedTopics(mb.metadata(*g.protocol), topics) {
		return nil
	}
	return topics
}

// resubscribed reports whether a static member has returned with other topics than before, so that
// the group must rebalance. Otherwise nobody would read a topic that a new release has added
// (KAFKA-12759). The rest of a subscription does not count: its user data and its owned partitions
// differ after any restart.
//
// The leader of a Kafka Streams application assigns tasks by its own topology. While a release with
// another source topic is rolled out, it would give members tasks that they do not know, which
// ends them. Such a group therefore waits until its last member has the new topics.
func (g *classic) resubscribed(mb *member, before map[string]struct{}) bool {
	now := g.topicsOf(mb)
	if before == nil || now == nil || maps.Equal(before, now) {
		return false
	}
	if *g.protocol != StreamsAssignor {
		return true
	}
	for _, other := range g.members {
		if !maps.Equal(g.topicsOf(other), now) {
			return false
		}
	}
	return true
}
