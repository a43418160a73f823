package queue

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/deadletter"
	"chronik/internal/node/deadletter/retry"
)

type flags struct {
	*connect.Flags
	topic string
	wait  connect.Wait
}

// Command returns `chronik queue`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "queue",
		Short: "List and retry dead letters of share groups; skip records",
		Example: `  chronik queue dead workers
  chronik queue retry workers
  chronik queue skip workers jobs/0@17`,
	}
	f := &flags{Flags: connect.AddFlags(cmd)}
	for _, sub := range []*cobra.Command{newDead(f), newRetry(f)} {
		sub.Flags().StringVar(&f.topic, "dead-letter-topic", "", "read this `TOPIC` instead of the group's dead-letter topic")
		cmd.AddCommand(sub)
	}
	cmd.AddCommand(newSkip(f))
	connect.CompleteArguments(cmd, f.CompleteGroups(), "dead", "retry", "skip")
	return cmd
}

// withLetters calls use with a reader of the group's current dead letters. The context has no
// deadline, because --timeout applies to each step, not to the whole command.
func (f *flags) withLetters(cmd *cobra.Command, name string, use func(context.Context, *retry.Letters) error) error {
	return f.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
		q, err := retry.Open(ctx, retry.Options{
			Client: admin.Over(client), Group: name, Topic: f.topic, Timeout: f.Timeout,
			Note: func(format string, args ...any) { output.Note(cmd, format, args...) },
		})
		if errors.Is(err, retry.ErrNoTopic) || errors.Is(err, kerr.UnknownTopicOrPartition) {
			// End --wait too: no dead letter can arrive, and the name is probably mistyped.
			return exit.With(exit.Failure, err)
		}
		if err != nil {
			return err
		}
		return use(cmd.Context(), q)
	})
}

type deadRow struct {
	At   string    `json:"letter"`
	Time time.Time `json:"time"`
	// Pending says that no retry has sent or skipped the letter; absent if that is unknown.
	Pending *bool `json:"pending,omitempty"`
	deadletter.Letter
}

var errEnough = errors.New("enough letters")

func newDead(f *flags) *cobra.Command {
	var all bool
	var count int
	cmd := &cobra.Command{
		Use:   "dead GROUP",
		Short: "List a group's dead letters with their causes",
		Long: `Dead lists a share group's dead letters that 'chronik queue retry' has not yet
sent or skipped. LETTER is the partition and offset in the dead-letter topic
(DLQ). COPY is "full" if the dead letter includes the record's key, value and
headers. Any other value is the reason why they are missing.`,
		Example: `  chronik queue dead workers
  chronik queue dead workers --all -n 0 --json`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			if count < 0 {
				return exit.Usagef("--count %d: want at least 0", count)
			}
			return f.withLetters(cmd, names[0], func(ctx context.Context, q *retry.Letters) error { return f.printDead(ctx, cmd, q, all, count) })
		},
	}
	f.wait.Wrap(cmd, "there is a dead letter to list")
	f.AddJSON(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "include the dead letters that were retried or skipped")
	cmd.Flags().IntVarP(&count, "count", "n", 1000, "list at most this number of dead letters; 0 for all")
	return cmd
}

func (f *flags) printDead(ctx context.Context, cmd *cobra.Command, q *retry.Letters, all bool, count int) (err error) {
	header, pending := []string{"LETTER", "TIME", "RECORD", "DELIVERIES", "COPY", "CAUSE"}, func(retry.Place) bool { return true }
	if all {
		// The letters themselves need no permission on the position.
		if pending, err = q.Pending(ctx); errors.Is(err, kerr.GroupAuthorizationFailed) {
			output.Note(cmd, "it is unknown which letters are pending: %v", err)
			pending = nil
		} else if err != nil {
			return err
		} else {
			header = slices.Insert(header, len(header)-1, "PENDING")
		}
	}
	list, rows := []deadRow{}, [][]string{}
	err = q.Each(ctx, all, func(l *retry.Letter) error {
		if count > 0 && len(list) == count {
			return errEnough
		}
		one := deadRow{At: l.Place().String(), Time: l.Record.Timestamp.UTC(), Letter: l.Letter}
		row := output.Row(l.Place(), output.Time(l.Record.Timestamp), l.Source(), l.Deliveries, output.Printable(string(l.Copy)))
		if pending != nil {
			if one.Pending = new(pending(l.Place())); all {
				row = append(row, map[bool]string{true: "yes", false: "no"}[*one.Pending])
			}
		}
		list, rows = append(list, one), append(rows, append(row, output.Printable(l.Cause)))
		return nil
	})
	if errors.Is(err, errEnough) {
		defer output.Note(cmd, "there are more dead letters; --count 0 lists all")
	} else if err != nil {
		return err
	}
	if f.wait.On && len(list) == 0 {
		return errors.New("the group has no dead letters")
	}
	return f.PrintList(cmd, list, header, rows)
}
