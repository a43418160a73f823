package queue

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"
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
}

// Command returns `chronik queue`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "queue",
		Short: "List and retry the dead letters of share groups",
		Example: `  chronik queue dead workers
  chronik queue retry workers`,
	}
	f := &flags{Flags: connect.AddFlags(cmd)}
	cmd.PersistentFlags().StringVar(&f.topic, "dead-letter-topic", "", "read this `TOPIC` instead of the group's dead-letter topic")
	cmd.AddCommand(newDead(f), newRetry(f))
	connect.CompleteArguments(cmd, f.CompleteGroups(), "dead", "retry")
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
		if err != nil {
			return err
		}
		return use(cmd.Context(), q)
	})
}

type deadRow struct {
	At   string    `json:"letter"`
	Time time.Time `json:"time"`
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
sent or skipped. LETTER is the partition and offset in the dead-letter topic.
COPY is "full" if the letter has the record's key, value and headers. Any other
value is the reason why they are missing.`,
		Example: `  chronik queue dead workers
  chronik queue dead workers --all -n 0 --json`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			if count < 0 {
				return exit.Usagef("--count %d: want at least 0", count)
			}
			return f.withLetters(cmd, names[0], func(ctx context.Context, q *retry.Letters) error {
				list, rows := []deadRow{}, [][]string{}
				err := q.Each(ctx, all, func(l *retry.Letter) error {
					if count > 0 && len(list) == count {
						return errEnough
					}
					list = append(list, deadRow{l.Place().String(), l.Record.Timestamp.UTC(), l.Letter})
					rows = append(rows, output.Row(l.Place(), output.Time(l.Record.Timestamp), l.Source(), l.Deliveries,
						output.Printable(string(l.Copy)), output.Printable(l.Cause)))
					return nil
				})
				if errors.Is(err, errEnough) {
					defer output.Note(cmd, "there are more dead letters; --count 0 lists all")
				} else if err != nil {
					return err
				}
				return f.PrintList(cmd, list, []string{"LETTER", "TIME", "RECORD", "DELIVERIES", "COPY", "CAUSE"}, rows)
			})
		},
	}
	f.AddJSON(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "include the dead letters that were retried or skipped")
	cmd.Flags().IntVarP(&count, "count", "n", 1000, "list at most this number of dead letters; 0 for all")
	return cmd
}
