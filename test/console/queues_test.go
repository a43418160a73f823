//go:build integration

package console

import (
	"strings"
	"testing"

	"chronik/internal/cli/dev/demo"
)

func TestSkipTheRecordOfAStuckGroup(t *testing.T) {
	const topic, group = "to-skip", "stuck " + markup
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "to-skip", "partitions": 1}`)
	b.site.v1(t, "POST /v1/topics/to-skip/records", `{"value": "good"}{"value": "poison"}`+strings.Repeat(`{"value": "later"}`, 3))
	b.site.commit(t, "quick", topic, 5)
	b.site.commit(t, group, topic, 1)
	b.open("group", "group", group)
	b.reloadUntil("to-skip/0 1 5 4")
	b.click("css:a[href^='readers?']")
	b.want("poison", "Passed by 1 of 2 groups", group, "the group stands at this record", "chronik explain to-skip/0@1")
	b.click("Skip it")
	b.want("Dry run", "poison", "skips 1")
	b.submit("Skip the record")
	b.click("Show the group")
	b.reloadUntil("to-skip/0 2 5 3")
}

func TestRetryADeadLetterOfTheDemo(t *testing.T) {
	b := asAdmin(t)
	b.open("groups")
	b.reloadUntil(demo.Mailer)
	b.open("dead-letters", "group", demo.Mailer)
	b.reloadUntil("rejected by a member")
	b.click("Lag")
	b.want("Records by state", "Delayed")
	b.click("css:dd a[href^='dead-letters?']")
	b.want("0 retried or skipped")
	b.fill("letter", "true")
	b.submit("Retry selected")
	b.want("Dry run", "chronik queue retry shop.mailer --only=0@0")
	b.submit("Send the records again")
	b.want("Done.")
	b.click("Show the dead letters")
	if text := b.text("main"); strings.Contains(text, " 0@0") {
		t.Errorf("the letter is still pending:\n%s", text)
	}
}

func TestSkipARecordOfAQueue(t *testing.T) {
	const group = "skipping"
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "skipping.jobs", "partitions": 1}`)
	b.site.v1(t, "POST /v1/topics", `{"name": "dlq.skipping", "partitions": 1, "config": {"errors.deadletterqueue.group.enable": "true"}}`)
	b.site.v1(t, "POST /v1/topics/skipping.jobs/records", `{"value": "first"}{"value": "poison"}{"value": "later"}`)
	b.site.v1(t, "PATCH /v1/offsets/"+group, `{"to": "start", "topics": ["skipping.jobs"], "share": true}`)
	b.site.v1(t, "PATCH /v1/group-configs/"+group, `{"config": {"errors.deadletterqueue.topic.name": "dlq.skipping"}}`)
	b.site.v1(t, "PATCH /v1/queues/"+group, `{"skip": "skipping.jobs/0@0"}`)
	b.open("dead-letters", "group", group)
	b.reloadUntil("skipped by an operator")
	b.open("group", "group", group)
	b.reloadUntil("Offset 1")
	b.click("css:a[href^='group-skip?']")
	b.want("Dry run", "poison", "chronik queue skip skipping skipping.jobs/0@1")
	b.submit("Skip the record")
	b.open("readers", "topic", "skipping.jobs", "partition", "0", "offset", "1")
	b.reloadUntil("its dead letter 0@1")
	b.site.v1(t, "PATCH /v1/dead-letters/"+group, `{"only": ["0@0"]}`)
	b.open("group", "group", group)
	b.reloadUntil("Offset 0") // the retried record is the oldest again
	b.open("dead-letters", "group", group, "all", "true")
	b.want("Of 2 letters: 1 pending, 1 retried or skipped")
}
