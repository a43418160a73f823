package topic

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
)

// Command returns `chronik topic`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "topic",
		Short: "Create, list, describe, alter, delete, fork and restore topics",
		Example: `  chronik topic create orders --partitions 6
  chronik topic list
  chronik topic alter orders --config retention.ms=86400000`,
	}
	c := connect.AddFlags(cmd)
	cmd.AddCommand(newCreate(c), newList(c), newDescribe(c), newAlter(c), newDelete(c), newFork(c), newRestore(c))
	connect.CompleteArguments(cmd, c.CompleteTopics(), "describe", "alter", "delete", "fork", "restore")
	return cmd
}

func newCreate(c *connect.Flags) *cobra.Command {
	var partitions int32
	var replicas int16
	var config []string
	var ifMissing bool
	cmd := &cobra.Command{
		Use:   "create NAME...",
		Short: "Create topics",
		Example: `  chronik topic create orders
  chronik topic create orders payments --partitions 6 --config retention.ms=1d \
    --config compression.type=zstd`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			values, err := configValues(cmd, config)
			if err != nil {
				return err
			}
			var topics []admin.NewTopic
			for _, name := range names {
				topics = append(topics, admin.TopicWith(name, partitions, replicas, values))
			}
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				results, errs, err := a.CreateTopics(ctx, topics...)
				if err != nil {
					return err
				}
				var failed []error
				created := []createdJSON{}
				for i, name := range names {
					switch r := results[i]; {
					case errs[i] == nil && c.JSON:
						created = append(created, createdJSON{r.Topic, kadm.TopicID(r.TopicID).String(), r.NumPartitions, r.ReplicationFactor})
					case errs[i] == nil:
						err = output.Printf(cmd, "created %s: %s, %s\n", r.Topic,
							output.Counted(int(r.NumPartitions), "partition"), output.Counted(int(r.ReplicationFactor), "replica"))
						failed = append(failed, err)
					case ifMissing && errors.Is(errs[i], kerr.TopicAlreadyExists):
						input.NoEffect(cmd, "on "+name+", which exists", "partitions", "replicas", "config")
					default:
						failed = append(failed, fmt.Errorf("create %s: %w", name, errs[i]))
					}
				}
				if c.JSON {
					failed = append(failed, output.JSON(cmd.OutOrStdout(), created))
				}
				return errors.Join(failed...)
			})
		},
	}
	f := cmd.Flags()
	f.Int32VarP(&partitions, "partitions", "p", -1, "number of partitions; -1 for the cluster's default")
	f.Int16VarP(&replicas, "replicas", "r", -1, "replication factor; -1 for the cluster's default")
	f.StringArrayVarP(&config, "config", "c", nil, "set a topic configuration `KEY=VALUE`, or KEY=@FILE; repeatable")
	f.BoolVar(&ifMissing, "if-missing", false, "succeed if the topic already exists")
	c.AddJSON(cmd)
	return cmd
}

type createdJSON struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Partitions int32  `json:"partitions"`
	Replicas   int16  `json:"replicas"`
}

// topicRow is a topic in the output of `topic list --json`.
type topicRow struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Partitions int    `json:"partitions"`
	Replicas   int    `json:"replicas"`
	Internal   bool   `json:"internal"`
}

func newList(c *connect.Flags) *cobra.Command {
	var internal bool
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List topics",
		Example: "  chronik topic list\n  chronik topic list --internal --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.WithAdmin(cmd, func(ctx context.Context, adm *kadm.Client) error {
				list := adm.ListTopics
				if internal {
					list = adm.ListTopicsWithInternal
				}
				details, err := list(ctx)
				if err != nil {
					return err
				}
				rows := []topicRow{}
				for _, t := range details.Sorted() {
					rows = append(rows, topicRow{t.Topic, kafkaID(t.ID), len(t.Partitions), len(t.Partitions[0].Replicas), t.IsInternal})
				}
				var table [][]string
				for _, r := range rows {
					table = append(table, output.Row(r.Name, r.Partitions, r.Replicas))
				}
				return c.PrintList(cmd, rows, []string{"TOPIC", "PARTITIONS", "REPLICAS"}, table)
			})
		},
	}
	cmd.Flags().BoolVar(&internal, "internal", false, "include internal topics")
	c.AddJSON(cmd)
	return cmd
}

// kafkaID returns a topic ID in the format of Kafka's tools.
func kafkaID(id kadm.TopicID) string { return kafka.TopicID(id).String() }

// brokerTimeout ends before --timeout, so that the broker can still say what it is waiting for.
func brokerTimeout(c *connect.Flags) time.Duration { return c.Timeout * 2 / 3 }
