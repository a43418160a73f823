package cli

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/admin"
	"chronik/internal/api"
)

// resizeTopic changes the number of replicas of a topic's partitions.
func (c *clusterFlags) resizeTopic(cmd *cobra.Command, topic string, replicas int, dryRun bool) error {
	v, err := c.plan(cmd.Context(), fmt.Sprintf("?topic=%s&replicas=%d", url.QueryEscape(topic), replicas))
	if err != nil {
		return err
	}
	if dryRun {
		v.Moving = slices.DeleteFunc(v.Moving, func(m admin.MovingView) bool { return m.Topic != topic })
		return c.printPlan(cmd, v)
	}
	if len(v.Planned) == 0 {
		return nil
	}
	return c.asking(cmd, func(ctx context.Context, client *kgo.Client) error {
		return startPlanned(ctx, client, topic, v.Planned)
	})
}

// startPlanned starts the planned moves of those partitions of a topic that have not changed since.
func startPlanned(ctx context.Context, client *kgo.Client, topic string, planned []admin.MoveView) error {
	moves := kmsg.NewAlterPartitionAssignmentsRequestTopic()
	moves.Topic = topic
	for _, m := range planned {
		p := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
		p.Partition = m.Partition
		for _, id := range m.To {
			p.Replicas = append(p.Replicas, int32(id))
		}
		if m.PartitionEpoch != nil {
			api.SetBase(&p, *m.PartitionEpoch)
		}
		moves.Partitions = append(moves.Partitions, p)
	}
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = append(req.Topics, moves)
	resp, err := req.RequestWith(ctx, client)
	if err == nil {
		err = refusedBy(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return err
	}
	var changed []string
	var errs []error
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			name := fmt.Sprintf("%s/%d", t.Topic, p.Partition)
			if p.ErrorCode == kerr.InvalidUpdateVersion.Code {
				changed = append(changed, name)
			} else if err := refusedBy(p.ErrorCode, p.ErrorMessage); err != nil {
				errs = append(errs, fmt.Errorf("move %s: %w", name, err))
			}
		}
	}
	if len(changed) > 0 {
		errs = append(errs, fmt.Errorf("%s changed after the moves were planned; %d of %d moves started: run the command again",
			someOf(changed), len(planned)-len(changed)-len(errs), len(planned)))
	}
	return errors.Join(errs...)
}
