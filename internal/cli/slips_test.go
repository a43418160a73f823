package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// oldAndNew starts a node whose topic t has six records of three days ago, and then two of now.
func oldAndNew(t testing.TB) (addr string, web api.Client) {
	addr, _, _ = harness.PlainNode(t)
	client := harness.Connect(t, addr, kgo.AllowAutoTopicCreation())
	for i := range 8 {
		r := &kgo.Record{Topic: "t", Key: []byte("k"), Value: []byte("v"), Timestamp: time.Now()}
		if i < 6 {
			r.Timestamp = r.Timestamp.Add(-72 * time.Hour)
		}
		if err := client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(time.Second)
	return addr, harness.HTTPClientOf(t, client)
}

func TestChangesSayWhatTheyDelete(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, web := oldAndNew(t)
		const dry = "topic alter t --dry-run "
		harness.RunSteps(t, addr, []harness.Step{
			{Args: dry + "-c retention.ms=7", Want: "=retention.ms goes from 604800000 to 7, which deletes older records\n" +
				"this deletes about 8 of 8 records now (560 B); each replica frees about 560 B " +
				"within 10 s on a disk that is short of space, and within an hour on others\nt can be altered; nothing was changed\n"},
			{Args: dry + "-c retention.ms=2d", Want: "this deletes about 6 of 8 records now (420 B)"},
			{Args: dry + "-c retention.ms=4d", Want: "this deletes no records now"},
			{Args: dry + "-c retention.ms=2w", Want: "=t can be altered; nothing was changed\n"},
			{Args: dry + "-c retention.bytes=280B", Want: "this deletes about 4 of 8 records now (280 B)"},
			{Args: dry + "-c retention.bytes=1GiB", Want: "this deletes no records now"},
			{Args: dry + "-c cleanup.policy=compact", Want: "this deletes up to 7 of 8 records now"},
			{Args: dry + "-c chronik.backup=false", Want: "=t can be altered; nothing was changed\n"},
			{Args: dry + "-c retention.ms=6M", Code: 2, Want: "neither a number of milliseconds nor a duration"},

			{Stdin: "cluster: {config: {log.retention.ms: 1d}}", Args: "apply - --dry-run", Code: 5, Want: "! this deletes about 6 of 8 records now (420 B)"},
			{Stdin: "topics: {t: {config: {retention.ms: 2d}}}", Args: "apply - --dry-run --json", Code: 5, Want: `"records": 6`},
			{Stdin: "topics: {}", Args: "apply - --dry-run --prune", Code: 5, Want: "! this deletes about 8 of 8 records now"},
		})
		body := json.RawMessage(`{"config": {"retention.ms": "2d"}}`)
		if result, err := web.Change(t.Context(), http.MethodPatch, "/v1/topics/t?dry_run=true", body); err != nil ||
			result.Loss == nil || result.Loss.Records != 6 || result.Loss.Bytes != 420 {
			t.Errorf("over HTTP: %+v, %v", result.Loss, err)
		}
		body = json.RawMessage(`{"config": {"retension.ms": null}}`)
		if _, err := web.Change(t.Context(), http.MethodPatch, "/v1/topics/t", body); api.Status(err) != http.StatusBadRequest {
			t.Errorf("remove a misspelled key: %v", err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic alter t -c retention.ms=30d", Want: "=altered t\n"},
			{Args: "topic describe t", Want: "retention.ms=2592000000\n"},
			{Stdin: "cluster: {config: {log.retention.ms: 1d}}\nquotas: [{user: a, producer_byte_rate: 1MiB}]", Args: "apply -", Want: "applied"},
			{Args: "quota set consumer_byte_rate=2MB/s --user a"},
			{Args: "export", Want: "producer_byte_rate: 1048576"},
			{Args: "export", Want: "consumer_byte_rate: 2000000"},
			// A script is not asked.
			{Args: "topic alter t --delete-config retention.ms", Want: "altered t\nretention.ms goes from 2592000000 to 86400000, " +
				"which deletes older records\nthis deletes up to 6 of 8 records as their segments expire"},
		})
	})
}

func TestEstimatesLeaveOutUnfinishedJobs(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, web := oldAndNew(t)
		const dry = "topic alter t --dry-run "
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group config workers -c share.auto.offset.reset=earliest -c chronik.share.max.records=1"},
			{Args: "consume t --share -g workers -n 2"},
			{Args: dry + "-c retention.ms=2d", Want: "about 2 of 8 records now (140 B); up to 4 follow when share groups have finished them"},
			{Args: dry + "-c cleanup.policy=compact", Want: "up to 1 of 8 records now (70 B); up to 6 follow"},
			{Args: "topic empty t --dry-run", Want: "it does not wait for share groups, " +
				"which have not finished up to 6 of them"},
			{Args: dry + "-c retention.bytes=280B", Want: "about 4 of 8 records now (280 B); each replica frees about 280 B"},
			{Stdin: "topics: {}", Args: "apply - --dry-run --prune", Code: 5, Want: "about 8 of 8 records now (560 B); each replica frees about 560 B"},
		})
		body := json.RawMessage(`{"config": {"retention.ms": "2d"}}`)
		if result, err := web.Change(t.Context(), http.MethodPatch, "/v1/topics/t?dry_run=true", body); err != nil ||
			result.Loss == nil || result.Loss.Records != 2 || result.Loss.Held != 4 {
			t.Errorf("over HTTP: %+v, %v", result.Loss, err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group config workers -c chronik.share.hold.retention=false"},
			{Args: dry + "-c retention.ms=2d", Want: "about 6 of 8 records now (420 B); each replica frees about 420 B"},
			{Args: "topic alter t -c cleanup.policy=compact"},
			{Args: "explain workers", Want: "retention or compaction may delete"},
		})
	})
}

func TestEndOfAHoldCountsUnfinishedJobs(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, web := oldAndNew(t)
		const hold, six = "group config w -c chronik.share.hold.retention=", "group w has 6 unfinished records in t; after this change, retention"
		const file = "groups: {w: {config: {chronik.share.hold.retention: false}}}"
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: strings.Replace(file, "w:", "new:", 1), Args: "apply -", Want: "1 change\napplied"},
			{Args: "group reset-offsets w --share --topic t --to 2"},
			{Args: "group reset-offsets done --share --topic t --to end"},
			{Args: "group reset-offsets plain --topic t --to start"},
			{Args: hold + "false --dry-run", Want: six},
			{Stdin: file, Args: "apply -", Code: 1, Want: "! DELETES RECORDS: " + six},
			{Args: hold + "false", Want: six}, // a script is not asked
			{Args: hold + "true"},
			{Args: "group config w --delete-config chronik.share.hold.retention", Want: six},
		})
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodDelete, web.URL()+"/v1/consumer-groups/w?dry_run=true", nil)
		resp, err := clitest.Client(t).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = resp.Body.Close() }()
		var result api.ResultView
		if err := json.NewDecoder(resp.Body).Decode(&result); err != nil || result.Group == nil || result.Group.Unfinished != 6 {
			t.Errorf("over HTTP: %s, %+v, %v", resp.Status, result.Group, err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group delete w --dry-run", Want: "would delete w\nchronik: " + six},
			{Args: "group delete w", Want: "deleted w\nchronik: " + six},
		})
		for _, args := range []string{"group config done -c chronik.share.hold.retention=false", "group delete done plain"} {
			if code, _, errs := harness.Run(t, strings.Fields(args)...); code != 0 || strings.Contains(errs, "unfinished") {
				t.Errorf("%s: exit code %d: %s", args, code, errs)
			}
		}
	})
}

func TestPositionsFarBeyondTheEndAreRefused(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, web := oldAndNew(t)
		millis, reset := fmt.Sprint(time.Now().Add(-time.Hour).UnixMilli()), "group reset-offsets g --topic t --to "
		harness.RunSteps(t, addr, []harness.Step{
			{Args: reset + "@" + millis, Want: "-     6\n"},
			{Args: reset + millis, Code: 2, Want: "far beyond the end, which is at 8"},
			{Args: reset + millis[:9], Code: 2, Want: "far beyond the end"},
			{Args: reset + "@2062-01-01", Code: 2, Want: "is in the future"},
			{Args: reset + "+5", Code: 2, Want: "want start, end"},
			{Args: "consume t -g new --from " + millis, Code: 2, Want: "far beyond the end"},
			{Args: reset + "4d --dry-run", Want: "6     0\n"},
			{Args: reset + "@3600 --dry-run", Want: "a duration needs a unit"},
			{Args: reset + "80 --dry-run", Want: "there is no offset 80: t/0 ends at 8"},
		})
		for _, to := range []string{millis, "@2062-01-01"} {
			_, err := web.Change(t.Context(), http.MethodPatch, "/v1/offsets/g", api.OffsetsChange{To: to})
			if api.Status(err) != http.StatusBadRequest {
				t.Errorf("to %s over HTTP: %v", to, err)
			}
		}
		if err := web.Get(t.Context(), "/v1/topics/t/records?offset="+millis, new(api.RecordsView)); api.Status(err) != http.StatusBadRequest ||
			!strings.Contains(err.Error(), "use since") {
			t.Errorf("read from offset %s: %v", millis, err)
		}
		// A time can be copied from a result.
		_, found, _ := harness.Run(t, "search", "t", "--limit", "1")
		at, _, _ := strings.Cut(found, "  ")
		for _, args := range [][]string{{"search", "t", "--since", at}, {"consume", "t", "--from", at}} {
			if code, out, errs := harness.Run(t, args...); code != 0 || !strings.Contains(out, "v\n") || strings.Count(out, "\n") > 2 {
				t.Errorf("%q: exit code %d: %s%s", args, code, out, errs)
			}
		}
	})
}

func TestQueueThatHasNotFetchedEverywhere(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create jobs -p 2"},
			{Stdin: "a\nb\nc\n", Args: "produce jobs -p 0"},
			{Stdin: "a\nb\nc\n", Args: "produce jobs -p 1"},
			{Args: "group config w -c share.auto.offset.reset=earliest"},
			{Args: "group reset-offsets w --share --topic jobs/0 --to 1"}, // as after one short fetch
			{Args: "group lag w", Want: " 2..5 "},
			{Args: "explain w", Want: "lag 2..5"},
			{Args: "group config w -c share.auto.offset.reset=latest", Want: "decides where the group starts in jobs/1,"},
		})
	})
}

func TestLagBeforeTheFirstCommit(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, web := oldAndNew(t)
		member := harness.Connect(t, addr, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
		if err := member.PollFetches(t.Context()).Err(); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group lag", Want: " 0..8  ?"},
			{Args: "group describe g", Want: "lag 0..8\n"},
			{Args: "group describe g --json", Want: `"uncommitted_records": 8`},
			{Args: "explain g", Want: "lag 0..8"},
		})
		var g api.GroupView
		var page api.GroupPage
		if err := web.Get(t.Context(), "/v1/consumer-groups/g", &g); err != nil || len(g.WithoutCommit) != 1 || g.WithoutCommit[0].End != 8 {
			t.Errorf("%+v, %v", g, err)
		}
		if err := web.Get(t.Context(), "/v1/consumer-groups?topic=t", &page); err != nil || len(page.Groups) != 1 || page.Groups[0].Uncommitted != 8 {
			t.Errorf("%+v, %v", page, err)
		}
	})
}
