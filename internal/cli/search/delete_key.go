package search

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/base/record/decoder"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// deleting is a run of `chronik delete-key`.
type deleting struct {
	searchFlags
	keyDecoder   string
	allEncodings bool
	dryRun       bool
}

// DeleteKeyCommand returns `chronik delete-key`.
func DeleteKeyCommand() *cobra.Command {
	d := &deleting{}
	cmd := &cobra.Command{
		Use:   "delete-key TOPIC KEY",
		Short: "Write tombstones to the partitions that have a key",
		Long: `Delete-key finds the partitions in which a key has a value, whichever
partitioner chose them, and writes a tombstone to each. It needs READ and WRITE
on the topic. It first waits for open transactions, which may hide records of
the key.

Earlier values stay until compaction or retention removes them. Before it
writes, and in a dry run, the command says when they will be gone, and names the
places in which they stay, such as dead-letter topics, forks and tables.`,
		Example: `  chronik delete-key orders 4711 --dry-run
  chronik delete-key orders 4711`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error { return d.run(cmd, args[0], args[1]) },
	}
	d.ClusterFlags = connect.AddClusterFlags(cmd)
	cmd.Flags().StringVar(&d.keyDecoder, "key-decoder", "", "the `TYPE` of the key: text, hex, uuid, or a number such as int64")
	cmd.Flags().BoolVar(&d.allEncodings, "all-encodings", false, "delete all keys that look like KEY, such as those with other schema IDs")
	cmd.Flags().BoolVar(&d.dryRun, "dry-run", false, "check and print the tombstones, but write none")
	cmd.ValidArgsFunction = d.CompleteTopicThen(cobra.ShellCompDirectiveNoFileComp)
	return output.AddReport(cmd, "partitions")
}

func (d *deleting) run(cmd *cobra.Command, topic, key string) error {
	// A repeated tombstone is harmless, and only a request without idempotence can time out.
	client, err := d.Open(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite())
	if err != nil {
		return err
	}
	defer client.Close()
	if err := d.awaitTransactions(cmd, kadm.NewClient(client), topic); err != nil {
		return err
	}
	var v api.LatestView
	if err := d.getExact(cmd, d.latestPath(topic, key), &v); err != nil {
		return err
	}
	noteHints(cmd, v.Hints)
	if len(v.Records) == 0 {
		d.foretell(cmd, admin.Over(client), topic, key, false)
		return errAbsent(topic, key)
	}
	tombstones, err := d.tombstonesFor(v.Records)
	if err != nil {
		return err
	}
	if len(tombstones) == 0 {
		d.foretell(cmd, admin.Over(client), topic, key, true)
		return output.Printf(cmd, "key %q is already deleted\n", key)
	}
	if err := d.check(cmd, client, tombstones); err != nil {
		return err
	}
	d.foretell(cmd, admin.Over(client), topic, key, true)
	return d.write(cmd, client, tombstones)
}

// latestPath returns the path of the last records of a key, in all its encodings.
func (d *deleting) latestPath(topic, key string) string {
	query := url.Values{"key": {key}, "all_encodings": {"true"}, "timeout": {d.nodeTimeout()}}
	return topicPath(topic, "latest", decoder.Choice{Key: decoder.Name(d.keyDecoder)}, query)
}

// awaitTransactions waits until a search sees all records that the topic has now. Transactions that
// begin later do not prolong the wait.
func (d *deleting) awaitTransactions(cmd *cobra.Command, client *kadm.Client, topic string) error {
	const poll = 200 * time.Millisecond
	deadline := time.Now().Add(d.Timeout)
	ctx, cancel := context.WithTimeout(cmd.Context(), d.Timeout+connect.NodeTimeout)
	defer cancel()
	var ends kadm.ListedOffsets
	noted := false
	for {
		list := client.ListCommittedOffsets
		if ends == nil {
			list = client.ListEndOffsets
		}
		offsets, err := list(ctx, topic)
		err = cmp.Or(err, offsets.Error())
		switch {
		case errors.Is(err, kerr.UnknownTopicOrPartition):
			return fmt.Errorf("there is no topic %s", topic)
		case kerr.IsRetriable(err): // such as during an election
		case err != nil:
			return d.Explain(err)
		case ends == nil:
			ends = offsets
			continue
		default:
			if err = heldBack(ends, offsets); err == nil {
				return nil
			}
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("no tombstone was written: %w; try again, or raise --timeout", err)
		}
		if !noted {
			noted = true
			output.Note(cmd, "waiting: %v", err)
		}
		time.Sleep(poll)
	}
}

// heldBack returns an error if a partition's last stable offset is below its offset in ends.
func heldBack(ends, stable kadm.ListedOffsets) (err error) {
	ends.Each(func(end kadm.ListedOffset) {
		if at := stable[end.Topic][end.Partition].Offset; at < end.Offset {
			err = fmt.Errorf("an open transaction hides the records of %s/%d from offset %d on", end.Topic, end.Partition, at)
		}
	})
	return err
}

// tombstonesFor returns a tombstone for each of a key's last records that has a value. It copies
// the key's bytes, which are what compaction compares.
func (d *deleting) tombstonesFor(last []api.FoundRecord) (tombstones []*kgo.Record, _ error) {
	for i := range last {
		r := foundRecord(&last[i])
		if r.Value == nil {
			continue
		}
		if !d.allEncodings && len(tombstones) > 0 && !bytes.Equal(r.Key, tombstones[0].Key) {
			return nil, fmt.Errorf("different keys look like this one: %x and %x in hexadecimal; "+
				"name one with --key-decoder hex, or delete all with --all-encodings", tombstones[0].Key, r.Key)
		}
		headers := slices.DeleteFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key != serde.Key.Header() })
		tombstones = append(tombstones, &kgo.Record{Topic: r.Topic, Partition: r.Partition, Key: r.Key, Headers: headers})
	}
	slices.SortFunc(tombstones, func(a, b *kgo.Record) int { return cmp.Compare(a.Partition, b.Partition) })
	return tombstones, nil
}

// check asks the leaders whether they would accept all tombstones.
func (d *deleting) check(cmd *cobra.Command, client *kgo.Client, tombstones []*kgo.Record) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), d.Timeout)
	defer cancel()
	topics, err := kadm.NewClient(client).ListTopicsWithInternal(ctx, tombstones[0].Topic)
	if err != nil {
		return d.Explain(err)
	}
	for _, r := range tombstones {
		if err := checkAppend(ctx, client, topics[r.Topic], r); err != nil {
			return d.Explain(fmt.Errorf("no tombstone was written: %s/%d: %w", r.Topic, r.Partition, err))
		}
	}
	return nil
}

// write writes the tombstones, unless this is a dry run.
func (d *deleting) write(cmd *cobra.Command, client *kgo.Client, tombstones []*kgo.Record) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), d.Timeout)
	defer cancel()
	for _, r := range tombstones {
		verb := "would write"
		if !d.dryRun {
			verb = "wrote"
			if err := client.ProduceSync(ctx, r).FirstErr(); err != nil {
				return d.Explain(fmt.Errorf("write to %s/%d: %w; run the command again", r.Topic, r.Partition, err))
			}
		}
		output.ReportItem(cmd, "partitions", r.Partition)
		if err := output.Printf(cmd, "%s a tombstone to %s/%d\n", verb, r.Topic, r.Partition); err != nil {
			return err
		}
	}
	return nil
}

// checkAppend returns why the leader would refuse a tombstone.
func checkAppend(ctx context.Context, client *kgo.Client, topic kadm.TopicDetail, r *kgo.Record) error {
	if topic.Err != nil {
		return topic.Err
	}
	p, known := topic.Partitions[r.Partition]
	if !known || p.Leader < 0 {
		return errors.New("the partition has no leader")
	}
	b := record.NewBuilder()
	b.Add(time.Now().UnixMilli(), r.Key, nil, lists.Map(r.Headers, func(h kgo.RecordHeader) record.Header { return record.Header(h) })...)
	resp, err := kafkaapi.CheckAppend(r.Topic, kafka.TopicID(topic.ID), r.Partition, b.Build()).RequestWith(ctx, client.Broker(int(p.Leader)))
	if err != nil {
		return err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return errors.New("the leader has not checked the tombstone")
	}
	result := resp.Topics[0].Partitions[0]
	return connect.RefusedBy(result.ErrorCode, result.ErrorMessage)
}
