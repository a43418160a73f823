package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

func newMove(c *connect.ClusterFlags) *cobra.Command {
	var to []int32
	var cancel, dryRun, wait bool
	cmd := &cobra.Command{
		Use:   "move TOPIC/PARTITION",
		Short: "Reassign a partition to the given nodes",
		Long: `Move reassigns a partition to the given nodes. The current replicas
stay until the new ones are in sync. A move that would fill a disk to more than
95% is refused. To change the replication factor of a whole topic, use 'chronik
topic alter --replicas'.

The replicas and their order are pinned until 'chronik cluster release', or
until one of their nodes drains or is lost.`,
		Example: `  chronik cluster move orders/0 --to 1,2,4 --dry-run
  chronik cluster move orders/0 --to 1,2,4 --wait
  chronik cluster move orders/0 --cancel`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			topic, partition, err := input.ParsePartition(args[0])
			if err != nil {
				return exit.Usage(err)
			}
			if cancel == (len(to) > 0) {
				return exit.Usagef("want the nodes with --to, or --cancel")
			}
			if dryRun {
				return cmp.Or(planOfMove(cmd, c, topic, partition, to), c.CheckAlter(cmd))
			}
			if !cancel {
				if err := checkMove(cmd, c, topic, partition, to); err != nil {
					return err
				}
			}
			if err := startMove(cmd, c, topic, partition, to); err != nil || !wait {
				return err
			}
			if err := watchMoves(cmd, c, settled(topic, partition)); err != nil || cancel {
				return err
			}
			return moved(cmd, c, topic, args[0], func(p kadm.PartitionDetail) bool { return p.Partition != partition || slices.Equal(p.Replicas, to) })
		},
	}
	cmd.Flags().Int32SliceVar(&to, "to", nil, "IDs of the nodes, the preferred leader first")
	cmd.Flags().BoolVar(&cancel, "cancel", false, "cancel the move in progress")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print the move and change nothing")
	cmd.Flags().BoolVar(&wait, "wait", false, "print the progress and return once the partition has moved")
	connect.LimitWait(cmd, &wait)
	return cmd
}

// moved prints that the moves have ended. It returns an error if a partition lacks the wanted
// replicas, which means that its move was cancelled or changed.
func moved(cmd *cobra.Command, c *connect.ClusterFlags, topic, name string, wanted func(kadm.PartitionDetail) bool) error {
	return c.WithAdmin(cmd, func(ctx context.Context, adm *kadm.Client) error {
		var differs error
		for { // poll until the timeout: the responding node may not know yet that the move has ended
			topics, err := adm.ListTopicsWithInternal(ctx, topic)
			if err = cmp.Or(err, topics[topic].Err); err != nil {
				return cmp.Or(differs, err)
			}
			all := topics[topic].Partitions.Sorted()
			i := slices.IndexFunc(all, func(p kadm.PartitionDetail) bool { return !wanted(p) })
			if i < 0 {
				return output.Printf(cmd, "the replicas of %s have moved\n", name)
			}
			differs = fmt.Errorf("the move of %s/%d was cancelled or changed: its replicas are %v", topic, all[i].Partition, all[i].Replicas)
			if clock.Pause(ctx, 200*time.Millisecond) != nil {
				return differs
			}
		}
	})
}

// moveQuery asks for the plan of a move to the given nodes, or, if to is empty, back to the present
// nodes.
func moveQuery(topic string, partition int32, to []int32) string {
	query := fmt.Sprintf("?topic=%s&partition=%d", url.QueryEscape(topic), partition)
	if len(to) == 0 {
		return query + "&cancel=true"
	}
	return query + "&to=" + output.IDs(to)
}

// checkMove refuses a move that would fill a disk. Kafka's request, which starts it, does not look
// at disks.
func checkMove(cmd *cobra.Command, c *connect.ClusterFlags, topic string, partition int32, to []int32) error {
	plan, err := getPlan(cmd.Context(), c, moveQuery(topic, partition, to))
	if err != nil { // skip the check: a move needs no HTTP, and the controller refuses invalid ones
		output.Note(cmd, "free disk space is not checked: %v", err)
		return nil
	}
	return plan.CheckMove()
}

// planOfMove prints the plan of a move, and fails if the move would be refused.
func planOfMove(cmd *cobra.Command, c *connect.ClusterFlags, topic string, partition int32, to []int32) error {
	plan, err := getPlan(cmd.Context(), c, moveQuery(topic, partition, to))
	if err != nil {
		return err
	}
	plan.Moving = slices.DeleteFunc(plan.Moving, func(m api.MovingView) bool { return m.Topic != topic || m.Partition != partition })
	if err := printPlan(cmd, c, plan); err != nil || len(to) == 0 {
		return err
	}
	return plan.CheckMove()
}

func startMove(cmd *cobra.Command, c *connect.ClusterFlags, topic string, partition int32, to []int32) error {
	return c.WithAdmin(cmd, func(ctx context.Context, adm *kadm.Client) error {
		before, err := replicasOf(ctx, adm, topic, partition)
		if err != nil {
			return err
		}
		live, err := adm.ListBrokers(ctx)
		if err != nil {
			return err
		}
		var moves kadm.AlterPartitionAssignmentsReq
		moves.Assign(topic, partition, to)
		if err := reassign(ctx, adm, moves, nil); err != nil {
			return err
		}
		output.Report(cmd, "topic", topic)
		output.Report(cmd, "partition", partition)
		output.Report(cmd, "to", to)
		said := fmt.Sprintf("%s/%d moves to %v", topic, partition, to)
		switch {
		case len(to) == 0:
			said = fmt.Sprintf("%s/%d stays where it was", topic, partition)
		case before > 0 && len(to) != before:
			said += fmt.Sprintf("; it gets %s instead of %d", human.Count(len(to), "replica"), before)
		}
		for _, id := range to {
			if !slices.Contains(live.NodeIDs(), id) {
				output.Note(cmd, "node %d is down, and a new replica on it waits for its return; "+
					"'chronik cluster move %s/%d --cancel' ends a move", id, topic, partition)
			}
		}
		return output.Println(cmd, said)
	})
}

// replicasOf returns the number of a partition's replicas, without the replicas that a move adds; 0
// if it is unknown.
func replicasOf(ctx context.Context, adm *kadm.Client, topic string, partition int32) (int, error) {
	topics, err := adm.ListTopicsWithInternal(ctx, topic)
	if err != nil {
		return 0, err
	}
	moving, err := adm.ListPartitionReassignments(ctx, kadm.TopicsSet{topic: {partition: {}}})
	if err != nil {
		return 0, err
	}
	return len(topics[topic].Partitions[partition].Replicas) - len(moving[topic][partition].AddingReplicas), nil
}

// settled returns a condition for watchMoves: the given partition does not move. A negative
// partition stands for all partitions of the topic.
func settled(topic string, partition int32) func(*api.BalanceView) (bool, error) {
	return func(v *api.BalanceView) (bool, error) {
		return !slices.ContainsFunc(v.Moving, func(m api.MovingView) bool {
			return m.Topic == topic && (partition < 0 || m.Partition == partition)
		}), nil
	}
}

// reassign starts and cancels moves. A result that equals the argument ignored counts as success.
func reassign(ctx context.Context, adm *kadm.Client, moves kadm.AlterPartitionAssignmentsReq, ignored error) error {
	results, err := adm.AlterPartitionAssignments(ctx, moves)
	if err != nil {
		return err
	}
	var errs []error
	for _, r := range results.Sorted() {
		if r.Err != nil && (ignored == nil || !errors.Is(r.Err, ignored)) {
			errs = append(errs, connect.TopicError("move", fmt.Sprintf("%s/%d", r.Topic, r.Partition), r.Err, r.ErrMessage))
		}
	}
	return errors.Join(errs...)
}

// resizePlans limits how often Resize plans again while partitions keep changing.
const resizePlans = 5

// errStalePlan means that moves did not start because their partitions have changed.
var errStalePlan = errors.New("changed after the moves were planned")

// Resize changes the number of replicas of a topic's partitions. If the replicas of some change
// meanwhile, it plans again for those whose moves did not start.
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
	moves := kmsg.AlterPartitionAssignmentsRequestTopic{Topic: topic}
	for _, m := range planned {
		p := kmsg.AlterPartitionAssignmentsRequestTopicPartition{Partition: m.Partition}
		for _, id := range m.To {
			p.Replicas = append(p.Replicas, int32(id))
		}
		kafkaapi.SetBase(&p, m.PartitionEpoch)
		moves.Partitions = append(moves.Partitions, p)
	}
	var changed []string
	err := alterAssignments(ctx, client, []kmsg.AlterPartitionAssignmentsRequestTopic{moves}, func(name string, refusal error) error {
		if errors.Is(refusal, kerr.InvalidUpdateVersion) {
			changed = append(changed, name)
			return nil
		}
		return fmt.Errorf("move %s: %w", name, refusal)
	})
	if len(changed) > 0 {
		return errors.Join(err, fmt.Errorf("%s %w, and did not move: run the command again", human.List(changed, 5), errStalePlan))
	}
	return err
}

// alterAssignments sends moves with chronik's tagged fields, which kadm cannot. It returns the
// error of the request, or what explain makes of the partitions' refusals.
func alterAssignments(
	ctx context.Context, client *kgo.Client, topics []kmsg.AlterPartitionAssignmentsRequestTopic, explain func(name string, refusal error) error,
) error {
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = topics
	resp, err := req.RequestWith(ctx, client)
	if err == nil {
		err = connect.RefusedBy(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return err
	}
	var errs []error
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := connect.RefusedBy(p.ErrorCode, p.ErrorMessage); err != nil {
				errs = append(errs, explain(fmt.Sprintf("%s/%d", t.Topic, p.Partition), err))
			}
		}
	}
	return errors.Join(errs...)
}
