package matrix

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
)

// kind is a column of the matrix.
type kind struct {
	name   string
	scopes scope    // of the operations that it takes
	spare  bool     // the world has a fourth node, so that one can leave
	recipe []action // makes a subject of the kind
	mixes  []*kind  // in place of a recipe: one subject of each of these kinds

	settings []string // of the nodes
	users    []string // if set, clients must log in, and the first user builds the world
}

// action is a line of a recipe. All subjects of a world finish it before the next begins, so that
// they wait for the nodes together.
type action func(*subject)

func kindOf(name string, scopes scope, recipe ...action) *kind {
	return &kind{name: name, scopes: scopes, recipe: recipe}
}

// ordinaryKinds can share a cluster.
var ordinaryKinds = []*kind{
	kindOf("plain", ofTopic|ofGroup|ofName, create(), write, write, commit),
	kindOf("empty", ofTopic, create()),
	kindOf("compacted", ofTopic, create("cleanup.policy", "compact"), write, hastenCompaction, awaitCompaction, write, commit),
	kindOf("once compacted", ofTopic,
		create("cleanup.policy", "compact"), write, hastenCompaction, awaitCompaction,
		httpRequest(`PATCH /v1/topics/{topic} {"config": {"cleanup.policy": "delete"}}`), write, commit),
	kindOf("transactional", ofTopic, create(), write, transactions(txntest.NewEpochs), transactions(txntest.OneEpoch), commit),
	kindOf("in a transaction", ofTopic, create(), write, beginTransaction, commit),
	kindOf("tiered", ofTopic,
		create("remote.storage.enable", "true", "local.retention.bytes", "1", "segment.ms", "1000"), write, pause, write, awaitEviction,
		httpRequest(`PATCH /v1/topics/{topic} {"config": {"segment.ms": null}}`), commit),
	kindOf("backed up", ofTopic, backUp, create(), write, write, commit, awaitBackup),
	kindOf("indexed", ofTopic, create("chronik.search", "true"), write, write, commit, pause),
	kindOf("with a table", ofTopic,
		create("chronik.table", "iceberg", "chronik.table.interval.ms", "1000"), write, write, commit, commandLine("table describe {topic} --wait")),
	kindOf("with schemas", ofTopic, registerSchema, create("confluent.value.schema.validation", "true"), write, write, commit),
	kindOf("forked", ofTopic,
		nameTopic("{name}-original"), create("remote.storage.enable", "true"), write, nameTopic("{name}"),
		httpRequest(`POST /v1/topics {"name": "{topic}", "fork_of": "{name}-original"}`), awaitRecords(recordsPerWrite), write, commit),
	kindOf("linked", ofTopic|ofGroup,
		atSource, create(), write, write, commit, atHome,
		httpRequest(`POST /v1/links {"name": "{link}", "source": ["{source}"], "topics": ["{topic}"], "scope": {"groups": ["{group}"]}}`),
		awaitRecords(2*recordsPerWrite), awaitOffsets),
	kindOf("deleted", ofTopic|ofGroup,
		backUp, create(), write, write, commit, awaitBackup, remember, httpRequest("DELETE /v1/topics/{topic}")),
	kindOf("internal", ofTopic, nameTopic("{name}-read"), create(), write, commit, nameTopic(kafka.OffsetsTopic)),
	kindOf("queue", ofTopic|ofGroup, create(), write, configureQueue, workOffQueue, write),
	kindOf("classic group", ofGroup, create(), write, write, commit, joinWith()),
	kindOf("consumer group", ofGroup, create(), write, write, commit, joinWith(kgo.ServerSideBalancer())),
	kindOf("streams group", ofGroup, create(), write, write, keepStreaming),
}

var kinds = append(slices.Clone(ordinaryKinds),
	kindOf("on a standby", ofTopic|ofGroup|ofName|ofCluster,
		atSource, create(), write, write, commit, publish, atHome, follow, awaitRecords(2*recordsPerWrite), awaitOffsets),
	&kind{name: "all together", scopes: ofCluster, spare: true, mixes: ordinaryKinds},
)

// httpRequest returns an action that sends "METHOD PATH [BODY]", which must succeed.
func httpRequest(text string) action {
	return func(s *subject) { s.w.must(text, s.overHTTP(step{http: text}, false)) }
}

// commandLine returns an action that runs a command, which must succeed.
func commandLine(line string) action {
	return func(s *subject) { s.w.must(line, s.byCommand(step{command: line}, false)) }
}

func nameTopic(name string) action { return func(s *subject) { s.topic = s.expand(name) } }

func atSource(s *subject) { s.site = s.w.source() }
func atHome(s *subject)   { s.site = s.w.home }

// create returns an action that creates the topic with two partitions. keys has names and values.
func create(keys ...string) action {
	config := map[string]*string{}
	for pair := range slices.Chunk(keys, 2) {
		config[pair[0]] = &pair[1]
	}
	return func(s *subject) {
		_, err := kadm.NewClient(s.site.client).CreateTopic(s.w.t.Context(), 2, -1, config, s.topic)
		s.w.check(err)
	}
}

const recordsPerWrite = 12

// write writes six records to each partition: three keys, a new value for two, and a tombstone for
// the third.
func write(s *subject) {
	var records []*kgo.Record
	for i := range recordsPerWrite {
		s.written++
		r := &kgo.Record{Topic: s.topic, Partition: int32(i / 6), Key: fmt.Append(nil, "k", i%3), Value: s.value(fmt.Sprint("tea ", s.written))}
		if i%6 == 5 {
			r.Value = nil
		}
		records = append(records, r)
	}
	nodetest.MustProduce(s.w.t, s.site.client, records...)
}

// commit gives the group offsets in the middle of both partitions.
func commit(s *subject) {
	var offsets kadm.Offsets
	offsets.AddOffset(s.topic, 0, 3, -1)
	offsets.AddOffset(s.topic, 1, 4, -1)
	s.w.check(kadm.NewClient(s.site.client).CommitAllOffsets(s.w.t.Context(), s.group(), offsets))
}

// remember notes the records that a restore must bring back.
func remember(s *subject) { s.records = s.w.read(s.topic).records }

func awaitRecords(count int) action {
	return func(s *subject) {
		testkit.Eventually(s.w.t, "the records arrive", func() bool { return len(s.w.read(s.topic).records) == count })
	}
}

func awaitOffsets(s *subject) {
	s.w.awaitSlowly("the group's offsets arrive", func() bool { return len(s.w.offsets(s.group())) == 2 })
}

var hastenCompaction = httpRequest(`PATCH /v1/topics/{topic} {"config": {"max.compaction.lag.ms": "1000"}}`)

func awaitCompaction(s *subject) {
	s.w.awaitSlowly("compaction", func() bool { return len(s.w.read(s.topic).records) == recordsPerWrite/2 })
	httpRequest(`PATCH /v1/topics/{topic} {"config": {"max.compaction.lag.ms": null}}`)(s)
}

// transactions returns an action that commits, aborts and commits.
func transactions(producers txntest.Kind) action {
	return func(s *subject) {
		client := s.transactor(producers)
		defer client.Close()
		for _, key := range []string{"committed", abortedKey, "committed"} {
			s.w.check(client.BeginTransaction())
			nodetest.MustProduce(s.w.t, client, &kgo.Record{Topic: s.topic, Key: []byte(key), Value: s.value("tea")})
			s.w.check(client.EndTransaction(s.w.t.Context(), key != abortedKey))
		}
	}
}

// abortedKey is the key of the records that are not committed, and so need not remain.
const abortedKey = "aborted"

func beginTransaction(s *subject) {
	client := s.transactor(txntest.OneEpoch)
	s.w.check(client.BeginTransaction())
	nodetest.MustProduce(s.w.t, client, &kgo.Record{Topic: s.topic, Key: []byte(abortedKey), Value: s.value("tea")})
}

func (s *subject) transactor(producers txntest.Kind) *kgo.Client {
	return s.client(producers.Producer(s.expand("{id}"),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionTimeout(15*time.Minute))...)
}

// awaitEviction waits until the first records are only in the bucket.
func awaitEviction(s *subject) {
	s.w.awaitSlowly("the first segment leaves the disk", func() bool {
		return s.w.cluster.Nodes[s.w.leader(s.topic, 0)-1].Partition(s.w.t, s.topic).LocalStart() > 0
	})
}

var (
	backUp      = httpRequest(`PATCH /v1/cluster/config {"config": {"backup.enable": "true", "backup.keep.ms": "1d"}}`)
	awaitBackup = commandLine("backup status --check --wait")
	publish     = httpRequest(`PATCH /v1/cluster/config {"config": {"backup.enable": "true", "region.publish.interval.ms": "2s"}}`)
)

func follow(s *subject) {
	if s.w.image().Follows() == "" {
		commandLine("region follow --wait")(s)
	}
}

// pause lets a segment of a second end, and the indexer run.
func pause(s *subject) { s.w.settle() }

const (
	orderV1 = `{"type":"record","name":"Order","fields":[{"name":"item","type":"string"}]}`
	orderV2 = `{"type":"record","name":"Order","fields":[{"name":"item","type":"string"},{"name":"note","type":"string","default":""}]}`
)

func registerSchema(s *subject) {
	s.schemaID = byte(1) // of the registry's first schema
	httpRequest(`POST /v1/subjects/{subject}/versions {"schema": ` + quoted(orderV1) + `}`)(s)
}

func configureQueue(s *subject) {
	httpRequest(`POST /v1/topics {"name": "dlq.{topic}", "config": {"errors.deadletterqueue.group.enable": "true"}}`)(s)
	httpRequest(`PATCH /v1/group-configs/{group} {"config": {"share.auto.offset.reset": "earliest",
		"errors.deadletterqueue.topic.name": "dlq.{topic}", "errors.deadletterqueue.copy.record.enable": "true"}}`)(s)
}

// workOffQueue finishes all records, and rejects one of them, which leaves a dead letter.
func workOffQueue(s *subject) {
	member := s.client(kgo.ShareGroup(s.group()), kgo.ConsumeTopics(s.topic))
	defer member.Close()
	ctx := testkit.Context(s.w.t, time.Minute)
	for finished := 0; finished < recordsPerWrite; s.w.check(ctx.Err()) {
		for r := range member.PollFetches(ctx).RecordsAll() {
			if finished++; r.Partition == 0 && r.Offset == 4 {
				r.Ack(kgo.AckReject)
			} else {
				r.Ack(kgo.AckAccept)
			}
		}
	}
	s.w.check(member.FlushAcks(ctx))
	s.w.awaitSlowly("the dead letter", func() bool { return len(s.w.read("dlq."+s.topic).records) == 1 })
}

// joinWith returns an action that gives the group a member, which stays and commits nothing.
func joinWith(opts ...kgo.Opt) action {
	return func(s *subject) {
		member := s.client(append(slices.Clone(opts), kgo.ConsumerGroup(s.group()), kgo.ConsumeTopics(s.topic),
			kgo.DisableAutoCommit())...)
		s.w.check(member.PollRecords(testkit.Context(s.w.t, time.Minute), 1).Err())
	}
}

// keepStreaming gives the group a member that speaks the protocol of Kafka Streams.
func keepStreaming(s *subject) {
	c := s.newCall(false)
	beat := streamsHeartbeat(c, "resident")
	s.w.must("join as Kafka Streams", c.answer)
	s.w.t.Cleanup(testkit.Run(s.w.t, func(ctx context.Context) {
		for ctx.Err() == nil {
			time.Sleep(time.Second)
			if resp, err := beat.RequestWith(ctx, s.w.home.client); err == nil && resp.ErrorCode == 0 {
				beat.MemberEpoch = resp.MemberEpoch
			}
		}
	}))
}
