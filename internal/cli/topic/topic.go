package topic

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/retention"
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
	cmd.AddCommand(newCreate(c), newList(c), newDescribe(c), newAlter(c), newEmpty(c), newDelete(c), newFork(c), newRestore(c))
	connect.CompleteArguments(cmd, c.CompleteTopics(), "describe", "alter", "empty", "delete", "fork", "restore")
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
			topics := lists.Map(names, func(name string) admin.NewTopic { return admin.TopicWith(name, partitions, replicas, values) })
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				results, errs, err := a.CreateTopics(ctx, topics...)
				if err != nil {
					return err
				}
				var failed []error
				created := []createdJSON{}
				for i, name := range names {
					if warning := admin.CreationWarning(&results[i]); warning != "" {
						output.Note(cmd, "%s", warning)
					}
					switch r := results[i]; {
					case errs[i] == nil && c.JSON:
						created = append(created, createdJSON{r.Topic, kadm.TopicID(r.TopicID).String(), r.NumPartitions, r.ReplicationFactor})
					case errs[i] == nil:
						err = output.Printf(cmd, "created %s: %s, %s\n", r.Topic,
							human.Count(r.NumPartitions, "partition"), human.Count(int(r.ReplicationFactor), "replica"))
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
	f.StringArrayVarP(&config, "config", "c", nil, "topic setting, as `KEY=VALUE` or KEY=@FILE; repeatable")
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

// kafkaID returns a topic ID in the format of Kafka's tools.
func kafkaID(id kadm.TopicID) string { return kafka.TopicID(id).String() }

// brokerTimeout returns a timeout for the broker that ends before --timeout, so that the broker can
// still report what it is waiting for.
func brokerTimeout(c *connect.Flags) time.Duration { return c.Timeout * 2 / 3 }

func newDelete(c *connect.Flags) *cobra.Command {
	var purge, dryRun bool
	var question input.Question
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete topics and their records",
		Long: `Delete topics and their records. This is permanent unless backup.keep.ms is set.
In that case the topic is backed up first, and the command shows how long
'chronik topic restore' can bring it back. On a terminal, it asks first.

With --purge, the deletion is always permanent, and includes the topic's Iceberg
table. --purge also erases a topic that is already deleted; if several topics
have had its name, give the ID of one. After an undo, the name means both the
restored topic and the deleted one.`,
		Example: `  chronik topic delete orders payments --dry-run
  chronik topic delete orders payments
  chronik topic delete customers --purge`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			losses, err := previewDeletion(cmd, c, names, question, dryRun)
			if err == nil && !dryRun {
				err = askToDelete(question, names, losses, purge)
			}
			if err != nil {
				return err
			}
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				a.Timeout = brokerTimeout(c)
				results, err := a.Dry(dryRun).DeleteTopics(ctx, purge, names...)
				slices.SortFunc(results, func(a, b kmsg.DeleteTopicsResponseTopic) int { return strings.Compare(*a.Topic, *b.Topic) })
				failed := []error{err}
				for _, r := range results {
					failed = append(failed, printDeleted(cmd, &r, losses, purge, dryRun))
				}
				return errors.Join(failed...)
			})
		},
	}
	cmd.Flags().BoolVar(&purge, "purge", false, "erase the topic from the bucket, too, even if it is deleted already")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the deletion and count the records; delete nothing")
	question = input.AddQuestion(cmd)
	return output.AddReport(cmd, "topics")
}

// previewDeletion prints and returns what the topics hold, for a question or a dry run.
func previewDeletion(
	cmd *cobra.Command, c *connect.Flags, names []string, question input.Question, dryRun bool,
) (losses map[string]api.Loss, err error) {
	if !dryRun && !question.Due() {
		return nil, nil
	}
	err = c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		changes := map[string]retention.Change{}
		for _, name := range names {
			// The deletion reports the topics that are missing, or that the user may not describe.
			if topics, err := a.Topics(ctx, name); len(topics) > 0 || err != nil && !admin.Denied(err) {
				changes[name] = retention.Change{}
			}
		}
		losses = retention.Count(ctx, a, changes, time.Now())
		return nil
	})
	for _, name := range slices.Sorted(maps.Keys(losses)) {
		if loss := losses[name]; dryRun || loss.Deletes() {
			output.Note(cmd, "%s: this %s", name, loss.Amount(human.Size))
		}
	}
	return losses, err
}

// askToDelete asks unless all topics are empty or missing. The bucket may keep more than the nodes
// show, so a purge always asks.
func askToDelete(question input.Question, names []string, losses map[string]api.Loss, purge bool) error {
	purpose := "delete " + human.List(names, 5)
	if purge {
		return question.Ask(purpose + " for good")
	}
	for _, loss := range losses {
		if loss.Deletes() {
			return question.Ask(purpose)
		}
	}
	return nil
}

// deletedJSON is a topic in the output of `topic delete --json`.
type deletedJSON struct {
	Name string `json:"name"`
	api.TopicDeletionView
	Loss *api.Loss `json:"loss,omitempty"` // only after a preview
}

func printDeleted(cmd *cobra.Command, r *admin.DeletedTopic, losses map[string]api.Loss, purge, dryRun bool) error {
	d := deletedJSON{Name: *r.Topic}
	if err := admin.Err(r.ErrorCode, r.ErrorMessage); err != nil {
		return fmt.Errorf("delete %s: %w", d.Name, err)
	}
	if loss, counted := losses[d.Name]; counted {
		d.Loss = &loss
	}
	text := output.Did(dryRun, "deleted", "delete") + " " + d.Name
	if v := kafkaapi.ResultOf[api.TopicDeletionView](&r.UnknownTags); v != nil {
		d.TopicDeletionView = *v
	} else if purge {
		text += " for good"
	}
	if d.RestorableUntil != nil {
		effect := "undoes that"
		if d.Partial {
			effect = "brings back only the records that were uploaded"
		}
		text += "; until " + d.RestorableUntil.Format(time.RFC3339) + ", 'chronik topic restore " +
			shell.Word(d.Name) + "' " + effect
	}
	for _, note := range d.Notes {
		output.Note(cmd, "%s: %s", d.Name, note)
	}
	output.ReportItem(cmd, "topics", d)
	return output.Println(cmd, text)
}
