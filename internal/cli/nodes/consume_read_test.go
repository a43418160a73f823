package nodes

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
)

// beforeFetches calls f after the command has read the offsets and before its first fetch.
func beforeFetches(c *kfake.Cluster, f func()) {
	var begun, done atomic.Bool
	c.ControlKey(int16(kmsg.Fetch), func(kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		if !begun.Swap(true) {
			go func() { f(); done.Store(true) }()
		}
		return nil, errors.New("cut"), !done.Load()
	})
}

// consumeSorted returns the output of consume for t, sorted by partition and offset.
func consumeSorted(t testing.TB, args ...string) (code int, out, errs string) {
	code, out, errs = harness.Run(t, append([]string{"consume", "t", "--from", "start", "--format", `%p@%o\n`}, args...)...)
	var parts [2]string
	for line := range strings.Lines(out) {
		parts[line[0]-'0'] += line
	}
	return code, parts[0] + parts[1], errs
}

// A partition without a leader delays consume but loses no records.
func TestConsumeWaitsForLeaders(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		c, all := harness.FakeCluster(t)
		until := time.Now().Add(4 * time.Second)
		c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: "t", Partitions: []int32{1}, Err: kerr.NotLeaderForPartition, Count: -1,
			When: func(kmsg.Request) bool { return time.Now().Before(until) }})
		if code, out, errs := consumeSorted(t); code != exit.OK || out != all || errs != "" {
			t.Errorf("exit code %d, %s\n%s", code, errs, out)
		}
	})
}

// consume lists missing offsets.
func TestConsumeListsMissingOffsets(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		c, all := harness.FakeCluster(t)
		c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: "t", Partitions: []int32{1}, Err: kerr.NotLeaderForPartition, Count: -1})
		const timeout = "2s"
		code, out, errs := consumeSorted(t, "--timeout", timeout)
		if code != exit.Failure || out != all[:len(all)/2] || !strings.Contains(errs, "no records received within --timeout "+timeout+"; missing offsets:\n  t/1: 0 to 9: NOT_LEADER") {
			t.Errorf("exit code %d, %s\n%s", code, errs, out)
		}
	})
}

// A topic that is deleted meanwhile is an error.
func TestConsumeOfDeletedTopic(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		c, _ := harness.FakeCluster(t)
		beforeFetches(c, func() { _ = c.DeleteTopic("t") })
		code, _, errs := consumeSorted(t, "--timeout", "3s")
		if code != exit.Failure || !strings.Contains(errs, "UNKNOWN_TOPIC") {
			t.Errorf("exit code %d, %s", code, errs)
		}
	})
}

// consume ends at the last offsets even if they have no records: compacted, deleted, aborted or
// transaction markers.
func TestConsumeEndsInGaps(t *testing.T) {
	for _, kind := range txntest.Kinds {
		t.Run("another broker, "+string(kind), func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				c, all := harness.FakeCluster(t)
				consumeEndsInGaps(t, kind, c.ListenAddrs(), all)
			})
		})
		t.Run("chronik, "+string(kind), func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				addr, _, _ := harness.PlainNode(t)
				harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t -p 2", Want: "created"}})
				consumeEndsInGaps(t, kind, []string{addr}, harness.TenRecordsEach(t))
			})
		})
	}
}

func consumeEndsInGaps(t testing.TB, kind txntest.Kind, addrs []string, all string) {
	ctx := testkit.Context(t, time.Minute)
	txn, err := harness.NewClient(t, kind.Producer("x", kgo.SeedBrokers(addrs...), kgo.DefaultProduceTopic("t"), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	if err != nil {
		t.Fatal(err)
	}
	defer txn.Close()
	for p, how := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		if err := txn.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := txn.ProduceSync(ctx, &kgo.Record{Partition: int32(p)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		if err := txn.EndTransaction(ctx, how); err != nil {
			t.Fatal(err)
		}
	}
	testkit.Eventually(t, "the markers, which follow the response to EndTxn", func() bool {
		stable, _ := kadm.NewClient(txn).ListCommittedOffsets(ctx, "t")
		return stable["t"][0].Offset == 12 && stable["t"][1].Offset == 12
	})
	committed := strings.Replace(all, "1@0\n", "0@10\n1@0\n", 1)
	if code, out, errs := consumeSorted(t, "--timeout", "60s"); code != exit.OK || out != committed || errs != "" {
		t.Errorf("transactions: exit code %d, %s\n%s", code, errs, out)
	}
	if code, out, errs := consumeSorted(t, "--timeout", "60s", "--isolation", "uncommitted"); code != exit.OK || out != committed+"1@10\n" || errs != "" {
		t.Errorf("uncommitted: exit code %d, %s\n%s", code, errs, out)
	}
	for until, want := range map[string]string{"10": all, "11": committed, "12": committed, "99": committed} {
		if code, out, errs := consumeSorted(t, "--until", until); code != exit.OK || out != want || errs != "" {
			t.Errorf("--until %s: exit code %d, %s\n%s", until, code, errs, out)
		}
	}
	if _, err := kadm.NewClient(txn).DeleteRecords(ctx, kadm.Offsets{"t": {0: {Topic: "t", At: 12}}}); err != nil {
		t.Fatal(err)
	}
	if code, out, errs := consumeSorted(t, "--timeout", "60s"); code != exit.OK || out != all[len(all)/2:] || errs != "" {
		t.Errorf("deleted: exit code %d, %s\n%s", code, errs, out)
	}
}

// Records that are deleted while consume reads are reported, but are not an error.
func TestConsumeOfDeletedRecords(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		c, all := harness.FakeCluster(t)
		beforeFetches(c, func() { _, _ = c.DeleteRecords("t", 0, 4), c.DeleteRecords("t", 1, 10) })
		code, out, errs := consumeSorted(t, "--timeout", "60s")
		if _, left, _ := strings.Cut(all[:len(all)/2], "0@3\n"); code != exit.OK || out != left || !strings.Contains(errs, "t/0: offsets 0 to 3 were deleted before") ||
			!strings.Contains(errs, "t/1: offsets 0 to 9 were deleted before") {
			t.Errorf("exit code %d, %s\n%s", code, errs, out)
		}
	})
}

// With --follow, consume reports and waits for brokers that are down, also in a group. A deleted
// topic is an error.
func TestFollowWaits(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		for _, args := range [][]string{{"--group", "g"}, {"--follow"}} {
			c, all := harness.FakeCluster(t)
			var away atomic.Bool
			c.ControlKey(-1, func(kmsg.Request) (kmsg.Response, error, bool) {
				c.KeepControl()
				return nil, errors.New("cut"), away.Load()
			})
			r, w := io.Pipe()
			ended := make(chan string, 1)
			warned := &firstWrite{done: make(chan struct{})}
			go func() {
				code := harness.Execute(t.Context(), append([]string{"consume", "t", "--from", "start", "--timeout", "1s", "--format", `%s\n`}, args...), strings.NewReader(""), w, warned)
				_ = w.Close()
				ended <- fmt.Sprint(code, warned.String())
			}()
			lines := bufio.NewScanner(r)
			for range strings.Count(all, "\n") {
				lines.Scan()
			}
			away.Store(true)
			select {
			case <-warned.done:
			case <-testkit.Context(t, time.Minute).Done():
				t.Fatalf("%v: nothing is reported while the brokers are down", args)
			}
			away.Store(false)
			if code, _, errs := harness.RunWith(t, "more\n", "produce", "t"); code != exit.OK {
				t.Fatal(errs)
			}
			for lines.Scan() && lines.Text() != "more" { // a group repeats uncommitted records
			}
			if err := c.DeleteTopic("t"); err != nil {
				t.Fatal(err)
			}
			_, _ = io.Copy(io.Discard, r)
			if said := <-ended; !strings.HasPrefix(said, "1chronik: waiting for the brokers: ") || !strings.Contains(said, "UNKNOWN_TOPIC") {
				t.Errorf("%v: %s", args, said)
			}
		}
	})
}

// firstWrite is a buffer that reports its first write.
type firstWrite struct {
	bytes.Buffer
	once sync.Once
	done chan struct{}
}

func (w *firstWrite) Write(b []byte) (int, error) {
	defer w.once.Do(func() { close(w.done) })
	return w.Buffer.Write(b)
}

// If a partition cannot return the offset of a time yet, consume retries instead of starting at the
// beginning.
func TestConsumeFromTimeWithoutLeader(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		c, _ := harness.FakeCluster(t)
		until := time.Now().Add(time.Second)
		c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Topic: "t", Partitions: []int32{1}, Err: kerr.OffsetNotAvailable, Count: -1, When: func(req kmsg.Request) bool {
			return req.(*kmsg.ListOffsetsRequest).Topics[0].Partitions[0].Timestamp >= 0 && time.Now().Before(until)
		}})
		if code, out, errs := harness.Run(t, "consume", "t", "--from", "@4000000000000"); code != exit.OK || out != "" || errs != "" {
			t.Errorf("exit code %d, %s\n%s", code, errs, out)
		}
	})
}

// With --follow, consume also reads partitions that are added.
func TestFollowNewPartitions(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t", Want: "created"}})
		r, w := io.Pipe()
		ended := make(chan string, 1)
		go func() {
			var errs bytes.Buffer
			code := harness.Execute(t.Context(), []string{"consume", "t", "--from", "end", "-n", "2"}, strings.NewReader(""), w, &errs)
			ended <- fmt.Sprint(code, errs.String())
		}()
		time.Sleep(time.Second) // it has read the metadata by now
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic alter t --partitions 3", Want: "altered"},
			{Stdin: "two\n", Args: "produce t -p 2", Want: "="},
			{Stdin: "one\n", Args: "produce t -p 1", Want: "="},
		})
		lines := bufio.NewScanner(r)
		got := map[string]bool{}
		for len(got) < 2 && lines.Scan() {
			got[lines.Text()] = true
		}
		if said := <-ended; said != "0" || !got["one"] || !got["two"] {
			t.Errorf("%v, %s", got, said)
		}
	})
}

// While the bucket does not respond, responses are empty. That is not the end of the records.
func TestConsumeWaitsForBucket(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := filepath.Join(t.TempDir(), "bucket")
		if err := os.Mkdir(bucket, 0o750); err != nil {
			t.Fatal(err)
		}
		p := harness.StartNode(t, "--data", t.TempDir(), "--set", "bucket=file://"+bucket, "--set", "log.retention.check.interval.ms=100")
		addr := p.Ready(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 1 -c remote.storage.enable=true -c local.retention.ms=1"},
			{Stdin: "a\nb\n", Args: "produce orders"},
			{Args: "tier flush orders"},
		})
		testkit.Eventually(t, "the records are only in the bucket", func() bool {
			_, out, _ := harness.Run(t, "topic", "describe", "orders", "-b", addr)
			return strings.Contains(out, "2 to 2")
		})
		if err := os.Rename(bucket, bucket+"-away"); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{{Args: "consume orders --from start --timeout 2s", Code: 1, Want: "orders/0: 0 to 1: the records are in remote storage"}})
		const export = "consume orders --until 2100-01-01"
		harness.RunSteps(t, addr, []harness.Step{{Args: export + " --timeout 2s", Code: 1, Want: "orders/0"}})
		if err := os.Rename(bucket+"-away", bucket); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{{Args: export, Want: "=a\nb\n"}})
		harness.RunSteps(t, addr, []harness.Step{{Args: "consume orders --from start", Want: "=a\nb\n"}})
	})
}

func TestSettingsAreUsedOrNamed(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		c, _ := harness.FakeCluster(t)
		var wait atomic.Int32
		c.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			if fetch := req.(*kmsg.FetchRequest); len(fetch.Topics) > 0 {
				wait.Store(fetch.MaxWaitMillis)
			}
			return nil, nil, false
		})
		file := filepath.Join(t.TempDir(), "client.properties")
		for _, tc := range []struct {
			args, text string
			code       int
			wait       int32
			said       string
		}{
			{"consume t --from start", "fetch.max.wait.ms=1\nsecurity.protocol=PLAINTEXT", exit.OK, 10, ""},
			{"consume t --from start", "fetch.wait.max.ms=70\nacks=1\nsecret\nssl.x=y", exit.OK, 70, "ignored: acks, ssl.x"},
			{"consume t --from start", "fetch.max.wait.ms=-1", exit.Invalid, 0,
				"fetch.max.wait.ms=-1: want a number of milliseconds"},
			{"topic list", "fetch.max.wait.ms=1", exit.OK, 0, "ignored: fetch.max.wait.ms"},
		} {
			if err := os.WriteFile(file, []byte(tc.text), 0o600); err != nil {
				t.Fatal(err)
			}
			if tc.said != "" {
				tc.said = "chronik: --command-config " + file + ": " + tc.said + "\n"
			}
			code, _, stderr := harness.Run(t, append(strings.Fields(tc.args), "--command-config", file)...)
			stderr = strings.Join(slices.DeleteFunc(slices.Collect(strings.Lines(stderr)), func(line string) bool {
				return !strings.Contains(line, "--command-config") // a slow machine has further notes
			}), "")
			if code != tc.code || stderr != tc.said || tc.wait > 0 && wait.Load() != tc.wait {
				t.Errorf("%s with %q: exit code %d, fetches wait %d ms: %s", tc.args, tc.text, code, wait.Load(), stderr)
			}
		}
	})
}
