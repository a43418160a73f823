package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/base/shell"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/deadletter/retry"
	"chronik/internal/node/http/api"
)

func newRetry(f *flags) *cobra.Command {
	var s retry.Selection
	var only, skip []string
	cmd := &cobra.Command{
		Use:   "retry GROUP",
		Short: "Deliver the records of a group's dead letters again",
		Long: `Retry makes a share group deliver the records of its dead letters again, from
their original offsets and with a fresh count of attempts. Other groups do not
get them. Dead letters that arrive meanwhile are left for the next run.

If the topic no longer has a record, or the cluster is below level 18, retry
appends a copy to the record's partition. Every reader of the topic gets that
copy. So if another group reads the topic, retry leaves the letter pending, and
fails at the end, unless you pass --all-groups.

Retry permanently skips, and lists, the dead letters that would undo a later
change: those whose key was deleted since, or has another value in a compacted
topic. If it cannot tell, as when the records after a letter's have expired, it
leaves the letter pending, and fails at the end. --dry-run shows both kinds, and
--include-outdated sends them.

Each record is sent once, even if retry is repeated, is killed, or runs twice at
the same time. A killed or failed retry can leave aborted copies. A group also
gets those, unless it has share.isolation.level=read_committed.

Retry stops at the first dead letter that it cannot send, and reports it. Its
position is kept in the consumer group GROUP.chronik-retry, which is also the
transactional ID.

For --only and --skip, name a letter as 'chronik queue dead' lists it: by its
LETTER, or by its RECORD, as TOPIC/PARTITION@OFFSET.`,
		Example: `  chronik queue retry workers --dry-run
  chronik queue retry workers
  chronik queue retry workers --only 0@17,0@20
  chronik queue retry workers --only jobs/0@4711
  chronik queue retry workers --skip 0@17`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			if err := cmp.Or(checkLetters("--skip", skip), checkLetters("--only", only)); err != nil {
				return err
			}
			// An empty --only, as from an unset shell variable, must not send everything.
			if cmd.Flags().Changed("only") && len(only) == 0 {
				return exit.Usagef("--only: want at least one letter, %s", inColumn)
			}
			return f.withLetters(cmd, names[0], func(ctx context.Context, q *retry.Letters) (err error) {
				if s.Skip, err = findLetters(ctx, q, "--skip", skip); err != nil {
					return err
				}
				if s.Only, err = findLetters(ctx, q, "--only", only); err != nil {
					return err
				}
				return runRetry(ctx, cmd, q, s)
			})
		},
	}
	set := cmd.Flags()
	set.BoolVar(&s.DryRun, "dry-run", false, "list the records and check that their topics accept them; send nothing")
	set.StringSliceVar(&only, "only", nil, "retry only these dead letters, `PARTITION@OFFSET,...`; the others stay pending")
	set.BoolVar(&s.SkipMissing, "skip-missing", false, "skip and list the dead letters whose record or topic no longer exists")
	set.BoolVar(&s.IncludeOutdated, "include-outdated", false, "also send the records whose key was deleted or overwritten since, or may have been")
	set.BoolVar(&s.AllGroups, "all-groups", false, "where only a copy can be sent, send it even if other groups get it")
	set.StringSliceVar(&skip, "skip", nil, "skip these dead letters permanently, `PARTITION@OFFSET,...`")
	return output.AddReport(cmd)
}

const inColumn = "as in the column LETTER or RECORD of `chronik queue dead`"

// checkLetters checks the form of a flag's values.
func checkLetters(flag string, texts []string) error {
	for _, text := range texts {
		_, notRecord := api.ParseRecordPlace(text)
		if _, err := retry.ParsePlaces([]string{text}); err != nil && notRecord != nil {
			return exit.Usagef("%s %v or TOPIC/PARTITION@OFFSET, %s", flag, err, inColumn)
		}
	}
	return nil
}

// findLetters returns the letters that a flag names. TOPIC/PARTITION@OFFSET is a letter if it is in
// the dead-letter topic, and otherwise stands for the pending letters of that record.
func findLetters(ctx context.Context, q *retry.Letters, flag string, texts []string) ([]retry.Place, error) {
	var letters, records []string
	for _, text := range texts {
		switch place, err := api.ParseRecordPlace(text); {
		case err != nil:
			letters = append(letters, text)
		case place.Topic == q.Topic:
			letters = append(letters, retry.Place{Partition: place.Partition, Offset: int64(place.Offset)}.String())
		default:
			records = append(records, place.String())
		}
	}
	places, err := retry.ParsePlaces(letters)
	if err != nil || records == nil {
		return places, err
	}
	found := map[string]bool{}
	err = q.Each(ctx, false, func(l *retry.Letter) error {
		if source := l.Source(); slices.Contains(records, source) {
			places, found[source] = append(places, l.Place()), true
		}
		return nil
	})
	if i := slices.IndexFunc(records, func(record string) bool { return !found[record] }); err == nil && i >= 0 {
		err = fmt.Errorf("%s %s: the record has no pending dead letter; see `chronik queue dead %s`",
			flag, records[i], shell.Word(q.Group))
	}
	return places, err
}

func runRetry(ctx context.Context, cmd *cobra.Command, q *retry.Letters, s retry.Selection) error {
	ctx, stop := input.UntilInterrupted(ctx)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process
	s.Would = func(l *retry.Letter) error {
		output.ReportItem(cmd, "letters", map[string]string{"letter": l.Place().String(), "record": l.Source()})
		return output.Println(cmd, fmt.Sprintf("would send letter %v of %s", l.Place(), l.Source()))
	}
	done, err := q.Retry(ctx, s)
	if stopped, ok := errors.AsType[*retry.LetterError](err); ok && errors.Is(err, retry.ErrNotPending) {
		flag := "--only"
		if slices.Contains(s.Skip, stopped.Place) {
			flag = "--skip"
		}
		return fmt.Errorf("%s %w. Use a value from the LETTER column of `chronik queue dead %s`", flag, err, shell.Word(q.Group))
	} else if ok {
		err = fmt.Errorf("%w\n%s", err, nextStep(stopped))
	} else if errors.Is(err, context.Canceled) {
		err = errors.New("interrupted; the next retry sends the rest")
	} else if errors.Is(err, retry.ErrUnchecked) {
		err = fmt.Errorf("%w\nTo send the records without this check, use --include-outdated", err)
	}
	output.Report(cmd, "sent", done.Sent)
	output.Report(cmd, "skipped", done.Skipped)
	output.Report(cmd, "copied", done.Copied)
	output.Report(cmd, "pending", done.Pending)
	text := fmt.Sprintf("sent %s back, skipped %d", human.Count(done.Sent, "record"), done.Skipped)
	if s.DryRun {
		text = fmt.Sprintf("would send %s back, and skip %d", human.Count(done.Sent, "record"), done.Skipped)
	}
	if done.Copied > 0 {
		text += fmt.Sprintf("; %d as copies, which all readers of the topics get", done.Copied)
	}
	return errors.Join(err, output.Println(cmd, text))
}

func nextStep(e *retry.LetterError) string {
	switch {
	case errors.Is(e, retry.ErrMissing):
		return fmt.Sprintf("Skip this letter with --skip %v, or all such letters with --skip-missing", e.Place)
	case errors.Is(e, retry.ErrInDoubt):
		return fmt.Sprintf("Send this letter with --include-outdated --only %v, or all with --include-outdated; give it up with --skip %[1]v", e.Place)
	case errors.Is(e, retry.ErrShared):
		return fmt.Sprintf("Send such copies with --all-groups, or give this letter up with --skip %v", e.Place)
	case errors.Is(e, retry.ErrUncommitted):
		return fmt.Sprintf("If the transaction is still open, retry when it has ended; otherwise use --skip %v",
			e.Place)
	case errors.Is(e, retry.ErrBusy):
		return "Retry again later"
	case errors.Is(e, retry.ErrUnread):
		return fmt.Sprintf("Let a member fetch from the topic, and retry; if the letter is not wanted, use --skip %v", e.Place)
	}
	return fmt.Sprintf("Change the topic's configuration, or skip the letter with --skip %v", e.Place)
}
