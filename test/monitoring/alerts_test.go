//go:build integration

package monitoring

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
	"chronik/test/lib/cert"
	"chronik/test/lib/node"
)

// Each cluster is a job, so that the faults of one must not fire alerts for another.
func TestAlerts(t *testing.T) {
	prometheusBinary(t)
	first, second := startRegions(t)
	three, single := start(t, 3), start(t, 1, "log.cleaner.backoff.ms=100", "log.retention.check.interval.ms=1000", "group.max.size=1", "memory.limit.bytes=512MiB")
	certFile, keyFile, _ := cert.Write(t, t.TempDir(), "node", 1) // valid for an hour
	wrong := node.New(t, t.TempDir(), "--kafka", "tls://"+node.FreeAddr(t), "--tls-cert", certFile, "--tls-key", keyFile,
		"--set", "memory.limit.bytes=8388608", "--set", "disk.free.min.bytes=1000000000000000")
	waiting := node.NewCluster(t, 3).Member(1) // for the other voters
	p := startPrometheus(t, map[string][]string{
		"first": first.targets(), "second": second.targets(), "three": three.targets(), "single": single.targets(),
		"wrong": {wrong.HTTP}, "waiting": {waiting.HTTP}, "altered": {altered(t, single)}, "chronik": {node.FreeAddr(t)},
	})
	checkDashboard(t, p, first)
	checkQuiet(t, p, "first|second|three|single")

	wrong.Start()
	waiting.Launch()
	breakSingle(t, single)
	p.fires("single", "GroupLagging", "TransactionOpen", "RecordsExpiredOnArrival")
	sendTooMuch(t, p, single)
	p.fires("single", "ProducesFailing")
	breakDeadLetters(t, single)
	p.fires("single", "DeadLettersFailing")
	loseJob(single)
	p.fires("single", "QueueRecordsDeleted")
	rejectJob(t, p, single)
	stallGroup(p, single)
	outrunGroup(p, single)
	overfillGroup(p, single)
	leakTransactionalIDs(t, single)
	p.fires("single", "ClientStateNearLimit")
	p.await(`ALERTS{alertname="ChronikClientStateNearLimit", user="User:ANONYMOUS", client_id="careless"}`)
	p.fires("wrong", "CertificateExpiring", "MemoryNearLimit", "DiskFull")
	p.fires("waiting", "NodeNotServing")
	p.fires("chronik", "NodeDown") // never reached
	p.fires("altered", "DiskSlow", "DiskHung", "BrokerDemoted", "ReplicasDiffer", "AuditEventsDropped", "ClockSkew")
	p.fires("altered", "WritesFailing", "NodeOverloaded", "Panics", "InvariantBroken", "DiskFilling", "RecordsKept")
	damage(t, single)
	p.fires("single", "RecordsDamaged", "CompactionFailing")
	watchConsumers(t, p, three)
	breakNodes(p, three)
	breakLink(t, p, first)
	breakBucket(t, p, first, second)

	_, all := rules(t)
	for _, r := range all {
		if !p.fired[r.Alert] {
			t.Errorf("no fault is made for %s", r.Alert)
		}
	}
	if failed, err := p.query(`ALERTS{job=~"single|three", alertname=~"Chronik(Bucket|Region|Uploads|DiskFull).*"}`); err != nil || len(failed) > 0 {
		t.Errorf("alerts for the faults of other clusters: %v, %v", failed, err)
	}
}

// checkDashboard checks that each query has data for a cluster, with the labels of its legend.
func checkDashboard(t *testing.T, p *prometheus, c *cluster) {
	p.await(`count(chronik_serving{job="first"}) == 3`)
	c.produce("t", 1, time.Now()) // rates need a change
	variables := strings.NewReplacer(`job="$job"`, `job=~"first|second"`, "$namespace", ".*", "$instance", ".*", "$__rate_interval", "5m")
	for _, q := range queries(t) {
		found := p.await(variables.Replace(q.Expr))
		for _, label := range regexp.MustCompile(`{{(\w+)}}`).FindAllStringSubmatch(q.LegendFormat, -1) {
			if found[0].Metric[label[1]] == "" {
				t.Errorf("%s has no label %s", q.Expr, label[1])
			}
		}
	}
}

// checkQuiet checks that no unchanged rule has fired for healthy clusters, and that none is
// pending. A busy machine may make one pending for a moment.
func checkQuiet(t *testing.T, p *prometheus, jobs string) {
	p.await(fmt.Sprintf(`min(sum_over_time(up{job=~%q}[1h])) >= 3`, jobs))
	p.await(fmt.Sprintf(`absent(last_over_time(ALERTS{job=~%q, fast=""}[3s]))`, jobs))
	if fired, err := p.query(fmt.Sprintf(`last_over_time(ALERTS{job=~%q, fast="", alertstate="firing"}[1h])`, jobs)); err != nil || len(fired) > 0 {
		t.Errorf("alerts of healthy clusters: %v, %v", fired, err)
	}
}

// altered serves the metrics of a real node with the values of faults that need faulty hardware:
// a slow or hung disk, a demotion, replicas that differ or keep records aside, an audit log that
// loses events and a wrong clock. So does a disk that fills, because its forecast takes an hour.
func altered(t *testing.T, c *cluster) (addr string) {
	var scrapes atomic.Int64
	counters := regexp.MustCompile(`(?m)^(chronik_replica_differences_total|chronik_audit_events_dropped_total|chronik_replica_kept_files|` +
		`chronik_writes_failing|chronik_overloaded|chronik_panics_total|chronik_volume_full_seconds\{.*\}|` +
		`chronik_invariant_violations_total|` +
		`chronik_clock_skew_seconds|chronik_disk_stall_seconds|chronik_broker_demoted\{.*\}|chronik_wal_sync_seconds_bucket\{le="\+Inf"\}) .*$`)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprint(w, counters.ReplaceAllString(c.metrics(), fmt.Sprint("$1 ", scrapes.Add(1_000_000))))
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// breakSingle makes the mistakes of applications.
func breakSingle(t *testing.T, c *cluster) {
	c.run("topic", "create", "t", "--partitions", "1")
	c.produce("t", 100_010, time.Now())
	c.commit("g", "t", 0)
	c.produce("t", 1, time.UnixMilli(time.Now().Unix())) // seconds for milliseconds
	open := c.client(txntest.NewEpochs.Producer("open", kgo.TransactionTimeout(15*time.Minute))...)
	must(t, open.BeginTransaction())
	must(t, open.ProduceSync(testkit.Context(t, node.Patience), &kgo.Record{Topic: "t"}).FirstErr())
}

// sendTooMuch produces a record that its topic refuses.
func sendTooMuch(t *testing.T, p *prometheus, c *cluster) {
	c.run("topic", "create", "small", "--partitions", "1", "--config", "max.message.bytes=10")
	// A rate needs a sample from before the error. The job "altered" has the same series, and may
	// be scraped first.
	p.await(`chronik_topic_produces_total{job="single", topic="small"}`)
	if c.client().ProduceSync(testkit.Context(t, node.Patience), &kgo.Record{Topic: "small"}).FirstErr() == nil {
		t.Fatal("the record was accepted")
	}
}

// outrunGroup lets retention delete records that a group has not read.
func outrunGroup(p *prometheus, c *cluster) {
	c.run("topic", "create", "events", "--partitions", "1", "--config", "retention.ms=1d")
	c.produce("events", 10, time.Now().Add(-18*time.Hour))
	c.commit("late", "events", 0)
	p.fires("single", "GroupNearRetention")
	c.run("topic", "alter", "events", "--config", "retention.ms=1h", "--yes")
	p.fires("single", "GroupRecordsDeleted")
}

// overfillGroup exceeds group.max.size.
func overfillGroup(p *prometheus, c *cluster) {
	for range 2 {
		defer c.client(kgo.ConsumerGroup("full"), kgo.ConsumeTopics("events")).Close()
	}
	p.fires("single", "LimitReached")
}

// leakTransactionalIDs fills 80% of a budget of 16 MiB. Long names make that quick.
func leakTransactionalIDs(t *testing.T, c *cluster) {
	client := c.client(kgo.ClientID("careless"))
	for i := range 450 {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID = new(fmt.Sprintf("%030000d", i))
		req.TransactionTimeoutMillis = 60_000
		_, err := req.RequestWith(testkit.Context(t, node.Patience), client)
		must(t, err)
	}
}

// breakDeadLetters rejects a record after the topic for dead letters has been deleted.
func breakDeadLetters(t *testing.T, c *cluster) {
	c.run("topic", "create", "dlq.t", "--partitions", "1", "--config", "errors.deadletterqueue.group.enable=true")
	c.run("group", "config", "queue", "-c", "errors.deadletterqueue.topic.name=dlq.t")
	c.run("topic", "delete", "dlq.t")
	c.run("group", "reset-offsets", "queue", "--share", "--topic", "t", "--to", "start")
	member, ctx := c.client(kgo.ShareGroup("queue"), kgo.ConsumeTopics("t")), testkit.Context(t, node.Patience)
	c.await("a record is delivered", func() bool { return member.PollRecords(ctx, 1).NumRecords() > 0 })
	member.MarkAcks(kgo.AckReject)
	must(t, member.FlushAcks(ctx))
}

// rejectJob rejects a record of a queue that Prometheus has seen without dead records.
func rejectJob(t *testing.T, p *prometheus, c *cluster) {
	c.run("topic", "create", "hooks", "--partitions", "1")
	c.produce("hooks", 1, time.Now())
	c.run("group", "reset-offsets", "hooks", "--share", "--topic", "hooks", "--to", "start")
	p.await(`chronik_queue_dead_records_total{job="single", group="hooks"}`)
	member, ctx := c.client(kgo.ShareGroup("hooks"), kgo.ConsumeTopics("hooks")), testkit.Context(t, node.Patience)
	c.await("a record is delivered", func() bool { return member.PollRecords(ctx, 1).NumRecords() > 0 })
	member.MarkAcks(kgo.AckReject)
	must(t, member.FlushAcks(ctx))
	p.await(`ALERTS{job="single", alertname="ChronikQueueDeadLetters", group="hooks"}`)
	p.fires("single", "QueueDeadLetters")
}

// stallGroup starts a member that never polls.
func stallGroup(p *prometheus, c *cluster) {
	c.commit("ledger", "hooks", 0)
	defer c.client(kgo.ConsumerGroup("ledger"), kgo.ConsumeTopics("hooks")).Close()
	p.await(`ALERTS{job="single", alertname="ChronikGroupStalled", group="ledger"}`)
	p.fires("single", "GroupStalled")
}

// loseJob deletes a record that a share group without members has not finished.
func loseJob(c *cluster) {
	c.run("topic", "create", "jobs", "--partitions", "1")
	c.produce("jobs", 1, time.Now())
	c.run("group", "reset-offsets", "idle", "--share", "--topic", "jobs", "--to", "start")
	c.await("the record is deleted", func() bool {
		deleted, err := kadm.NewClient(c.client()).DeleteRecords(context.Background(), kadm.Offsets{"jobs": {0: {Topic: "jobs", At: 1}}})
		return err == nil && deleted.Error() == nil
	})
}

// damage changes a byte of a segment, which is then compacted.
func damage(t *testing.T, c *cluster) {
	segments := func() []string {
		names, err := filepath.Glob(filepath.Join(c.Member(1).Dir, "partitions", "*-1", "*.log"))
		must(t, err)
		return names
	}
	c.run("topic", "create", "d", "--partitions", "2", "--config", "segment.ms=1000") // the only partition 1
	client := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	c.await("a segment is closed", func() bool {
		must(t, client.ProduceSync(testkit.Context(t, node.Patience), &kgo.Record{Topic: "d", Partition: 1, Key: []byte("key")}).FirstErr())
		return len(segments()) > 1
	})
	must(t, c.Stop())
	content, err := os.ReadFile(segments()[0])
	must(t, err)
	content[len(content)-2] ^= 1
	must(t, os.WriteFile(segments()[0], content, 0o644))
	c.Start()
	c.run("topic", "alter", "d", "--config", "cleanup.policy=compact")
}

func breakNodes(p *prometheus, c *cluster) {
	c.run("topic", "create", "alone", "--partitions", "6", "--replicas", "1")
	c.run("topic", "create", "all", "--replicas", "3", "--config", "min.insync.replicas=3")
	for range 6 {
		c.Member(3).Kill()
		c.WaitUp(2)
		c.Start()
	}
	c.Member(3).Kill()
	p.fires("three", "NodeDown", "BrokersFenced", "BrokersFlapping", "PartitionsOffline", "PartitionsUnderMinInSync", "PartitionsUnderReplicated")
	c.Member(2).Kill()
	p.fires("three", "NoController", "LeaseLost")
	failRequests(p, c)
	c.Start()
	p.await(`absent(ALERTS{job="three", severity="critical", alertname!="ChronikRequestsFailing"})`) // it looks back 2 minutes
	electUnclean(c)
	c.client().Produce(c.t.Context(), &kgo.Record{Topic: "all"}, nil) // retries while node 3 is down
	p.fires("three", "UncleanElection")
	// One client can cause this error, at the budget for producers.
	p.await(`min_over_time(rate(chronik_request_errors_total{job="three", error="NOT_ENOUGH_REPLICAS"}[2m])[4s:1s] offset 3s) > 0`)
	if found, err := p.query(`ALERTS{error="NOT_ENOUGH_REPLICAS"}`); err != nil || len(found) > 0 {
		p.t.Errorf("alerts for NOT_ENOUGH_REPLICAS: %v, %v", found, err)
	}
	c.Kill()
}

// failRequests asks node 1 for a topic while the cluster has no controller.
func failRequests(p *prometheus, c *cluster) {
	client := c.client()
	defer client.Close()
	create := &kmsg.CreateTopicsRequest{TimeoutMillis: 500, ValidateOnly: true,
		Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "never", NumPartitions: 1, ReplicationFactor: 1}}}
	c.await("requests time out", func() bool {
		_, _ = create.RequestWith(testkit.Context(c.t, 10*time.Second), client.SeedBrokers()[0]) // fails
		found, err := p.query(`ALERTS{job="three", alertname="ChronikRequestsFailing", api="CreateTopics"}`)
		must(c.t, err)
		return len(found) > 0
	})
	p.fires("three", "RequestsFailing")
}

func breakLink(t *testing.T, p *prometheus, c *cluster) {
	c.source.run("topic", "delete", "linked")
	p.fires("first", "LinkFailing")
	c.source.run("topic", "create", "linked", "--partitions", "1")
	p.fires("first", "LinkStopped")
	must(t, c.source.Stop())
}

func breakBucket(t *testing.T, p *prometheus, first, second *cluster) {
	// The consumer needs a topic of its own: the writer of the table of t may have put all of its
	// records into the cache, and then no download fails.
	first.run("topic", "create", "unread", "--partitions", "1", "--config", "remote.storage.enable=true", "--config", "segment.ms=1000",
		"--config", "local.retention.bytes=1")
	admin := kadm.NewClient(first.client())
	first.await("records are only in the bucket", func() bool {
		first.produce("unread", 1, time.Now())
		local, err := admin.ListLocalLogStartOffsets(testkit.Context(t, node.Patience), "unread")
		return err == nil && local["unread"][0].Offset > 0
	})
	first.run("topic", "create", "far", "--partitions", "1", "--config", "chronik.replication.via=bucket")
	first.run("backup", "on")
	away := filepath.Join(t.TempDir(), "away")
	must(t, os.Rename(first.bucket, away))
	first.produce("t", 1, time.Now())
	first.client(kgo.ConsumeTopics("unread"))
	p.fires("first", "BackupBehind", "RegionNotPublishing", "DownloadsFailing", "TableFailing")
	first.produce("t", 1, time.Now())
	p.fires("first", "UploadsFailing", "ErasureOverdue")
	large := first.client(kgo.ProducerBatchCompression(kgo.NoCompression()))
	must(t, large.ProduceSync(testkit.Context(t, node.Patience), &kgo.Record{Topic: "far", Value: make([]byte, 500_000)}).FirstErr())
	p.fires("first", "ReplicationBypassesBucket")
	p.fires("second", "RegionLagging")
	must(t, os.Rename(away, first.bucket))
	second.run("region", "promote", "--no-wait")
	p.fires("first", "RegionTakenOver")

	must(t, first.Member(3).Stop())
	first.Member(3).Env = []string{"CHRONIK_BUCKET=file://" + t.TempDir()}
	first.Member(3).Launch()
	p.fires("first", "BucketUnusable")
}
