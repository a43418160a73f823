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
)

// oldAndNew starts a node whose topic t has six records of three days ago, and then two of now.
func oldAndNew(t testing.TB) (addr string, web api.Client) {
	addr, _, _ = node(t)
	client := workersClient(t, addr, kgo.AllowAutoTopicCreation())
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
	return addr, httpClientOf(t, client)
}

func TestChangesSayWhatTheyDelete(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, web := oldAndNew(t)
		const dry = "topic alter t --dry-run "
		runSteps(t, addr, []step{
			{args: dry + "-c retention.ms=7", want: "=retention.ms goes from 604800000 to 7, which deletes older records\n" +
				"this deletes about 8 of 8 records now (560 B)\nt can be altered; nothing was changed\n"},
			{args: dry + "-c retention.ms=2d", want: "this deletes about 6 of 8 records now (420 B)"},
			{args: dry + "-c retention.ms=4d", want: "this deletes no records now"},
			{args: dry + "-c retention.ms=2w", want: "=t can be altered; nothing was changed\n"},
			{args: dry + "-c retention.bytes=280B", want: "this deletes about 4 of 8 records now (280 B)"},
			{args: dry + "-c retention.bytes=1GiB", want: "this deletes no records now"},
			{args: dry + "-c cleanup.policy=compact", want: "this deletes up to 8 of 8 records now"},
			{args: dry + "-c chronik.backup=false", want: "which deletes the topic's backup"},
			{args: dry + "-c retention.ms=6M", code: 2, want: "neither a number of milliseconds nor a duration"},

			{stdin: "cluster: {config: {log.retention.ms: 1d}}", args: "apply - --dry-run", code: 5, want: "! this deletes about 6 of 8 records now (420 B)"},
			{stdin: "topics: {t: {config: {retention.ms: 2d}}}", args: "apply - --dry-run --json", code: 5, want: `"records": 6`},
			{stdin: "topics: {}", args: "apply - --dry-run --prune", code: 5, want: "! this deletes about 8 of 8 records now"},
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
		runSteps(t, addr, []step{
			{args: "topic alter t -c retention.ms=30d", want: "=altered t\n"},
			{args: "topic describe t", want: "retention.ms=2592000000\n"},
			{stdin: "cluster: {config: {log.retention.ms: 1d}}\nquotas: [{user: a, producer_byte_rate: 1MiB}]", args: "apply -", want: "applied"},
			{args: "quota set consumer_byte_rate=2MB/s --user a"},
			{args: "export", want: "producer_byte_rate: 1048576"},
			{args: "export", want: "consumer_byte_rate: 2000000"},
			// A script is not asked.
			{args: "topic alter t --delete-config retention.ms", want: "altered t\nretention.ms goes from 2592000000 to 86400000, " +
				"which deletes older records\nthis deletes about 6 of 8"},
		})
	})
}

func TestEstimatesLeaveOutUnfinishedJobs(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, web := oldAndNew(t)
		const dry = "topic alter t --dry-run "
		runSteps(t, addr, []step{
			{args: "group config workers -c share.auto.offset.reset=earliest -c chronik.share.max.records=1"},
			{args: "consume t --share -g workers -n 2"},
			{args: dry + "-c retention.ms=2d", want: "about 2 of 8 records now (140 B); up to 4 follow when share groups have finished them"},
			{args: dry + "-c cleanup.policy=compact", want: "up to 2 of 8 records now (140 B); up to 6 follow"},
			{args: dry + "-c retention.bytes=280B", want: "about 4 of 8 records now (280 B)\n"},
			{stdin: "topics: {}", args: "apply - --dry-run --prune", code: 5, want: "about 8 of 8 records now (560 B)\n"},
		})
		body := json.RawMessage(`{"config": {"retention.ms": "2d"}}`)
		if result, err := web.Change(t.Context(), http.MethodPatch, "/v1/topics/t?dry_run=true", body); err != nil ||
			result.Loss == nil || result.Loss.Records != 2 || result.Loss.Held != 4 {
			t.Errorf("over HTTP: %+v, %v", result.Loss, err)
		}
		runSteps(t, addr, []step{
			{args: "group config workers -c chronik.share.hold.retention=false"},
			{args: dry + "-c retention.ms=2d", want: "about 6 of 8 records now (420 B)\n"},
			{args: "topic alter t -c cleanup.policy=compact"},
			{args: "explain workers", want: "retention or compaction may delete"},
		})
	})
}

func TestEndOfAHoldCountsUnfinishedJobs(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, web := oldAndNew(t)
		const hold, six = "group config w -c chronik.share.hold.retention=", "group w has 6 unfinished records in t; after this change, retention"
		const file = "groups: {w: {config: {chronik.share.hold.retention: false}}}"
		runSteps(t, addr, []step{
			{stdin: strings.Replace(file, "w:", "new:", 1), args: "apply -", want: "1 change\napplied"},
			{args: "group reset-offsets w --share --topic t --to 2"},
			{args: "group reset-offsets done --share --topic t --to end"},
			{args: "group reset-offsets plain --topic t --to start"},
			{args: hold + "false --dry-run", want: six},
			{stdin: file, args: "apply -", code: 1, want: "! DELETES RECORDS: " + six},
			{args: hold + "false", want: six}, // a script is not asked
			{args: hold + "true"},
			{args: "group config w --delete-config chronik.share.hold.retention", want: six},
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
		runSteps(t, addr, []step{{args: "group delete w", want: "deleted w\nchronik: " + six}})
		for _, args := range []string{"group config done -c chronik.share.hold.retention=false", "group delete done plain"} {
			if code, _, errs := run(t, strings.Fields(args)...); code != 0 || strings.Contains(errs, "unfinished") {
				t.Errorf("%s: exit code %d: %s", args, code, errs)
			}
		}
	})
}

func TestPositionsFarBeyondTheEndAreRefused(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, web := oldAndNew(t)
		millis, reset := fmt.Sprint(time.Now().Add(-time.Hour).UnixMilli()), "group reset-offsets g --topic t --to "
		runSteps(t, addr, []step{
			{args: reset + "@" + millis, want: "-     6\n"},
			{args: reset + millis, code: 2, want: "far beyond the end, which is at 8"},
			{args: reset + millis[:9], code: 2, want: "far beyond the end"},
			{args: reset + "@2062-01-01", code: 2, want: "is in the future"},
			{args: reset + "+5", code: 2, want: "want start, end"},
			{args: "consume t -g new --from " + millis, code: 2, want: "far beyond the end"},
			{args: reset + "4d --dry-run", want: "6     0\n"},
			{args: reset + "@3600 --dry-run", want: "a duration needs a unit"},
			{args: reset + "80 --dry-run", want: "there is no offset 80: t/0 ends at 8"},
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
		_, found, _ := run(t, "search", "t", "--limit", "1")
		at, _, _ := strings.Cut(found, "  ")
		for _, args := range [][]string{{"search", "t", "--since", at}, {"consume", "t", "--from", at}} {
			if code, out, errs := run(t, args...); code != 0 || !strings.Contains(out, "v\n") || strings.Count(out, "\n") > 2 {
				t.Errorf("%q: exit code %d: %s%s", args, code, out, errs)
			}
		}
	})
}

func TestQueueThatHasNotFetchedEverywhere(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		runSteps(t, addr, []step{
			{args: "topic create jobs -p 2"},
			{stdin: "a\nb\nc\n", args: "produce jobs -p 0"},
			{stdin: "a\nb\nc\n", args: "produce jobs -p 1"},
			{args: "group config w -c share.auto.offset.reset=earliest"},
			{args: "group reset-offsets w --share --topic jobs/0 --to 1"}, // as after one short fetch
			{args: "group lag w", want: " 2..5 "},
			{args: "explain w", want: "lag 2..5"},
			{args: "group config w -c share.auto.offset.reset=latest", want: "decides where the group starts in jobs/1,"},
		})
	})
}

func TestLagBeforeTheFirstCommit(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, web := oldAndNew(t)
		member := workersClient(t, addr, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
		if err := member.PollFetches(t.Context()).Err(); err != nil {
			t.Fatal(err)
		}
		runSteps(t, addr, []step{
			{args: "group lag", want: " 0..8  ?"},
			{args: "group describe g", want: "lag 0..8\n"},
			{args: "group describe g --json", want: `"uncommitted_records": 8`},
			{args: "explain g", want: "lag 0..8"},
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
