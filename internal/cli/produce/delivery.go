package produce

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/producer"
)

// delivery produces records to one topic in order and counts acknowledgements.
type delivery struct {
	cmd         *cobra.Command
	flags       *connect.Flags
	topic       string
	open        func(batchBytes int) (*kgo.Client, error)
	client      *kgo.Client
	batchBytes  int // maximum batch size of d.client
	large       *kgo.Client
	largeBytes  int      // maximum batch size of d.large
	partitions  int      // known partitions of the topic
	validation  []string // the topic's keys that turn on schema validation, with their values
	recordLimit string   // the value of recordLimitKey, if it is set
	topicBytes  int      // the topic's max.message.bytes; 0 if unknown
	compacted   bool
	idHeader    string // the topic's chronik.dedup.header, if it is known
	firstAlone  bool   // the next record is acknowledged before any other is sent; see tryWithoutKeys
	missing     bool   // the topic did not exist at the start
	expiry      expiry
	timestamps  timestampLimits

	ctx    context.Context // used by all produce calls; canceled with a cause on timeout
	stop   context.CancelCauseFunc
	broken chan struct{} // closed when sending has to stop
	once   sync.Once     // closes broken
	mu     struct {
		sync.Mutex
		sent, acked, failed int64
		duplicates          int64     // of the acknowledged records
		since               time.Time // time of the last acknowledgement, or the first unacknowledged record
		first               error
	}
}

// batchBytesMax is the maximum batch size, even if the topic allows larger batches. It is Kafka's
// default for topics.
const batchBytesMax = 1_000_012

// openDelivery connects and reads the maximum batch size of the topic.
func openDelivery(cmd *cobra.Command, c *connect.Flags, p *produceFlags, topic string) (*delivery, error) {
	d := &delivery{cmd: cmd, flags: c, topic: topic, broken: make(chan struct{}), batchBytes: batchBytesMax}
	described := false
	err := c.WithAdmin(cmd, func(ctx context.Context, admin *kadm.Client) error {
		configs, err := admin.DescribeTopicConfigs(ctx, topic)
		if err != nil {
			return nil // ignore the error: a producer need not be allowed to read the configuration
		}
		resource, _ := configs.On(topic, nil) // a missing topic has no configuration
		d.missing = errors.Is(resource.Err, kerr.UnknownTopicOrPartition)
		described = d.missing || len(resource.Configs) > 0
		d.expiry.learn(resource.Configs)
		d.timestamps = timestampLimitsOf(resource.Configs)
		for _, config := range resource.Configs {
			if n, err := strconv.Atoi(config.MaybeValue()); config.Key == "max.message.bytes" && err == nil {
				d.batchBytes = min(n, batchBytesMax)
				d.topicBytes = n
			}
			if config.Key == dedupHeaderKey {
				d.idHeader = config.MaybeValue()
			}
			if config.Key == "cleanup.policy" {
				d.compacted = strings.Contains(config.MaybeValue(), "compact")
			}
			if config.Key == recordLimitKey && config.Source != kmsg.ConfigSourceDefaultConfig {
				d.recordLimit = config.MaybeValue()
			}
			if strings.HasSuffix(config.Key, ".schema.validation") && !strings.EqualFold(config.MaybeValue(), "false") {
				d.validation = append(d.validation, config.Key+"="+config.MaybeValue())
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	d.open = func(batchBytes int) (*kgo.Client, error) {
		opts, err := p.options(batchBytes)
		if err != nil {
			return nil, err
		}
		if d.idHeader != "" || !described {
			opts = append(opts, kgo.SoftwareNameAndVersion(kafkaapi.CountingSoftware, "1"))
		}
		return c.Open(append(opts, kgo.DefaultProduceTopic(topic))...)
	}
	if d.client, err = d.open(d.batchBytes); err != nil {
		return nil, err
	}
	d.ctx, d.stop = context.WithCancelCause(cmd.Context())
	go d.watch()
	return d, nil
}

// errSilent is the cause with which watch cancels the delivery.
var errSilent = errors.New("no record acknowledged")

// watch cancels the delivery if no record is acknowledged within --timeout. The client's own
// timeout starts at the records' timestamps, which may be old, and would fail records that are
// queued on a slow connection.
func (d *delivery) watch() {
	for clock.Sleep(d.ctx, clock.System{}, 100*time.Millisecond) {
		d.mu.Lock()
		silent := d.mu.sent > d.mu.acked+d.mu.failed && time.Since(d.mu.since) > d.flags.Timeout
		d.mu.Unlock()
		if silent {
			d.stop(errSilent)
		}
	}
}

// check returns an error if a record's partition does not exist, and errStopped if the delivery
// has failed.
func (d *delivery) check(r *kgo.Record, from place) error {
	if chans.Closed(d.broken) {
		return errStopped
	}
	if int(r.Partition) >= d.partitions && r.Partition >= 0 {
		if err := d.checkPartition(r.Partition); err != nil {
			return fmt.Errorf("%v: %w", from, err)
		}
	}
	return nil
}

// checkSettings returns an error if the topic's settings, as far as known, rule out a record.
func (d *delivery) checkSettings(r *kgo.Record, compressed bool) error {
	if d.compacted && r.Key == nil {
		return fmt.Errorf("the record has no key, but topic %s is compacted; --key-field takes keys from a column or field", d.topic)
	}
	const overheadMin = 68 // of a batch with one record
	size := overheadMin + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value)
	}
	if !compressed && d.topicBytes > 0 && size > d.topicBytes {
		return d.explain(r.Partition, kerr.MessageTooLarge)
	}
	return d.timestamps.check(r.Timestamp)
}

// send produces a record that passes check.
func (d *delivery) send(r *kgo.Record, from place) error {
	if err := d.check(r, from); err != nil {
		return err
	}
	if r.Timestamp.UnixMilli() >= 0 {
		d.expiry.add(r.Timestamp, from)
		d.warnOfExpiry(false)
	}
	client, size := d.client, recordBytes(r)
	if size > d.batchBytes {
		// The record exceeds the usual batch size, but may fit after compression, or the topic may
		// allow its size. Use a client with larger batches.
		if err := d.makeRoom(size); err != nil {
			return err
		}
		client = d.large
	}
	d.mu.Lock()
	if d.mu.sent == d.mu.acked+d.mu.failed {
		d.mu.since = time.Now()
	}
	d.mu.sent++
	d.mu.Unlock()
	client.Produce(d.ctx, r, func(r *kgo.Record, err error) { d.done(from, r, err) })
	if d.firstAlone {
		d.firstAlone = false
		return d.sendFirst(client)
	}
	if client == d.large {
		return client.Flush(d.cmd.Context()) // keeps the order with later records
	}
	return nil
}

// tryWithoutKeys is called if the first record has no key. Such a record ends a compaction that the
// topic has only inherited, provided that no other record precedes it.
func (d *delivery) tryWithoutKeys() error {
	if !d.compacted {
		return nil
	}
	return d.flags.WithClient(d.cmd, func(ctx context.Context, client *kgo.Client) error {
		const key = kafkaapi.InheritedPolicyKey
		described, err := admin.Over(client).Config(ctx, kmsg.ConfigResourceTypeTopic, d.topic, key)
		d.firstAlone = described.Value(key) == "true"
		d.compacted = !d.firstAlone
		return err
	})
}

// sendFirst waits for the only record that was sent. If it fails, so would the others.
func (d *delivery) sendFirst(client *kgo.Client) error {
	err := client.Flush(d.cmd.Context())
	if err == nil && d.acked() == 0 {
		return errStopped
	}
	return err
}

// makeRoom waits for all acknowledgements and opens a client for larger records.
func (d *delivery) makeRoom(size int) (err error) {
	if err := d.client.Flush(d.cmd.Context()); err != nil || size <= d.largeBytes {
		return err
	}
	if d.large != nil {
		d.large.Close()
	}
	d.largeBytes = 2 * size
	d.large, err = d.open(d.largeBytes)
	return err
}

// errStopped stops reading the input after a record has failed. The record's own error is returned
// by flush.
var errStopped = errors.New("stopped")

// recordBytes returns an upper bound of the size of an uncompressed batch with only this record.
func recordBytes(r *kgo.Record) int {
	const number = 10 // maximum bytes of a varint
	n := 61 + 6*number + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += 2*number + len(h.Key) + len(h.Value)
	}
	return n
}

// checkPartition returns an error if the topic does not have the partition.
func (d *delivery) checkPartition(partition int32) error {
	err := d.flags.WithAdmin(d.cmd, func(ctx context.Context, admin *kadm.Client) error { // d.client would create the topic
		topics, err := admin.ListTopicsWithInternal(ctx, d.topic)
		d.partitions = len(topics[d.topic].Partitions)
		return err
	})
	switch {
	case err != nil:
		return err
	case int(partition) < d.partitions:
		return nil
	case d.partitions > 0:
		return fmt.Errorf("partition %d: topic %s has only %s: add some with `chronik topic alter %s --partitions %d`, or use --partition -1 to select by key",
			partition, d.topic, human.Count(d.partitions, "partition"), d.topic, partition+1)
	case partition == 0: // the first record creates the topic
		d.partitions = 1
		return nil
	}
	return fmt.Errorf("partition %d: topic %s does not exist: run `chronik topic create %s --partitions %d`, or use --partition -1 to select by key",
		partition, d.topic, d.topic, partition+1)
}

// breakOff stops sending.
func (d *delivery) breakOff() { d.once.Do(func() { close(d.broken) }) }

func (d *delivery) done(from place, r *kgo.Record, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.mu.acked++
		if kafkaapi.CountsAsDuplicate(r.Offset) {
			d.mu.duplicates++
		}
		d.mu.since = time.Now()
		return
	}
	if d.mu.failed++; d.mu.first == nil {
		d.mu.first = fmt.Errorf("%v: %w", from, d.explain(r.Partition, err))
	}
	if !ofRecord(err) {
		d.breakOff()
	}
}

// ofRecord reports whether an error concerns only one record.
func ofRecord(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) ||
		errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.InvalidTimestamp)
}

// explain adds the next step to the error of a record. index is -1 if it has no partition yet.
func (d *delivery) explain(index int32, err error) error {
	partition := fmt.Sprintf("%s/%d", d.topic, max(index, 0))
	if cause := context.Cause(d.ctx); errors.Is(cause, errSilent) {
		return fmt.Errorf("%w within --timeout %v: `chronik explain %s` shows what a partition waits for%s",
			cause, d.flags.Timeout, partition, d.flags.FailingConnection())
	} else if cause != nil {
		return cause
	}
	if errors.Is(err, kerr.MessageTooLarge) {
		return fmt.Errorf("%w\nTo raise the limit, run `chronik topic alter %s --config max.message.bytes=BYTES`", err, d.topic)
	}
	if errors.Is(err, kerr.InvalidTimestamp) {
		return fmt.Errorf("%w\nThis or a later record of the batch exceeds the topic's %s or %s", err, futureLimitKey, pastLimitKey)
	}
	if errors.Is(err, kerr.InvalidRecord) { // the client drops the broker's message
		return d.explainInvalid(err)
	}
	if errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.ClusterAuthorizationFailed) { // the second error means that the user may not write to any topic
		return fmt.Errorf("produce to topic %s: %w", d.topic, err)
	}
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return fmt.Errorf("%w\nTo create the topic, run `chronik topic create %s`", err, d.topic)
	}
	return d.flags.ExplainIn(partition, err)
}

const (
	recordLimitKey = "max.decompressed.message.bytes"
	dedupHeaderKey = config.DedupHeaderKey
)

func (d *delivery) explainInvalid(err error) error {
	if d.recordLimit != "" {
		err = fmt.Errorf("%w\nTopic %s refuses a compressed record above %s bytes (%s)", err, d.topic, d.recordLimit, recordLimitKey)
	}
	if d.idHeader != "" {
		err = fmt.Errorf("%w\nIf topic %s has several partitions, a record with the header %s needs a key (%s)",
			err, d.topic, d.idHeader, dedupHeaderKey)
		if len(d.validation) == 0 {
			return err
		}
	}
	if len(d.validation) == 0 { // also empty if the user may not read the topic's configuration
		return fmt.Errorf("%w\nA compacted topic needs keys, and a topic that validates schemas needs --schema or --key-schema", err)
	}
	return fmt.Errorf("%w\nTopic %s validates records (%s), and this or a later record of the batch has failed: "+
		"encode them with --schema or --key-schema, and a subject of this topic. "+
		"The leader logs the cause as \"batch refused by schema validation\"", err, d.topic, strings.Join(d.validation, ", "))
}

func (d *delivery) acked() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.acked
}

// noteDuplicates says how many of the acknowledged records the topic already had.
func (d *delivery) noteDuplicates() {
	d.mu.Lock()
	duplicates, acked := d.mu.duplicates, d.mu.acked
	d.mu.Unlock()
	if duplicates > 0 {
		output.Note(d.cmd, "%s", producer.DuplicatesNote(duplicates, acked))
	}
}

// flush waits for all acknowledgements and returns the first error.
func (d *delivery) flush() error {
	err := d.client.Flush(d.cmd.Context())
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.first != nil {
		err = errors.Join(err, fmt.Errorf("%d of %d records were not acknowledged; first error: %w", d.mu.failed, d.mu.failed+d.mu.acked, d.mu.first))
	}
	return err
}

func (d *delivery) close() {
	d.stop(nil)
	d.client.Close()
	if d.large != nil {
		d.large.Close()
	}
}
