//go:build integration

package console

import (
	"fmt"
	"hash/crc32"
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

func TestNextPageOfASearchWhileTheTopicGrows(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "growing", "partitions": 3}`)
	write := func(word string, n int) {
		var records strings.Builder
		for i := range n {
			fmt.Fprintf(&records, `{"partition": %d, "value": "match %s-%d"}`, i%3, word, i)
		}
		b.site.v1(t, "POST /v1/topics/growing/records", records.String())
	}
	write("old", 70)
	b.open("records", "topic", "growing", "q", "match")
	b.want("50 records on this page")
	rows := b.text("td.value")
	write("new", 10)
	b.click("Next")
	b.want("20 records on this page")
	rows += " " + b.text("td.value") + " "
	for i := range 70 {
		if n := strings.Count(rows, fmt.Sprintf(" old-%d ", i)); n != 1 {
			t.Errorf("record %d is on the pages %d times", i, n)
		}
	}
}

func TestPartitionerOfTheProduceForm(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "hashed", "partitions": 7}`)
	var records strings.Builder
	for i := range 60 {
		fmt.Fprintf(&records, `{"key": "key-%d", "value": "v"}`, i)
	}
	b.site.v1(t, "POST /v1/topics/hashed/records?partitioner=crc32", records.String())
	b.open("produce", "topic", "hashed")
	b.fill("key", "key-1")
	b.submit("Produce")
	b.want(fmt.Sprintf("in partition %d.", crc32.ChecksumIEEE([]byte("key-1"))%7), "crc32")

	hasher := kgo.StickyKeyPartitioner(nil).ForTopic("hashed") // murmur2
	b.open("produce", "topic", "hashed")
	b.fill("key", " key-1 ") // a key keeps its spaces
	b.fill("partitioner", "murmur2")
	b.submit("Produce")
	b.want(fmt.Sprintf("in partition %d.", hasher.Partition(&kgo.Record{Key: []byte(" key-1 ")}, 7)),
		`"key":" key-1 "`, "--partitioner murmur2")
}
