package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// EmptyTopic deletes all committed records of a topic. The topic keeps its configuration and its
// end offsets. Each leader deletes on its own, so an error names the partitions that have failed.
func (c Client) EmptyTopic(ctx context.Context, name string) error {
	byLeader, err := c.planEmptying(ctx, name)
	if err != nil || c.DryRun {
		return err
	}
	var calls sync.WaitGroup
	failures := make(chan error, len(byLeader))
	for leader, partitions := range byLeader {
		calls.Go(func() { failures <- c.On(leader).deleteRecords(ctx, name, partitions) })
	}
	calls.Wait()
	for range byLeader {
		err = errors.Join(err, <-failures)
	}
	return err
}

// planEmptying returns the partitions by their leaders. DeleteRecords has no dry run, so the
// function also returns the refusals that it can foresee.
func (c Client) planEmptying(ctx context.Context, name string) (map[kafka.BrokerID][]int32, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics, req.IncludeTopicAuthorizedOperations = []kmsg.MetadataRequestTopic{{Topic: &name}}, true
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 {
		return nil, fmt.Errorf("the response has no result for %q", name)
	}
	topic := resp.Topics[0]
	switch {
	case topic.ErrorCode != 0:
		return nil, Err(topic.ErrorCode, nil)
	case topic.AuthorizedOperations&(1<<acl.Delete) == 0:
		return nil, &Error{kafka.ErrTopicAuthorizationFailed.Code, "the user lacks the permission DELETE on the topic " + name}
	case topic.IsInternal:
		return nil, &Error{kafka.ErrInvalidTopic.Code, "an internal topic cannot be emptied"}
	}
	// If the user may not read cleanup.policy, skip this check: the leaders will refuse the real
	// deletion.
	if keys, err := c.Config(ctx, Topic, name, "cleanup.policy"); err == nil &&
		slices.Equal(config.SplitList(keys.Value("cleanup.policy")), []string{"compact"}) {
		return nil, &Error{kafka.ErrPolicyViolation.Code, "a compacted topic can be emptied only with cleanup.policy=compact,delete"}
	}
	byLeader := map[kafka.BrokerID][]int32{}
	for _, p := range topic.Partitions {
		if p.Leader < 0 {
			return nil, &Error{kafka.ErrLeaderNotAvailable.Code, fmt.Sprintf("%s/%d has no leader; nothing was deleted", name, p.Partition)}
		}
		byLeader[kafka.BrokerID(p.Leader)] = append(byLeader[kafka.BrokerID(p.Leader)], p.Partition)
	}
	return byLeader, nil
}

func (c Client) deleteRecords(ctx context.Context, topic string, partitions []int32) error {
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.TimeoutMillis = c.timeoutMillis()
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{
		Topic: topic,
		Partitions: lists.Map(partitions, func(p int32) kmsg.DeleteRecordsRequestTopicPartition {
			return kmsg.DeleteRecordsRequestTopicPartition{Partition: p, Offset: Latest}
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
