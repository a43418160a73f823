//go:build integration

package console

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
	"chronik/test/lib/node"
)

func TestUncommittedRecordsAreMarked(t *testing.T) {
	const topic = "marked"
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "marked", "partitions": 1}`)
	ctx := testkit.Context(t, node.Patience)
	producer := b.site.client(t, txntest.OneEpoch.Producer("marks", kgo.TransactionTimeout(10*time.Minute))...)
	begin := func(value string) {
		check(t, producer.BeginTransaction())
		check(t, producer.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
	}
	begin("first")
	check(t, producer.EndTransaction(ctx, kgo.TryCommit))
	begin("second")
	check(t, producer.EndTransaction(ctx, kgo.TryAbort))
	begin("third")
	defer func() { check(t, producer.EndTransaction(ctx, kgo.TryAbort)) }()
	b.site.v1(t, "POST /v1/topics/marked/records", `{"value": "plain"}`)

	for view, want := range map[string]string{
		"":           "plain pending third aborted second first",
		"&from=0":    "first aborted second pending third plain",
		"&live=true": "plain pending third aborted second first",
	} {
		b.visit(b.base + "records?topic=marked&uncommitted=true" + view)
		if got := b.text("td.value"); got != want {
			t.Errorf("the list %q has %q, want %q", view, got, want)
		}
	}
	b.open("record", "topic", topic, "partition", "0", "offset", "2", "uncommitted", "true")
	b.want("second", "transaction was aborted")
	b.click("Previous")
	b.wantNot("aborted", "pending")

	// The mark does not keep a record from being produced again.
	marked := b.site.v1(t, "GET /v1/topics/marked/records/0/2?isolation=read_uncommitted", "")
	b.site.v1(t, "POST /v1/topics/marked/records", marked)
}

func TestExportOfALiveList(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "live-export", "partitions": 1}`)
	b.open("records", "topic", "live-export", "live", "true")
	b.site.v1(t, "POST /v1/topics/live-export/records", `{"value": "arrived"}`)
	b.await("arrived")
	var links []string
	b.eval(&links, `Array.from(document.querySelectorAll("main a[href^=records-export]"), (a) => a.href)`)
	if len(links) != 2 {
		t.Fatalf("the exports are %q", links)
	}
	for _, link := range links {
		if file := b.fetch(link); !strings.Contains(file, "arrived") {
			t.Errorf("%s has %q", link, file)
		}
	}
}
