package deadletter

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/share"
	"chronik/internal/node/producer"
)

const (
	// bundlesMax is the most bundles that a node holds in memory. A bundle is full at bundleBytes.
	bundlesMax, bundleBytes = 16, 1 << 20
	// copyBytesMax is the size of the largest record that is copied into a letter. Larger ones
	// would delay the heartbeats that share the connection between nodes.
	copyBytesMax = 16 << 20
)

// Options configure a Writer.
type Options struct {
	Cluster  producer.Cluster // acts with all permissions and without quotas
	Config   *config.Live
	Replicas *replica.Manager
	Codecs   *record.Codecs
	Clock    clock.Clock
	// MayCopy reports whether a group with this configuration may copy the records of a topic.
	MayCopy func(group map[string]string, source string) bool
}

// Writer implements share.DeadLetters. It is safe for concurrent use.
type Writer struct {
	o        Options
	producer producer.Producer
	slots    chans.Semaphore // limits the bundles in progress
}

// New returns a Writer. It runs nothing in the background.
func New(o Options) *Writer {
	w := &Writer{o: o, slots: make(chans.Semaphore, o.Config.Load().Memory.Count(bundlesMax, 2))}
	w.producer.Clock = o.Clock
	return w
}

// Write implements share.DeadLetters. If the group no longer has a dead-letter topic, it succeeds
// without writing.
func (w *Writer) Write(ctx context.Context, key share.Key, runs []share.Run) (kafka.Offset, error) {
	if len(runs) == 0 {
		return 0, nil
	}
	end := runs[len(runs)-1].End
	for runs = slices.Clone(runs); len(runs) > 0; {
		first := runs[0].First
		b, err := contain.Get(func() (*bundle, error) { return w.begin(ctx, key, runs) })
		if err != nil {
			return first, err
		}
		if b == nil {
			break
		}
		committed, err := contain.Get(func() (kafka.Offset, error) { return w.write(ctx, key.Partition, b) })
		if err != nil {
			return max(first, committed), err
		}
		runs = b.runs
	}
	return end, nil
}

// begin returns an empty bundle for the group's current configuration; nil if the group has no
// dead-letter topic.
func (w *Writer) begin(ctx context.Context, key share.Key, runs []share.Run) (*bundle, error) {
	img := w.o.Cluster.Image()
	values := img.Config(metadata.Resource{Type: metadata.GroupResource, Name: key.Group})
	group, source := w.o.Config.Load().ResolveShareGroup(values), img.TopicByID(key.Partition.Topic)
	switch {
	case group.DeadLetterTopic == "":
		return nil, nil
	case source == nil:
		return nil, kafka.ErrUnknownTopicID.With("the topic was deleted")
	case source.Name == group.DeadLetterTopic:
		return nil, fmt.Errorf("the group reads its own dead-letter topic %s, so failed records would loop forever: "+
			"set its %s to another topic", source.Name, config.DeadLetterTopicKey)
	}
	target, err := w.target(ctx, group.DeadLetterTopic)
	if err != nil {
		return nil, err
	}
	b := &bundle{
		runs: runs, target: target.Name, partition: key.Partition.Partition % int32(target.Partitions.Len()),
		common: Letter{Topic: source.Name, TopicID: source.FirstID().String(), Partition: key.Partition.Partition,
			Group: key.Group, Copy: Full},
	}
	// Fail at once if the partition cannot take writes. The producer would wait for it, and hold a
	// slot that other groups need.
	if p := target.Partitions.At(b.partition); p.Leader == kafka.NoLeader || len(p.ISR) < img.MinInsyncReplicas(target, len(p.Replicas)) {
		return nil, kafka.ErrNotEnoughReplicas.With("the dead-letter topic lacks a leader or in-sync replicas: see `chronik explain %s/%d`",
			b.target, b.partition)
	}
	if !group.CopyRecord {
		b.common.Copy = Disabled
	} else if !w.o.MayCopy(values, source.Name) {
		b.common.Copy = Denied
	}
	return b, nil
}

// target returns the dead-letter topic with that name. It creates a missing topic if automatic
// creation is enabled.
func (w *Writer) target(ctx context.Context, name string) (*metadata.Topic, error) {
	cfg := w.o.Config.Load()
	if w.o.Cluster.Image().Topic(name) == nil {
		if err := cfg.CheckDeadLetterTopic(name, false, nil); err != nil {
			return nil, err
		}
		if err := w.create(ctx, name); err != nil {
			return nil, fmt.Errorf("create the dead-letter topic %s: %w", name, err)
		}
	}
	t := w.o.Cluster.Image().Topic(name)
	if t == nil {
		return nil, kafka.ErrLeaderNotAvailable.With("the dead-letter topic %s is being created", name)
	}
	return t, cfg.CheckDeadLetterTopic(name, true, t.Config)
}

func (w *Writer) create(ctx context.Context, name string) error {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: -1, ReplicationFactor: -1,
		Configs: []kmsg.CreateTopicsRequestTopicConfig{
			{Name: config.DeadLetterEnableKey, Value: kmsg.StringPtr("true")},
			{Name: "cleanup.policy", Value: kmsg.StringPtr("delete")},
		}}}
	resp, err := w.o.Cluster.Call(ctx, w.o.Cluster.Self(), req)
	if err != nil {
		return err
	}
	t := resp.(*kmsg.CreateTopicsResponse).Topics[0]
	switch err = kafka.ByCode(t.ErrorCode); {
	case err == nil, errors.Is(err, kafka.ErrTopicAlreadyExists):
		return nil
	case t.ErrorMessage != nil:
		return errors.New(*t.ErrorMessage)
	}
	return err
}

// write fills a bundle and produces it. On failure, it returns the source offset of the first
// record whose letter was not written, or NoOffset.
func (w *Writer) write(ctx context.Context, source kafka.TopicPartition, b *bundle) (kafka.Offset, error) {
	if err := w.slots.Acquire(ctx); err != nil {
		return kafka.NoOffset, err
	}
	defer w.slots.Release()
	if err := w.fill(ctx, source, b); err != nil {
		return kafka.NoOffset, fmt.Errorf("read %s-%d for dead letters: %w", b.common.Topic, b.common.Partition, err)
	}
	for letters := b.letters; len(letters) > 0; {
		now := wall.Now(w.o.Clock).UnixMilli() // with the original timestamp, retention might delete a dead letter at once
		for i := range letters {
			letters[i].Timestamp = now
		}
		results, err := w.producer.Produce(ctx, w.o.Cluster, producer.Request{Topic: b.target, Records: letters})
		if err == nil {
			letters, err = unwritten(letters, results)
		}
		if err != nil {
			return letters[0].Offset, fmt.Errorf("write dead letters to %s-%d: %w", b.target, b.partition, err)
		}
	}
	return kafka.NoOffset, nil
}

// unwritten returns the letters that were not written. Those that were too large are returned
// without their copy of the record, to be sent again. Any other failure is also returned as an
// error.
func unwritten(letters []producer.Record, results []producer.Result) ([]producer.Record, error) {
	var rest []producer.Record
	for i, r := range results {
		if r.Err == nil {
			continue
		}
		rest = append(rest, letters[i])
		if !errors.Is(r.Err, kafka.ErrMessageTooLarge) && !errors.Is(r.Err, kafka.ErrRecordListTooLarge) {
			return rest, r.Err
		}
		l, _, _ := Parse(letters[i].Headers)
		if l.Copy != Full {
			return rest, fmt.Errorf("%w; raise the topic's max.message.bytes", r.Err)
		}
		l.Copy = TooLarge
		rest[len(rest)-1].Record = record.Record{Offset: letters[i].Offset, Headers: l.AppendHeaders(nil)}
	}
	return rest, nil
}
