package admin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/health"
)

type (
	// NewTopic is a topic to create.
	NewTopic = kmsg.CreateTopicsRequestTopic
	// DeletedTopic is the result of a topic's deletion.
	DeletedTopic = kmsg.DeleteTopicsResponseTopic
	// Growth is a request to raise the number of a topic's partitions.
	Growth = kmsg.CreatePartitionsRequestTopic
)

// TopicWith returns a topic to create. partitions and replicas are -1 for the cluster's defaults.
func TopicWith(name string, partitions int32, replicas int16, values map[string]*string) NewTopic {
	t := NewTopic{Topic: name, NumPartitions: partitions, ReplicationFactor: replicas}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: values[key]})
	}
	return t
}

// CreateTopics creates topics. It returns a description and an error for each.
func (c Client) CreateTopics(ctx context.Context, topics ...NewTopic) ([]kmsg.CreateTopicsResponseTopic, []error, error) {
	type result = kmsg.CreateTopicsResponseTopic
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics, req.ValidateOnly, req.TimeoutMillis = topics, c.DryRun, c.timeoutMillis()
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, nil, err
	}
	results, err := inOrder(topics, resp.Topics, func(t NewTopic) string { return t.Topic }, func(r result) string { return r.Topic })
	return results, lists.Map(results, func(r result) error { return Err(r.ErrorCode, r.ErrorMessage) }), err
}

// CreateTopic is like CreateTopics, for one topic.
func (c Client) CreateTopic(ctx context.Context, topic NewTopic) (*kmsg.CreateTopicsResponseTopic, error) {
	created, errs, err := c.CreateTopics(ctx, topic)
	if err := First(errs, err); err != nil {
		return nil, err
	}
	return &created[0], nil
}

// CreationWarning returns what the creator of a topic should know about it, or "".
func CreationWarning(created *kmsg.CreateTopicsResponseTopic) string {
	for _, c := range created.Configs {
		if c.Name == metadata.MinInsyncReplicasKey && config.Source(c.Source) != config.FromTopic {
			return noSpareReplica(created.Topic, int(created.ReplicationFactor), c.Value)
		}
	}
	return ""
}

// ResizeWarning returns what to know before a topic gets a new replication factor, or "". Someone
// who may not read the topic's configuration gets no warning.
func (c Client) ResizeWarning(ctx context.Context, topic string, replicas int) (string, error) {
	req := ConfigsRequest(Topic, []string{topic})
	req.IncludeSynonyms = true
	all, err := c.DescribeConfigs(ctx, req)
	if err != nil {
		return "", err
	}
	for _, k := range all[0].Keys {
		switch {
		case k.Name != metadata.MinInsyncReplicasKey:
		case config.Source(k.Source) == config.FromTopic:
			return health.OneCopySuffices(topic, replicas, kafka.OrEmpty(k.Value)), nil
		case len(k.ConfigSynonyms) > 0: // the value itself is capped at the present replication factor
			return noSpareReplica(topic, replicas, k.ConfigSynonyms[0].Value), nil
		}
	}
	return "", nil
}

func noSpareReplica(topic string, replicas int, minInsync *string) string {
	least, _ := strconv.Atoi(strings.TrimSpace(kafka.OrEmpty(minInsync))) // validated when it was set
	return health.NoSpareReplica(topic, replicas, least)
}

// AddPartitions adds partitions to topics.
func (c Client) AddPartitions(ctx context.Context, topics ...Growth) ([]error, error) {
	type result = kmsg.CreatePartitionsResponseTopic
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Topics, req.ValidateOnly, req.TimeoutMillis = topics, c.DryRun, c.timeoutMillis()
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	results, err := inOrder(topics, resp.Topics, func(t Growth) string { return t.Topic }, func(r result) string { return r.Topic })
	return lists.Map(results, func(r result) error { return Err(r.ErrorCode, r.ErrorMessage) }), err
}

// DeleteTopics deletes topics, and with purge erases them from the bucket too. Each result has a
// name.
func (c Client) DeleteTopics(ctx context.Context, purge bool, names ...string) ([]DeletedTopic, error) {
	if c.DryRun {
		return c.checkDeletions(ctx, purge, names)
	}
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TopicNames, req.TimeoutMillis = names, c.timeoutMillis()
	req.Topics = lists.Map(names, func(name string) kmsg.DeleteTopicsRequestTopic { return kmsg.DeleteTopicsRequestTopic{Topic: &name} })
	if purge {
		kafkaapi.SetPurge(req)
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	for i, t := range resp.Topics {
		resp.Topics[i].Topic = new(kafka.OrEmpty(t.Topic))
	}
	return resp.Topics, nil
}

// checkDeletions is the dry run of DeleteTopics. With a broker that does not know it, the metadata
// tell whether the topics exist and may be deleted.
func (c Client) checkDeletions(ctx context.Context, purge bool, names []string) ([]DeletedTopic, error) {
	req := kafkaapi.CheckNamedDeletions(names, purge)
	req.TimeoutMillis = c.timeoutMillis()
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) > 0 {
		return resp.Topics, nil
	}
	var results []DeletedTopic
	for _, name := range names {
		result := DeletedTopic{Topic: &name}
		_, err := c.deletable(ctx, name)
		if refused, ok := errors.AsType[*Error](err); ok {
			result.ErrorCode, result.ErrorMessage = refused.Code, &refused.Message
		} else if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return results, nil
}
