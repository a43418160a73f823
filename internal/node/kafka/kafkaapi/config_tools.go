package kafkaapi

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
)

// Two tools send keys that nobody has chosen for the topic. Their client IDs tell them from the
// tools that send what a user has asked for; see internal/base/config/decision-kafka-settings.md.

// mayMirror reports whether MirrorMaker may be copying a topic's keys from another cluster. It only
// logs a refusal, so one key that this cluster lacks would keep the source's retention from the
// copy. Before Kafka 3.5, it uses AlterConfigs, and has no client ID of its own.
func (c *configChange) mayMirror() bool {
	return c.key.kind == kmsg.ConfigResourceTypeTopic &&
		(c.replace || strings.HasSuffix(c.clientID, "|replication-target-admin"))
}

// echoesOneReplica reports whether an operation only repeats the min.insync.replicas of 1 that a
// topic inherits. Kafka UI sends all fields of its form, changed or not. As the topic's own value,
// the 1 would stay when the topic gets more replicas.
func (c *configChange) echoesOneReplica(img *metadata.Image, o configOperation) bool {
	if c.key.kind != kmsg.ConfigResourceTypeTopic || o.name != metadata.MinInsyncReplicasKey {
		return false
	}
	kafkaUI := strings.HasPrefix(c.clientID, "kafbat-ui-admin-") || strings.HasPrefix(c.clientID, "kafka-ui-admin-")
	topic := img.Topic(c.key.name)
	if !kafkaUI || topic == nil || o.op != kmsg.IncrementalAlterConfigOpSet || *o.value != "1" {
		return false
	}
	shown := topicEntry(img, c.h.layers(img), config.TopicKey(o.name), topic)
	return shown.Source != config.FromTopic && shown.Value == "1"
}
