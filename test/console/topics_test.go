//go:build integration

package console

import (
	"net/http"
	"strings"
	"testing"

	"chronik/internal/cli/dev/demo"
)

// confirm checks the equal command of a dry run, and makes the change.
func (b *browser) confirm(verb, command string) {
	b.t.Helper()
	b.want("Dry run", command)
	b.submit(verb)
	b.want("Done.")
}

func TestTopicActions(t *testing.T) {
	b := asAdmin(t)
	b.allow(http.StatusBadRequest)
	b.open("topics")
	b.click("Create topic")
	b.fill("name", "life")
	b.fill("partitions", "2")
	b.fill("config", "retention.ms=soon")
	b.submit("Preview")
	b.want("retention.ms")
	b.wantNot("Dry run")
	b.fill("config", "retention.ms=9223372036854775807\nremote.storage.enable=true")
	b.submit("Preview")
	b.confirm("Create topic", "chronik topic create life --partitions 2 --config remote.storage.enable=true")
	b.site.v1(t, "POST /v1/topics/life/records", `{"key": "a", "value": 1} {"key": "b", "value": 2}`)
	b.click("Open the topic")
	b.want("tiered")

	b.click("Add partitions")
	b.fill("partitions", "3")
	b.submit("Preview")
	b.confirm("Add partitions", "chronik topic alter life --partitions 3")
	b.click("Continue")
	b.click("Change")
	b.fill("replicas", "2")
	b.submit("Preview")
	b.want("3 moves in all")
	b.confirm("Change replicas", "chronik topic alter life --replicas 2")

	b.open("topic-config", "topic", "life")
	b.want("9223372036854775807")
	b.click(`css:a[aria-label="Change retention.ms"]`)
	b.fill("value", "86400000")
	b.submit("Preview")
	b.want("(no limit) to 86400000 (1 d)")
	b.confirm("Change", "chronik topic alter life --config retention.ms=86400000")
	b.click("Continue")
	b.click(`css:a[aria-label="Reset retention.ms"]`)
	b.want("from 86400000 (1 d)")
	b.confirm("Reset", "chronik topic alter life --delete-config retention.ms")

	b.click("Continue")
	b.click("Fork")
	b.submit("Preview")
	b.confirm("Create fork", "chronik topic fork life life-fork")
	b.click("Open the topic")
	b.want("forked from life")

	for _, topic := range []string{"life-fork", "life"} {
		b.open("topic", "topic", topic)
		b.click("Delete")
		b.want("in 3 partitions")
		b.fill("retyped", topic)
		b.confirm("Delete topic", "chronik topic delete "+topic)
	}
	b.open("topics", "q", "life")
	b.want("No topic matches")
}

func TestRestoreDeletedTopic(t *testing.T) {
	emptyCluster(t)
	b := asAdmin(t)
	b.auditor = &auditor{}
	b.allow(http.StatusConflict)
	b.site.v1(t, "PATCH /v1/cluster/config", `{"config": {"backup.enable": "true", "backup.keep.ms": "86400000"}}`)
	for _, topic := range []string{"orders", "shop.payments.settled-by-region.europe-west.v2"} {
		b.site.v1(t, "POST /v1/topics", `{"name": "`+topic+`", "partitions": 1}`)
		b.site.v1(t, "POST /v1/topics/"+topic+"/records", `{"value": "kept"}`)
		b.open("topic-empty", "topic", topic)
		b.want("Restore brings back the records")
		b.site.v1(t, "DELETE /v1/topics/"+topic, "")
	}
	b.site.v1(t, "POST /v1/topics", `{"name": "orders"}`)
	b.open("topics")
	b.click("Deleted")
	b.want("orders", "europe-west.v2")
	var scrolls bool
	check(t, b.tab.resize(narrow))
	if b.eval(&scrolls, `(e => e.scrollWidth > e.clientWidth)(document.querySelector(".table"))`); scrolls {
		t.Error("a phone does not show the buttons of the table")
	}
	b.click(`css:a[aria-label="Restore orders"]`)
	b.submit("Preview")
	b.want("choose another name")
	b.wantNot("with --as")
	b.fill("name", "orders-old")
	b.submit("Preview")
	b.want("Records 1 including")
	b.confirm("Restore", "--as=orders-old")
}

func TestInternalTopicsKeepTheirPartitions(t *testing.T) {
	b := asAdmin(t)
	b.allow(http.StatusBadRequest, http.StatusConflict, http.StatusForbidden)
	for _, topic := range []string{"__consumer_offsets", "__transaction_state", "_schemas"} {
		b.open("topic", "topic", topic)
		b.wantNot("Add partitions")
		b.open("topic-grow", "topic", topic)
		b.fill("partitions", "99")
		b.submit("Preview")
		b.want(topic, "cannot")
		b.wantNot("Dry run")
		if status, text := b.site.send(t, 2, "PATCH /v1/topics/"+topic, `{"partitions": 99}`); !strings.Contains(text, "POLICY_VIOLATION") {
			t.Errorf("%s: status %d: %s", topic, status, text)
		}
	}
}

// The pages of a topic with a table and records in the bucket.
func TestTableAndBackupPages(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "tabled", "partitions": 1, "config": {"chronik.table": "iceberg", "chronik.table.interval.ms": "1000", "remote.storage.enable": "true"}}`)
	defer b.site.v1(t, "DELETE /v1/topics/tabled", "")
	b.site.v1(t, "POST /v1/topics/tabled/records", `{"value": {"amount": 1}}`)
	b.open("tables")
	b.reloadUntil("tabled")
	b.click("tabled")
	b.reloadUntil("amount")
	b.open("backups")
	b.reloadUntil("this cluster")
	b.click("Dry run")
	b.want("Records that the bucket lacks")
	b.open("region")
	b.want("This cluster follows no other")
	b.allow(http.StatusNotFound)
	b.open("topics/tabled")
	b.click("Go to the overview")
	b.want("Overview")
}

func TestTopicsOfUser(t *testing.T) {
	b := asUser(t)
	b.allow(http.StatusForbidden)
	b.open("topics")
	b.want(userTopic, "1 topic")
	b.open("topic-groups", "topic", userTopic)
	b.want(userGroup)
	b.wantNot("Configuration", "Delete")
	b.open("topic-config", "topic", userTopic)
	b.want("DESCRIBE_CONFIGS")
	b.open("topic-delete", "topic", userTopic)
	b.want("lacks the permission DELETE")
	b.wantNot("Dry run")
}

func TestSchemaDifferences(t *testing.T) {
	b := asAdmin(t)
	b.open("schemas")
	b.reloadUntil(demo.Payments + "-value")
	b.click(demo.Payments + "-value")
	b.reloadUntil("Changes from version 1 to 2")
	if added := b.text(".added"); !strings.Contains(added, `"method"`) {
		t.Errorf("the added lines are %s", added)
	}
}

func TestShortcutsThemeAndRefresh(t *testing.T) {
	b := asAdmin(t)
	b.open("topics", "q", "appears")
	b.site.v1(t, "POST /v1/topics", `{"name": "appears-live"}`)
	defer b.site.v1(t, "DELETE /v1/topics/appears-live", "")
	b.await("appears-live")

	wantFocus := func(selector string) {
		t.Helper()
		var ok bool
		if b.eval(&ok, `document.activeElement.matches(%s)`, selector); !ok {
			t.Errorf("the focus is not on %s", selector)
		}
	}
	b.key("j")
	wantFocus("tbody a")
	b.key("/")
	wantFocus("[type=search]")

	var colors [2]string
	for i := range colors {
		b.click("css:[data-theme-switch]")
		b.open("topics") // the choice lasts
		b.eval(&colors[i], `getComputedStyle(document.body).backgroundColor`)
	}
	if colors[0] == colors[1] {
		t.Errorf("both themes have the background %s", colors[0])
	}
}
