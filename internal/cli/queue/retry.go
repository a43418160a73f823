package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/kafka/kafkaapi"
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
	text := fmt.Sprintf("sent %s back, skipped %d", human.Count(r.sent, "record"), r.skipped)
	if r.dryRun {
		text = fmt.Sprintf("would send %s back, and skip %d", human.Count(r.sent, "record"), r.skipped)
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

// finish commits, and waits until the position is visible. A commit is acknowledged before its
// markers are written, so a command that follows at once would list the letters again.
func (t *transfer) finish(ctx context.Context) error {
	if err := t.commit(ctx); err != nil || t.sender == nil {
		return err
	}
	_, _ = t.sources.offsets(kadm.RequireStable(ctx)) // the commit holds even if the wait fails
	return nil
}

// sender commits records together with a position. It must not be used after an error. Another
// retry may have fenced it and advanced the position; the client would fence that retry in turn,
// and send the same records again.
type sender struct {
	*letters
	producer *kgo.Client
}

// fence ends the transaction of any other retry, and keeps that retry from beginning a new one.
func (s *sender) fence(ctx context.Context) error {
	err := repeat(ctx, s.timeout, func(ctx context.Context) error {
		_, _, err := s.producer.ProducerID(ctx)
		return err
	})
	return s.initError(err)
}

// initError adds the transactional ID and the needed permission to the error of an InitProducerId.
// It returns nil for nil.
func (q *letters) initError(err error) error {
	if err != nil {
		return fmt.Errorf("transactional ID %s: %w", q.retryID(), connect.Needs(err, "write", acl.TransactionalID, q.retryID()))
	}
	return nil
}

// commit runs a transaction to its end, even after an interrupt. A transaction without records must
// be the last one: it is ended behind the client's back, so the client keeps an outdated epoch.
func (s *sender) commit(ctx context.Context, records []*kgo.Record, at position) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.timeout)
	defer cancel()
	defer context.AfterFunc(ctx, s.producer.Close)() // records in flight ignore their context
	if err := s.producer.BeginTransaction(); err != nil {
		return err
	}
	id, epoch, err := s.producer.ProducerID(ctx)
	if err != nil {
		return err
	}
	// Commit the position before producing, so that a missing permission leaves no aborted records.
	if err = s.addPosition(ctx, id, epoch, at); err == nil {
		for _, r := range s.producer.ProduceSync(ctx, records...) {
			err = cmp.Or(err, connect.Needs(r.Err, "write", acl.Topic, r.Record.Topic))
		}
	}
	switch {
	case err != nil:
		_ = s.end(ctx, id, epoch, false) // otherwise the next retry or the timeout aborts it
		return errors.Join(err, ctx.Err())
	case len(records) == 0:
		return s.end(ctx, id, epoch, true)
	}
	return s.producer.EndTransaction(ctx, kgo.TryCommit)
}

func (s *sender) addPosition(ctx context.Context, id int64, epoch int16, at position) error {
	add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: s.retryID(), Group: s.retryID(), ProducerID: id, ProducerEpoch: epoch}
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.Group, req.ProducerID, req.ProducerEpoch = s.retryID(), s.retryID(), id, epoch
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: s.topic, TopicID: s.topicID}}
	for p, offset := range at {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions,
			kmsg.TxnOffsetCommitRequestTopicPartition{Partition: p, Offset: offset, LeaderEpoch: -1})
	}
	err := repeat(ctx, s.timeout, func(ctx context.Context) error {
		added, err := add.RequestWith(ctx, s.producer)
		if err != nil {
			return err
		}
		if added.ErrorCode != 0 {
			return kerr.ErrorForCode(added.ErrorCode)
		}
		resp, err := req.RequestWith(ctx, s.producer)
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
			}
		}
		return err
	})
	if err != nil {
		err = connect.Needs(err, "read", acl.Group, s.retryID())
		return fmt.Errorf("commit the position of retries for group %s: %w", s.retryID(), err)
	}
	return nil
}

// end sends EndTxn itself, because the client sends none for a transaction without records.
func (s *sender) end(ctx context.Context, id int64, epoch int16, commit bool) error {
	req := &kmsg.EndTxnRequest{TransactionalID: s.retryID(), ProducerID: id, ProducerEpoch: epoch, Commit: commit}
	return repeat(ctx, s.timeout, func(ctx context.Context) error {
		resp, err := req.RequestWith(ctx, s.producer)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
}

// repeat calls try until it succeeds or fails with a permanent error, for at most timeout.
func repeat(ctx context.Context, timeout time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		err := try(ctx)
		var op *net.OpError // the client gives up on a broker that is down, also if it knows others
		passing := kerr.IsRetriable(err) || errors.Is(err, kerr.ConcurrentTransactions) || errors.As(err, &op) && op.Op == "dial"
		if !passing || !clock.Sleep(ctx, clock.System{}, 20*time.Millisecond) {
			return err
		}
	}
}

// checkTransactions returns the error that sender.fence would get. It asks any node instead of the
// coordinator, because looking that up can create __transaction_state, which a dry run must not do.
func (s *sources) checkTransactions(ctx context.Context) error {
	err := repeat(ctx, s.timeout, func(ctx context.Context) (err error) {
		for _, b := range append(s.client.DiscoveredBrokers(), s.client.SeedBrokers()...) {
			var resp kmsg.Response
			if resp, err = b.Request(ctx, kafkaapi.CheckTransactionalID(s.retryID(), transactionTimeout)); err == nil {
				return kerr.ErrorForCode(kafkaapi.RefusedTransactionalID(resp.(*kmsg.InitProducerIDResponse)))
			}
		}
		return err
	})
	return s.initError(err)
}

// checkPosition returns the error that a commit of the position would get. Later calls do nothing.
func (t *transfer) checkPosition(ctx context.Context) error {
	if t.positionChecked {
		return nil
	}
	t.positionChecked = true
	s := t.sources
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	return connect.MayCommit(ctx, kadm.NewClient(s.client), s.retryID(), s.topic)
}

// checkRecord asks the partition's leader whether it would accept a record. Like a real retry, it
// tries again with zstd if the record is too large.
func (s *sources) checkRecord(ctx context.Context, r *kgo.Record) error {
	b := record.NewBuilder()
	headers := lists.Map(r.Headers, func(h kgo.RecordHeader) record.Header { return record.Header{Key: h.Key, Value: h.Value} })
	b.Add(time.Now().UnixMilli(), r.Key, r.Value, headers...)
	err := s.checkBatch(ctx, r, b.Build())
	if errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) {
		b.Codec = record.Zstd
		var batch []byte
		if batch, err = b.AppendTo(nil, new(record.Codecs)); err == nil {
			err = s.checkBatch(ctx, r, batch)
		}
	}
	return connect.Needs(err, "write", acl.Topic, r.Topic)
}

func (s *sources) checkBatch(ctx context.Context, r *kgo.Record, batch []byte) error {
	stale := false
	return repeat(ctx, s.timeout, func(ctx context.Context) error {
		if stale {
			topics, err := kadm.NewClient(s.client).ListTopics(ctx, r.Topic)
			if err = cmp.Or(err, topics.Error()); err != nil {
				return err
			}
			s.topics[r.Topic] = topics[r.Topic]
		}
		t := s.topics[r.Topic]
		leader := t.Partitions[r.Partition].Leader
		if stale = true; leader < 0 {
			return fmt.Errorf("%s/%d: %w", r.Topic, r.Partition, kerr.LeaderNotAvailable)
		}
		resp, err := kafkaapi.CheckAppend(r.Topic, kafka.TopicID(t.ID), r.Partition, batch).RequestWith(ctx, s.client.Broker(int(leader)))
		switch {
		case err != nil:
			return err
		case len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0: // an earlier release can only check the permission
			return connect.MayWrite(ctx, s.client, r.Topic)
		}
		p := resp.Topics[0].Partitions[0]
		if p.ErrorCode == kerr.TopicAuthorizationFailed.Code { // the message has the topic's ID, not its name
			p.ErrorMessage = nil
		}
		return admin.Err(p.ErrorCode, p.ErrorMessage)
	})
}
