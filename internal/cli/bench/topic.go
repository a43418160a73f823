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

	"chronik/internal/base/clock"
	"chronik/internal/base/record"
	"chronik/internal/cli/connect"
)

// Target is the topic of a workload.
type Target struct {
	Name    string
	ID      kadm.TopicID
	tls     *tls.Config // nil without TLS
	leaders []string    // address of each partition's leader, as advertised
	Start   []int64     // log end offset of each partition before the workload
	compact bool        // compacted: records need keys, and offsets have gaps
	Client  *kgo.Client
	Admin   *kadm.Client // wraps client
	Drop    bool
}

// Prepare checks the options, and creates the topic if it is missing.
func Prepare(ctx context.Context, o *Options) (_ *Target, err error) {
	if err := o.Check(); err != nil {
		return nil, err
	}
	client, err := o.Connect(kgo.ClientID("chronik-bench"))
	if err != nil {
		return nil, fmt.Errorf("bench: %w", err)
	}
	defer func() {
		if err != nil {
			client.Close()
		}
	}()
	t := &Target{Name: o.Topic, tls: o.TLS, Client: client, Admin: kadm.NewClient(client), Drop: o.Drops}
	if t.Name == "" {
		t.Name = fmt.Sprintf("bench-%08x", rand.Uint32())
		t.Drop = !o.KeepTopic
	}
	config := map[string]*string{}
	for k, v := range o.TopicConfig {
		config[k] = &v
	}
	created, err := t.Admin.CreateTopic(ctx, o.Partitions, o.Replicas, config, t.Name)
	if code, ok := errors.AsType[*kerr.Error](err); ok && created.ErrMessage != "" && code != kerr.TopicAlreadyExists {
		err = fmt.Errorf("%w (the broker says: %s)", err, created.ErrMessage)
	}
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return nil, fmt.Errorf("bench: create topic %s at %v: %w", t.Name, o.Bootstrap, err)
	}
	if err != nil && o.Topic != "" && o.Exists != nil {
		o.Exists()
	}
	if err := t.Locate(ctx); err != nil {
		return nil, err
	}
	if t.compact, err = t.compacted(ctx); err != nil && o.Verify {
		return nil, err
	}
	o.Partitions, o.keys = int32(len(t.leaders)), t.compact
	return t, nil
}

// OnTopic prepares the topic, runs the workload, and deletes the topic if it is temporary.
func OnTopic[R any](ctx context.Context, o *Options, run func(context.Context, *Options, *Target) (*R, error)) (*R, error) {
	t, err := Prepare(ctx, o)
	if err != nil {
		return nil, err
	}
	r, err := run(ctx, o, t)
	return r, errors.Join(err, t.Close(context.WithoutCancel(ctx)))
}

// dial connects to the leader of a partition.
func (t *Target) dial(ctx context.Context, partition int32) (net.Conn, error) {
	dial := new(net.Dialer).DialContext
	if t.tls != nil {
		dial = (&tls.Dialer{Config: t.tls}).DialContext
	}
	conn, err := dial(ctx, "tcp", t.leaders[partition])
	if err != nil {
		return nil, fmt.Errorf("bench: connect to the leader of %s/%d: %w", t.Name, partition, err)
	}
	return conn, nil
}

// compacted reports whether the topic's cleanup.policy contains compact.
func (t *Target) compacted(ctx context.Context) (bool, error) {
	configs, err := t.Admin.DescribeTopicConfigs(ctx, t.Name)
	if err == nil {
		var c kadm.ResourceConfig
		if c, err = configs.On(t.Name, nil); err == nil {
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
	return false, fmt.Errorf("bench: cleanup.policy of %s: %w", t.Name, err)
}

// Locate waits until every partition has a leader and reads the log end offsets.
func (t *Target) Locate(ctx context.Context) error {
	for try := 0; ; try++ {
		meta, err := t.Admin.Metadata(ctx, t.Name)
		if err != nil {
			return fmt.Errorf("bench: metadata of %s: %w", t.Name, err)
		}
		if ok := t.leadersOf(meta); ok {
			break
		}
		if try == 200 {
			return fmt.Errorf("bench: topic %s has partitions without a leader", t.Name)
		}
		if err := clock.Pause(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
	ends, err := t.Ends(ctx)
	t.Start = ends
	return err
}

func (t *Target) leadersOf(meta kadm.Metadata) bool {
	topic := meta.Topics[t.Name]
	if topic.Err != nil || len(topic.Partitions) == 0 {
		return false
	}
	t.ID, t.leaders = topic.ID, make([]string, len(topic.Partitions))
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

// Ends returns the log end offsets. It retries for 10 s, because a new leader may not know the high
// watermark yet.
func (t *Target) Ends(ctx context.Context) (ends []int64, err error) {
	for range 200 {
		if ends, err = t.offsets(ctx, "end", t.Admin.ListEndOffsets); !kerr.IsRetriable(err) || clock.Pause(ctx, 50*time.Millisecond) != nil {
			return ends, err
		}
	}
	return ends, err
}

// Ranges returns the log start offset and the log end offset of each partition.
func (t *Target) Ranges(ctx context.Context) (starts, ends []int64, err error) {
	if ends, err = t.Ends(ctx); err == nil {
		starts, err = t.offsets(ctx, "start", t.Admin.ListStartOffsets)
	}
	return starts, ends, err
}

// FromStart makes a client consume the records that the workload produces.
func (t *Target) FromStart() kgo.Opt {
	from := map[int32]kgo.Offset{}
	for p, end := range t.Start {
		from[int32(p)] = kgo.NewOffset().At(end)
	}
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{t.Name: from})
}

func (t *Target) offsets(
	ctx context.Context, which string, list func(context.Context, ...string) (kadm.ListedOffsets, error),
) ([]int64, error) {
	listed, err := list(ctx, t.Name)
	if err != nil {
		return nil, fmt.Errorf("bench: %s offsets of %s: %w", which, t.Name, err)
	}
	offsets := make([]int64, len(t.leaders))
	for p := range offsets {
		o, _ := listed.Lookup(t.Name, int32(p))
		if o.Err != nil {
			return nil, fmt.Errorf("bench: %s offset of %s/%d: %w", which, t.Name, p, o.Err)
		}
		offsets[p] = o.Offset
	}
	return offsets, nil
}

// Close deletes the topic if it is temporary.
func (t *Target) Close(ctx context.Context) error {
	defer t.Admin.Close()
	if !t.Drop {
		return nil
	}
	if err := connect.PurgeTopics(ctx, t.Client, t.Name); err != nil {
		return fmt.Errorf("bench: delete topic %s: %w", t.Name, err)
	}
	return nil
}

// Verify reads back the records of the workload. Offsets must have no gaps, batches must be valid,
// and each connection's batch must be stored as often as it was acknowledged, or more often if
// requests failed. In a compacted topic, it counts offsets instead of records, and allows gaps.
func Verify(ctx context.Context, o *Options, t *Target, r *Report, acked []Ack) error {
	ends, err := t.Ends(ctx)
	if err != nil {
		return err
	}
	stored := map[uint32]int64{}
	var records, bytes int64
	for p := range t.leaders {
		n, size, err := scan(ctx, t, int32(p), t.Start[p], ends[p], stored)
		if err != nil {
			return err
		}
		if t.compact {
			n = ends[p] - t.Start[p]
		}
		records, bytes = records+n, bytes+size
	}
	want := int64(0)
	for _, a := range acked {
		want += a.Records
		if o.Driver != DriverRaw || t.compact || o.TopicConfig["message.timestamp.type"] == "LogAppendTime" {
			continue // the stored batches may differ from the sent ones: only count records
		}
		if got := stored[a.crc]; got < a.Batches || r.Errors == 0 && got != a.Batches {
			return fmt.Errorf("bench: %s/%d has %d of %d acknowledged batches of one connection", t.Name, a.partition, got, a.Batches)
		}
	}
	exact := r.Errors == 0 && o.Driver != DriverJava // the Java producer is stopped with requests in flight
	if records < want || exact && records != want {
		return fmt.Errorf("bench: %s has %d records, but %d were acknowledged", t.Name, records, want)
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
func scan(ctx context.Context, t *Target, p int32, from, end int64, stored map[uint32]int64) (records, bytes int64, err error) {
	r, err := OpenReader(ctx, t, p, 4<<20, from)
	if err != nil {
		return 0, 0, err
	}
	defer CloseWith(ctx, r.Conn)()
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
	for empty := 0; r.Next < end && empty < emptyFetches; empty++ {
		n, err := r.Fetch(visit)
		if err != nil {
			return 0, 0, fmt.Errorf("bench: read %s/%d back at offset %d: %w", t.Name, p, r.Next, err)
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
