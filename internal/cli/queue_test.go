package cli

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/base/record"
	"chronik/internal/node/deadletter"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
)

const workersState = `
topics:
  jobs: {partitions: 1}
  dlq.jobs: {partitions: 1, config: {errors.deadletterqueue.group.enable: true}}
groups:
  workers: {config: {errors.deadletterqueue.topic.name: dlq.jobs, share.auto.offset.reset: earliest}}
`

// workersNode returns a node whose group workers has accepted the record at jobs/0@0.
func workersNode(t testing.TB) string {
	addr, _, _ := node(t)
	runSteps(t, addr, []step{
		{stdin: workersState, args: "apply -"},
		{stdin: "first\n", args: "produce jobs"},
		{args: "consume jobs --share -g workers -n 1", want: "=first\n"},
	})
	return addr
}

func workersClient(t testing.TB, addr string, opts ...kgo.Opt) *kgo.Client {
	client, err := newClient(t, append(opts, kgo.SeedBrokers(addr))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

func rejectJobs(t testing.TB, addr string, n int, lastLetter string) {
	client := workersClient(t, addr, kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"), kgo.FetchMaxWait(50*time.Millisecond))
	defer client.Close()
	for ctx := testkit.Context(t, time.Minute); n > 0 && ctx.Err() == nil; client.MarkAcks(kgo.AckReject) {
		n -= client.PollFetches(ctx).NumRecords()
	}
	testkit.Eventually(t, "the dead letters are written", func() bool {
		_, out, _ := run(t, "queue", "dead", "workers")
		return strings.Contains(out, lastLetter)
	})
}

// letterOf returns a dead letter, which has no copy if value is empty.
func letterOf(group, topic string, offset int64, value string) *kgo.Record {
	l := deadletter.Letter{Group: group, Topic: topic, Offset: offset}
	if value != "" {
		l.Copy = deadletter.Full
	}
	r := &kgo.Record{Topic: "dlq.jobs", Value: []byte(value)}
	for _, h := range l.AppendHeaders(nil) {
		r.Headers = append(r.Headers, kgo.RecordHeader(h))
	}
	return r
}

func postLetters(t testing.TB, addr string, letters ...*kgo.Record) {
	if err := workersClient(t, addr).ProduceSync(t.Context(), letters...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

func TestQueueConfig(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		const set, enable = "group config g -c errors.deadletterqueue.topic.name=", " -c errors.deadletterqueue.group.enable=true"
		runSteps(t, addr, []step{
			{args: "queue retry g", code: 1, want: "has no dead-letter topic"},
			{args: set + "a", code: 1, want: `must start with "dlq."`},
			{args: set + "dlq.a", code: 1, want: "chronik topic create dlq.a"},
			{args: "topic create dlq.a -c cleanup.policy=compact" + enable, code: 1, want: "needs cleanup.policy=delete"},
			{args: "topic create dlq.a"},
			{args: set + "dlq.a", code: 1, want: "chronik topic alter dlq.a"},
			{args: "topic alter dlq.a" + enable},
			{args: set + "dlq.a -c chronik.share.order=up", code: 1, want: "not one of none, key"},
			{args: set + "dlq.a --dry-run", want: "nothing was changed"},
			{args: "queue dead g", code: 1, want: "has no dead-letter topic"},
			{args: set + "dlq.a", want: "=altered g\n"},
			{args: "group config g --json", want: "\"dlq.a\",\n    \"source\": \"group\""},
			{args: "export", want: "errors.deadletterqueue.topic.name: dlq.a"},
			{args: "queue dead g --json", want: "=[]\n"},
			{args: "queue retry g", want: "=sent 0 records back, skipped 0\n"},
			{args: "queue retry g --skip 17", code: 2, want: "PARTITION@OFFSET"},
			{args: "queue dead g --dead-letter-topic nope", code: 1, want: "UNKNOWN_TOPIC"},
			{args: "queue retry g --dead-letter-topic nope", code: 1, want: "chronik topic create nope"},
			{args: "group config g --delete-config chronik.share.ordr", code: 2, want: "did you mean"},
			{args: "group config g --delete-config errors.deadletterqueue.topic.name"},
			{args: "queue dead g", code: 1, want: "has no dead-letter topic"},
		})
	})
}

func TestQueueCommandsSayWhatFollows(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		const set, latest = "group config workers -c ", "groups: {workers: {config: {share.auto.offset.reset: latest}}}"
		runSteps(t, addr, []step{
			{args: set + "share.auto.offset.reset=earliest", want: "`chronik group reset-offsets workers --topic jobs --to start`"},
			{args: set + "share.auto.offset.reset=latest --dry-run", want: "--to end`"},
			{stdin: latest, args: "apply - --dry-run", code: 5, want: "has no effect where the group has started"},
			{args: set + "consumer.session.timeout.ms=50000", want: "it is for consumer groups, and this is a share group"},
			{args: set + "share.assignment.interval.ms=5", want: "has no effect"},
			{args: set + "chronik.share.backoff.max.ms=5", want: "no effect without chronik.share.backoff.ms"},
			{args: set + "chronik.share.hold.retention=false", want: "retention and compaction delete records"},
			{args: "group config new -c errors.deadletterqueue.copy.record.enable=true", want: "no effect without errors.deadletterqueue.topic.name"},
			{args: set + "errors.deadletterqueue.topic.name= --dry-run", want: "dead records now leave no letters"},
			{args: "topic alter dlq.jobs -c errors.deadletterqueue.group.enable=false --dry-run", want: `dead-letter topic of "workers"`},
			{stdin: "topics: {jobs: {}}", args: "apply - --prune --dry-run", code: 5, want: `dead-letter topic of "workers"`},
			{args: "topic delete dlq.jobs", want: `dead-letter topic of the share group "workers"`},
			{args: "export", want: "errors.deadletterqueue.topic.name of group workers is not exported"},
		})
		if _, out, errs := run(t, "group", "config", "new", "-c", "share.auto.offset.reset=earliest"); out+errs != "altered new\n" {
			t.Errorf("a group that has not started: %q", out+errs)
		}
		_, exported, _ := run(t, "export")
		other, _, _ := node(t)
		runSteps(t, other, []step{{stdin: exported, args: "apply -"}})
	})
}

func TestApplyChecksDeadLetterTopicsFirst(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		const group = "groups: {g: {config: {errors.deadletterqueue.topic.name: dlq.x}}}\n"
		const off = group + "topics: {dlq.x: {config: {errors.deadletterqueue.group.enable: false}}}"
		const bare, advice = group + "topics: {dlq.x: {}}", "list it with errors.deadletterqueue.group.enable: true"
		runSteps(t, addr, []step{
			{stdin: off, args: "apply -", code: 1, want: advice},
			{stdin: bare, args: "apply -", code: 1, want: advice},
			{args: "topic create dlq.x -c errors.deadletterqueue.group.enable=true"}, // apply has not created it
			{stdin: off, args: "apply -", code: 1, want: advice},
			{stdin: bare, args: "apply -"},
		})
	})
}

func TestQueueRetry(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		runSteps(t, addr, []step{{stdin: "a\n", args: "produce jobs -k k -H h=1"}})
		rejectJobs(t, addr, 1, "jobs/0@1")
		runSteps(t, addr, []step{
			{args: "group config workers -c errors.deadletterqueue.copy.record.enable=true"},
			{stdin: "b\n", args: "produce jobs -k l -H h=2 -z zstd"},
		})
		rejectJobs(t, addr, 1, "jobs/0@2")
		runSteps(t, addr, []step{
			{args: "queue dead workers", want: "jobs/0@1  1           disabled  rejected by a member"},
			{args: "queue dead workers -n 1", want: "there are more"},
			{args: "queue retry workers --skip 0@1,0@2", code: 1, want: "--skip 0@2 matches no pending dead letter"},
			{args: "queue retry workers --skip 5@0", code: 1, want: "nothing was sent"},
			{args: "queue retry workers --dry-run", want: "letter 0@1 of jobs/0@2\nwould send 2 records"},
			{args: "queue retry workers", want: "sent 2 records back, skipped 0; other readers"},
			{args: "queue retry workers", want: "sent 0 records"},
			{args: "queue dead workers --json", want: "=[]\n"},
			{args: "queue dead workers --all", want: "jobs/0@2"},
			{args: "consume jobs --share -g workers -n 2 --format %k,%s,%h;", want: "=k,a,h=1;l,b,h=2;"},
		})
	})
}

func TestQueueRetrySkipsNothingSilently(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		postLetters(t, addr, letterOf("workers", "jobs", 10, "a"), letterOf("others", "jobs", 11, "x"), letterOf("workers", "jobs", 999, ""),
			letterOf("workers", "payments", 0, "x"), letterOf("workers", "jobs", 10, "a"), letterOf("workers", "jobs", 12, "b"),
			letterOf("workers", "jobs", 13, strings.Repeat("x", 5000)), &kgo.Record{Topic: "dlq.jobs"})
		runSteps(t, addr, []step{
			{args: "topic create payments"},
			{args: "topic alter jobs -c max.message.bytes=1000 -c compression.type=uncompressed"},
			{args: "queue retry workers", code: 1, want: "letter 0@2 of jobs/0@999 cannot be sent: it has no copy"},
			{args: "queue retry workers --skip 0@2", code: 1, want: "the group does not read that topic"},
			{args: "queue retry workers --skip-missing", code: 1, want: "letter 0@3 of payments/0@0 is held back"},
			{args: "topic delete payments"},
			{args: "queue dead workers", want: "left out 1 letter with the same record"},
			{args: "queue retry workers --skip-missing", code: 1, want: "the topic refuses letter 0@6"},
			{args: "queue retry workers --skip 0@6", want: "left out 1 record of dlq.jobs"},
			{args: "queue retry workers --skip 0@6", want: "sent 0 records"},
			{args: "queue dead workers --json", want: "=[]\n"},
			{args: "consume jobs --from start", want: "=first\na\nb\n"},
		})
	})
}

// onOutput runs a function before each write.
type onOutput struct {
	bytes.Buffer
	do func()
}

func (w *onOutput) Write(b []byte) (int, error) {
	w.do()
	return w.Buffer.Write(b)
}

func TestQueueRetrySendsOnce(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		var letters []*kgo.Record
		want := "=first\n"
		for i := range int64(3500) {
			if letters = append(letters, letterOf("workers", "jobs", i, fmt.Sprint(i))); i != 1500 {
				want += fmt.Sprintln(i)
			}
		}
		postLetters(t, addr, letters...)
		killed := workersClient(t, addr, txntest.NewEpochs.Producer("workers.chronik-retry")...) // as the command is
		if err := killed.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := killed.ProduceSync(t.Context(), &kgo.Record{Topic: "jobs", Value: []byte("0")}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		// A second run starts and ends within the first, and a letter arrives within the second.
		args := strings.Fields("queue retry workers --skip 0@1500")
		second := &onOutput{do: sync.OnceFunc(func() { postLetters(t, addr, letterOf("workers", "jobs", 9999, "late")) })}
		first := &onOutput{do: sync.OnceFunc(func() { execute(t.Context(), args, strings.NewReader(""), second, second) })}
		code := execute(t.Context(), args, strings.NewReader(""), first, first)
		if code != 1 || !strings.Contains(first.String(), "another retry") || !strings.Contains(second.String(), "sent 2499 records") {
			t.Errorf("exit code %d:\n%s\nthe second run:\n%s", code, first, second)
		}
		testkit.Eventually(t, "the last transaction is visible", func() bool {
			_, out, _ := run(t, "consume", "jobs", "--from", "start")
			return strings.Contains(out, "\n3499\n")
		})
		runSteps(t, addr, []step{{args: "consume jobs --from start", want: want}, {args: "queue retry workers", want: "sent 1 record back"}})
	})
}

// oneLinePipe is a pipe whose reader ends after one write.
type oneLinePipe struct{ got string }

func (p *oneLinePipe) Write(b []byte) (int, error) {
	if p.got != "" {
		return 0, syscall.EPIPE
	}
	p.got = string(b)
	return len(b), nil
}

func TestQueueConsume(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		const consume = "consume jobs --share -g workers"
		runSteps(t, addr, []step{
			{args: "consume jobs --share", code: 2, want: "--group GROUP"},
			{args: consume + " --from start", code: 2, want: "share.auto.offset.reset=earliest"},
			{args: consume + " --isolation committed", code: 2, want: "share.isolation.level"},
			{args: consume + " -p 0", code: 2, want: "exclude each other"},
			{args: "group config workers -c share.delivery.count.limit=2"}, // only the closed pipe may use one up
			{stdin: "a\nb\nc\nd\ne\n", args: "produce jobs"},
			{args: consume + " -n 1", want: "=a\n"},
			{args: consume + " -n 1", want: "=b\n"},
			{args: "consume jobs -g classic --from start -n 1"},
			{args: "consume jobs --share -g classic", code: 1, want: "`chronik group delete classic`"},
			{args: "consume jobs -g workers", code: 1, want: "add --share"},
		})
		var pipe oneLinePipe
		var errs bytes.Buffer
		if code := execute(t.Context(), strings.Fields(consume), strings.NewReader(""), &pipe, &errs); code != 0 || pipe.got != "c\n" ||
			!strings.Contains(errs.String(), "closed after 1 record") {
			t.Fatalf("exit code %d after %q: %s", code, pipe.got, &errs)
		}
		runSteps(t, addr, []step{{stdin: "f\ng\n", args: "produce jobs"}, {args: consume + " -n 2", want: "=d\ne\n"}})
	})
}

func TestQueueKeysChangeTogether(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g", Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
				{Name: "share.delivery.count.limit", Value: new("2")}, {Name: "chronik.share.backoff.ms", Value: new("soon")}}}}}
		if resp, err := req.RequestWith(t.Context(), workersClient(t, addr)); err != nil || resp.Resources[0].ErrorCode == 0 {
			t.Fatalf("%+v, %v", resp, err)
		}
		if code, out, _ := run(t, "export", "-b", addr); code != 0 || strings.Contains(out, "count.limit") {
			t.Errorf("exit code %d:\n%s", code, out)
		}
	})
}

// The posted letters are those of records that a restore has lost.
func TestQueueRetryWithReusedOffsets(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		with := func(r *kgo.Record, suffix, value string) *kgo.Record {
			for i, h := range r.Headers {
				if strings.HasSuffix(h.Key, suffix) {
					r.Headers[i].Value = []byte(value)
				}
			}
			return r
		}
		runSteps(t, addr, []step{{stdin: "new\n", args: "produce jobs"}})
		rejectJobs(t, addr, 1, "jobs/0@1")
		written := workersClient(t, addr, kgo.ConsumeTopics("dlq.jobs")).PollFetches(testkit.Context(t, time.Minute)).Records()[0]
		if h := written.Headers[len(written.Headers)-1]; len(h.Value) == 0 {
			t.Errorf("%s is empty", h.Key)
		}
		copied := func(value string) *kgo.Record { return letterOf("workers", "jobs", 7, value) }
		postLetters(t, addr, with(&kgo.Record{Topic: "dlq.jobs", Headers: written.Headers}, "timestamp", "1"),
			with(letterOf("workers", "jobs", 0, ""), "copy", "compacted"),
			copied("a"), copied("b"), copied("b"), copied(""), with(copied("a"), "count", "3"))
		runSteps(t, addr, []step{
			{args: "queue retry workers", code: 1, want: "letter 0@1 of jobs/0@1 cannot be sent: it has no copy, and another record"},
			{args: "queue retry workers --skip-missing", want: "sent 3 records back, skipped 2"},
			{args: "consume jobs --from start --isolation uncommitted", want: "=first\nnew\nnew\na\nb\na\n"},
		})
	})
}

func TestQueueRetryOfTimestampInMicroseconds(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		runSteps(t, addr, []step{{args: "topic alter jobs -c message.timestamp.after.max.ms=9223372036854775807"}})
		b := record.NewBuilder()
		b.Add(time.Now().UnixMicro(), nil, []byte("a"))
		req := &kmsg.ProduceRequest{Topics: []kmsg.ProduceRequestTopic{
			{Topic: "jobs", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: b.Build()}}}}}
		resp, err := req.RequestWith(t.Context(), workersClient(t, addr, kgo.MaxVersions(kversion.V3_0_0())))
		if err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
			t.Fatal(resp, err)
		}
		rejectJobs(t, addr, 1, "jobs/0@1")
		runSteps(t, addr, []step{{args: "queue retry workers --skip-missing", want: "sent 1 record back, skipped 0"}})
	})
}

func TestQueueRetryDropsInvalidTime(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		runSteps(t, addr, []step{
			{args: "group config workers -c chronik.share.not.before.header=at"},
			{stdin: "a\n", args: "produce jobs -H at=soon -H h=1"},
			{stdin: "b\n", args: "produce jobs -H at=0"},
		})
		rejectJobs(t, addr, 1, "jobs/0@2")
		runSteps(t, addr, []step{
			{args: "queue retry workers", want: `without the header "at"`},
			{args: "consume jobs --from 3 --isolation uncommitted --format %s,%h;", want: "=a,h=1;b,at=0;"},
		})
	})
}

func TestQueueRetryWithSeedsDown(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		seeds := fmt.Sprintf(" -b %s,%s,%[2]s", addr, deadAddress)
		for i := range int64(8) { // the client picks seeds at random
			postLetters(t, addr, letterOf("workers", "jobs", i, "a"))
			runSteps(t, addr, []step{
				{args: "queue dead workers" + seeds},
				{args: "queue retry workers" + seeds, want: "sent 1 record"},
				{args: "group config workers -c share.delivery.count.limit=4" + seeds},
				{args: "telemetry subscribe x" + seeds},
				{args: "telemetry unsubscribe x" + seeds},
			})
		}
		runSteps(t, addr, []step{{args: "consume jobs --share -g workers -n 1" + seeds, want: "=a\n"}})
	})
}

func TestQueueConsumeOutlastsAnExpiredLock(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		t.Setenv("CHRONIK_GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS", "1000")
		addr := workersNode(t)
		runSteps(t, addr, []step{{args: "group config workers -c share.record.lock.duration.ms=1000"}, {stdin: "a\n", args: "produce jobs"}})
		out := &onOutput{do: sync.OnceFunc(func() {
			runSteps(t, addr, []step{{args: "group config workers --delete-config share.record.lock.duration.ms"}})
			member := workersClient(t, addr, kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"), kgo.FetchMaxWait(50*time.Millisecond))
			defer member.Close()
			for ctx := testkit.Context(t, time.Minute); member.PollFetches(ctx).NumRecords() == 0 && ctx.Err() == nil; {
			}
			member.MarkAcks(kgo.AckRelease)
		})}
		code := execute(t.Context(), strings.Fields("consume jobs --share -g workers -n 2"), strings.NewReader(""), out, out)
		if got := out.String(); code != 0 || !strings.HasSuffix(got, "\na\n") || !strings.Contains(got, "share.record.lock.duration.ms") {
			t.Errorf("exit code %d: %s", code, got)
		}
	})
}

func TestQueueConsumeOfRecreatedTopic(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		runSteps(t, addr, []step{{stdin: "a\n", args: "produce jobs"}})
		out := &onOutput{do: sync.OnceFunc(func() {
			runSteps(t, addr, []step{{args: "topic delete jobs"}, {args: "topic create jobs"}})
		})}
		code := execute(t.Context(), strings.Fields("consume jobs --share -g workers"), strings.NewReader(""), out, out)
		if code != 1 || !strings.Contains(out.String(), "deleted and created again") {
			t.Errorf("exit code %d: %s", code, out)
		}
	})
}
