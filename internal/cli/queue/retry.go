package queue

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/shell"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
)

const (
	// A transaction is committed when it reaches either limit.
	transactionRecords, transactionBytes = 1000, 8 << 20
	// recordBytesMax is so high that only the topic limits the size of a record.
	recordBytesMax = 96 << 20
	// transactionTimeout is the default of the client.
	transactionTimeout = 40 * time.Second
)

// retry is one run of the command.
type retry struct {
	*flags
	cmd                 *cobra.Command
	dryRun, skipMissing bool
	skip                []string

	// singly gives each record its own transaction, after a topic has refused a batch.
	singly        bool
	sent, skipped int // committed
}

func newRetry(f *flags) *cobra.Command {
	r := &retry{flags: f}
	r.cmd = &cobra.Command{
		Use:   "retry GROUP",
		Short: "Send a group's dead letters back to their partitions",
		Long: `Retry sends dead letters again. Every reader of the topic gets these records
again, not only this group.

Each record is appended to the partition that it came from, with its key, value
and headers and a new timestamp. If a letter has no copy, the record is read
from its topic. Letters that arrive meanwhile are left for the next run.

Each record is committed once, even if retry is repeated, is killed, or runs
twice at the same time. A killed or failed retry can leave an aborted
transaction. A group also gets those aborted records, unless it has
share.isolation.level=read_committed.

Retry stops at a letter that it cannot send, and names it. The position is kept
in the consumer group GROUP.chronik-retry, which is also the transactional ID.`,
		Example: `  chronik queue retry workers --dry-run
  chronik queue retry workers
  chronik queue retry workers --skip 0@17`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			for _, s := range r.skip {
				var p, offset uint64
				if _, err := fmt.Sscanf(s, "%d@%d", &p, &offset); err != nil || s != fmt.Sprintf("%d@%d", p, offset) {
					return exit.Usagef("--skip %s: want PARTITION@OFFSET, as in the column LETTER of `chronik queue dead`", s)
				}
			}
			return f.withLetters(cmd, names[0], r.run)
		},
	}
	set := r.cmd.Flags()
	set.BoolVar(&r.dryRun, "dry-run", false, "list the records and check that their topics accept them; send nothing")
	set.BoolVar(&r.skipMissing, "skip-missing", false, "skip and list the letters whose record or topic no longer exists")
	set.StringSliceVar(&r.skip, "skip", nil, "skip these letters permanently, `PARTITION@OFFSET,...`")
	return r.cmd
}

func (r *retry) run(ctx context.Context, q *letters) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process
	if err := r.checkSkips(ctx, q); err != nil {
		return err
	}
	s, err := findSources(ctx, q)
	if err != nil {
		return err
	}
	if err = r.attempt(ctx, s); refused(err) && !r.dryRun {
		r.singly = true
		err = r.attempt(ctx, s)
	}
	switch {
	case errors.Is(err, kerr.ProducerFenced), errors.Is(err, kerr.InvalidProducerEpoch):
		err = fmt.Errorf("another retry of the group has taken over, or the transaction has timed out: %w", err)
	case errors.Is(err, context.Canceled):
		err = errors.New("interrupted; the next retry sends the rest")
	}
	text := fmt.Sprintf("sent %s back, skipped %d", output.Counted(r.sent, "record"), r.skipped)
	if r.dryRun {
		text = fmt.Sprintf("would send %s back, and skip %d", output.Counted(r.sent, "record"), r.skipped)
	}
	if r.sent > 0 {
		text += "; other readers of the topics get such records again, too"
	}
	return errors.Join(err, output.Println(r.cmd, text))
}

// checkSkips refuses a value of --skip that matches no pending letter. After such a typo, the retry
// would send the letter that the user wanted to skip.
func (r *retry) checkSkips(ctx context.Context, q *letters) error {
	if len(r.skip) == 0 {
		return nil
	}
	quiet := *q
	quiet.note = func(string, ...any) {} // the attempt has the same notes
	from, err := quiet.position(ctx)
	if err != nil {
		return err
	}
	unmatched, waiting := slices.Clone(r.skip), false
	_, err = quiet.scan(ctx, q.from(from), func(l *letter) error {
		if unmatched, waiting = slices.DeleteFunc(unmatched, func(s string) bool { return s == l.place() }), true; len(unmatched) == 0 {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		return nil
	}
	if err == nil && waiting {
		return fmt.Errorf("--skip %s matches no pending dead letter; nothing was sent. "+
			"Use a value from the LETTER column of `chronik queue dead %s`",
			unmatched[0], shell.Word(q.group))
	}
	return err
}

// refused reports whether an error is about the content of a batch.
func refused(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) || errors.Is(err, kerr.InvalidRecord)
}

// attempt sends the letters from the committed position on.
func (r *retry) attempt(ctx context.Context, s *sources) error {
	t := &transfer{retry: r, sources: s, at: position{}}
	if !r.dryRun {
		opts := []kgo.Opt{kgo.TransactionalID(s.retryID()), kgo.TransactionTimeout(transactionTimeout), kgo.RecordPartitioner(kgo.ManualPartitioner())}
		if r.singly {
			opts = append(opts, kgo.ProducerBatchMaxBytes(recordBytesMax), kgo.ProducerBatchCompression(kgo.ZstdCompression()))
		}
		producer, err := r.Open(opts...)
		if err != nil {
			return err
		}
		defer producer.Close()
		t.sender = &sender{s.letters, producer}
		if err := t.sender.fence(ctx); err != nil {
			return err
		}
		ctx = kadm.RequireStable(ctx)
	} else if err := s.checkTransactions(ctx); err != nil {
		return err
	}
	from, err := s.position(ctx)
	if err != nil {
		return err
	}
	err = s.each(ctx, from, func(l *letter) error { return t.add(ctx, l) })
	if errors.Is(err, errMissing) || errors.Is(err, errUnread) {
		return errors.Join(t.finish(ctx), err)
	} else if err != nil {
		return err
	}
	for p, all := range s.ranges {
		if from[int32(p)] < all.End {
			t.at[int32(p)] = all.End
		}
	}
	return t.finish(ctx)
}

// transfer collects the records and the position of an attempt's next transaction.
type transfer struct {
	*retry
	sources *sources
	sender  *sender // nil in a dry run

	at              position
	records         []*kgo.Record
	bytes, omitted  int
	positionChecked bool // by a dry run
}

func (t *transfer) add(ctx context.Context, l *letter) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	name := fmt.Sprintf("letter %s of %s", l.place(), l.source())
	if slices.Contains(t.skip, l.place()) {
		t.omit(l, name)
		return nil
	}
	record, size, err := t.sources.recordOf(ctx, l)
	switch {
	case errors.Is(err, errMissing) && t.skipMissing:
		t.omit(l, fmt.Sprintf("%s, which %v", name, err))
		return nil
	case errors.Is(err, errMissing):
		return fmt.Errorf("%s %w\nSkip this letter with --skip %s, or all such letters with --skip-missing", name, err, l.place())
	case errors.Is(err, errUnread):
		return fmt.Errorf("%s %w\nLet a member fetch from the topic, and retry; if the letter is not wanted, use --skip %s", name, err, l.place())
	case err != nil:
		return fmt.Errorf("%s: %w", name, err)
	case t.dryRun:
		if err := t.checkPosition(ctx); err != nil {
			return err
		}
		if err := t.sources.checkRecord(ctx, record); refused(err) {
			return refusalOf(l, name, err)
		} else if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		t.sent++
		return output.Println(t.cmd, "would send", name)
	}
	t.at[l.record.Partition], t.records, t.bytes = l.record.Offset+1, append(t.records, record), t.bytes+size
	if !t.singly && len(t.records) < transactionRecords && t.bytes < transactionBytes {
		return nil
	}
	if err = t.commit(ctx); t.singly && refused(err) {
		return refusalOf(l, name, err)
	}
	return err
}

func refusalOf(l *letter, name string, err error) error {
	return fmt.Errorf("the topic refuses %s: %w\nChange the topic's configuration, or skip the letter with --skip %s", name, err, l.place())
}

func (t *transfer) omit(l *letter, text string) {
	t.sources.note("skipping %s", text)
	t.at[l.record.Partition] = l.record.Offset + 1
	t.omitted++
}

func (t *transfer) commit(ctx context.Context) error {
	var err error
	if len(t.at) > 0 && t.dryRun {
		err = t.checkPosition(ctx)
	} else if len(t.at) > 0 {
		err = t.sender.commit(ctx, t.records, t.at)
	}
	if err != nil {
		return err
	}
	t.sent, t.skipped = t.sent+len(t.records), t.skipped+t.omitted
	t.at, t.records, t.bytes, t.omitted = position{}, nil, 0, 0
	return nil
}

// finish commits, and waits until the position is visible. A commit is answered before its markers
// are written, and a command that follows at once would list the letters again.
func (t *transfer) finish(ctx context.Context) error {
	if err := t.commit(ctx); err != nil || t.sender == nil {
		return err
	}
	_, _ = t.sources.offsets(kadm.RequireStable(ctx)) // the commit holds even if the wait fails
	return nil
}
