package decide

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// configValueMax is the longest value in bytes, as for strings in Kafka's protocol.
const configValueMax = 32767

// setConfig writes only the keys that actually change. If a change of min.insync.replicas makes an
// in-sync set large enough, the same records clear its eligible leaders (KIP-966), because the high
// watermark can then advance without these replicas.
func (s State) setConfig(c metadata.SetConfig) (Decision, error) {
	if err := s.checkResource(c.Resource); err != nil {
		return Decision{}, err
	}
	if at := s.Image.ConfigChangedAt(c.Resource); c.Base > 0 && at > c.Base {
		return Decision{}, kafka.ErrInvalidUpdateVersion.With("the configuration of %q changed at metadata offset %d, after offset %d "+
			"on which the change is based; retry with current metadata", c.Resource.Name, at, c.Base)
	}
	before := s.Image.Config(c.Resource)
	if err := s.checkDirectory(c, before[metadata.BucketDirectoryKey]); err != nil {
		return Decision{}, err
	}
	if err := s.checkSuperUsers(c, before[metadata.SuperUsersKey]); err != nil {
		return Decision{}, err
	}
	if err := s.checkRegion(c); err != nil {
		return Decision{}, err
	}
	if err := s.checkSchemasChange(c); err != nil {
		return Decision{}, err
	}
	m := &pb.ConfigChanged{ResourceType: int32(c.Resource.Type), ResourceName: c.Resource.Name}
	for _, key := range slices.Sorted(maps.Keys(c.Values)) {
		value := c.Values[key]
		old, had := before[key]
		switch {
		case value == nil && had:
			m.Removed = append(m.Removed, key)
		case value != nil && (!had || old != *value || s.isInherited(c.Resource, key)):
			if err := s.checkConfig(key, *value); err != nil {
				return Decision{}, err
			}
			m.Set = append(m.Set, &pb.ConfigEntry{Key: key, Value: *value})
		}
	}
	if c.Replace {
		for _, key := range slices.Sorted(maps.Keys(before)) {
			if _, named := c.Values[key]; !named {
				m.Removed = append(m.Removed, key)
			}
		}
	}
	if len(m.Set) == 0 && len(m.Removed) == 0 && c.Resource.Type != metadata.ResetResource {
		return Decision{}, nil
	}
	if err := s.checkMembers(m); err != nil {
		return Decision{}, err
	}
	d := Decision{Records: []*pb.Record{{
		Reason: reasonOr(c.Reason, "configuration changed"),
		Kind:   &pb.Record_ConfigChanged{ConfigChanged: m},
	}}}
	// Replicas decide at the start of a leader epoch whether they accept clients' records. So begin
	// new epochs when RestoresKey is set, to make it apply to existing topics too.
	if slices.ContainsFunc(m.Set, func(e *pb.ConfigEntry) bool { return e.GetKey() == metadata.RestoresKey }) {
		d.Records = append(d.Records, &pb.Record{
			Reason: c.Reason, Kind: &pb.Record_LeaderEpochsRaised{LeaderEpochsRaised: &pb.LeaderEpochsRaised{Promoted: 1}},
		})
	}
	changed := func(e *pb.ConfigEntry) bool { return e.GetKey() == metadata.MinInsyncReplicasKey }
	if slices.ContainsFunc(m.Set, changed) || slices.Contains(m.Removed, metadata.MinInsyncReplicasKey) {
		d.Records = append(d.Records, s.clearELR(d.Records[0])...)
	}
	d.Records = append(d.Records, s.endedBackups(c.Resource, d.Records[0])...)
	return d, nil
}

// isInherited reports whether a key has a value that nobody has chosen, which setting it confirms.
func (s State) isInherited(r metadata.Resource, key string) bool {
	return r.Type == metadata.TopicResource && key == metadata.PolicyKey && s.Image.Topic(r.Name).InheritedPolicy
}

// clearELR returns the changes of partitions whose in-sync set is large enough under the new
// configuration.
func (s State) clearELR(config *pb.Record) []*pb.Record {
	after := s.imageAfter(config)
	var records []*pb.Record
	for topic, p := range after.Partitions() {
		if !p.HasELR() {
			continue
		}
		ch := change(topic, p, "min.insync.replicas changed")
		records = ch.appendRecord(records, after)
	}
	return records
}

func (s State) checkResource(r metadata.Resource) error {
	switch r.Type {
	case metadata.TopicResource:
		if s.Image.Topic(r.Name) == nil {
			return kafka.ErrUnknownTopicOrPartition.With("there is no topic %q", r.Name)
		}
	case metadata.BrokerResource:
		if r.Name == "" {
			return nil
		}
		if id, err := strconv.ParseInt(r.Name, 10, 32); err != nil || id < 0 {
			return kafka.ErrInvalidRequest.With("%q is not the ID of a broker, nor empty for the default of all", r.Name)
		}
	case metadata.GroupResource, metadata.PauseResource:
		if r.Name == "" || !validText(r.Name) {
			return kafka.ErrInvalidRequest.With("%q is not the name of a group", r.Name)
		}
	case metadata.ClientMetricsResource:
		if r.Name == "" || !validText(r.Name) {
			return kafka.ErrInvalidRequest.With("%q is not the name of a client metrics subscription", r.Name)
		}
	case metadata.LogoutResource:
		if r.Name == "" || !validText(r.Name) {
			return kafka.ErrInvalidRequest.With("%q is not a principal", r.Name)
		}
	case metadata.ResetResource:
		if !validText(r.Name) {
			return kafka.ErrInvalidRequest.With("%q is not the name of a group", r.Name)
		}
	case metadata.StaticResource, metadata.RoleResource:
	case metadata.QueuesResource:
		if s.Image.TopicOfQueues(r) == nil {
			return kafka.ErrUnknownTopicID.With("there is no topic with the ID %q", r.Name)
		}
	default:
		return kafka.ErrInvalidRequest.With("resources of type %d hold no configuration", r.Type)
	}
	return s.Image.Require(r.Type.Feature())
}

// checkDirectory refuses to change the cluster's directory in the bucket while topics have records
// in that directory. Purged topics do not keep a cluster from leaving its first directory, which it
// then empties, nor from returning there if another cluster wins the race for a restore.
func (s State) checkDirectory(c metadata.SetConfig, before string) error {
	value, named := c.Values[metadata.BucketDirectoryKey]
	after := kafka.OrEmpty(value)
	if !named && !c.Replace || after == before || !s.Image.Tiers() {
		return nil
	}
	if c.Resource.Type != metadata.BrokerResource || c.Resource.Name != "" {
		return nil
	}
	refuse := func(topic string) error {
		return kafka.ErrInvalidConfig.With("%s cannot change while topics use the bucket: "+
			"erase them first, as with `chronik topic delete --purge %s`, or restore into another new cluster", metadata.BucketDirectoryKey, topic)
	}
	for topic := range s.Image.Topics() {
		if s.Image.HasTier(topic) {
			return refuse(topic.Name)
		}
	}
	for d := range s.Image.DroppedTiers() {
		if d.Restorable != nil {
			return refuse(d.Name)
		}
	}
	if before != "" && after != "" {
		return kafka.ErrInvalidConfig.With("%s cannot change until the objects of deleted topics are removed, "+
			"which takes an hour: restore into a new cluster instead", metadata.BucketDirectoryKey)
	}
	return nil
}

// checkConfig checks only that a record can hold the key and value; the caller has validated the
// value.
func (s State) checkConfig(key, value string) error {
	if key == "" || !validText(key, value) || len(key) > configValueMax || len(value) > configValueMax {
		return kafka.ErrInvalidConfig.With("configuration key %.100q: key or value is empty, not UTF-8 or above %d bytes", key, configValueMax)
	}
	return nil
}

const tombstonesMinMillis = 60_000

// checkSchemas rejects a configuration of the schema registry's topic under which schemas could be
// lost.
func (s State) checkSchemas(topic string, partitions int, config map[string]string) error {
	const name, key = metadata.SchemasTopic, metadata.SchemasKey
	tombstones, err := strconv.ParseInt(strings.TrimSpace(config["delete.retention.ms"]), 10, 64)
	switch {
	case !metadata.ClaimsSchemas(config):
		return nil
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
	case s.defersSync(&metadata.Topic{Config: config, Internal: true}):
		return kafka.ErrInvalidConfig.With("the schema registry needs sync=commit on %s, "+
			"or an ID could be given again after a power loss", name)
	}
	return nil
}

// checkSchemasChange applies checkSchemas to the result of a configuration change. Only
// chronik.schemas=false stops the registry from using the topic. Removing the key is rejected,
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
