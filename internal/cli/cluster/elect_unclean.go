package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/compat"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/publish"
)

func namesTopic(arg string) bool { return !strings.Contains(arg, "/") }

// electOffline runs an unclean election that needs a plan: a dry run, or one for partitions that
// the user has not named. It elects only the partitions of the plan, not those that fail later.
func electOffline(cmd *cobra.Command, c *connect.ClusterFlags, args []string, dryRun bool, question input.Question) error {
	var offline []kadm.PartitionDetail
	err := c.WithAdmin(cmd, func(ctx context.Context, client *kadm.Client) (err error) {
		if err = mayElect(ctx, client); err == nil {
			offline, err = offlinePartitions(ctx, client, args)
		}
		return err
	})
	switch {
	case err != nil:
		return err
	case len(offline) == 0:
		return output.Println(cmd, "no partition needs an election")
	}
	noteBackups(cmd, c, offline)
	if dryRun {
		return printOffline(cmd, offline)
	}
	set := kadm.TopicsSet{}
	var names []string
	for _, p := range offline {
		set.Add(p.Topic, p.Partition)
		names = append(names, fmt.Sprintf("%s/%d", p.Topic, p.Partition))
	}
	purpose := fmt.Sprintf("elect leaders that may lack records for %s (%s)", human.Count(len(names), "partition"), human.List(names, 5))
	if yes, _ := cmd.Flags().GetBool("yes"); !yes && !question.Due() {
		return exit.Usagef("add --yes to %s, or --dry-run to list them", purpose)
	}
	if err := question.Ask(purpose); err != nil {
		return err
	}
	return runElection(cmd, c, set, true)
}

// backupsWait limits how long an election waits for the note on backups.
const backupsWait = 5 * time.Second

// noteBackups says what the election does to the backups of the partitions. It says nothing if the
// cluster has no bucket, or does not tell this user.
func noteBackups(cmd *cobra.Command, c *connect.ClusterFlags, offline []kadm.PartitionDetail) {
	ctx, cancel := context.WithTimeout(cmd.Context(), backupsWait)
	defer cancel()
	var backups api.ProtectionView
	var cluster api.ClusterView
	if c.Get(ctx, "/v1/backups/topics", &backups) != nil || c.Get(ctx, "/v1/cluster", &cluster) != nil {
		return
	}
	var names []string
	for _, t := range backups.Topics {
		elects := slices.ContainsFunc(offline, func(p kadm.PartitionDetail) bool { return p.Topic == t.Topic })
		if elects && (t.State == string(publish.Protected) || t.State == string(publish.Behind)) {
			names = append(names, t.Topic)
		}
	}
	if len(names) > 0 {
		keeps := backups.KeepSeconds > 0 && cluster.Level.Has(compat.CutOffs)
		output.Note(cmd, "the bucket has a backup of %s; %s", human.List(names, 5), metadata.ElectionAdvice(keeps))
	}
}

// mayElect checks the user's permission and the node's contact with the controller. ElectLeaders
// has no dry run, so it asks for a partition that cannot exist.
func mayElect(ctx context.Context, client *kadm.Client) error {
	const topic, partition = kafka.TransactionStateTopic, -1
	results, err := client.ElectLeaders(ctx, kadm.ElectLiveReplica, kadm.TopicsSet{topic: {partition: {}}})
	if r := results[topic][partition]; r.Err != nil && !errors.Is(r.Err, kerr.UnknownTopicOrPartition) {
		err = connect.WithMessage(r.Err, r.ErrMessage)
	}
	if errors.Is(err, kerr.ClusterAuthorizationFailed) {
		return connect.WithMessage(kerr.ClusterAuthorizationFailed, "the user lacks the permission ALTER on the cluster")
	}
	return err
}

// offlinePartitions returns the partitions without a leader, sorted. args are topics and
// partitions; none stands for all.
func offlinePartitions(ctx context.Context, client *kadm.Client, args []string) ([]kadm.PartitionDetail, error) {
	topics, err := client.ListTopicsWithInternal(ctx)
	if err != nil {
		return nil, err
	}
	named := kadm.TopicsSet{}
	for _, arg := range args {
		topic, partition, _ := input.ParsePartition(arg) // checked by electionOf
		_, exists := topics[topic].Partitions[partition]
		switch {
		case exists:
			named.Add(topic, partition)
		case topics.Has(arg):
			named.Add(arg, topics[arg].Partitions.Numbers()...)
		default:
			return nil, connect.TopicError("elect a leader for", arg, kerr.UnknownTopicOrPartition, "")
		}
	}
	var offline []kadm.PartitionDetail
	for _, t := range topics.Sorted() {
		for _, p := range t.Partitions.Sorted() {
			if p.Leader < 0 && (len(args) == 0 || named.Lookup(p.Topic, p.Partition)) {
				offline = append(offline, p)
			}
		}
	}
	return offline, nil
}

func printOffline(cmd *cobra.Command, offline []kadm.PartitionDetail) error {
	var errs []error
	for _, p := range offline {
		name := fmt.Sprintf("%s/%d", p.Topic, p.Partition)
		live := lists.Without(p.Replicas, p.OfflineReplicas)
		if len(live) == 0 {
			why := fmt.Sprintf("none of its replicas %v is live", p.Replicas)
			errs = append(errs, connect.TopicError("elect a leader for", name, kerr.EligibleLeadersNotAvailable, why))
			continue
		}
		output.ReportItem(cmd, "partitions", electionJSON{p.Topic, p.Partition, true})
		err := output.Printf(cmd, "would elect a leader for %s from the live replicas %v\n", name, live)
		if err != nil {
			return err
		}
	}
	return errors.Join(errs...)
}
