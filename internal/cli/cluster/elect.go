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

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
)

func newElect(c *connect.ClusterFlags) *cobra.Command {
	var all, unclean bool
	cmd := &cobra.Command{
		Use:   "elect TOPIC/PARTITION...",
		Short: "Elect preferred leaders, or force an unclean election",
		Long: `Elect makes the preferred leader of each partition, its first replica, the
leader if it is in sync. The cluster also does this automatically, every
leader.imbalance.check.interval.seconds.

With --unclean, a partition without a leader gets any live replica as its
leader, even if that replica lacks acknowledged records. THESE RECORDS ARE LOST,
also on the other replicas when they return. This never happens automatically,
and each partition must be named. For _schemas/0, first stop the clients that
register schemas, or they can get the IDs of lost ones.`,
		Example: `  chronik cluster elect orders/0 orders/1
  chronik cluster elect --all
  chronik cluster elect --unclean orders/3`,
		RunE: func(cmd *cobra.Command, args []string) error {
			set, err := electionOf(args, all, unclean)
			if err != nil {
				return exit.Usage(err)
			}
			how := kadm.ElectPreferredReplica
			if unclean {
				how = kadm.ElectLiveReplica
			}
			return c.WithAdmin(cmd, func(ctx context.Context, adm *kadm.Client) error {
				results, err := adm.ElectLeaders(ctx, how, set)
				if err != nil {
					return fmt.Errorf("elect leaders: %w", err)
				}
				return printElection(cmd, results, unclean)
			})
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "elect the preferred leaders of all partitions")
	cmd.Flags().BoolVar(&unclean, "unclean", false, "elect any live replica of partitions without a leader; loses records")
	return cmd
}

// electionOf returns the partitions to elect leaders for, or nil for all.
func electionOf(args []string, all, unclean bool) (kadm.TopicsSet, error) {
	switch {
	case all && unclean:
		return nil, errors.New("--unclean loses records and cannot be combined with --all: name the partitions")
	case all && len(args) > 0:
		return nil, errors.New("want partitions or --all, not both")
	case all:
		return nil, nil
	case len(args) == 0:
		return nil, errors.New("want partitions as TOPIC/PARTITION, or --all (see 'chronik cluster elect --help')")
	}
	set := kadm.TopicsSet{}
	for _, arg := range args {
		topic, partition, err := input.ParsePartition(arg)
		if err != nil {
			return nil, err
		}
		set.Add(topic, partition)
	}
	return set, nil
}

func printElection(cmd *cobra.Command, results kadm.ElectLeadersResults, unclean bool) error {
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
		said := "elected a leader for " + name
		switch {
		case errors.Is(r.Err, kerr.ElectionNotNeeded):
			said = name + " needs no election"
		case r.Err != nil:
			errs = append(errs, connect.TopicError("elect a leader for", name, r.Err, r.ErrMessage))
			continue
		case unclean && r.Topic == metadata.SchemasTopic:
			output.Note(cmd, "the registry can give the IDs of lost schemas again, and consumers would misread records; "+
				"before clients register schemas, import one with a much higher ID into each context")
		}
		if err := output.Println(cmd, said); err != nil {
			return err
		}
	}
	return errors.Join(errs...)
}
