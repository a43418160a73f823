package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/kafka"
)

func newTopic() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "topic",
		Short: "Create, list, describe, alter, delete and fork topics",
		Example: `  chronik topic create orders --partitions 6
  chronik topic list
  chronik topic alter orders --config retention.ms=86400000`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	c := addClientFlags(cmd)
	cmd.AddCommand(newTopicCreate(c), newTopicList(c), newTopicDescribe(c), newTopicAlter(c), newTopicDelete(c), newTopicFork(c))
	completeArguments(cmd, c.completeTopics(), "describe", "alter", "delete", "fork")
	return cmd
}

func newTopicCreate(c *clientFlags) *cobra.Command {
	var partitions int32
	var replicas int16
	var config []string
	var ifMissing bool
	cmd := &cobra.Command{
		Use:   "create NAME...",
		Short: "Create topics",
		Example: `  chronik topic create orders
  chronik topic create orders payments --partitions 6 --config retention.ms=86400000 --config compression.type=zstd`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			values, err := configValues(config)
			if err != nil {
				return err
			}
			return c.admin(cmd, func(ctx context.Context, admin *kadm.Client) error {
				results, err := admin.CreateTopics(ctx, partitions, replicas, values, names...)
				if err != nil {
					return err
				}
				var failed []error
				created := []createdJSON{}
				for _, name := range names {
					switch r := results[name]; {
					case r.Err == nil && c.json:
						created = append(created, createdJSON{r.Topic, r.ID.String(), r.NumPartitions, r.ReplicationFactor})
					case r.Err == nil:
						_, err = fmt.Fprintf(cmd.OutOrStdout(), "created %s: %s, %s\n", r.Topic,
							counted(int(r.NumPartitions), "partition"), counted(int(r.ReplicationFactor), "replica"))
						failed = append(failed, err)
					case ifMissing && errors.Is(r.Err, kerr.TopicAlreadyExists):
					default:
						failed = append(failed, topicError("create", r.Topic, r.Err, r.ErrMessage))
					}
				}
				if c.json {
					failed = append(failed, printJSON(cmd.OutOrStdout(), created))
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
	c.addJSON(cmd)
	return cmd
}

type createdJSON struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Partitions int32  `json:"partitions"`
	Replicas   int16  `json:"replicas"`
}

// counted returns a number with a noun, such as "2 topics".
func counted(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// topicError describes a request that a broker refused. message is the broker's, if it sent one.
func topicError(what, topic string, err error, message string) error {
	return fmt.Errorf("%s %s: %w", what, topic, withMessage(err, message))
}

// topicRow is a topic in the output of `topic list --json`.
type topicRow struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Partitions int    `json:"partitions"`
	Replicas   int    `json:"replicas"`
	Internal   bool   `json:"internal"`
}

func newTopicList(c *clientFlags) *cobra.Command {
	var internal bool
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List topics",
		Example: "  chronik topic list\n  chronik topic list --internal --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.admin(cmd, func(ctx context.Context, admin *kadm.Client) error {
				list := admin.ListTopics
				if internal {
					list = admin.ListTopicsWithInternal
				}
				details, err := list(ctx)
				if err != nil {
					return err
				}
				rows := []topicRow{}
				for _, t := range details.Sorted() {
					rows = append(rows, topicRow{t.Topic, kafkaID(t.ID), len(t.Partitions), len(t.Partitions[0].Replicas), t.IsInternal})
				}
				if c.json {
					return printJSON(cmd.OutOrStdout(), rows)
				}
				var table [][]string
				for _, r := range rows {
					table = append(table, []string{r.Name, strconv.Itoa(r.Partitions), strconv.Itoa(r.Replicas)})
				}
				return printTable(cmd.OutOrStdout(), []string{"TOPIC", "PARTITIONS", "REPLICAS"}, table)
			})
		},
	}
	cmd.Flags().BoolVar(&internal, "internal", false, "include internal topics")
	c.addJSON(cmd)
	return cmd
}

func ids(list []int32) string {
	s := make([]string, len(list))
	for i, id := range list {
		s[i] = strconv.Itoa(int(id))
	}
	return strings.Join(s, ",")
}

// kafkaID returns a topic ID in the format of Kafka's tools.
func kafkaID(id kadm.TopicID) string { return kafka.TopicID(id).String() }
