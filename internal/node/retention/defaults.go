package retention

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

// PreviewEmptying returns the records that emptying a topic would delete.
func PreviewEmptying(ctx context.Context, c admin.Client, topic string, now time.Time) *api.Loss {
	var change Change
	if described, err := c.Config(ctx, admin.Topic, topic, Keys...); err == nil { // with the configuration, the count includes the bucket
		change.Before = Of(described.Synonyms(Keys...), described.From(config.FromTopic), nil)
	}
	return new(Count(ctx, c, map[string]Change{topic: change}, now)[topic])
}

// PreviewDefaults is like [Preview] for the keys of a node, or with admin.Routed of all nodes.
// These keys are the defaults of the topics that the user may describe.
func PreviewDefaults(ctx context.Context, c admin.Client, node kafka.BrokerID, values map[string]*string, now time.Time) *api.Loss {
	values = maps.Clone(values)
	maps.DeleteFunc(values, func(name string, _ *string) bool {
		return config.BrokerKey(name) == nil || !slices.Contains(Keys, config.BrokerKey(name).Topic)
	})
	if len(values) == 0 {
		return nil
	}
	source := config.FromBroker
	if node == admin.Routed {
		source = config.FromAllBrokers
	}
	topics, err := describeAll(ctx, c, node)
	if err != nil {
		return &api.Loss{Unknown: err.Error()}
	}
	var loss api.Loss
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
			synonyms[key] = slices.DeleteFunc(synonyms[key], func(s config.Synonym) bool { return s.Name == name && s.Source == source })
			if value != nil {
				synonyms[key] = append(synonyms[key], config.Synonym{Name: name, Value: *value, Source: source})
			}
		}
		after := Of(synonyms, own, nil)
		if losses := before.Losses(after); len(losses) > 0 {
			changes[t.Name], reasons = Change{before, after}, append(reasons, losses...)
		}
	}
	for _, ofTopic := range Count(ctx, c, changes, now) {
		loss = loss.Add(ofTopic)
	}
	if loss.Reasons = lists.Set(reasons); len(reasons) == 0 && loss.Unknown == "" {
		return nil
	}
	return &loss
}

// describeAll returns the Keys of all topics, with the defaults of a node.
func describeAll(ctx context.Context, c admin.Client, node kafka.BrokerID) ([]admin.Config, error) {
	all, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, t := range all.Topics {
		names = append(names, *t.Topic)
	}
	return c.On(node).Configs(ctx, admin.Topic, names, Keys...)
}
