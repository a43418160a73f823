package settings

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// keptKeys decide which records a topic keeps and accepts. A topic gets their effective values,
// because the defaults of the two clusters may differ.
var keptKeys = []string{
	"cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms",
	"max.message.bytes", "message.timestamp.type", "compression.type", beforeKey, afterKey,
}

const (
	beforeKey = "message.timestamp.before.max.ms"
	afterKey  = "message.timestamp.after.max.ms"
	// Before Kafka 3.6, differenceKey takes the place of both keys above. Until Kafka 4, it
	// provides their default.
	differenceKey = "message.timestamp.difference.max.ms"
	// configNote is the key of the note, stored with a linked topic in the metadata, that holds the
	// configuration that the link last applied to a topic, as JSON.
	configNote = "config"
)

// ownKey returns why a topic key is not copied from the source; "" if it is copied.
func ownKey(key string) string {
	switch k := config.TopicKey(key); {
	case k == nil:
		return "this cluster has no such key"
	case key == "min.insync.replicas", key == "unclean.leader.election.enable", strings.HasSuffix(key, ".throttled.replicas"):
		return "this cluster keeps its own replication settings"
	case strings.HasPrefix(key, "remote."), strings.HasPrefix(key, "local.retention."):
		return "this cluster keeps its own tiering settings; see --topic-config"
	case key == metadata.SchemasKey:
		return "this cluster keeps its own registry settings"
	case k.NoEffect != "":
		return "it has no effect here"
	}
	return ""
}

// translated converts the source's topic configuration to this cluster's keys and values.
func translated(c source.Config) map[string]string {
	const unlimited = "9223372036854775807"
	values := map[string]string{"retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"} // for sources that do not show these keys
	for _, key := range slices.Concat(keptKeys, c.Set) {
		if value, ok := c.Values[key]; ok && key != differenceKey {
			values[key] = value
		}
	}
	for _, key := range []string{beforeKey, afterKey} {
		if both, ok := c.Values[differenceKey]; ok && (values[key] == "" || values[key] == unlimited) {
			values[key] = both
		}
	}
	if values["delete.retention.ms"] == "-1" { // Redpanda's default, which keeps tombstones forever
		values["delete.retention.ms"] = unlimited
	}
	if values["cleanup.policy"] == "none" {
		values["cleanup.policy"] = ""
	}
	return values
}

// TopicConfig returns the configuration for a linked topic, and adds the omitted keys to left. It
// fails if the source's configuration cannot be read, because this cluster's default retention
// might delete records that the source keeps.
func (c *Copier) TopicConfig(topic string, there source.Config, left finding.Tally) (map[string]string, error) {
	if there.Err != nil {
		return nil, fmt.Errorf("cannot read its configuration, which needs DESCRIBE_CONFIGS at the source: %w", there.Err)
	}
	if len(there.Values) == 0 {
		left.Add("the source does not show its configuration, so records are deleted here only when the source deletes them", topic)
	}
	values := translated(there)
	if context := source.ScopeOf(c.Link).SchemaContext; context != "" && slices.ContainsFunc(there.Set, func(key string) bool {
		return config.EnablesValidation(key, values[key])
	}) && !slices.Contains(there.Set, "confluent.schema.validation.context.name") {
		values["confluent.schema.validation.context.name"] = context
	}
	for key, value := range values {
		why := ownKey(key)
		if _, given := c.Link.TopicConfig[key]; given || why == "" && config.DecidesWhatIsKept(key) {
			continue
		}
		if why == "" && slices.Contains(keptKeys, key) {
			why = finding.ReasonOf(config.TopicKey(key).Check(value))
		} else if why == "" {
			why = finding.ReasonOf(c.CheckTopic("", map[string]string{key: value}))
		}
		if why != "" {
			left.Add(fmt.Sprintf("%s is not copied: %s", key, why), topic)
			delete(values, key)
		}
	}
	maps.Copy(values, c.Link.TopicConfig)
	fitTiering(values)
	return values, c.CheckTopic(topic, values)
}

// fitTiering removes the link-wide tiering keys that do not apply to this topic.
func fitTiering(values map[string]string) {
	if strings.Contains(values["cleanup.policy"], "compact") {
		delete(values, metadata.RemoteStorageKey)
	}
	for _, total := range []string{"retention.ms", "retention.bytes"} {
		limit, _ := strconv.ParseInt(values[total], 10, 64)
		local, err := strconv.ParseInt(values["local."+total], 10, 64)
		if local == -1 {
			local = math.MaxInt64
		}
		if err == nil && limit >= 0 && local > limit {
			delete(values, "local."+total)
		}
	}
}

func noteOf(values map[string]string) string {
	text, _ := json.Marshal(values) // cannot fail: only strings
	return string(text)
}

func (c *Copier) copyConfigs(ctx context.Context, e *Ownership) (found finding.List, err error) {
	configs, err := c.Source.TopicConfigs(ctx, e.Topics.Linked)
	if err != nil {
		return nil, err
	}
	left, failed, changed := finding.Tally{}, finding.Tally{}, map[string]map[string]string{}
	for _, name := range e.Topics.Linked {
		if errors.Is(configs[name].Err, kerr.UnknownTopicOrPartition) { // the fetcher reports that for its partitions
			continue
		}
		if want, err := c.TopicConfig(name, configs[name], left); err != nil {
			failed.Add(err.Error(), name)
		} else if noteOf(want) != e.Image.LinkedTopic(e.Image.Topic(name).ID).Notes[configNote] {
			changed[name] = want
		}
	}
	if len(changed) > 0 {
		names := slices.Sorted(maps.Keys(changed))
		// Check the topics' IDs: if the source has recreated a topic, the new one's retention must
		// not apply to the copy.
		catalog, err := c.Source.Catalog(ctx, names)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if err := c.changeConfig(ctx, e.Image.Topic(name).ID, catalog.Topics[name], changed[name]); err != nil {
				failed.Add(err.Error(), name)
			}
		}
	}
	found.AddAll(finding.Warning, source.PartConfig, "changes are not copied: %s (%s)", failed)
	found.AddAll(finding.Notice, source.PartConfig, "%s (%s)", left)
	return found, nil
}

// changeConfig sets only the keys that have changed at the source, so that local changes to other
// keys stay.
func (c *Copier) changeConfig(ctx context.Context, id kafka.TopicID, there *source.Topic, want map[string]string) error {
	img := c.Store.Image()
	topic, t := img.TopicByID(id), img.LinkedTopic(id)
	if t == nil || !t.State.Fed() || there == nil || there.Err != nil || target.Recreated(t, there) || target.Replaced(img, topic.TopicPartition(0)) {
		return nil
	}
	values, next := changedKeys(topic.Config, t.Notes[configNote], want)
	if err := c.CheckTopic(topic.Name, next); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, source.RequestMax)
	defer cancel()
	reason := "as in the source of link " + c.Link.Name
	if err := c.Store.SetConfig(ctx, metadata.SetConfig{
		Resource: metadata.Resource{Type: metadata.TopicResource, Name: topic.Name}, Values: values, Base: img.Offset(), Reason: reason,
	}, false); err != nil {
		return err
	}
	return c.Change(ctx, metadata.ChangeLink{Link: c.Link.Name, Reason: reason, Topics: []metadata.ChangeLinkedTopic{
		{ID: id, From: t.State, To: t.State, Notes: map[string]*string{configNote: new(noteOf(want))}},
	}}, false)
}

// changedKeys returns the keys that have changed at the source since the link last applied the
// configuration in note (see configNote), and the resulting local configuration.
func changedKeys(have map[string]string, note string, want map[string]string) (values map[string]*string, next map[string]string) {
	var before map[string]string
	_ = json.Unmarshal([]byte(note), &before) // without a note, all keys count as changed
	values, next = map[string]*string{}, map[string]string{}
	maps.Copy(next, have)
	for key, value := range want {
		if old, ok := before[key]; !ok || old != value {
			values[key], next[key] = &value, value
		}
	}
	for key, old := range before {
		if _, ok := want[key]; !ok && next[key] == old && key != metadata.RemoteStorageKey {
			values[key] = nil
			delete(next, key)
		}
	}
	return values, next
}
