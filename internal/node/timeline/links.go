package timeline

import (
	"strconv"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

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
