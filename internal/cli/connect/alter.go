package connect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/retention"
)

// AlterNode sets configuration keys of a node, or removes the keys without a value. It sends the
// request to any node, because the configured node may be down.
func (c *ClusterFlags) AlterNode(cmd *cobra.Command, id int32, values map[string]string) error {
	return c.alterAnyNode(cmd, id, values, false)
}

func (c *ClusterFlags) alterAnyNode(cmd *cobra.Command, id int32, values map[string]string, validateOnly bool) error {
	return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
		if _, err := kadm.NewClient(client).BrokerMetadata(ctx); err != nil {
			return err
		}
		return alterNode(ctx, client.DiscoveredBrokers(), id, values, validateOnly)
	})
}

// AlterNodeAtBootstrap is AlterNode without a connection to an advertised address.
func (c *ClusterFlags) AlterNodeAtBootstrap(cmd *cobra.Command, id int32, values map[string]string) error {
	return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
		return alterNode(ctx, client.SeedBrokers(), id, values, false)
	})
}

// alterNode sends the change to the first of the brokers that responds.
func alterNode(ctx context.Context, brokers []*kgo.Broker, id int32, values map[string]string, validateOnly bool) error {
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(id))
	for _, name := range slices.Sorted(maps.Keys(values)) {
		change := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		change.Name, change.Op = name, kmsg.IncrementalAlterConfigOpDelete
		if value := values[name]; value != "" {
			change.Op, change.Value = kmsg.IncrementalAlterConfigOpSet, &value
		}
		resource.Configs = append(resource.Configs, change)
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources, req.ValidateOnly = append(req.Resources, resource), validateOnly
	err := errors.New("no node is known")
	for _, b := range brokers {
		var resp kmsg.Response
		if resp, err = b.Request(ctx, req); err == nil {
			answer := resp.(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
			return RefusedBy(answer.ErrorCode, answer.ErrorMessage)
		}
	}
	return err
}

// AlterBrokers changes a default of all brokers.
func AlterBrokers(ctx context.Context, adm *kadm.Client, alter kadm.AlterConfig) error {
	return alterBrokers(ctx, adm.AlterBrokerConfigs, alter)
}

func alterBrokers(
	ctx context.Context, send func(context.Context, []kadm.AlterConfig, ...int32) (kadm.AlterConfigsResponses, error), alter kadm.AlterConfig,
) error {
	results, err := send(ctx, []kadm.AlterConfig{alter})
	if err != nil {
		return err
	}
	for _, r := range results {
		if r.Err != nil {
			return fmt.Errorf("set %s: %w", alter.Name, WithMessage(r.Err, r.ErrMessage))
		}
	}
	return nil
}

// SetBrokers sets a key of all brokers.
func (c *ClusterFlags) SetBrokers(cmd *cobra.Command, key, value string) error {
	return c.WithAdmin(cmd, func(ctx context.Context, adm *kadm.Client) error {
		return AlterBrokers(ctx, adm, kadm.AlterConfig{Op: kadm.SetConfig, Name: key, Value: &value})
	})
}

// Ask returns a function that sends a request to the node that it names.
func Ask(client *kgo.Client) retention.Ask {
	return func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
		if node == retention.AnyNode {
			return client.Request(ctx, req)
		}
		return client.Broker(int(node)).RetriableRequest(ctx, req)
	}
}

// ConfigsRequest asks for keys of the named resources, or for all their keys if none is given.
func ConfigsRequest(kind kmsg.ConfigResourceType, names []string, keys ...string) *kmsg.DescribeConfigsRequest {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range names {
		r := kmsg.NewDescribeConfigsRequestResource()
		r.ResourceType, r.ResourceName, r.ConfigNames = kind, name, keys
		req.Resources = append(req.Resources, r)
	}
	return req
}

// PurgeTopics deletes scratch topics, of which the bucket need keep nothing. Unknown topics are no
// error: the client repeats a request that has timed out, and the first may have deleted them.
func PurgeTopics(ctx context.Context, client *kgo.Client, names ...string) error {
	results, err := DeleteTopics(ctx, client, 15*time.Second, true, names...)
	for _, r := range results {
		if r.ErrorCode != kerr.UnknownTopicOrPartition.Code {
			err = cmp.Or(err, BrokerError(r.ErrorCode, r.ErrorMessage))
		}
	}
	return err
}

// DeleteTopics deletes topics, and with purge for good. Each result has a name.
func DeleteTopics(ctx context.Context, client *kgo.Client, timeout time.Duration, purge bool, names ...string) ([]kmsg.DeleteTopicsResponseTopic, error) {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TopicNames, req.TimeoutMillis = names, int32(min(timeout.Milliseconds(), math.MaxInt32))
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
	}
	if purge {
		kafkaapi.SetPurge(req)
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	for i := range resp.Topics {
		resp.Topics[i].Topic = cmp.Or(resp.Topics[i].Topic, new(string))
	}
	return resp.Topics, nil
}
