package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// resizePlans is the number of plans that are made for partitions that keep changing.
const resizePlans = 5

// errStalePlan means that moves did not start because their partitions have changed.
var errStalePlan = errors.New("changed after the moves were planned")

// Resize changes the number of replicas of a topic's partitions. A new plan has only the
// partitions whose moves did not start.
func Resize(cmd *cobra.Command, c *connect.ClusterFlags, topic string, replicas int, dryRun bool) (err error) {
	for range resizePlans {
		if err = resizeOnce(cmd, c, topic, replicas, dryRun); !errors.Is(err, errStalePlan) {
			break
		}
	}
	return err
}

// AwaitResize prints the progress of a topic's moves until they end. It fails if a partition then
// does not have the wanted replicas.
func AwaitResize(cmd *cobra.Command, c *connect.ClusterFlags, topic string, wanted func(kadm.PartitionDetail) bool) error {
	if err := watchMoves(cmd, c, settled(topic, -1)); err != nil {
		return err
	}
	return moved(cmd, c, topic, topic, wanted)
}

// CheckResize returns why Resize would be refused. It prints nothing.
func CheckResize(cmd *cobra.Command, c *connect.ClusterFlags, topic string, replicas int) error {
	_, err := planResize(cmd, c, topic, replicas)
	return err
}

func planResize(cmd *cobra.Command, c *connect.ClusterFlags, topic string, replicas int) (*api.BalanceView, error) {
	v, err := getPlan(cmd.Context(), c, fmt.Sprintf("?topic=%s&replicas=%d", url.QueryEscape(topic), replicas))
	if err == nil && len(v.Planned) > 0 {
		err = c.CheckAlter(cmd)
	}
	return v, err
}

func resizeOnce(cmd *cobra.Command, c *connect.ClusterFlags, topic string, replicas int, dryRun bool) error {
	v, err := planResize(cmd, c, topic, replicas)
	if err != nil {
		return err
	}
	if dryRun {
		v.Moving = slices.DeleteFunc(v.Moving, func(m api.MovingView) bool { return m.Topic != topic })
		return printPlan(cmd, c, v)
	}
	if len(v.Planned) == 0 {
		return nil
	}
	return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
		return startPlanned(ctx, client, topic, v.Planned)
	})
}

// startPlanned starts the planned moves of those partitions of a topic that have not changed since.
func startPlanned(ctx context.Context, client *kgo.Client, topic string, planned []api.MoveView) error {
	moves := kmsg.NewAlterPartitionAssignmentsRequestTopic()
	moves.Topic = topic
	for _, m := range planned {
		p := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
		p.Partition = m.Partition
		for _, id := range m.To {
			p.Replicas = append(p.Replicas, int32(id))
		}
		if m.PartitionEpoch != nil {
			kafkaapi.SetBase(&p, *m.PartitionEpoch)
		}
		moves.Partitions = append(moves.Partitions, p)
	}
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = append(req.Topics, moves)
	resp, err := req.RequestWith(ctx, client)
	if err == nil {
		err = connect.RefusedBy(resp.ErrorCode, resp.ErrorMessage)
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
			} else if err := connect.RefusedBy(p.ErrorCode, p.ErrorMessage); err != nil {
				errs = append(errs, fmt.Errorf("move %s: %w", name, err))
			}
		}
	}
	if len(changed) > 0 {
		errs = append(errs, fmt.Errorf("%s %w, and did not move: run the command again", output.SomeOf(changed), errStalePlan))
	}
	return errors.Join(errs...)
}
