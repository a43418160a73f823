package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/output"
	"chronik/internal/cli/state"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/admin"
	"chronik/internal/node/retention"
)

// batchMax is the number of topics, ACLs or quotas in one request.
const batchMax = 200

// cluster is the target of a run. A command reaches it over the network, and a node from inside.
type cluster struct {
	admin.Client
	registry func(context.Context) (*serde.Client, error)
	resize   func(ctx context.Context, topic string, replicas int, check bool) error
}

// limited returns a client whose requests each end after a timeout.
func limited(a admin.Client, timeout time.Duration) admin.Client {
	send := a.Send
	a.Timeout, a.Waits = time.Minute, false // a run has no deadline that would end the wait
	a.Send = func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return send(ctx, node, req)
	}
	return a
}

// name identifies the cluster in a confirmation prompt, in case the user has forgotten --bootstrap.
func (c *cluster) name(ctx context.Context) (string, error) {
	resp, err := c.Cluster(ctx)
	if err != nil {
		return "", err
	}
	addrs := lists.Map(resp.Brokers, func(b kmsg.MetadataResponseBroker) string { return net.JoinHostPort(b.Host, fmt.Sprint(b.Port)) })
	return output.Printable(fmt.Sprintf("cluster %s at %s", *cmp.Or(resp.ClusterID, new("")), human.List(addrs, 5))), nil
}

// topic is a topic of the cluster.
type topic struct {
	id         [16]byte
	partitions int
	// The lowest and the highest number of replicas of its partitions, once their moves have ended.
	fewest, most int
}

// topics returns the topics that are not internal, and the brokers.
func (c *cluster) topics(ctx context.Context) (map[string]topic, []kmsg.MetadataResponseBroker, error) {
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c)
	if err != nil {
		return nil, nil, err
	}
	moving, err := c.moving(ctx)
	if err != nil {
		return nil, nil, err
	}
	topics := map[string]topic{}
	for _, t := range resp.Topics {
		if t.Topic == nil || t.IsInternal || state.IsInternal(*t.Topic) {
			continue
		}
		var counts []int
		for _, p := range t.Partitions {
			count, moves := moving[*t.Topic][p.Partition]
			if !moves {
				count = len(p.Replicas)
			}
			counts = append(counts, count)
		}
		if len(counts) == 0 {
			return nil, nil, fmt.Errorf("describe topic %s: %v", *t.Topic, kerr.ErrorForCode(t.ErrorCode))
		}
		topics[*t.Topic] = topic{t.TopicID, len(counts), slices.Min(counts), slices.Max(counts)}
	}
	return topics, resp.Brokers, nil
}

// moving returns the number of replicas that each moving partition will have after its move. The
// result is empty if the user may not list the moves.
func (c *cluster) moving(ctx context.Context) (map[string]map[int32]int, error) {
	resp, err := kmsg.NewPtrListPartitionReassignmentsRequest().RequestWith(ctx, c)
	if err == nil {
		err = admin.Err(resp.ErrorCode, resp.ErrorMessage)
	}
	if denied(err) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("list the moves of replicas: %w", err)
	}
	moving := map[string]map[int32]int{}
	for _, t := range resp.Topics {
		moving[t.Topic] = map[int32]int{}
		for _, p := range t.Partitions {
			moving[t.Topic][p.Partition] = len(p.Replicas) - len(p.RemovingReplicas)
		}
	}
	return moving, nil
}

func denied(err error) bool {
	if r, ok := errors.AsType[*serde.Refusal](err); ok {
		return r.Status == http.StatusForbidden
	}
	return admin.Denied(err)
}

// described is the configuration of a topic, a group or the cluster, as DescribeConfigs returns it.
type described struct {
	own      map[string]string           // set on the resource; "" for a secret
	synonyms map[string][]config.Synonym // the synonyms of each key in retention.Keys
}

// configs returns the configurations of resources. Only values that come from the given source
// count as set on the resource.
func (c *cluster) configs(
	ctx context.Context, kind kmsg.ConfigResourceType, source config.Source, names []string,
) (map[string]described, error) {
	all := map[string]described{}
	for some := range slices.Chunk(names, batchMax) {
		configs, err := c.Configs(ctx, kind, some)
		if err != nil {
			return nil, err
		}
		for _, r := range configs {
			if r.Err != nil {
				return nil, fmt.Errorf("read the configuration of %s: %w", nameOf(kind, r.Name), r.Err)
			}
			all[r.Name] = described{r.From(source), r.Synonyms(retention.Keys...)}
		}
	}
	return all, nil
}

func nameOf(kind kmsg.ConfigResourceType, name string) string {
	switch {
	case kind == admin.Topic:
		return "topic " + name
	case kind == admin.Group:
		return "group " + name
	case name != "":
		return "node " + name
	}
	return "cluster"
}

// clusterConfig returns the cluster-wide broker settings. For each key that may not appear in a
// file, it also returns the reason.
func (c *cluster) clusterConfig(ctx context.Context) (values, excluded map[string]string, err error) {
	all, err := c.configs(ctx, admin.Broker, config.FromAllBrokers, []string{""})
	values, excluded = map[string]string{}, map[string]string{}
	for key, value := range all[""].own {
		if why := state.Excluded(key, value); why != "" {
			excluded[key] = why
		} else {
			values[key] = value
		}
	}
	return values, excluded, err
}

// groups returns the groups that have a configuration.
func (c *cluster) groups(ctx context.Context) (map[string]described, error) {
	names, err := c.Configured(ctx, admin.Group)
	if err != nil {
		return nil, fmt.Errorf("list the configurations of groups: %w", err)
	}
	return c.configs(ctx, admin.Group, config.FromGroup, names)
}

func (c *cluster) quotas(ctx context.Context) (map[metadata.QuotaEntity]state.Quota, error) {
	quotas, err := c.Quotas(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the quotas: %w", err)
	}
	all := map[metadata.QuotaEntity]state.Quota{}
	for _, q := range quotas {
		all[q.Entity] = state.Quota{Limits: q.Limits}
	}
	return all, nil
}

// keys returns the keys of all maps, sorted.
func keys[A, B any](a map[string]A, b map[string]B) []string {
	return lists.Set(slices.Collect(maps.Keys(a)), slices.Collect(maps.Keys(b)))
}
