package txn

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
)

// hangingTxn is a transaction that is open in a partition but unknown to its coordinator, so that
// it never ends.
type hangingTxn struct {
	Topic            string    `json:"topic"`
	Partition        int32     `json:"partition"`
	Start            int64     `json:"start_offset"`
	ProducerID       int64     `json:"producer_id"`
	ProducerEpoch    int16     `json:"producer_epoch"`
	CoordinatorEpoch int32     `json:"coordinator_epoch"`
	Last             time.Time `json:"last_record"`
}

func newFindHanging(c *connect.Flags) *cobra.Command {
	age := 15 * time.Minute
	cmd := &cobra.Command{
		Use:   "find-hanging [TOPIC...]",
		Short: "Find open transactions that no coordinator ends",
		Long: `Find-hanging lists transactions that are open in a partition but unknown to
every coordinator. Such a transaction blocks read_committed consumers until you
end it with chronik txn abort.`,
		Example: `  chronik txn find-hanging
  chronik txn find-hanging orders --older 1h`,
		RunE: func(cmd *cobra.Command, topics []string) error {
			return c.WithAdmin(cmd, func(ctx context.Context, admin *kadm.Client) error {
				found, err := findHanging(ctx, admin, topics, time.Now().Add(-age))
				if found == nil {
					return err
				}
				var table [][]string
				for _, h := range found {
					table = append(table, output.Row(fmt.Sprintf("%s/%d", h.Topic, h.Partition), h.Start, h.ProducerID,
						h.ProducerEpoch, output.Time(h.Last)))
				}
				return errors.Join(c.PrintList(cmd, found, []string{"PARTITION", "START OFFSET", "PRODUCER ID", "EPOCH", "LAST RECORD"}, table), err)
			})
		},
	}
	cmd.Flags().DurationVar(&age, "older", age, "only transactions without new records for this time; use at least transaction.max.timeout.ms")
	c.AddJSON(cmd)
	return cmd
}

// findHanging also returns an error if partitions could not be checked.
func findHanging(ctx context.Context, admin *kadm.Client, topics []string, before time.Time) ([]hangingTxn, error) {
	listed, err := admin.ListTopicsWithInternal(ctx, topics...)
	if err != nil {
		return nil, err
	}
	for _, t := range listed.Sorted() {
		if t.Err != nil {
			return nil, connect.TopicError("check", t.Topic, t.Err, "")
		}
	}
	producers, missing := admin.DescribeProducers(ctx, listed.TopicsSet())
	if len(producers) == 0 && missing != nil {
		return nil, missing
	}
	open, err := openPartitions(ctx, admin)
	if err != nil {
		return nil, fmt.Errorf("transactions cannot be compared with all coordinators: %w", err)
	}
	var unchecked []string
	var why error
	if partly := (*kadm.ShardErrors)(nil); errors.As(missing, &partly) {
		missing = nil
		for _, part := range partly.Errs {
			why = part.Err
			for _, t := range part.Req.(*kmsg.DescribeProducersRequest).Topics {
				for _, p := range t.Partitions {
					unchecked = append(unchecked, fmt.Sprintf("%s/%d", t.Topic, p))
				}
			}
		}
	}
	for _, p := range producers.SortedPartitions() {
		if p.Err != nil {
			unchecked, why = append(unchecked, fmt.Sprintf("%s/%d", p.Topic, p.Partition)), p.Err
		}
	}
	if why != nil {
		missing = errors.Join(missing, fmt.Errorf("not checked: %s: %w", output.SomeOf(unchecked), why))
	}
	found := []hangingTxn{}
	for _, p := range producers.SortedProducers() {
		if p.CurrentTxnStartOffset >= 0 && p.LastTimestamp < before.UnixMilli() && !open[p.ProducerID].Lookup(p.Topic, p.Partition) {
			found = append(found, hangingTxn{p.Topic, p.Partition, p.CurrentTxnStartOffset, p.ProducerID,
				p.ProducerEpoch, p.CoordinatorEpoch, time.UnixMilli(p.LastTimestamp).UTC()})
		}
	}
	return found, missing
}

// openPartitions returns the partitions of all transactions known to coordinators, by producer ID.
// If one coordinator were missing, its transactions would seem to hang.
func openPartitions(ctx context.Context, admin *kadm.Client) (map[int64]kadm.TopicsSet, error) {
	open := map[int64]kadm.TopicsSet{}
	listed, err := admin.ListTransactions(ctx, nil, []string{"Ongoing", "PrepareCommit", "PrepareAbort"})
	if err != nil || len(listed) == 0 {
		return open, err
	}
	described, err := admin.DescribeTransactions(ctx, listed.TransactionalIDs()...)
	for _, t := range described {
		if t.Err != nil && !errors.Is(t.Err, kerr.TransactionalIDNotFound) {
			return nil, fmt.Errorf("transactional ID %s: %w", t.TxnID, t.Err)
		}
		open[t.ProducerID] = t.Topics
	}
	return open, err
}

func newAbort(c *connect.Flags) *cobra.Command {
	start := int64(-1)
	cmd := &cobra.Command{
		Use:   "abort ID | TOPIC/PARTITION --start-offset OFFSET",
		Short: "Abort an open or a hanging transaction",
		Long: `Abort ends the open transaction of a transactional ID. Its producer is fenced:
its next request fails, and it must be restarted.

With --start-offset, abort writes an abort marker for a hanging transaction of a
partition, as listed by chronik txn find-hanging.`,
		Example: `  chronik txn abort payments-1
  chronik txn abort orders/0 --start-offset 4711`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !cmd.Flags().Changed("start-offset") {
				return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error { return fence(ctx, cmd, client, args[0]) })
			}
			topic, partition, err := input.ParsePartition(args[0])
			if err != nil {
				return exit.Usage(err)
			}
			return c.WithAdmin(cmd, func(ctx context.Context, admin *kadm.Client) error {
				return abortHanging(ctx, cmd, admin, topic, partition, start)
			})
		},
	}
	cmd.Flags().Int64Var(&start, "start-offset", -1, "first offset of the transaction in the partition")
	return cmd
}

// fence registers a new producer for the transactional ID, which aborts the open transaction.
func fence(ctx context.Context, cmd *cobra.Command, client *kgo.Client, id string) error {
	described, err := kadm.NewClient(client).DescribeTransactions(ctx, id)
	if err != nil {
		return err
	}
	switch t := described[id]; {
	case errors.Is(t.Err, kerr.TransactionalIDNotFound):
		return fmt.Errorf("transactional ID %s not found; `chronik txn list` shows all transactional IDs", id)
	case t.Err != nil:
		return t.Err
	case t.State != "Ongoing":
		return fmt.Errorf("transactional ID %s has no open transaction (state %s)", id, t.State)
	}
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &id, 60_000
	for {
		resp, err := req.RequestWith(ctx, client)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		switch {
		case errors.Is(err, kerr.ConcurrentTransactions): // the markers are being written
			if clock.Sleep(ctx, clock.System{}, 50*time.Millisecond) {
				continue
			}
			return fmt.Errorf("abort of the transaction of %s started, but markers are still missing: %w", id, err)
		case err != nil:
			return err
		}
		return output.Printf(cmd, "aborted the transaction of %s\n", id)
	}
}

func abortHanging(ctx context.Context, cmd *cobra.Command, admin *kadm.Client, topic string, partition int32, start int64) error {
	var set kadm.TopicsSet
	set.Add(topic, partition)
	producers, err := admin.DescribeProducers(ctx, set)
	if err != nil {
		return err
	}
	if err := producers[topic].Partitions[partition].Err; err != nil {
		return fmt.Errorf("%s/%d: %w", topic, partition, err)
	}
	for _, p := range producers.SortedProducers() {
		if start < 0 || p.CurrentTxnStartOffset != start {
			continue
		}
		written, err := admin.WriteTxnMarkers(ctx, kadm.TxnMarkers{ProducerID: p.ProducerID,
			ProducerEpoch: p.ProducerEpoch, CoordinatorEpoch: max(0, p.CoordinatorEpoch), Topics: set})
		if err != nil {
			return err
		}
		if err := written[p.ProducerID].Topics[topic].Partitions[partition].Err; err != nil {
			return fmt.Errorf("%s/%d: %w", topic, partition, err)
		}
		return output.Printf(cmd, "aborted the transaction of producer %d in %s/%d\n", p.ProducerID, topic, partition)
	}
	return fmt.Errorf("no transaction starts at offset %d of %s/%d; `chronik txn find-hanging` lists hanging transactions", start, topic, partition)
}
