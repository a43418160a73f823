package decide

import (
	"maps"
	"strconv"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

const tombstonesMinMillis = 60_000

// checkSchemas rejects a configuration of the schema registry's topic under which schemas could be
// lost.
func (s State) checkSchemas(topic string, partitions int, config map[string]string) error {
	const name, key = metadata.SchemasTopic, metadata.SchemasKey
	tombstones, err := strconv.ParseInt(strings.TrimSpace(config["delete.retention.ms"]), 10, 64)
	switch {
	case !metadata.ClaimsSchemas(config):
		return nil
	case s.Image.Level() < metadata.SchemasLevel:
		return kafka.ErrInvalidConfig.With("%s requires cluster level %d; the cluster is at level %d. "+
			"After upgrading all nodes, run `chronik cluster upgrade`", key, metadata.SchemasLevel, s.Image.Level())
	case topic != name:
		return kafka.ErrInvalidConfig.With("%s=true is only for the topic %s", key, name)
	case partitions != 1:
		return kafka.ErrInvalidConfig.With("%s has %d partitions, and the schema registry needs exactly one: "+
			"copy its records to a new topic of that name", name, partitions)
	case strings.TrimSpace(config["cleanup.policy"]) != "compact":
		return kafka.ErrInvalidConfig.With("the schema registry needs cleanup.policy=compact on %s, "+
			"or retention would delete schemas", name)
	case err == nil && tombstones < tombstonesMinMillis:
		return kafka.ErrInvalidConfig.With("the schema registry needs delete.retention.ms of at least %d on %s, "+
			"or a node that was cut off could miss a deletion", tombstonesMinMillis, name)
	case strings.TrimSpace(config["sync"]) == "interval", s.syncsByInterval(&metadata.Topic{Config: config}):
		return kafka.ErrInvalidConfig.With("the schema registry needs sync=commit on %s, "+
			"or an ID could be given again after a power loss", name)
	}
	return nil
}

// checkSchemasChange applies checkSchemas to the result of a configuration change. The topic is
// taken from the registry only by setting chronik.schemas=false. Removing the key is rejected,
// because tools that replace a whole configuration omit the keys that they do not know.
func (s State) checkSchemasChange(c metadata.SetConfig) error {
	if c.Resource.Type != metadata.TopicResource {
		return nil
	}
	topic, after := s.Image.Topic(c.Resource.Name), map[string]string{}
	if !c.Replace {
		maps.Copy(after, topic.Config)
	}
	for key, value := range c.Values {
		if delete(after, key); value != nil {
			after[key] = *value
		}
	}
	if _, kept := after[metadata.SchemasKey]; topic.HoldsSchemas() && !kept {
		return refuseForSchemas("lose the key " + metadata.SchemasKey)
	}
	if t := s.Image.LinkedTopic(topic.ID); t != nil && t.State != metadata.LinkOpen && metadata.ClaimsSchemas(after) {
		return s.Image.LinkRefusal(topic)
	}
	return s.checkSchemas(topic.Name, topic.Partitions.Len(), after)
}

func refuseForSchemas(what string) error {
	return kafka.ErrPolicyViolation.With("topic %s belongs to the schema registry and cannot %s; "+
		"to take it from the registry, set %s=false on the topic", metadata.SchemasTopic, what, metadata.SchemasKey)
}
