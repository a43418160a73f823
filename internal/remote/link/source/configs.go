package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/rangeread"
	"chronik/internal/cluster/metadata"
)

// Config is the configuration of a topic of the source.
type Config struct {
	Values map[string]string // the effective values, including defaults
	Set    []string          // the keys that are set on the topic itself
	Err    error
}

// Tiered reports whether the source keeps records of the topic in remote storage.
func (c Config) Tiered() bool {
	return c.Values[metadata.RemoteStorageKey] == "true" || c.Values["confluent.tier.enable"] == "true" || c.Values["redpanda.remote.write"] == "true"
}

// TopicConfigs returns the configurations of topics. Every topic has an entry, which is empty if
// the source does not support DescribeConfigs.
func (s *Client) TopicConfigs(ctx context.Context, topics []string) (map[string]Config, error) {
	ctx, cancel := context.WithTimeout(ctx, RequestMax)
	defer cancel()
	all := map[string]Config{}
	for names := range slices.Chunk(topics, 500) {
		req := kmsg.NewPtrDescribeConfigsRequest()
		for _, name := range names {
			all[name] = Config{Err: kerr.UnknownTopicOrPartition}
			req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name})
		}
		resp, err := req.RequestWith(ctx, s.Client)
		if err != nil {
			if err = s.WhyFailed(ctx, kmsg.DescribeConfigs, "DESCRIBE_CONFIGS", err); !errors.Is(err, ErrNoAPI) {
				return nil, fmt.Errorf("read the configuration of topics: %w", err)
			}
			for _, name := range topics {
				all[name] = Config{}
			}
			break
		}
		for _, r := range resp.Resources {
			c := Config{Values: map[string]string{}, Err: kerr.ErrorForCode(r.ErrorCode)}
			for _, e := range r.Configs {
				if e.Value == nil {
					continue
				}
				c.Values[e.Name] = *e.Value
				if e.Source == kmsg.ConfigSourceDynamicTopicConfig || resp.Version == 0 && !e.IsDefault {
					c.Set = append(c.Set, e.Name)
				}
			}
			all[r.ResourceName] = c
		}
	}
	return all, nil
}

// describeConfig returns the configuration of one resource: the given keys, or all keys if keys is
// nil.
func (s *Client) describeConfig(ctx context.Context, kind kmsg.ConfigResourceType, name string, keys []string) ([]kmsg.DescribeConfigsResponseResourceConfig, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name, ConfigNames: keys}}
	resp, err := req.RequestWith(ctx, s.Client)
	if err != nil || len(resp.Resources) != 1 {
		return nil, cmp.Or(err, rangeread.ErrNoAnswer)
	}
	return resp.Resources[0].Configs, kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}

// BrokerConfig returns the values of keys on one broker.
func (s *Client) BrokerConfig(ctx context.Context, broker int32, keys []string) (map[string]string, error) {
	entries, err := s.describeConfig(ctx, kmsg.ConfigResourceTypeBroker, fmt.Sprint(broker), keys)
	if err != nil {
		return nil, s.WhyFailed(ctx, kmsg.DescribeConfigs, "DESCRIBE_CONFIGS", err)
	}
	values := map[string]string{}
	for _, e := range entries {
		if e.Value != nil {
			values[e.Name] = *e.Value
		}
	}
	return values, nil
}

// AllowAllKey is the broker setting that lets everyone use resources without ACLs.
const AllowAllKey = "allow.everyone.if.no.acl.found"

// AllowsUncovered returns the source's allow.everyone.if.no.acl.found, if the source shows it.
func (s *Client) AllowsUncovered(ctx context.Context, broker int32) (open, shown bool, err error) {
	entries, err := s.describeConfig(ctx, kmsg.ConfigResourceTypeBroker, fmt.Sprint(broker), nil)
	if _, refused := errors.AsType[*kerr.Error](err); refused {
		return false, false, nil
	} else if err != nil {
		return false, false, fmt.Errorf("read the configuration of the source: %w", err)
	}
	for _, e := range entries {
		if e.Name == AllowAllKey { // Kafka hides the values of its plug-ins' keys
			return e.Value != nil && strings.EqualFold(strings.TrimSpace(*e.Value), "true"), e.Value != nil, nil
		}
	}
	return false, true, nil
}

// GroupKeys returns the settings that are set explicitly on a group.
func (s *Client) GroupKeys(ctx context.Context, id string) (map[string]string, error) {
	entries, err := s.describeConfig(ctx, kmsg.ConfigResourceTypeGroupConfig, id, nil)
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		return nil, errors.New("the login lacks DESCRIBE_CONFIGS on them at the source")
	}
	values := map[string]string{}
	for _, e := range entries {
		if e.Value != nil && e.Source == kmsg.ConfigSourceGroupConfig {
			values[e.Name] = *e.Value
		}
	}
	return values, err
}
