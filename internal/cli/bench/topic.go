package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/record"
	"chronik/internal/cli/connect"
)

// target is the topic of a workload.
type target struct {
	name    string
	id      kadm.TopicID
	tls     *tls.Config // nil for none
	leaders []string    // address of each partition's leader, as advertised
	start   []int64     // log end offset of each partition before the workload
	compact bool        // compacted: records need keys, and offsets have gaps
	client  *kgo.Client
	admin   *kadm.Client // of client
	drop    bool
}

// prepare checks the options, and creates the topic if it is missing.
func prepare(ctx context.Context, o *Options) (_ *target, err error) {
	if err := o.Check(); err != nil {
		return nil, err
	}
	client, err := o.connect(kgo.ClientID("chronik-bench"))
	if err != nil {
		return nil, fmt.Errorf("bench: %w", err)
	}
	defer func() {
		if err != nil {
			client.Close()
		}
	}()
	t := &target{name: o.Topic, tls: o.tls, client: client, admin: kadm.NewClient(client), drop: o.drops}
	if t.name == "" {
		t.name = fmt.Sprintf("bench-%08x", rand.Uint32())
		t.drop = !o.KeepTopic
	}
	config := map[string]*string{}
	for k, v := range o.TopicConfig {
		config[k] = &v
	}
	_, err = t.admin.CreateTopic(ctx, o.Partitions, o.Replicas, config, t.name)
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return nil, fmt.Errorf("bench: create topic %s at %v: %w", t.name, o.Bootstrap, err)
	}
	if err != nil && o.Topic != "" && o.Exists != nil {
		o.Exists()
	}
	if err := t.locate(ctx); err != nil {
		return nil, err
	}
	if t.compact, err = t.compacted(ctx); err != nil && o.Verify {
		return nil, err
	}
	o.Partitions, o.keys = int32(len(t.leaders)), t.compact
	return t, nil
}

// onTopic prepares the topic, runs the workload, and deletes the topic if it is temporary.
func onTopic[R any](ctx context.Context, o *Options, run func(context.Context, *Options, *target) (*R, error)) (*R, error) {
	t, err := prepare(ctx, o)
	if err != nil {
		return nil, err
	}
	r, err := run(ctx, o, t)
	return r, errors.Join(err, t.close(context.WithoutCancel(ctx)))
}

// dial connects to the leader of a partition.
func (t *target) dial(ctx context.Context, partition int32) (net.Conn, error) {
	dial := new(net.Dialer).DialContext
	if t.tls != nil {
		dial = (&tls.Dialer{Config: t.tls}).DialContext
	}
	conn, err := dial(ctx, "tcp", t.leaders[partition])
	if err != nil {
		return nil, fmt.Errorf("bench: connect to the leader of %s/%d: %w", t.name, partition, err)
	}
	return conn, nil
}

// compacted reports whether the topic's cleanup.policy contains compact.
func (t *target) compacted(ctx context.Context) (bool, error) {
	configs, err := t.admin.DescribeTopicConfigs(ctx, t.name)
	if err == nil {
		var c kadm.ResourceConfig
		if c, err = configs.On(t.name, nil); err == nil {
			err = c.Err
		}
		for _, kv := range c.Configs {
			if err == nil && kv.Key == "cleanup.policy" {
				return strings.Contains(kv.MaybeValue(), "compact"), nil
			}
		}
	}
	if err == nil {
		err = errors.New("missing in the response")
	}
	return false, fmt.Errorf("bench: cleanup.policy of %s: %w", t.name, err)
}

// locate waits until every partition has a leader and reads the log end offsets.
func (t *target) locate(ctx context.Context) error {
	for try := 0; ; try++ {
		meta, err := t.admin.Metadata(ctx, t.name)
		if err != nil {
			return fmt.Errorf("bench: metadata of %s: %w", t.name, err)
		}
		if ok := t.leadersOf(meta); ok {
			break
		}
		if try == 200 {
			return fmt.Errorf("bench: topic %s has partitions without a leader", t.name)
		}
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
	ends, err := t.ends(ctx)
	t.start = ends
	return err
}

func (t *target) leadersOf(meta kadm.Metadata) bool {
	topic := meta.Topics[t.name]
	if topic.Err != nil || len(topic.Partitions) == 0 {
		return false
	}
	t.id, t.leaders = topic.ID, make([]string, len(topic.Partitions))
	for _, p := range topic.Partitions.Sorted() {
		for _, b := range meta.Brokers {
			if b.NodeID == p.Leader && p.Err == nil {
				t.leaders[p.Partition] = net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))
			}
		}
		if t.leaders[p.Partition] == "" {
			return false
		}
	}
	return true
}

// ends returns the log end offsets. It retries for 10 s, because a new leader may not know the high
// watermark yet.
func (t *target) ends(ctx context.Context) (ends []int64, err error) {
	for range 200 {
		if ends, err = t.offsets(ctx, "end", t.admin.ListEndOffsets); !kerr.IsRetriable(err) || sleep(ctx, 50*time.Millisecond) != nil {
			return ends, err
		}
	}
	return ends, err
}

// ranges returns the log start offset and the log end offset of each partition.
func (t *target) ranges(ctx context.Context) (starts, ends []int64, err error) {
	if ends, err = t.ends(ctx); err == nil {
		starts, err = t.offsets(ctx, "start", t.admin.ListStartOffsets)
	}
	return starts, ends, err
}

// fromStart makes a client consume the records that the workload produces.
func (t *target) fromStart() kgo.Opt {
	from := map[int32]kgo.Offset{}
	for p, end := range t.start {
		from[int32(p)] = kgo.NewOffset().At(end)
	}
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{t.name: from})
}

func (t *target) offsets(
	ctx context.Context, which string, list func(context.Context, ...string) (kadm.ListedOffsets, error),
) ([]int64, error) {
	listed, err := list(ctx, t.name)
	if err != nil {
		return nil, fmt.Errorf("bench: %s offsets of %s: %w", which, t.name, err)
	}
	offsets := make([]int64, len(t.leaders))
	for p := range offsets {
		o, _ := listed.Lookup(t.name, int32(p))
		if o.Err != nil {
			return nil, fmt.Errorf("bench: %s offset of %s/%d: %w", which, t.name, p, o.Err)
		}
		offsets[p] = o.Offset
	}
	return offsets, nil
}

// close deletes the topic if it is temporary.
func (t *target) close(ctx context.Context) error {
	defer t.admin.Close()
	if !t.drop {
		return nil
	}
	if err := connect.PurgeTopics(ctx, t.client, t.name); err != nil {
		return fmt.Errorf("bench: delete topic %s: %w", t.name, err)
	}
	return nil
}

// verify reads back the records of the workload. Offsets must have no gaps, batches must be valid,
// and each connection's batch must be stored as often as it was acknowledged, or more often if
// requests failed. In a compacted topic, verify counts offsets instead of records, and allows gaps.
func verify(ctx context.Context, o *Options, t *target, r *Report, acked []ack) error {
	ends, err := t.ends(ctx)
	if err != nil {
		return err
	}
	stored := map[uint32]int64{}
	var records, bytes int64
	for p := range t.leaders {
		n, size, err := scan(ctx, t, int32(p), t.start[p], ends[p], stored)
		if err != nil {
			return err
		}
		if t.compact {
			n = ends[p] - t.start[p]
		}
		records, bytes = records+n, bytes+size
	}
	want := int64(0)
	for _, a := range acked {
		want += a.records
		if o.Driver != DriverRaw || t.compact || o.TopicConfig["message.timestamp.type"] == "LogAppendTime" {
			continue // the batches are unknown: only count records
		}
		if got := stored[a.crc]; got < a.batches || r.Errors == 0 && got != a.batches {
			return fmt.Errorf("bench: %s/%d has %d of %d acknowledged batches of one connection", t.name, a.partition, got, a.batches)
		}
	}
	exact := r.Errors == 0 && o.Driver != driverJava // which is stopped with requests in flight
	if records < want || exact && records != want {
		return fmt.Errorf("bench: %s has %d records, but %d were acknowledged", t.name, records, want)
	}
	r.Verified = fmt.Sprintf("%d acknowledged records, each once, %d MB", want, bytes/1e6)
	if t.compact {
		r.Verified = fmt.Sprintf("%d acknowledged records have offsets; %d MB left by compaction, in order", want, bytes/1e6)
	}
	return nil
}

// emptyFetches is the number of consecutive empty fetches after which the rest of a compacted
// partition counts as empty.
const emptyFetches = 5

// scan reads a partition. It adds the number of batches by CRC to stored.
func scan(ctx context.Context, t *target, p int32, from, end int64, stored map[uint32]int64) (records, bytes int64, err error) {
	r, err := openReader(ctx, t, p, 4<<20, from)
	if err != nil {
		return 0, 0, err
	}
	defer closeWith(ctx, r.conn)()
	expect := from
	visit := func(b record.Batch) error {
		if err := follows(b, expect, t.compact); err != nil {
			return err
		}
		stored[b.CRC()]++
		records += int64(b.Count())
		bytes += int64(len(b))
		expect = int64(b.LastOffset()) + 1
		return nil
	}
	for empty := 0; r.next < end && empty < emptyFetches; empty++ {
		n, err := r.fetch(visit)
		if err != nil {
			return 0, 0, fmt.Errorf("bench: read %s/%d back at offset %d: %w", t.name, p, r.next, err)
		}
		if n > 0 || !t.compact {
			empty = -1
		}
	}
	return records, bytes, nil
}

// follows checks that a batch is valid and starts at the expected offset, or later if gaps are
// allowed.
func follows(b record.Batch, expect int64, gaps bool) error {
	if base := int64(b.BaseOffset()); base != expect && (!gaps || base < expect) {
		return fmt.Errorf("offset %d follows %d", base, expect)
	}
	if !b.VerifyCRC() {
		return fmt.Errorf("invalid CRC of the batch at offset %d", b.BaseOffset())
	}
	return nil
}
