package retention

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

// PreviewEmptying returns the records that emptying a topic would delete.
func PreviewEmptying(ctx context.Context, c admin.Client, topic string, ends admin.Ends, now time.Time) *api.Loss {
	change := Change{Ends: ends}
	if described, err := c.Config(ctx, admin.Topic, topic, Keys...); err == nil { // with the configuration, the count includes the bucket
		change.Before = Of(described.Synonyms(Keys...), described.From(config.FromTopic), nil)
	}
	return new(Count(ctx, c, map[string]Change{topic: change}, now)[topic])
}

// PreviewDefaults is like [Preview] for the keys of a node, or with admin.Routed of all nodes.
// deleted returns the deleted topics that can be restored, if it knows them.
func PreviewDefaults(
	ctx context.Context, c admin.Client, node kafka.BrokerID, values map[string]*string, now time.Time, deleted func() []api.DeletedTopicView,
) *api.Loss {
	loss := previewTopics(ctx, c, node, values, now)
	for _, key := range []string{metadata.BackupKey, metadata.KeepKey, config.GroupMaxIdleKey} {
		value, changes := values[key]
		if !changes {
			continue
		}
		client, name := c.Node(node)
		have, err := client.Config(ctx, admin.Broker, name)
		if err != nil {
			loss.Unknown = err.Error()
			break
		}
		inBucket := BackupLosses(key, have.Value(key), kafka.OrEmpty(value))
		if inBucket != nil && key == metadata.KeepKey {
			inBucket = append(inBucket, erasedTopics(deleted(), kafka.OrEmpty(value), now)...)
			trimmed, err := trimmedTopics(ctx, c, node)
			if err != nil {
				loss.Unknown = err.Error()
			}
			inBucket = append(inBucket, trimmed...)
		}
		offsets := OffsetLosses(key, have.Value(key), kafka.OrEmpty(value))
		loss.Reasons = slices.Concat(loss.Reasons, inBucket, offsets)
		loss.Backup = loss.Backup || inBucket != nil
		loss.GroupOffsets = loss.GroupOffsets || offsets != nil
	}
	if early, err := EarlyLosses(ctx, c, node, values); early != nil {
		loss.Reasons = append(loss.Reasons, early...)
		loss.Unknown = cmp.Or(loss.Unknown, "as many as a full disk needs")
	} else if err != nil {
		loss.Unknown = err.Error()
	}
	if len(loss.Reasons) == 0 && loss.Unknown == "" {
		return nil
	}
	return &loss
}

// EarlyLosses returns a sentence for each change of a node's keys that lets it delete more records
// to free its disk. It compares the values of each node, which may come from its start.
func EarlyLosses(
	ctx context.Context, c admin.Client, node kafka.BrokerID, values map[string]*string,
) (all []string, err error) {
	keys := []string{earlyKey, leastFreeKey}
	if !slices.ContainsFunc(keys, func(key string) bool { _, changes := values[key]; return changes }) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, countMax)
	defer cancel()
	source, ids := config.FromBroker, []kafka.BrokerID{node}
	if node == admin.Routed {
		cluster, err := c.Cluster(ctx)
		if err != nil {
			return nil, err
		}
		source, ids = config.FromAllBrokers, nil
		for _, b := range cluster.Brokers {
			ids = append(ids, kafka.BrokerID(b.NodeID))
		}
	}
	var nodes []admin.Config
	for _, id := range ids { // a node describes only itself
		own, failed := c.On(id).Configs(ctx, admin.Broker, []string{strconv.Itoa(int(id))}, keys...)
		nodes = append(nodes, own...)
		err = cmp.Or(err, failed)
	}
	for _, n := range nodes {
		before, after := Keeping{}, Keeping{}
		for _, key := range keys {
			synonyms := n.Synonyms(key)[key]
			before[key] = effective(key, synonyms)
			if value, changes := values[key]; changes {
				synonyms = changed(synonyms, key, source, value)
			}
			after[key] = effective(key, synonyms)
		}
		all = append(all, before.earlyLosses(after)...)
		err = cmp.Or(err, n.Err)
	}
	if all == nil {
		return nil, err
	}
	return lists.Set(all), err
}

// changed returns synonyms after a key is set in a source, or with nil removed from it.
func changed(synonyms []config.Synonym, key string, source config.Source, value *string) []config.Synonym {
	synonyms = slices.DeleteFunc(synonyms, func(s config.Synonym) bool { return s.Name == key && s.Source == source })
	if value == nil {
		return synonyms
	}
	return append(synonyms, config.Synonym{Name: key, Value: *value, Source: source})
}

func effective(key string, synonyms []config.Synonym) string {
	if len(synonyms) == 0 {
		return config.BrokerKey(key).Default
	}
	first := slices.MinFunc(synonyms, func(a, b config.Synonym) int { return cmp.Compare(a.Source, b.Source) })
	return strings.TrimSpace(first.Value)
}

// erasedTopics returns a sentence about the deleted topics that a new backup.keep.ms erases now.
func erasedTopics(deleted []api.DeletedTopicView, keep string, now time.Time) []string {
	millis, _ := strconv.ParseInt(strings.TrimSpace(keep), 10, 64) // 0 is the default
	var names []string
	for _, t := range deleted {
		if now.Sub(t.Deleted).Milliseconds() >= millis {
			names = append(names, t.Topic)
		}
	}
	if names == nil {
		return nil
	}
	return []string{"these deleted topics are erased now: " + human.List(lists.Set(names), 20)}
}

// trimmedTopics returns a sentence about the topics from which records were deleted. Their offsets
// do not tell when that happened.
func trimmedTopics(ctx context.Context, c admin.Client, node kafka.BrokerID) ([]string, error) {
	described, err := describeAll(ctx, c, node)
	if err != nil || len(described) == 0 {
		return nil, err
	}
	var all, names []string
	for _, t := range described {
		all = append(all, t.Name)
	}
	topics, err := c.Ranges(ctx, all...)
	for name, logs := range topics {
		if slices.ContainsFunc(logs, func(l *admin.Log) bool { return l.Start > 0 || l.Err != nil }) {
			names = append(names, name)
		}
	}
	if names == nil {
		return nil, err
	}
	return []string{"these topics may have such records, which were emptied or have expired: " + human.List(lists.Set(names), 20)}, err
}

// previewTopics counts the records that new defaults delete, in the topics that the user may
// describe.
func previewTopics(ctx context.Context, c admin.Client, node kafka.BrokerID, values map[string]*string, now time.Time) (loss api.Loss) {
	values = maps.Clone(values)
	maps.DeleteFunc(values, func(name string, _ *string) bool {
		return config.BrokerKey(name) == nil || !slices.Contains(Keys, config.BrokerKey(name).Topic)
	})
	if len(values) == 0 {
		return loss
	}
	source := config.FromBroker
	if node == admin.Routed {
		source = config.FromAllBrokers
	}
	topics, err := describeAll(ctx, c, node)
	if err != nil {
		return api.Loss{Unknown: err.Error()}
	}
	var reasons []string
	changes := map[string]Change{}
	for _, t := range topics {
		if t.Err != nil {
			loss.Unknown = "topic " + t.Name + ": " + t.Err.Error()
			continue
		}
		own, synonyms := t.From(config.FromTopic), t.Synonyms(Keys...)
		before := Of(synonyms, own, nil)
		for name, value := range values {
			key := config.BrokerKey(name).Topic
			synonyms[key] = changed(synonyms[key], name, source, value)
		}
		if change := (Change{Before: before, After: Of(synonyms, own, nil)}); change.MayDelete() {
			changes[t.Name] = change
		}
	}
	for topic, ofTopic := range Count(ctx, c, changes, now) {
		loss = loss.Add(ofTopic)
		reasons = append(reasons, changes[topic].Reasons(ofTopic)...)
	}
	loss.Reasons = lists.Set(reasons)
	return loss
}

// describeAll returns the Keys of all topics, with the defaults of a node.
func describeAll(ctx context.Context, c admin.Client, node kafka.BrokerID) ([]admin.Config, error) {
	all, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	names := lists.Map(all.Topics, func(t kmsg.MetadataResponseTopic) string { return *t.Topic })
	return c.On(node).Configs(ctx, admin.Topic, names, Keys...)
}
