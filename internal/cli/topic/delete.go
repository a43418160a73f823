package topic

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/api"
	"chronik/internal/node/kafkaapi"
)

func newDelete(c *connect.Flags) *cobra.Command {
	var purge bool
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete topics and their records",
		Long: `Delete topics and their records. This is final, unless backup.keep.ms is set: a
topic is then uploaded completely first, and the command says until when
'chronik topic restore' can bring it back.

With --purge, the deletion is always final. --purge also erases a topic that is
already deleted; if several topics have had its name, give the ID of one.`,
		Example: `  chronik topic delete orders payments
  chronik topic delete customers --purge`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				results, err := connect.DeleteTopics(ctx, client, c.Timeout*2/3, purge, names...)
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
	return cmd
}

func printDeleted(cmd *cobra.Command, r *kmsg.DeleteTopicsResponseTopic, purge bool) error {
	name := *r.Topic
	if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
		return connect.TopicError("delete", name, connect.BrokerError(r.ErrorCode, r.ErrorMessage), "")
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
