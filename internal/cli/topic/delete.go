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
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/retention"
)

func newDelete(c *connect.Flags) *cobra.Command {
	var purge bool
	var question input.Question
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete topics and their records",
		Long: `Delete topics and their records. This is final, unless backup.keep.ms is set: a
topic is then uploaded completely first, and the command says until when
'chronik topic restore' can bring it back. On a terminal, it asks first.

With --purge, the deletion is always final. --purge also erases a topic that is
already deleted; if several topics have had its name, give the ID of one.`,
		Example: `  chronik topic delete orders payments
  chronik topic delete customers --purge`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			if err := askToDelete(cmd, c, question, names, purge); err != nil {
				return err
			}
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				a.Timeout = brokerTimeout(c)
				results, err := a.DeleteTopics(ctx, purge, names...)
				slices.SortFunc(results, func(a, b kmsg.DeleteTopicsResponseTopic) int { return strings.Compare(*a.Topic, *b.Topic) })
				failed := []error{err}
				for _, r := range results {
					failed = append(failed, printDeleted(cmd, &r, purge))
				}
				return errors.Join(failed...)
			})
		},
	}
	cmd.Flags().BoolVar(&purge, "purge", false, "erase the topic from the bucket, too, even if it is deleted already")
	question = input.AddQuestion(cmd)
	return cmd
}

// askToDelete prints the topics' sizes, and asks unless all are empty or missing. The
// bucket may keep more than the nodes show, so a purge always asks.
func askToDelete(cmd *cobra.Command, c *connect.Flags, question input.Question, names []string, purge bool) error {
	if !question.Due() {
		return nil
	}
	deletes := purge
	err := c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		changes := map[string]retention.Change{}
		for _, name := range names {
			// The deletion reports the topics that are missing, or that the user may not describe.
			if topics, err := a.Topics(ctx, name); len(topics) > 0 || err != nil && !admin.Denied(err) {
				changes[name] = retention.Change{}
			}
		}
		losses := retention.Count(ctx, a, changes, time.Now())
		for _, name := range slices.Sorted(maps.Keys(losses)) {
			if loss := losses[name]; loss.Deletes() {
				deletes = true
				output.Note(cmd, "%s: this %s", name, loss.Amount(output.Size))
			}
		}
		return nil
	})
	if err != nil || !deletes {
		return err
	}
	purpose := "delete " + output.SomeOf(names)
	if purge {
		purpose += " for good"
	}
	return question.Ask(purpose)
}

func printDeleted(cmd *cobra.Command, r *kmsg.DeleteTopicsResponseTopic, purge bool) error {
	name := *r.Topic
	if err := admin.Err(r.ErrorCode, r.ErrorMessage); err != nil {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	text := "deleted " + name
	if v := kafkaapi.ResultOf[api.TopicDeletionView](&r.UnknownTags); v == nil && purge {
		text += " for good"
	} else if v != nil {
		if v.KeptUntil != nil {
			text += "; until " + v.KeptUntil.Format(time.RFC3339) + ", 'chronik topic restore " + shell.Word(name) + "' undoes that"
		}
		for _, note := range v.Notes {
			output.Note(cmd, "%s: %s", name, note)
		}
	}
	return output.Println(cmd, text)
}
