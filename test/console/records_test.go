//go:build integration

package console

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"chronik/internal/cli/dev/demo"
)

// recordsTopic creates a topic with 60 JSON records, and then one of each odd kind.
func recordsTopic(t *testing.T, c *cluster, name string) {
	t.Helper()
	c.v1(t, "POST /v1/topics", fmt.Sprintf(`{"name": %q, "partitions": 2}`, name))
	t.Cleanup(func() { c.v1(t, "DELETE /v1/topics/"+name, "") })
	var body strings.Builder
	for i := range 60 {
		fmt.Fprintf(&body, `{"partition": %d, "key": "cart-%d", "value": {"step": "number%d", "id": 73314510714175488}}`, i%2, i%7, i)
	}
	c.v1(t, "POST /v1/topics/"+name+"/records", body.String())
	c.v1(t, "POST /v1/topics/"+name+"/records?partition=0", fmt.Sprintf(`{"key": "gone", "value": null} {"value": ""} {"key": "=1+1", "value": %q}
		{"key_base64": "AAE=", "value_base64": "iVBORw0KGgoAAAANSUhEUgAAABAAAAAQCAYAAAAf8/9hAAAA", "headers": [{"name": "a", "value": null}, {"name": "a", "value": "2"}]}`,
		strings.Repeat("a large value ", 30_000)))
}

func TestBrowseRecords(t *testing.T) {
	b := asAdmin(t)
	recordsTopic(t, b.site, "carts")
	b.open("records", "topic", "carts")
	b.want("number59", "73314510714175488", "null", "empty", "binary")
	b.click("Next")
	b.want("number1\"")
	b.wantNot("number59")
	b.click("Oldest")
	b.want("number0\"")

	b.fill("partition", "1")
	b.fill("from", "28")
	b.submit("Show")
	b.want("number57", "number59", "2 records")
	var links []string
	b.eval(&links, `Array.from(document.querySelectorAll("a[href^=records-export]"), (a) => a.getAttribute("href"))`)
	if lines, table := b.fetch(links[0]), b.fetch(links[1]); strings.Count(lines, "\n") != 2 || !strings.Contains(table, "carts,1,29,") {
		t.Errorf("exports:\n%s\n%s", lines, table)
	}
	b.click("28")
	b.want(`"id": 73314510714175488`, "cart-1")
	b.click("Next")
	b.want("number59")
	b.click("Trace the key")
	b.want("number3\"", "number59", "carts")

	b.open("record", "topic", "carts", "partition", "0", "offset", "32")
	b.want("Only the start is shown")
	if got := b.fetch("record-download?topic=carts&partition=0&offset=32"); len(got) != 14*30_000 {
		t.Errorf("the download has %d bytes", len(got))
	}
	b.open("record", "topic", "carts", "partition", "0", "offset", "33", "uncommitted", "true")
	b.want("89 50 4e 47", "Headers")

	b.open("records", "topic", "carts")
	b.fill("q", "step:number42")
	b.submit("Show")
	b.want("number42", "1 record on this page")
	b.eval(&links, `Array.from(document.querySelectorAll("a[href^=records-export]"), (a) => a.getAttribute("href"))`)
	if lines := b.fetch(links[0]); strings.Count(lines, "\n") != 1 || !strings.Contains(lines, "number42") {
		t.Errorf("the export of a search:\n%s", lines)
	}
	b.allow(http.StatusBadRequest)
	b.fill("q", "")
	b.fill("from", "yesterday")
	b.submit("Show")
	b.want("From: want a time such as")
}

func TestCountsAndKeys(t *testing.T) {
	b := asAdmin(t)
	b.auditor = &auditor{}
	recordsTopic(t, b.site, "baskets")
	b.open("records", "topic", "baskets", "group_by", "key")
	b.want("64 matching records", "10 largest of 11 groups")
	b.click("cart-1")
	b.want("9 matching records")
	b.click("Keys")
	b.submit("Show")
	b.want("9 keys", "1 deleted key left out")
	b.fill("key", "gone")
	b.submit("Show")
	b.want("The key is deleted")
}

func TestDecodedRecords(t *testing.T) {
	b := asAdmin(t)
	b.open("records", "topic", demo.Payments)
	b.click("css:.records td a")
	b.want("decoded", "schema")
	b.click("css:.crumbs a:last-child")
	b.click("Produce")
	b.allow(http.StatusBadRequest)
	b.fill("value", `{"unknown": 1}`)
	b.submit("Produce")
	b.want("does not fit")
}

func TestLiveRecords(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "ticks", "partitions": 1}`)
	t.Cleanup(func() { b.site.v1(t, "DELETE /v1/topics/ticks", "") })
	write := func(value string, count int) {
		b.site.v1(t, "POST /v1/topics/ticks/records", strings.Repeat(fmt.Sprintf(`{"value": %q}`, value), count))
	}
	b.open("records", "topic", "ticks")
	b.want("No records", "chronik produce ticks")
	b.click("Live")
	write(markup, 1)
	b.await(markup)
	b.wantNot("Waiting for records")
	b.click("Pause")
	b.want("Paused since")
	write("paused", 1)
	b.wantNot("paused")
	b.click("Resume")
	b.wantNot("Paused since")
	b.await("paused")
	if got := strings.Count(b.text("main"), markup); got != 1 {
		t.Errorf("the first record is shown %d times", got)
	}
	for round := range 3 {
		write(fmt.Sprint("burst", round), 500)
		b.await(fmt.Sprint("burst", round))
	}
	b.want("Skipped 400 offsets")
	var rows int
	if b.eval(&rows, `document.querySelectorAll("#live tr").length`); rows != 200 {
		t.Errorf("%d rows", rows)
	}
	b.open("topics") // ends the stream before its topic
}

func TestProduceAndCopy(t *testing.T) {
	b := asUser(t)
	b.open("records", "topic", userTopic)
	b.click("Produce")
	b.fill("key", "note")
	b.fill("value", "first line\nsecond line")
	b.fill("headers", "source=form\nsource=again")
	b.submit("Produce")
	b.want("Done.", "chronik produce "+userTopic)
	b.click("offset")
	b.want("first line second line", "22 B", "source form source again")

	b.click("Copy to a topic")
	b.allow(http.StatusForbidden)
	b.fill("to", markupTopic)
	if b.submit("Preview"); b.status != http.StatusForbidden {
		t.Errorf("a copy to another's topic has the status %d", b.status)
	}
	b.fill("to", userTopic)
	b.submit("Preview")
	b.want("Dry run", "Records 1")
	b.submit("Copy records")
	b.click("Show " + userTopic)
	if got := strings.Count(b.text("main"), "first line"); got != 2 {
		t.Errorf("the record is shown %d times", got)
	}
}
