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

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// fenceTimeout is the transaction timeout of the producer that fences another one.
const fenceTimeout = time.Minute

// abortion is a run of `txn abort`.
type abortion struct {
	cmd    *cobra.Command
	client *kgo.Client
	dryRun bool
}

func newAbort(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "abort ID | TOPIC/PARTITION@OFFSET",
		Short: "Abort an open or a hanging transaction",
		Long: `Abort ends the open transaction of a transactional ID. Its producer is fenced:
its next request fails, and it must be restarted.

With a partition and an offset, abort writes an abort marker for the hanging
transaction that starts there, as listed by chronik txn find-hanging.`,
		Example: `  chronik txn abort payments-1 --dry-run
  chronik txn abort payments-1
  chronik txn abort orders/0@4711
  chronik txn abort orders/0 --start-offset 4711`,
		Args: cobra.ExactArgs(1),
	}
	start := cmd.Flags().Int64("start-offset", -1, "first offset of the transaction in the partition")
	dryRun := cmd.Flags().Bool("dry-run", false, "check the transaction and the permissions; abort nothing")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		topic, partition, err := input.ParsePartition(args[0])
		byOffset := cmd.Flags().Changed("start-offset")
		if byOffset && err != nil {
			return exit.Usage(err)
		}
		return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
			a := abortion{cmd, client, *dryRun}
			if byOffset {
				return a.hanging(ctx, api.RecordPlace{Topic: topic, Partition: partition, Offset: kafka.Offset(*start)})
			}
			return a.named(ctx, args[0])
		})
	}
	return output.AddReport(cmd)
}

// named aborts the transaction of a transactional ID. An ID may look like a record, so it has
// precedence if it exists.
func (a abortion) named(ctx context.Context, id string) error {
	described, err := kadm.NewClient(a.client).DescribeTransactions(ctx, id)
	t := described[id]
	if err == nil {
		err = t.Err
	}
	unknown := errors.Is(err, kerr.TransactionalIDNotFound)
	hidden := errors.Is(err, kerr.TransactionalIDAuthorizationFailed)
	switch place, notRecord := api.ParseRecordPlace(id); {
	case notRecord == nil && (unknown || hidden):
		return a.hanging(ctx, place)
	case unknown:
		return fmt.Errorf("transactional ID %s not found; `chronik txn list` shows all transactional IDs", id)
	case err != nil:
		return err
	case t.State != "Ongoing":
		return fmt.Errorf("transactional ID %s has no open transaction (state %s)", id, t.State)
	}
	if err := a.fence(ctx, id); err != nil {
		return err
	}
	output.Report(a.cmd, "transactional_id", id)
	output.Report(a.cmd, "producer_id", t.ProducerID)
	return output.Printf(a.cmd, "%s the transaction of %s\n", output.Did(a.dryRun, "aborted", "abort"), id)
}

// fence registers a new producer for the transactional ID, which aborts the open transaction.
func (a abortion) fence(ctx context.Context, id string) error {
	if a.dryRun {
		resp, err := kafkaapi.CheckTransactionalID(id, fenceTimeout).RequestWith(ctx, a.client)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(kafkaapi.RefusedTransactionalID(resp))
	}
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &id, int32(fenceTimeout.Milliseconds())
	for {
		resp, err := req.RequestWith(ctx, a.client)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if !errors.Is(err, kerr.ConcurrentTransactions) {
			return err
		}
		if !clock.Sleep(ctx, clock.System{}, 50*time.Millisecond) { // the markers are being written
			return fmt.Errorf("abort of the transaction of %s started, but markers are still missing: %w", id, err)
		}
	}
}

// hanging aborts the transaction that starts at a record.
func (a abortion) hanging(ctx context.Context, at api.RecordPlace) error {
	var set kadm.TopicsSet
	set.Add(at.Topic, at.Partition)
	name := fmt.Sprintf("%s/%d", at.Topic, at.Partition)
	producers, err := kadm.NewClient(a.client).DescribeProducers(ctx, set)
	if err != nil {
		return err
	}
	if err := producers[at.Topic].Partitions[at.Partition].Err; err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	for _, p := range producers.SortedProducers() {
		if at.Offset < 0 || p.CurrentTxnStartOffset != int64(at.Offset) {
			continue
		}
		if err := a.writeMarker(ctx, p, set); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		output.Report(a.cmd, "producer_id", p.ProducerID)
		output.Report(a.cmd, "start", at.String())
		did := output.Did(a.dryRun, "aborted", "abort")
		return output.Printf(a.cmd, "%s the transaction of producer %d in %s\n", did, p.ProducerID, name)
	}
	return fmt.Errorf("no transaction starts at offset %d of %s; `chronik txn find-hanging` lists hanging transactions",
		at.Offset, name)
}

func (a abortion) writeMarker(ctx context.Context, p kadm.DescribedProducer, set kadm.TopicsSet) error {
	if a.dryRun {
		return a.mayWriteMarkers(ctx)
	}
	written, err := kadm.NewClient(a.client).WriteTxnMarkers(ctx, kadm.TxnMarkers{ProducerID: p.ProducerID,
		ProducerEpoch: p.ProducerEpoch, CoordinatorEpoch: max(0, p.CoordinatorEpoch), Topics: set})
	if err != nil {
		return err
	}
	return written[p.ProducerID].Topics[p.Topic].Partitions[p.Partition].Err
}

// mayWriteMarkers checks the permission of WriteTxnMarkers, which has no dry run.
func (a abortion) mayWriteMarkers(ctx context.Context) error {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeClusterAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, a.client)
	switch {
	case err != nil:
		return err
	case resp.ErrorCode == 0 && resp.ClusterAuthorizedOperations&(1<<acl.Alter|1<<acl.ClusterAction) == 0:
		return kerr.ClusterAuthorizationFailed
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}
