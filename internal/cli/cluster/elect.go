package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
)

func newElect(c *connect.ClusterFlags) *cobra.Command {
	var all, unclean, dryRun bool
	var question input.Question
	cmd := &cobra.Command{
		Use:   "elect TOPIC/PARTITION...",
		Short: "Elect preferred leaders, or force an unclean election",
		Long: `Elect moves each partition's leadership to its preferred (first) replica, if
that replica is in sync. The cluster also does this automatically, every
leader.imbalance.check.interval.seconds.

With --unclean, an offline partition gets the live replica with the most
complete log as its leader, even if it is missing acknowledged records. THESE
RECORDS ARE LOST: the other replicas discard them when they return. Those in a
backup stay there for backup.keep.ms; see 'chronik topic restore'. Name a TOPIC
for all its offline partitions, or use --all for those of all topics. Both ask
first, or need --yes. For _schemas/0, first stop all clients that register
schemas, or the IDs of lost schemas may be reused.`,
		Example: `  chronik cluster elect orders/0 orders/1
  chronik cluster elect --all
  chronik cluster elect --unclean orders/3
  chronik cluster elect --unclean --all --dry-run`,
		RunE: func(cmd *cobra.Command, args []string) error {
			set, err := electionOf(args, all, unclean)
			if err != nil {
				return exit.Usage(err)
			}
			if !unclean && cmd.Flags().Changed("yes") {
				return exit.Usagef("--yes works only with --unclean")
			}
			if !unclean && dryRun {
				return checkPreferred(cmd, c, set)
			}
			if unclean && (all || dryRun || slices.ContainsFunc(args, namesTopic)) {
				return electOffline(cmd, c, args, dryRun, question)
			}
			return runElection(cmd, c, set, unclean)
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "elect leaders for all partitions that need one")
	cmd.Flags().BoolVar(&unclean, "unclean", false, "elect the most complete live replica of offline partitions; can lose records")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "list the partitions and change nothing")
	question = input.AddQuestion(cmd)
	cmd.Flag("yes").Usage = "confirm an unclean election for whole topics or --all"
	return cmd
}

func runElection(cmd *cobra.Command, c *connect.ClusterFlags, set kadm.TopicsSet, unclean bool) error {
	how := kadm.ElectPreferredReplica
	if unclean {
		how = kadm.ElectLiveReplica
	}
	return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
		results, err := electLeaders(ctx, client, how, set)
		if err != nil {
			return fmt.Errorf("elect leaders: %w", err)
		}
		return printElection(cmd, results, unclean, false)
	})
}

// checkPreferred is the dry run of an election of preferred leaders. set is nil for all partitions.
func checkPreferred(cmd *cobra.Command, c *connect.ClusterFlags, set kadm.TopicsSet) error {
	return c.WithAdmin(cmd, func(ctx context.Context, client *kadm.Client) error {
		if err := mayElect(ctx, client); err != nil {
			return err
		}
		topics, err := client.ListTopicsWithInternal(ctx)
		if err != nil {
			return err
		}
		all := set == nil
		if all {
			set = topics.TopicsSet()
		}
		results := kadm.ElectLeadersResults{}
		for topic, partitions := range set {
			results[topic] = map[int32]kadm.ElectLeadersResult{}
			for index := range partitions {
				err := refusePreferred(topics[topic].Partitions[index])
				if !all || !errors.Is(err, kerr.ElectionNotNeeded) {
					results[topic][index] = kadm.ElectLeadersResult{Topic: topic, Partition: index, Err: err}
				}
			}
		}
		return printElection(cmd, results, false, true)
	})
}

// refusePreferred returns why a partition's first replica would not be elected, or nil.
func refusePreferred(p kadm.PartitionDetail) error {
	switch {
	case len(p.Replicas) == 0:
		return kerr.UnknownTopicOrPartition
	case p.Leader == p.Replicas[0]:
		return kerr.ElectionNotNeeded
	case !slices.Contains(p.ISR, p.Replicas[0]), slices.Contains(p.OfflineReplicas, p.Replicas[0]):
		return kerr.PreferredLeaderNotAvailable
	}
	return nil
}

// electionJSON is a partition in the output of `cluster elect --json`.
type electionJSON struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Elected   bool   `json:"elected"` // false if it needs no election
}

// electLeaders is like kadm's ElectLeaders, which takes a refusal to elect all leaders for success.
func electLeaders(ctx context.Context, client *kgo.Client, how kadm.ElectLeadersHow, set kadm.TopicsSet) (kadm.ElectLeadersResults, error) {
	if set != nil {
		return kadm.NewClient(client).ElectLeaders(ctx, how, set)
	}
	req := kmsg.NewPtrElectLeadersRequest()
	req.ElectionType = int8(how)
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	if resp.ErrorCode == kerr.RequestTimedOut.Code {
		return nil, errors.New("the node reaches no controller; see 'chronik cluster status'")
	}
	results := kadm.ElectLeadersResults{}
	for _, t := range resp.Topics {
		results[t.Topic] = map[int32]kadm.ElectLeadersResult{}
		for _, p := range t.Partitions {
			results[t.Topic][p.Partition] = kadm.ElectLeadersResult{
				Topic: t.Topic, Partition: p.Partition, Err: kerr.ErrorForCode(p.ErrorCode), ErrMessage: kafka.OrEmpty(p.ErrorMessage),
			}
		}
	}
	return results, kerr.ErrorForCode(resp.ErrorCode)
}

// electionOf checks the arguments, and returns the partitions among them, or nil for all.
func electionOf(args []string, all, unclean bool) (kadm.TopicsSet, error) {
	switch {
	case all && len(args) > 0:
		return nil, errors.New("want partitions or --all, not both")
	case all:
		return nil, nil
	case len(args) == 0:
		return nil, errors.New("want partitions as TOPIC/PARTITION, or --all (see 'chronik cluster elect --help')")
	}
	set := kadm.TopicsSet{}
	for _, arg := range args {
		if unclean && namesTopic(arg) {
			continue
		}
		topic, partition, err := input.ParsePartition(arg)
		if err != nil {
			return nil, err
		}
		set.Add(topic, partition)
	}
	return set, nil
}

func printElection(cmd *cobra.Command, results kadm.ElectLeadersResults, unclean, dryRun bool) error {
	var list []kadm.ElectLeadersResult
	for _, partitions := range results {
		list = slices.AppendSeq(list, maps.Values(partitions))
	}
	slices.SortFunc(list, func(a, b kadm.ElectLeadersResult) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	var errs []error
	for _, r := range list {
		name := fmt.Sprintf("%s/%d", r.Topic, r.Partition)
		said := output.Did(dryRun, "elected", "elect") + " a leader for " + name
		switch {
		case errors.Is(r.Err, kerr.ElectionNotNeeded):
			said = name + " needs no election"
		case r.Err != nil:
			errs = append(errs, connect.TopicError("elect a leader for", name, r.Err, r.ErrMessage))
			continue
		case unclean && r.Topic == metadata.SchemasTopic:
			output.Note(cmd, "the registry can reuse the IDs of lost schemas, and consumers would misread records; "+
				"before clients register schemas, import one with a much higher ID into each context")
		}
		output.ReportItem(cmd, "partitions", electionJSON{r.Topic, r.Partition, r.Err == nil})
		if err := output.Println(cmd, said); err != nil {
			return err
		}
	}
	return errors.Join(errs...)
}
