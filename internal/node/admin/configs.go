package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// The kinds of resources that have a configuration. The name of a Broker is its ID, or "" for the
// defaults of all brokers.
const (
	Topic  = kmsg.ConfigResourceTypeTopic
	Broker = kmsg.ConfigResourceTypeBroker
	Group  = kmsg.ConfigResourceTypeGroupConfig
)

type (
	// ConfigChange changes keys of one resource.
	ConfigChange = kmsg.IncrementalAlterConfigsRequestResource
	// KeyChange is the change of one key.
	KeyChange = kmsg.IncrementalAlterConfigsRequestResourceConfig
)

// Setting returns a change that sets keys to values. A nil value removes its key.
func Setting(kind kmsg.ConfigResourceType, name string, values map[string]*string) ConfigChange {
	change := ConfigChange{ResourceType: kind, ResourceName: name}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		op := kmsg.IncrementalAlterConfigOpSet
		if values[key] == nil {
			op = kmsg.IncrementalAlterConfigOpDelete
		}
		change.Configs = append(change.Configs, KeyChange{Name: key, Op: op, Value: values[key]})
	}
	return change
}

// Applied returns a copy of own with the given values applied. A nil value removes its key.
func Applied(own map[string]string, values map[string]*string) map[string]string {
	after := map[string]string{}
	maps.Copy(after, own)
	for key, value := range values {
		if delete(after, key); value != nil {
			after[key] = *value
		}
	}
	return after
}

// AlterConfigs changes resources of one kind.
func (c Client) AlterConfigs(ctx context.Context, changes ...ConfigChange) ([]error, error) {
	type result = kmsg.IncrementalAlterConfigsResponseResource
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources, req.ValidateOnly = changes, c.DryRun
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	results, err := inOrder(changes, resp.Resources,
		func(c ConfigChange) string { return c.ResourceName }, func(r result) string { return r.ResourceName })
	return lists.Map(results, func(r result) error { return Err(r.ErrorCode, r.ErrorMessage) }), err
}

// SetConfig sets keys of a resource; a nil value removes its key. It checks several keys before it
// sets any, because a node before 0.19.0 sets the valid keys even if it refuses others.
func (c Client) SetConfig(ctx context.Context, kind kmsg.ConfigResourceType, name string, values map[string]*string) error {
	change := Setting(kind, name, values)
	if len(values) > 1 && !c.DryRun {
		if err := First(c.Dry(true).AlterConfigs(ctx, change)); err != nil {
			return err
		}
	}
	return First(c.AlterConfigs(ctx, change))
}

// Config is the configuration of a resource.
type Config struct {
	Name string
	Keys []kmsg.DescribeConfigsResponseResourceConfig
	Err  error // why the keys are unknown
}

// Value returns the effective value of a key; "" for an unknown key or a secret.
func (c Config) Value(key string) string {
	for _, k := range c.Keys {
		if k.Name == key {
			return kafka.OrEmpty(k.Value)
		}
	}
	return ""
}

// From returns the values that come from a source, such as those set on the topic itself.
func (c Config) From(source config.Source) map[string]string {
	values := map[string]string{}
	for _, k := range c.Keys {
		if config.Source(k.Source) == source {
			values[k.Name] = kafka.OrEmpty(k.Value)
		}
	}
	return values
}

// Synonyms returns, for each of the keys, its value from every source, the effective one first.
func (c Config) Synonyms(keys ...string) map[string][]config.Synonym {
	all := map[string][]config.Synonym{}
	for _, k := range c.Keys {
		for _, s := range k.ConfigSynonyms {
			if s.Value != nil && slices.Contains(keys, k.Name) {
				all[k.Name] = append(all[k.Name], config.Synonym{Name: s.Name, Value: *s.Value, Source: config.Source(s.Source)})
			}
		}
	}
	return all
}

// ConfigsRequest asks for keys of the named resources, or for all their keys if none is given.
func ConfigsRequest(kind kmsg.ConfigResourceType, names []string, keys ...string) *kmsg.DescribeConfigsRequest {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.IncludeSynonyms = true
	for _, name := range names {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kind, ResourceName: name, ConfigNames: keys})
	}
	return req
}

// DescribeConfigs returns the configuration of each resource of a [ConfigsRequest].
func (c Client) DescribeConfigs(ctx context.Context, req *kmsg.DescribeConfigsRequest) ([]Config, error) {
	if len(req.Resources) == 0 {
		return nil, nil
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	all := lists.Map(resp.Resources, func(r kmsg.DescribeConfigsResponseResource) Config {
		return Config{r.ResourceName, r.Configs, Err(r.ErrorCode, r.ErrorMessage)}
	})
	return inOrder(req.Resources, all,
		func(r kmsg.DescribeConfigsRequestResource) string { return r.ResourceName }, func(c Config) string { return c.Name })
}

// Configs returns keys of the named resources, or all their keys if none is given.
func (c Client) Configs(ctx context.Context, kind kmsg.ConfigResourceType, names []string, keys ...string) ([]Config, error) {
	return c.DescribeConfigs(ctx, ConfigsRequest(kind, names, keys...))
}

// Config is like Configs, for one resource.
func (c Client) Config(ctx context.Context, kind kmsg.ConfigResourceType, name string, keys ...string) (Config, error) {
	all, err := c.Configs(ctx, kind, []string{name}, keys...)
	if err != nil {
		return Config{}, err
	}
	return all[0], all[0].Err
}

// Configured returns the sorted names of the resources of a kind that have a configuration.
func (c Client) Configured(ctx context.Context, kind kmsg.ConfigResourceType) ([]string, error) {
	req := kmsg.NewPtrListConfigResourcesRequest()
	req.ResourceTypes = []int8{int8(kind)}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	names := lists.Map(resp.ConfigResources, func(r kmsg.ListConfigResourcesResponseConfigResource) string { return r.Name })
	slices.Sort(names)
	return names, Err(resp.ErrorCode, nil)
}

// NodeConfigs returns the configurations of the first n live nodes.
func (c Client) NodeConfigs(ctx context.Context, n int) ([]Config, error) {
	cluster, err := c.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	ids := lists.Map(cluster.Brokers, func(b kmsg.MetadataResponseBroker) string { return fmt.Sprint(b.NodeID) })
	all, err := c.Configs(ctx, Broker, ids[:min(n, len(ids))])
	return all, First(lists.Map(all, func(c Config) error { return c.Err }), err)
}
