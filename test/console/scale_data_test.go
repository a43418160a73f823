//go:build integration

package console

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"chronik/internal/base/config"
	"chronik/internal/base/record"
	"chronik/internal/node/admin"
	"chronik/internal/testing/testkit"
)

// This file fills the cluster of TestScale.

const (
	scaleTopics, scaleGroups     = 10_000, 10_000
	scaleOffsets, scaleBatch     = 100_000_000, 10_000
	scaleJobs, scaleLetters      = 100_000, 10_000
	scaleSubjects, scaleVersions = 10_000, 100
	largeValueBytes              = 10_000_000

	largeTopic, valuesTopic = "large", "values"
	queueGroup, longSubject = "workers", "long-value"
)

// addOffsets writes the same compressed batch of small records many times, to another node than the
// one that serves the pages.
func (c *cluster) addOffsets(t *testing.T) {
	ctx, client := testkit.Context(t, 10*time.Minute), c.client(t)
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: largeTopic, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{2}}}}}
	created, err := create.RequestWith(ctx, client)
	check(t, err)
	check(t, kerr.ErrorForCode(created.Topics[0].ErrorCode))
	b, now := record.NewBuilder(), time.Now().UnixMilli()
	b.Codec = record.Zstd
	for range scaleBatch {
		b.Add(now, nil, []byte("1"))
	}
	batch, err := b.AppendTo(nil, new(record.Codecs))
	check(t, err)
	var sending errgroup.Group
	sending.SetLimit(16)
	for range scaleOffsets / scaleBatch {
		sending.Go(func() error {
			req := kmsg.NewPtrProduceRequest()
			req.Acks, req.TimeoutMillis = -1, 60_000
			req.Topics = []kmsg.ProduceRequestTopic{{Topic: largeTopic, TopicID: created.Topics[0].TopicID,
				Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}}
			resp, err := req.RequestWith(ctx, client.Broker(2))
			if err != nil {
				return err
			}
			return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
		})
	}
	check(t, sending.Wait())
}

func scaleTopic(i int) string { return fmt.Sprintf("topic-%05d", i) }

// addTopics creates topics with one partition and one replica.
func (c *cluster) addTopics(t *testing.T) {
	ctx, adm := testkit.Context(t, 10*time.Minute), c.admin(t)
	adm.SetTimeoutMillis(120_000)
	var names []string
	for i := range scaleTopics {
		names = append(names, scaleTopic(i))
	}
	for some := range slices.Chunk(names, 1000) {
		created, err := adm.CreateTopics(ctx, 1, 1, nil, some...)
		check(t, errors.Join(err, created.Error()))
	}
}

// addGroups commits offsets: each group has one in its own topic, and every tenth lags in the large
// topic.
func (c *cluster) addGroups(t *testing.T) {
	ctx, adm := testkit.Context(t, 10*time.Minute), c.admin(t)
	var committing errgroup.Group
	committing.SetLimit(64)
	for i := range scaleGroups {
		committing.Go(func() error {
			offsets := kadm.Offsets{}
			offsets.AddOffset(scaleTopic(i%scaleTopics), 0, 0, -1)
			if i%10 == 0 {
				offsets.AddOffset(largeTopic, 0, int64(i)*(scaleOffsets/scaleGroups), -1)
			}
			return adm.CommitAllOffsets(ctx, fmt.Sprintf("group-%05d", i), offsets)
		})
	}
	check(t, committing.Wait())
}

// addLargeValues writes 50 records in a batch each. Those at the offsets 20 and 41 are large JSON.
func (c *cluster) addLargeValues(t *testing.T) {
	ctx := testkit.Context(t, 10*time.Minute)
	client := c.client(t, kgo.ProducerBatchMaxBytes(2*largeValueBytes), kgo.ProducerBatchCompression(kgo.NoCompression()))
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: valuesTopic, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{2}}},
		Configs:           []kmsg.CreateTopicsRequestTopicConfig{{Name: "max.message.bytes", Value: new(fmt.Sprint(2 * largeValueBytes))}}}}
	created, err := create.RequestWith(ctx, client)
	check(t, err)
	check(t, kerr.ErrorForCode(created.Topics[0].ErrorCode))
	const item = `{"sku":"a-1","n":2},`
	for offset := range 50 {
		items := 1
		if offset == 20 || offset == 41 {
			items = largeValueBytes / len(item)
		}
		value := `{"items":[` + strings.Repeat(item, items) + `{}]}`
		check(t, client.ProduceSync(ctx, &kgo.Record{Topic: valuesTopic, Value: []byte(value)}).FirstErr())
	}
}

// addSchemas registers a subject for each topic, and one with many versions of up to 1,000 fields.
func (c *cluster) addSchemas(t *testing.T) {
	ctx := testkit.Context(t, 10*time.Minute)
	register := func(subject, fields string) error {
		schema := `{"type": "record", "name": "Row", "fields": [` + fields + `]}`
		return c.registry.Do(ctx, "POST", "/subjects/"+subject+"/versions", map[string]string{"schema": schema}, nil)
	}
	field := func(i int) string { return fmt.Sprintf(`{"name": "field%d", "type": "long", "default": 0}`, i) }
	var fields []string
	for range scaleVersions {
		for range 10 {
			fields = append(fields, field(len(fields)))
		}
		check(t, register(longSubject, strings.Join(fields, ",")))
	}
	var registering errgroup.Group
	registering.SetLimit(32)
	for i := range scaleSubjects {
		registering.Go(func() error { return register(scaleTopic(i)+"-value", field(i)) })
	}
	check(t, registering.Wait())
}

// addQueue creates a share group that has rejected its first records. Its member stays, and holds
// some more.
func (c *cluster) addQueue(t *testing.T) {
	const jobs, letters = "jobs", "dlq.jobs"
	ctx, producer := testkit.Context(t, 10*time.Minute), c.client(t)
	_, err := kadm.NewClient(producer).CreateTopic(ctx, 12, -1, nil, jobs)
	check(t, err)
	_, err = kadm.NewClient(producer).CreateTopic(ctx, 1, -1, map[string]*string{config.DeadLetterEnableKey: new("true")}, letters)
	check(t, err)
	check(t, admin.Over(producer).SetConfig(ctx, admin.Group, queueGroup, map[string]*string{
		config.ResetKey: new("earliest"), config.DeadLetterTopicKey: new(letters), config.DeadLetterCopyKey: new("true"),
	}))
	var records []*kgo.Record
	for i := range scaleJobs {
		records = append(records, &kgo.Record{Topic: jobs, Key: fmt.Append(nil, i), Value: fmt.Appendf(nil, `{"job": %d, "text": "%0200d"}`, i, i)})
	}
	check(t, producer.ProduceSync(ctx, records...).FirstErr())
	member := c.client(t, kgo.ShareGroup(queueGroup), kgo.ConsumeTopics(jobs))
	for rejected := 0; rejected < scaleLetters; {
		fetches := member.PollRecords(ctx, scaleLetters-rejected)
		check(t, fetches.Err())
		member.MarkAcks(kgo.AckReject, fetches.Records()...)
		rejected += fetches.NumRecords()
	}
	check(t, member.FlushAcks(ctx))
	testkit.Eventually(t, "the dead letters are written", func() bool {
		ends, err := kadm.NewClient(producer).ListEndOffsets(ctx, letters)
		last, _ := ends.Lookup(letters, 0)
		return err == nil && last.Offset >= scaleLetters
	})
}
