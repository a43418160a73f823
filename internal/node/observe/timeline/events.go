package timeline

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

// kind is a kind of events.
type kind struct {
	name, category, severity string
	noun                     string // the noun for the affected objects, such as partitions
	sentence                 string // a template that entry.view fills in
}

const (
	nodes, partitions, topics = api.TimelineNodes, api.TimelinePartitions, api.TimelineTopics
	configuration, moves      = api.TimelineConfiguration, api.TimelineMoves
	ok, warning, critical     = api.HealthOK, api.HealthWarning, api.HealthCritical
)

var (
	gap               = kind{"gap", nodes, warning, "", "Events before this time are missing"}
	controllerFound   = kind{"controller", nodes, ok, "", "Node {node} is the controller"}
	controllerElected = kind{"controller", nodes, ok, "", "Node {node} became the controller"}
	controllerLost    = kind{"no_controller", nodes, critical, "", "The responding node lost the controller"}
	clusterFormed     = kind{"node_registered", nodes, ok, "", "Node {node} is a founding voter"}
	nodeRegistered    = kind{"node_registered", nodes, ok, "", "Node {node} started"}
	nodeFenced        = kind{"node_fenced", nodes, warning, "", "Node {node} was fenced"}
	nodeLive          = kind{"node_live", nodes, ok, "", "Node {node} is live"}
	nodeStopping      = kind{"node_stopping", nodes, ok, "", "Node {node} began to shut down"}
	nodeDemoted       = kind{"node_slow", nodes, warning, "", "Node {node} was demoted"}
	nodeRecovered     = kind{"node_live", nodes, ok, "", "Node {node} may lead partitions again"}
	nodeRemoved       = kind{"node_removed", nodes, ok, "", "Node {node} was removed"}
	votersChanged     = kind{"voters", nodes, ok, "", "The voters are now {detail}"}

	leaderElected = kind{"election", partitions, ok, "Partition", "{What} got a new leader in place of node {node}"}
	leaderLost    = kind{"offline", partitions, critical, "Partition", "{What} went offline with node {node}"}
	leaderBack    = kind{"online", partitions, ok, "Partition", "{What} came online, led by node {node}"}
	isrLeft       = kind{"out_of_sync", partitions, warning, "Partition", "Node {node} fell out of sync in {what}"}
	isrJoined     = kind{"in_sync", partitions, ok, "Partition", "Node {node} is in sync again in {what}"}

	topicCreated    = kind{"topic_created", topics, ok, "Topic", "{What} created"}
	topicDeleted    = kind{"topic_deleted", topics, ok, "Topic", "{What} deleted"}
	partitionsAdded = kind{"partitions_added", topics, ok, "Partition", "{What} added"}

	topicConfigured = kind{"topic_configured", configuration, ok, "Topic", "Configuration of {what} changed: {detail}"}
	configured      = kind{"configured", configuration, ok, "", "Configuration of {owner} changed: {detail}"}
	levelRaised     = kind{"level", configuration, ok, "", "The cluster's level is now {detail}"}

	groupPaused  = kind{"group_paused", configuration, ok, "", "Group {detail}"}
	groupResumed = kind{"group_resumed", configuration, ok, "", "Group {detail} resumed"}
	groupReset   = kind{"group_reset", configuration, ok, "", "Offsets of group {detail} moved"}

	drainStarted  = kind{"drain", moves, ok, "", "Node {node} began to drain"}
	drainEnded    = kind{"undrain", moves, ok, "", "Node {node} may have replicas again"}
	moveStarted   = kind{"move_started", moves, ok, "Partition", "{What} began to move"}
	moveEnded     = kind{"move_ended", moves, ok, "Partition", "{What} moved to other replicas"}
	moveCancelled = kind{"move_cancelled", moves, ok, "Partition", "Move of {what} cancelled"}
)

// applyLocked adds the events of a batch.
func (t *Timeline) applyLocked(batch metadata.Batch) {
	before := t.image
	t.image = batch.Image
	// The controller writes the effects of a node's change before the change itself. Reorder them,
	// so that readers see the cause first.
	var links []string
	for _, e := range batch.Events {
		t.clusterEventLocked(before, e)
		if e, ok := e.(metadata.LinkChanged); ok && !slices.Contains(links, e.Link) {
			links = append(links, e.Link)
			t.linkEventsLocked(before, e)
		}
	}
	var last *metadata.Partition // to skip repeats: one metadata record causes up to three events
	seen := map[kafka.TopicPartition]*metadata.Partition{}
	partition := func(m metadata.EventMeta, topic *metadata.Topic, p *metadata.Partition) {
		if p == last || before.TopicByID(topic.ID) == nil {
			return
		}
		id := topic.TopicPartition(p.Index)
		old := cmp.Or(seen[id], before.Partition(id))
		last, seen[id] = p, p
		partitionEvents(old, p, func(k *kind, node kafka.BrokerID) {
			name := topic.Name + "/" + strconv.Itoa(int(p.Index))
			t.addLocked(event{kind: k, time: m.Time, node: node, cause: m.Reason, subject: name})
		})
	}
	for _, e := range batch.Events {
		switch e := e.(type) {
		case metadata.PartitionAssigned:
			partition(e.EventMeta, e.Topic, e.Partition)
		case metadata.PartitionLeaderChanged:
			partition(e.EventMeta, e.Topic, e.Partition)
		case metadata.ISRUpdated:
			partition(e.EventMeta, e.Topic, e.Partition)
		}
	}
}

// clusterEventLocked adds an event that does not concern a partition.
func (t *Timeline) clusterEventLocked(before *metadata.Image, of metadata.Event) {
	e := event{time: of.Meta().Time, node: kafka.NoLeader, cause: of.Meta().Reason}
	switch of := of.(type) {
	case metadata.SnapshotInstalled:
		e.kind, e.time, e.cause = &gap, t.clock.Now(), "the responding node caught up from a snapshot of the metadata"
	case metadata.BrokerRegistered:
		e.kind, e.node = &nodeRegistered, of.Broker.ID
		if of.Broker.Epoch == 0 {
			e.kind = &clusterFormed
		}
	case metadata.BrokerFenced:
		e.kind, e.node = &nodeFenced, of.Broker.ID
	case metadata.BrokerUnfenced:
		e.kind, e.node = &nodeLive, of.Broker.ID
	case metadata.BrokerStateChanged:
		e.kind, e.node = stateKind(of.Broker), of.Broker.ID
	case metadata.BrokerRemoved:
		e.kind, e.node = &nodeRemoved, of.ID
	case metadata.VotersChanged:
		ids := lists.Map(of.Voters, func(v metadata.Voter) string { return strconv.Itoa(int(v.ID)) })
		e.kind, e.detail = &votersChanged, strings.Join(ids, ", ")
	case metadata.LevelRaised:
		e.kind, e.detail = &levelRaised, strconv.Itoa(int(of.Level))
	case metadata.TopicCreated:
		e.kind, e.subject = &topicCreated, of.Topic.Name
	case metadata.TopicDeleted:
		e.kind, e.subject = &topicDeleted, of.Topic.Name
	case metadata.ConfigChanged:
		if of.Resource.Type == metadata.PauseResource {
			e.pauseChanged(t.image, of.Resource.Name)
		} else if of.Resource.Type == metadata.ResetResource {
			e.kind = &groupReset
			e.detail = clip(of.Resource.Name)
		} else if !of.Resource.NamesUsers() {
			e.configChanged(before, t.image, of.Resource)
		}
	}
	if e.kind != nil {
		t.addLocked(e)
	}
}

// stateKind returns the event kind for a broker's state; nil for a fenced broker, since fencing
// ends its other states.
func stateKind(b *metadata.Broker) *kind {
	switch {
	case b.Fenced:
		return nil
	case b.InControlledShutdown:
		return &nodeStopping
	case b.Demoted:
		return &nodeDemoted
	}
	return &nodeRecovered
}

// pauseChanged describes a pause or its end. The cause of the end names who has resumed the group.
func (e *event) pauseChanged(after *metadata.Image, group string) {
	e.kind = &groupResumed
	e.detail = clip(group)
	p, paused := after.Pause(group)
	if !paused {
		return
	}
	e.kind = &groupPaused
	e.detail += " paused"
	if !p.Until.IsZero() {
		e.detail += " until " + p.Until.Format(time.DateTime) + " UTC"
	}
	e.detail += " by " + clip(p.By)
}

// configChanged describes a change of configuration, unless all values are the same.
func (e *event) configChanged(before, after *metadata.Image, r metadata.Resource) {
	old, now := before.Config(r), after.Config(r)
	keys := slices.AppendSeq(slices.Collect(maps.Keys(old)), maps.Keys(now))
	slices.Sort(keys)
	var changes []string
	for _, key := range slices.Compact(keys) {
		was, had := old[key]
		value, has := now[key]
		if had == has && was == value {
			continue
		}
		secret := isSecret(r, key, was) || isSecret(r, key, value)
		text := key
		switch {
		case !has:
			text += " removed"
		case !secret:
			text += "=" + human.Abridged(value, valueMax)
		}
		switch {
		case secret:
		case had:
			text += " (was " + cmp.Or(human.Abridged(was, valueMax), "empty") + ")"
		default:
			text += " (was not set)"
		}
		changes = append(changes, text)
	}
	if len(changes) == 0 {
		return
	}
	e.kind, e.resource, e.detail = &configured, r, strings.Join(changes, ", ")
	switch id, err := strconv.ParseInt(r.Name, 10, 32); {
	case r.Type == metadata.TopicResource:
		e.kind, e.subject = &topicConfigured, r.Name
	case r.Type == metadata.BrokerResource && err == nil:
		e.node = kafka.BrokerID(id)
		if drains := after.Draining(e.node); drains && !before.Draining(e.node) {
			e.kind = &drainStarted
		} else if !drains && before.Draining(e.node) && after.Broker(e.node) != nil {
			e.kind = &drainEnded
		}
	}
}

// isSecret reports whether a value must not be shown. A node's key that this release does not know
// may be the password of a later one.
func isSecret(r metadata.Resource, key, value string) bool {
	switch r.Type {
	case metadata.TopicResource, metadata.GroupResource, metadata.ClientMetricsResource:
		return config.IsSecret(key, value)
	case metadata.BrokerResource:
		return config.BrokerKey(key) == nil || config.IsSecret(key, value)
	}
	return true
}

// ownerOf returns the name, for an event's text, of a configured resource other than a topic.
func ownerOf(r metadata.Resource) string {
	switch {
	case r.Type == metadata.GroupResource:
		return "group " + r.Name
	case r.Type == metadata.ClientMetricsResource:
		return "client metrics " + r.Name
	case r.Name == "":
		return "all nodes"
	}
	return "node " + r.Name
}

// partitionEvents reports how a partition has changed; old is nil for an added partition. Replicas
// that enter or leave the in-sync set because they move are part of the move.
func partitionEvents(old, p *metadata.Partition, report func(*kind, kafka.BrokerID)) {
	if old == nil {
		report(&partitionsAdded, kafka.NoLeader)
		return
	}
	sameNodes := func(a, b []kafka.BrokerID) bool {
		return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
	}
	switch was := old.Reassignment; {
	case p.Reassignment != nil && slices.Equal(p.Reassignment.Target, p.Reassignment.Original):
		// The move is being cancelled, and waits for an original replica. Report that only once it
		// is complete.
	case p.Reassignment != nil && !p.Reassignment.Equal(was):
		report(&moveStarted, kafka.NoLeader)
	case p.Reassignment != nil:
	case was != nil && sameNodes(p.Replicas, was.Original):
		report(&moveCancelled, kafka.NoLeader)
	case was != nil || !slices.Equal(old.Replicas, p.Replicas):
		report(&moveEnded, kafka.NoLeader)
	}
	for _, id := range old.Settled(old.ISR) {
		if !slices.Contains(p.ISR, id) && slices.Contains(p.Replicas, id) {
			report(&isrLeft, id)
		}
	}
	for _, id := range old.Settled(p.ISR) {
		if !slices.Contains(old.ISR, id) && slices.Contains(old.Replicas, id) {
			report(&isrJoined, id)
		}
	}
	switch {
	case old.Leader == p.Leader:
	case p.Leader == kafka.NoLeader:
		report(&leaderLost, old.Leader)
	case old.Leader == kafka.NoLeader:
		report(&leaderBack, p.Leader)
	default:
		report(&leaderElected, old.Leader)
	}
}

var (
	linkCreated = kind{"link_created", configuration, ok, "", "Link {detail} created"}
	linkChanged = kind{"link_changed", configuration, ok, "", "Link {detail}"}
	linkDeleted = kind{"link_deleted", configuration, ok, "", "Link {detail} deleted"}

	linkState   = kind{"link_state", topics, ok, "Topic", "{What} of link {detail}"}
	linkStopped = kind{"link_stopped", partitions, warning, "Partition", "{What} stopped following link {detail}"}
	linkResumed = kind{"link_resumed", partitions, ok, "Partition", "{What} resumed following link {detail}"}
	linkSkipped = kind{"link_skipped", partitions, warning, "Partition", "{What} skipped records that the source of link {detail} has deleted"}
)

// linkEventsLocked adds the events for the changes of a link.
func (t *Timeline) linkEventsLocked(before *metadata.Image, of metadata.LinkChanged) {
	add := func(k *kind, subject, detail, cause string) {
		t.addLocked(event{kind: k, time: of.Time, node: kafka.NoLeader, detail: of.Link + detail, cause: cause, subject: subject})
	}
	after := t.image
	switch old, l := before.Link(of.Link), after.Link(of.Link); {
	case old == l:
	case old == nil:
		add(&linkCreated, "", "", of.Reason)
	case l == nil:
		add(&linkDeleted, "", "", of.Reason)
	case l.Paused && !old.Paused:
		add(&linkChanged, "", " paused", of.Reason)
	case !l.Paused && old.Paused:
		add(&linkChanged, "", " continued", of.Reason)
	default:
		add(&linkChanged, "", " changed", of.Reason)
	}
	topics, partitions := after.LinkChanges(before)
	for _, id := range topics {
		if old, now := before.LinkedTopic(id), after.LinkedTopic(id); old != nil && now.Link == of.Link && old.State != now.State {
			add(&linkState, after.TopicByID(id).Name, ": "+string(now.State), of.Reason)
		}
	}
	for _, id := range partitions {
		if topic := after.LinkedTopic(id.Topic); topic == nil || topic.Link != of.Link {
			continue
		}
		name := after.TopicByID(id.Topic).Name + "/" + strconv.Itoa(int(id.Partition))
		old, now := before.LinkedPartition(id), after.LinkedPartition(id)
		if now.Stopped() && !old.Stopped() {
			add(&linkStopped, name, "", now.Stop.Text)
		} else if old.Stopped() && !now.Stopped() {
			add(&linkResumed, name, "", of.Reason)
		}
		if now.Skipped > old.Skipped {
			add(&linkSkipped, name, "", strconv.FormatInt(now.Skipped-old.Skipped, 10)+" offsets")
		}
	}
}
