package connect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/node/admin"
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

// AlterNodeAtBootstrap is like AlterNode, but connects only to the bootstrap addresses, not to
// advertised ones.
func (c *ClusterFlags) AlterNodeAtBootstrap(cmd *cobra.Command, id int32, values map[string]string) error {
	return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
		return alterNode(ctx, client.SeedBrokers(), id, values, false)
	})
}

// alterNode sends the change to the first of the brokers that responds.
func alterNode(ctx context.Context, brokers []*kgo.Broker, id int32, values map[string]string, validateOnly bool) error {
	first := func(ctx context.Context, _ kafka.BrokerID, req kmsg.Request) (resp kmsg.Response, err error) {
		err = errors.New("no node is known")
		for _, b := range brokers {
			if resp, err = b.Request(ctx, req); err == nil {
				break
			}
		}
		return resp, err
	}
	change := admin.Setting(admin.Broker, strconv.Itoa(int(id)), NilIfEmpty(values))
	err := admin.First(admin.Client{Send: first, DryRun: validateOnly}.AlterConfigs(ctx, change))
	if refused, ok := errors.AsType[*admin.Error](err); ok {
		return RefusedBy(refused.Code, &refused.Message)
	}
	return err
}

// NilIfEmpty replaces each empty value by nil, which removes its key.
func NilIfEmpty(values map[string]string) map[string]*string {
	all := map[string]*string{}
	for key, value := range values {
		if all[key] = nil; value != "" {
			all[key] = &value
		}
	}
	return all
}

// SetDefault sets a cluster-wide default of a broker key.
func SetDefault(ctx context.Context, a admin.Client, key, value string) error {
	if err := a.SetConfig(ctx, admin.Broker, "", map[string]*string{key: &value}); err != nil {
		return fmt.Errorf("set %s: %w", key, err)
	}
	return nil
}

// SetBrokers is like SetDefault, but opens the client from a command's flags.
func (c *ClusterFlags) SetBrokers(cmd *cobra.Command, key, value string) error {
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { return SetDefault(ctx, a, key, value) })
}

// Administer is like [Flags.WithClient], but passes a client of package admin.
func (c *Flags) Administer(cmd *cobra.Command, f func(context.Context, admin.Client) error) error {
	return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error { return f(ctx, admin.Over(client)) })
}

// PurgeTopics deletes temporary topics, without keeping them restorable. Unknown topics are no
// error: the client repeats a request that has timed out, and the first may have deleted them.
func PurgeTopics(ctx context.Context, client *kgo.Client, names ...string) error {
	results, err := admin.Over(client).DeleteTopics(ctx, true, names...)
	for _, r := range results {
		if r.ErrorCode != kerr.UnknownTopicOrPartition.Code {
			err = cmp.Or(err, admin.Err(r.ErrorCode, r.ErrorMessage))
		}
	}
	return err
}

// The functions below are for dry runs of Kafka requests that cannot be validated. They ask for the
// user's permissions, or send an invalid request, which the node refuses only after it has checked
// the permissions.

// CheckBrokers returns why SetBrokers would be refused.
func (c *ClusterFlags) CheckBrokers(cmd *cobra.Command, key, value string) error {
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { return SetDefault(ctx, a.Dry(true), key, value) })
}

// CheckNode returns why AlterNode would be refused.
func (c *ClusterFlags) CheckNode(cmd *cobra.Command, id int32, values map[string]string) error {
	return c.alterAnyNode(cmd, id, values, true)
}

// CheckAlter returns an error unless the user has ALTER on the cluster.
func (c *ClusterFlags) CheckAlter(cmd *cobra.Command) error {
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { return a.MayAlter(ctx) })
}
