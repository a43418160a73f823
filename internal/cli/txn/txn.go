package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/output"
	"chronik/internal/coord/txn"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// Command returns `chronik txn`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "txn",
		Short: "List, describe and abort transactions",
		Example: `  chronik txn list --state ongoing
  chronik txn describe payments-1
  chronik txn find-hanging
  chronik txn abort payments-1`,
	}
	c := connect.AddFlags(cmd)
	cmd.AddCommand(newList(c), newDescribe(c), newFindHanging(c), newAbort(c))
	return cmd
}

type txnRow struct {
	ID          string `json:"transactional_id"`
	State       string `json:"state"`
	ProducerID  int64  `json:"producer_id"`
	Coordinator int32  `json:"coordinator"`
}

func newList(c *connect.Flags) *cobra.Command {
	var states []string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List transactional IDs with their states",
		Example: `  chronik txn list
  chronik txn list --state ongoing,preparecommit --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			filter, err := txnStates(states)
			if err != nil {
				return exit.Usage(err)
			}
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				rows, err := listTransactions(ctx, client, filter)
				if len(rows) == 0 && err != nil {
					return err
				}
				var table [][]string
				for _, t := range rows {
					table = append(table, output.Row(t.ID, t.State, t.ProducerID, t.Coordinator))
				}
				return errors.Join(c.PrintList(cmd, rows, []string{"TRANSACTIONAL ID", "STATE", "PRODUCER ID", "COORDINATOR"}, table), err)
			})
		},
	}
	cmd.Flags().StringSliceVar(&states, "state", nil, "only IDs in these `STATES`: empty, ongoing, preparecommit, prepareabort, completecommit, completeabort")
	c.AddJSON(cmd)
	return cmd
}

// listTransactions returns the transactional IDs that the brokers can list, sorted, and an error
// for the rest.
func listTransactions(ctx context.Context, client *kgo.Client, states []string) ([]txnRow, error) {
	req := kmsg.NewPtrListTransactionsRequest()
	req.StateFilters = states
	rows := []txnRow{}
	var failed []error
	for _, shard := range client.RequestSharded(ctx, req) {
		node := shard.Meta.NodeID
		if shard.Err != nil {
			failed = append(failed, fmt.Errorf("transactions of broker %d: %w", node, shard.Err))
			continue
		}
		resp := shard.Resp.(*kmsg.ListTransactionsResponse)
		failed = append(failed, connect.Unlisted("transactions", kafka.TransactionStateTopic, node, resp.ErrorCode))
		for _, t := range resp.TransactionStates {
			rows = append(rows, txnRow{t.TransactionalID, t.TransactionState, t.ProducerID, node})
		}
	}
	slices.SortFunc(rows, func(a, b txnRow) int { return strings.Compare(a.ID, b.ID) })
	return slices.CompactFunc(rows, func(a, b txnRow) bool { return a.ID == b.ID }), errors.Join(failed...)
}

// txnStates returns the protocol's names of states, which are matched without regard to case.
func txnStates(names []string) ([]string, error) {
	var all []string
	for _, name := range names {
		state := ""
		for s := txn.Empty; s <= txn.CompleteAbort; s++ {
			if strings.EqualFold(s.String(), name) {
				state = s.String()
			}
		}
		if state == "" {
			return nil, fmt.Errorf("--state %s: want empty, ongoing, preparecommit, prepareabort, completecommit or completeabort", name)
		}
		all = append(all, state)
	}
	return all, nil
}

// txnDetail is a transactional ID in the output of `txn describe --json`.
type txnDetail struct {
	ID            string         `json:"transactional_id"`
	State         string         `json:"state"`
	ProducerID    int64          `json:"producer_id"`
	ProducerEpoch int16          `json:"producer_epoch"`
	Coordinator   int32          `json:"coordinator"`
	TimeoutMillis int32          `json:"timeout_ms"`
	Started       *time.Time     `json:"started,omitempty"` // nil without an open transaction
	Partitions    []txnPartition `json:"partitions"`        // the partitions that have no transaction marker yet
	api.Fencings
}

type txnPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Start is the transaction's first offset, before which read_committed consumers stop; -1 if it
	// has no records in the partition.
	Start int64 `json:"start_offset"`
}

func newDescribe(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "describe ID...",
		Short: "Show the state and partitions of transactions",
		Example: `  chronik txn describe payments-1
  chronik txn describe payments-1 --json`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, ids []string) error { return describeTxns(cmd, c, ids) },
	}
	c.AddJSON(cmd)
	return cmd
}

func describeTxns(cmd *cobra.Command, c *connect.Flags, ids []string) error {
	return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
		admin := kadm.NewClient(client)
		described, missing := fetch.ByName(ctx, ids, admin.DescribeTransactions)
		details := []txnDetail{}
		var failed []error
		for _, id := range ids {
			t, ok := described[id]
			if !ok { // the transaction's coordinator has not responded
				t.Err = cmp.Or[error](missing, kerr.CoordinatorNotAvailable)
			}
			d, err := describeTxn(ctx, admin, t)
			if err == nil {
				d.Fencings, err = fencingsOf(ctx, client, &d)
			}
			if err != nil {
				failed = append(failed, fmt.Errorf("transactional ID %s: %w", id, err))
				continue
			}
			details = append(details, d)
		}
		if c.JSON {
			failed = append(failed, output.JSON(cmd.OutOrStdout(), details))
			return errors.Join(failed...)
		}
		for _, d := range details {
			failed = append(failed, printTxn(cmd.OutOrStdout(), &d, time.Now()))
		}
		return errors.Join(failed...)
	})
}

func describeTxn(ctx context.Context, admin *kadm.Client, t kadm.DescribedTransaction) (txnDetail, error) {
	if errors.Is(t.Err, kerr.TransactionalIDNotFound) {
		return txnDetail{}, errors.New("not found; `chronik txn list` shows all transactional IDs")
	}
	if t.Err != nil {
		return txnDetail{}, t.Err
	}
	d := txnDetail{ID: t.TxnID, State: t.State, ProducerID: t.ProducerID, ProducerEpoch: t.ProducerEpoch, Coordinator: t.Coordinator,
		TimeoutMillis: t.TimeoutMillis, Partitions: []txnPartition{}}
	if len(t.Topics) == 0 {
		return d, nil
	}
	d.Started = new(time.UnixMilli(t.StartTimestamp).UTC())
	producers, err := admin.DescribeProducers(ctx, t.Topics)
	if err != nil {
		return d, err
	}
	for _, topic := range slices.Sorted(maps.Keys(t.Topics)) {
		for _, p := range slices.Sorted(maps.Keys(t.Topics[topic])) {
			row, at := txnPartition{topic, p, -1}, producers[topic].Partitions[p]
			if at.Err != nil {
				return d, fmt.Errorf("producers of %s/%d: %w", topic, p, connect.WithMessage(at.Err, at.ErrMessage))
			}
			if one, ok := at.ActiveProducers[t.ProducerID]; ok {
				row.Start = one.CurrentTxnStartOffset
			}
			d.Partitions = append(d.Partitions, row)
		}
	}
	return d, nil
}

// fencingsOf asks the coordinator for what Kafka's description of a transaction lacks.
func fencingsOf(ctx context.Context, client *kgo.Client, d *txnDetail) (api.Fencings, error) {
	resp, err := client.Broker(int(d.Coordinator)).RetriableRequest(ctx, kafkaapi.AskForFencings(d.ID))
	if err != nil {
		return api.Fencings{}, err
	}
	return kafkaapi.FencingsIn(resp.(*kmsg.DescribeTransactionsResponse))
}

func printTxn(w io.Writer, d *txnDetail, now time.Time) error {
	p := &output.Lines{W: w}
	p.Printf("%s: %s, producer %d, epoch %d, coordinator %d", d.ID, d.State, d.ProducerID, d.ProducerEpoch, d.Coordinator)
	if d.Started != nil {
		timeout := time.Duration(d.TimeoutMillis) * time.Millisecond
		p.Printf("  open     since %s (%s ago); aborted after %s", output.Time(*d.Started), output.Duration(now.Sub(*d.Started)), timeout)
	}
	for _, one := range d.Partitions {
		if one.Start >= 0 {
			p.Printf("  %s/%d  read_committed consumers wait at offset %d", one.Topic, one.Partition, one.Start)
		} else {
			p.Printf("  %s/%d  no records yet", one.Topic, one.Partition)
		}
	}
	for _, text := range []string{d.TimeoutText(now), d.ReplacedText(now)} {
		if text != "" {
			p.Printf("  note     %s", text)
		}
	}
	return p.Err
}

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
		Short: "Find hanging transactions",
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

// findHanging returns the hanging transactions. If some partitions could not be checked, it returns
// an error as well.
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
		missing = errors.Join(missing, fmt.Errorf("not checked: %s: %w", human.List(unchecked, 5), why))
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
	described, err := fetch.ByName(ctx, listed.TransactionalIDs(), admin.DescribeTransactions)
	for _, t := range described {
		if t.Err != nil && !errors.Is(t.Err, kerr.TransactionalIDNotFound) {
			return nil, fmt.Errorf("transactional ID %s: %w", t.TxnID, t.Err)
		}
		open[t.ProducerID] = t.Topics
	}
	return open, err
}
