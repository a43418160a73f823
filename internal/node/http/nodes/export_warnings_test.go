package nodes

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/txntest"
)

func TestExportBefore1970(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "log.retention.ms=-1")
		client := n.Client(t, kgo.RecordDeliveryTimeout(0))
		nodetest.CreateTopic(t, kadm.NewClient(client), "t", 1)
		for i, year := range []int{1940, 1950, 1965, 1971} {
			at := time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
			nodetest.MustProduce(t, client, &kgo.Record{Topic: "t", Timestamp: at, Value: []byte{'a' + byte(i)}})
		}
		for query, want := range map[string]string{
			"until=1960-01-01":                  "value a b",
			"since=1949-01-01&until=1960-01-01": "value b",
			"since=1949-01-01":                  "value b c d",
			"until=1969-12-31T23:59:59.999Z":    "value a b c",
		} {
			body, err := io.ReadAll(n.Open(t, "/v1/topics/t/export?format=csv&columns=value&"+query).Body)
			rows := strings.Fields(strings.TrimPrefix(string(body), "\ufeff"))
			if got := strings.Join(rows, " "); err != nil || got != want {
				t.Errorf("%s: %q, %v; want %q", query, got, err, want)
			}
		}
	})
}

func TestExportsWarn(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "log.retention.ms=-1")
		client := n.Client(t, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordDeliveryTimeout(0))
		nodetest.CreateTopic(t, kadm.NewClient(client), "t", 1)
		write := func(day, size int) {
			at := time.Date(1990, 1, day, 0, 0, 0, 0, time.UTC)
			nodetest.MustProduce(t, client, &kgo.Record{Topic: "t", Timestamp: at, Value: []byte(strings.Repeat("x", size))})
		}
		// want checks the warnings of the export in /v1 and in the console. Late ones are trailers.
		want := func(query, consoleQuery, text string) {
			t.Helper()
			resp := n.Open(t, "/v1/topics/t/export?"+query)
			if _, err := io.Copy(io.Discard, resp.Body); err != nil {
				t.Fatal(err)
			}
			console, _ := nodetest.VisitTab(t, n).Request("records-export?topic=t&" + consoleQuery)
			for _, all := range [][]string{
				append(resp.Header[api.WarningHeader], resp.Trailer[api.WarningHeader]...),
				append(console.Header[api.WarningHeader], console.Trailer[api.WarningHeader]...),
			} {
				if text == "" && len(all) > 0 || !strings.Contains(strings.Join(all, "\n"), text) {
					t.Errorf("%s: %q, want %q", query, all, text)
				}
			}
		}
		const until, before = "until=1990-01-03T00:00:00Z", "before=1990-01-03T00:00:00Z"
		write(1, 1)
		write(5, 1)
		want("", "", "")
		want(until, before, "")
		want("offset=9", "from=9&partition=0", "t/0 ends at offset 2")
		want("until=2200-01-01T00:00:00Z", "before=2200-01-01T00:00:00Z", "in the future")
		want("value_decoder=int64", "value_decoder=int64", "the value at t/0@0 is exported as bytes")
		for range 4 {
			write(5, 500_000)
		}
		write(2, 1)
		want(until, before, "")
		want("columns=value,nope", "columns=nope", `no record has the field "nope"`)

		open := n.Client(t, txntest.NewEpochs.Producer("open")...)
		if err := open.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		nodetest.MustProduce(t, open, &kgo.Record{Topic: "t"})
		const held = "open transaction holds back the records of t/0 from offset 7 on"
		want("", "", held)
		want("isolation=read_uncommitted", "uncommitted=true", "")
		want("end_offset=7", "before=7&partition=0", "")
		nodetest.VisitTab(t, n).Want("records?topic=t", 200, held)
	})
}

func TestExportHasLateRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "log.retention.ms=-1")
		client := n.Client(t, kgo.RecordDeliveryTimeout(0))
		nodetest.CreateTopic(t, kadm.NewClient(client), "t", 1)
		var all []*kgo.Record
		add := func(count, day int, value string) {
			for range count {
				all = append(all, &kgo.Record{Topic: "t", Timestamp: time.Date(1990, 1, day, 0, 0, 0, 0, time.UTC), Value: []byte(value)})
			}
		}
		add(1, 2, `{"n":1}`)
		add(1, 1, `{"n":0}`)
		add(1500, 3, "next day")
		add(1, 2, `{"n":NaN}`)
		add(1500, 4, "a day past")
		add(1, 2, "very late")
		nodetest.MustProduce(t, client, all...)
		for query, want := range map[string]struct{ body, warning string }{
			"":                  {"{\"n\":1}\n{\"n\":\"NaN\"}\n{}\n", "1 record could not be decoded"},
			"&read_to_end=true": {"{\"n\":1}\n{\"n\":\"NaN\"}\n{}\n", "1 record could not be decoded"},
		} {
			resp := n.Open(t, "/v1/topics/t/export?columns=n&since=1990-01-02&until=1990-01-03"+query)
			body, err := io.ReadAll(resp.Body)
			warnings := resp.Header[api.WarningHeader]
			if err != nil || string(body) != want.body || len(warnings) != 1 || !strings.Contains(warnings[0], want.warning) {
				t.Errorf("%q: %s (%v), with the warnings %q", query, body, err, warnings)
			}
		}
	})
}
