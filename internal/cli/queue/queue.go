package queue

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/record"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/group"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/deadletter"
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
func (f *flags) withLetters(cmd *cobra.Command, name string, use func(context.Context, *letters) error) error {
	return f.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
		q := &letters{client: client, timeout: f.Timeout, group: name, topic: f.topic,
			note: func(format string, args ...any) { output.Note(cmd, format, args...) }}
		if q.topic == "" {
			keys, err := group.Config(ctx, admin.Over(client), name)
			if err != nil {
				return err
			}
			q.topic = strings.TrimSpace(keys.Value(config.DeadLetterTopicKey))
		}
		if q.topic == "" {
			return fmt.Errorf("group %s has no dead-letter topic: set one with `chronik group config %s -c %s=TOPIC`",
				name, shell.Word(name), config.DeadLetterTopicKey)
		}
		if err := q.findRanges(ctx); err != nil {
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
			return f.withLetters(cmd, names[0], func(ctx context.Context, q *letters) (err error) {
				var from position
				if !all {
					if from, err = q.position(ctx); err != nil {
						return err
					}
				}
				list, rows := []deadRow{}, [][]string{}
				err = q.each(ctx, from, func(l *letter) error {
					if count > 0 && len(list) == count {
						return errEnough
					}
					list = append(list, deadRow{l.place(), l.record.Timestamp.UTC(), l.Letter})
					rows = append(rows, output.Row(l.place(), output.Time(l.record.Timestamp), l.source(), l.Deliveries,
						output.Printable(string(l.Copy)), output.Printable(l.Cause)))
					return nil
				})
				if errors.Is(err, errEnough) {
					defer q.note("there are more dead letters; --count 0 lists all")
				} else if err != nil {
					return err
				}
				return f.PrintList(cmd, list, []string{"LETTER", "TIME", "RECORD", "DELIVERIES", "COPY", "CAUSE"}, rows)
			})
		},
	}
	f.AddJSON(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "include the letters that were retried or skipped")
	cmd.Flags().IntVarP(&count, "count", "n", 1000, "list at most this number of letters; 0 for all")
	return cmd
}

// letters reads the dead letters of one group.
type letters struct {
	client       *kgo.Client
	timeout      time.Duration
	note         func(format string, args ...any)
	group, topic string
	topicID      kadm.TopicID
	ranges       []fetch.Stretch // of the topic's partitions, at the command's start
}

// position has the next offset to retry in partitions of the dead-letter topic.
type position map[int32]int64

type letter struct {
	deadletter.Letter
	record *kgo.Record // without the letter's own headers
}

func (l *letter) place() string { return fmt.Sprintf("%d@%d", l.record.Partition, l.record.Offset) }

func (l *letter) source() string {
	return fmt.Sprintf("%s/%d@%d", output.Printable(l.Topic), l.Partition, l.Offset)
}

// retryID names the consumer group that stores the position, and is also the transactional ID. It
// begins with the share group's name, so that an ACL for that prefix covers it.
func (q *letters) retryID() string { return q.group + ".chronik-retry" }

func (q *letters) findRanges(ctx context.Context) error {
	topics, err := kadm.NewClient(q.client).ListTopics(ctx, q.topic)
	if err = cmp.Or(err, topics.Error()); errors.Is(err, kerr.UnknownTopicOrPartition) {
		return fmt.Errorf("dead-letter topic %s: %w\nIf it was deleted, create it again: `chronik topic create %s -c %s=true`",
			q.topic, err, shell.Word(q.topic), config.DeadLetterEnableKey)
	} else if err != nil {
		return fmt.Errorf("dead-letter topic %s: %w", q.topic, connect.Needs(err, "read", acl.Topic, q.topic))
	}
	q.topicID = topics[q.topic].ID
	logs, err := admin.Over(q.client).Ranges(ctx, q.topic)
	if err != nil {
		return fmt.Errorf("dead-letter topic %s: %w", q.topic, err)
	}
	for p := range int32(len(topics[q.topic].Partitions)) {
		l := logs.Log(q.topic, p)
		if l.Err != nil {
			return l.Failure()
		}
		q.ranges = append(q.ranges, fetch.Stretch{Next: l.Start, End: l.End})
	}
	return nil
}

func (q *letters) offsets(ctx context.Context) (offsets kadm.OffsetResponses, err error) {
	err = repeat(ctx, q.timeout, func(ctx context.Context) (err error) {
		offsets, err = kadm.NewClient(q.client).FetchOffsets(ctx, q.retryID())
		return cmp.Or(err, offsets.Error())
	})
	return offsets, err
}

// position returns the committed position.
func (q *letters) position(ctx context.Context) (position, error) {
	offsets, err := q.offsets(ctx)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		err = connect.Needs(err, "describe", acl.Group, q.retryID())
		return nil, fmt.Errorf("read the position of retries from group %s: %w", q.retryID(), err)
	}
	at := position{}
	for p, r := range q.ranges {
		o, _ := offsets.Lookup(q.topic, int32(p))
		if next := max(0, o.At); next < r.Next {
			q.note("%s/%d: offsets %d to %d were deleted before a retry read them", q.topic, p, next, r.Next-1)
		}
		at[int32(p)] = max(0, o.At)
	}
	return at, nil
}

// from returns the range of each partition from a position on.
func (q *letters) from(at position) (rest []fetch.Stretch) {
	for p, r := range q.ranges {
		rest = append(rest, fetch.Stretch{Next: min(max(at[int32(p)], r.Next), r.End), End: r.End})
	}
	return rest
}

// each visits the group's letters from a position on, but only the first letter of each record. To
// recognize repeated letters, it also reads the letters before the position.
func (q *letters) each(ctx context.Context, from position, visit func(*letter) error) error {
	var before []fetch.Stretch
	after, waiting := q.from(from), false
	for p, rest := range after {
		before = append(before, fetch.Stretch{Next: q.ranges[p].Next, End: rest.Next})
		waiting = waiting || rest.Next < rest.End
	}
	if !waiting {
		return nil
	}
	known, repeated := seen{}, 0
	if _, err := q.scan(ctx, before, func(l *letter) error { known.add(l); return nil }); err != nil {
		return err
	}
	foreign, err := q.scan(ctx, after, func(l *letter) error {
		if known.add(l) {
			return visit(l)
		}
		repeated++
		return nil
	})
	if repeated > 0 {
		q.note("left out %s with the same record as an earlier one", human.Count(repeated, "letter"))
	}
	if foreign > 0 {
		q.note("left out %s of %s without the headers of a dead letter", human.Count(foreign, "record"), q.topic)
	}
	return err
}

// scan visits the group's letters in a range of each partition, and counts the records that are not
// dead letters.
func (q *letters) scan(ctx context.Context, ranges []fetch.Stretch, visit func(*letter) error) (foreign int, _ error) {
	var headers []record.Header
	for p, rest := range ranges {
		c := &fetch.Cursor{TopicPartition: fetch.TopicPartition{Topic: q.topic, Partition: int32(p)}, Stretch: rest, Size: 1 << 20}
		for c.Next < c.End {
			records, err := q.read(ctx, c)
			if err != nil {
				return foreign, err
			}
			for _, r := range records {
				if r.Offset >= c.End {
					break
				}
				headers = headers[:0]
				for _, h := range r.Headers {
					headers = append(headers, record.Header(h))
				}
				if l, copied, ok := deadletter.Parse(headers); !ok {
					foreign++
				} else if l.Group == q.group {
					r.Headers = r.Headers[:copied]
					if err := visit(&letter{l, r}); err != nil {
						return foreign, err
					}
				}
			}
		}
	}
	return foreign, nil
}

// read moves a cursor by one fetch, and returns the records that it has passed.
func (q *letters) read(ctx context.Context, c *fetch.Cursor) (records []*kgo.Record, _ error) {
	c.Done = false
	c.Take = func(got *kmsg.FetchResponseTopicPartition, passed int64) error {
		found, next, err := c.Records(got)
		if next = max(next, passed); err == nil && next > c.Next {
			records, c.Next, c.Done = found, next, true
		}
		return err
	}
	if fetch.RunCursors(ctx, q.client, []*fetch.Cursor{c}, q.timeout); !c.Done {
		c.Err = connect.Needs(c.Err, "read", acl.Topic, c.Topic)
		return nil, fmt.Errorf("read %s/%d@%d: %w", c.Topic, c.Partition, c.Next,
			cmp.Or(ctx.Err(), c.Err, errors.New("no record within --timeout; an open transaction may hold it back")))
	}
	return records, nil
}

type digest [16]byte

// seen recognizes letters that were written twice. The offset of the original record does not
// identify it, because a truncated log uses offsets again. The key is a digest of the letter's
// headers, and the value a digest of the copied record, or zero without a copy.
type seen map[digest]digest

// add reports whether the letter is new.
func (s seen) add(l *letter) bool {
	// Deliveries and cause are stored before a letter is written, so a repetition has the same.
	key := digestOf(fmt.Appendf(nil, "%q %d %d %q %d %q",
		cmp.Or(l.TopicID, l.Topic), l.Partition, l.Offset, l.Timestamp, l.Deliveries, l.Cause))
	var content digest
	if l.Copy == deadletter.Full {
		content = contentOf(l.record)
	}
	first, known := s[key]
	if known && first != content && first != (digest{}) && content != (digest{}) {
		key = digestOf(key[:], content[:])
		_, known = s[key]
	}
	if !known {
		s[key] = content
	}
	return !known
}

func contentOf(r *kgo.Record) digest {
	parts := [][]byte{r.Key, r.Value}
	for _, h := range r.Headers {
		parts = append(parts, []byte(h.Key), h.Value)
	}
	return digestOf(parts...)
}

func digestOf(parts ...[]byte) digest {
	h := sha256.New()
	var buf [sha256.Size]byte
	for _, p := range parts {
		h.Write(binary.AppendUvarint(buf[:0], uint64(len(p))))
		h.Write(p)
	}
	return digest(h.Sum(buf[:0]))
}
