package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// Ends selects records of a topic: in each listed partition those below an offset, or with [Latest]
// all committed ones. A nil map selects all committed records of all partitions.
type Ends map[int32]int64

// Of returns the end for a partition. selected is false if the partition keeps its records.
func (e Ends) Of(partition int32) (end int64, selected bool) {
	if e == nil {
		return Latest, true
	}
	end, selected = e[partition]
	return end, selected
}

// EmptyTopic deletes the selected records of a topic. The topic keeps its configuration and its
// end offsets. Each leader deletes on its own, so an error names the partitions that have failed.
// The result says whether the deletion can be undone; it is nil if the broker does not tell.
func (c Client) EmptyTopic(ctx context.Context, name string, ends Ends) (*api.TopicDeletionView, error) {
	byLeader, err := c.planEmptying(ctx, name, ends)
	if err != nil {
		return nil, err
	}
	undo, err := c.foreseeDeletion(ctx, name)
	if err != nil || c.DryRun {
		return undo, err
	}
	var calls contain.Group
	failures := make(chan error, len(byLeader))
	for leader, partitions := range byLeader {
		calls.Go(func() { failures <- c.On(leader).deleteRecords(ctx, name, partitions, ends) })
	}
	calls.Wait()
	for range byLeader {
		err = errors.Join(err, <-failures)
	}
	return undo, err
}

// foreseeDeletion returns the refusal that a broker foresees for DeleteRecords, or else how long
// the records would be kept. Both results are nil if the broker does not have the key for that.
func (c Client) foreseeDeletion(ctx context.Context, name string) (*api.TopicDeletionView, error) {
	d, err := c.deletion(ctx, name)
	if d == nil {
		return nil, err
	}
	return &api.TopicDeletionView{RestorableUntil: d.RestorableUntil}, Err(d.ErrorCode, d.ErrorMessage)
}

// deletion returns the value of kafkaapi.DeletionKey; nil if the broker does not have the key.
func (c Client) deletion(ctx context.Context, name string) (*kafkaapi.Deletion, error) {
	keys, err := c.Config(ctx, Topic, name, kafkaapi.DeletionKey)
	switch {
	case Denied(err): // a broker without the key wants DESCRIBE_CONFIGS
		return nil, nil
	case err != nil || keys.Value(kafkaapi.DeletionKey) == "":
		return nil, err
	}
	var d kafkaapi.Deletion
	if err := json.Unmarshal([]byte(keys.Value(kafkaapi.DeletionKey)), &d); err != nil {
		return nil, fmt.Errorf("decode %s: %w", kafkaapi.DeletionKey, err)
	}
	return &d, nil
}

// planEmptying returns the selected partitions by their leaders. DeleteRecords has no dry run, so
// the function also returns the refusals that it can foresee.
func (c Client) planEmptying(ctx context.Context, name string, ends Ends) (map[kafka.BrokerID][]int32, error) {
	topic, err := c.deletable(ctx, name)
	if err != nil {
		return nil, err
	}
	if topic.IsInternal {
		return nil, &Error{kafka.ErrInvalidTopic.Code, "an internal topic cannot be emptied"}
	}
	// This check is for brokers that lack the key of foreseeDeletion. If the user may not read
	// cleanup.policy, their leaders will refuse the real deletion.
	if keys, err := c.Config(ctx, Topic, name, "cleanup.policy"); err == nil &&
		slices.Equal(config.SplitList(keys.Value("cleanup.policy")), []string{"compact"}) {
		return nil, &Error{kafka.ErrPolicyViolation.Code, kafkaapi.CompactedAdvice(name)}
	}
	byLeader := map[kafka.BrokerID][]int32{}
	for _, p := range topic.Partitions {
		if _, selected := ends.Of(p.Partition); !selected {
			continue
		}
		if p.Leader < 0 {
			return nil, &Error{kafka.ErrLeaderNotAvailable.Code, fmt.Sprintf("%s/%d has no leader; nothing was deleted", name, p.Partition)}
		}
		byLeader[kafka.BrokerID(p.Leader)] = append(byLeader[kafka.BrokerID(p.Leader)], p.Partition)
	}
	return byLeader, nil
}

// deletable returns the metadata of a topic whose records the user may delete.
func (c Client) deletable(ctx context.Context, name string) (*kmsg.MetadataResponseTopic, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics, req.IncludeTopicAuthorizedOperations = []kmsg.MetadataRequestTopic{{Topic: &name}}, true
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 {
		return nil, fmt.Errorf("the response has no result for %q", name)
	}
	topic := &resp.Topics[0]
	switch {
	case topic.ErrorCode != 0:
		return nil, Err(topic.ErrorCode, nil)
	case topic.AuthorizedOperations&(1<<acl.Delete) == 0:
		return nil, &Error{kafka.ErrTopicAuthorizationFailed.Code,
			"the user lacks the permission DELETE on the topic " + name}
	}
	return topic, nil
}

func (c Client) deleteRecords(ctx context.Context, topic string, partitions []int32, ends Ends) error {
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.TimeoutMillis = c.timeoutMillis()
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{
		Topic: topic,
		Partitions: lists.Map(partitions, func(p int32) kmsg.DeleteRecordsRequestTopicPartition {
			end, _ := ends.Of(p)
			return kmsg.DeleteRecordsRequestTopicPartition{Partition: p, Offset: end}
		}),
	}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return fmt.Errorf("partitions %v may still have their records: %w", partitions, err)
	}
	var failed []string
	var code int16
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				failed, code = append(failed, Partition{topic, p.Partition}.String()), p.ErrorCode
			}
		}
	}
	return Err(code, new("records may remain in "+strings.Join(failed, ", ")))
}
