//go:build integration

package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

// wantHeadline checks the headline of a preview or a result, and its colour.
func (b *browser) wantHeadline(tone, want string) {
	b.t.Helper()
	if got := b.text("main [role=status]." + tone + " strong"); got != want {
		b.t.Fatalf("the headline with the tone %s is %q, want %q", tone, got, want)
	}
}

func (b *browser) wantNoConfirmation() {
	b.t.Helper()
	if button := b.text("main button[value=apply]"); button != "" {
		b.t.Fatalf("the page offers %q", button)
	}
}

// wantError checks the start of a form's error, and the field that is marked.
func (b *browser) wantError(field, start string) {
	b.t.Helper()
	if got := b.text("main [role=alert]"); !strings.HasPrefix(got, start) || strings.Contains(got, "_") {
		b.t.Errorf("the error is %q, want %q without names of the API", got, start)
	}
	var marked string
	if b.eval(&marked, `document.querySelector("[aria-invalid]")?.name ?? ""`); marked != field {
		b.t.Errorf("the field %q is marked, want %q", marked, field)
	}
}

func TestStalePreviewOfASchema(t *testing.T) {
	const subject = "stale-value"
	b := asAdmin(t)
	b.allow(http.StatusConflict)
	schema := func(fields ...string) string {
		for i, name := range fields {
			fields[i] = fmt.Sprintf(`{"name": %q, "type": "int", "default": 0}`, name)
		}
		return `{"type": "record", "name": "Stale", "fields": [` + strings.Join(fields, ",") + `]}`
	}
	register := func(fields ...string) {
		body, _ := json.Marshal(map[string]string{"schema": schema(fields...)})
		b.site.v1(t, "POST /v1/subjects/"+subject+"/versions", string(body))
	}
	register("id")
	b.open("schema", "subject", subject)
	b.click("Edit")
	b.fill("definition", schema("id", "mine"))
	b.submit("Preview")
	register("id", "theirs")
	b.submit("Save as a new version")
	b.want("out of date", "edited version 1, but the latest is version 2")
	if removed := b.text("main .removed"); !strings.Contains(removed, "theirs") {
		t.Errorf("the new preview removes %q", removed)
	}

	b.open("schema-create")
	b.fill("subject", subject+" ")
	b.fill("definition", schema("id", "theirs", "mine"))
	b.submit("Preview")
	b.want("3 of " + subject)
	register("id", "theirs", "more")
	b.submit("Register")
	b.want("out of date", "4 of "+subject)
	b.submit("Edit")
	b.fill("definition", schema("id", "theirs", "more"))
	b.submit("Preview")
	b.wantHeadline("warn", "Dry run: this would change nothing.")
	b.wantNoConfirmation()
	b.submit("Edit")
	b.fill("definition", schema("id", "theirs", "more", "mine"))
	b.submit("Preview")
	b.confirm("Register", "4 of "+subject)
}

func TestListsInTheFormsForAccess(t *testing.T) {
	b := asAdmin(t)
	b.allow(http.StatusBadRequest, http.StatusConflict)
	b.site.v1(t, "POST /v1/acls", `{"user": "dora", "operations": ["read"], "groups": ["*"]}`)
	b.open("acl-add")
	b.fill("user", "dora , ed ")
	b.fill("permission", "deny")
	b.fill("operations", " read ")
	b.fill("group", `a, b c,"d,e" `)
	b.fill("transactional_id", "x, y")
	b.submit("Preview")
	b.want(`chronik acl deny ed read --group a --group 'b c' --group '"d,e"' --transactional-id x`)
	b.submit("Add the ACLs")
	b.wantHeadline("warn", "Done, with a warning.") // the cluster has no such users
	verdicts := map[string]string{"a": "Refused.", " b c ": "Refused.", "d,e": "Refused.", "d": "Allowed."}
	for group, want := range verdicts {
		b.open("acl-why", "user", "dora ", "operation", "read", "resource", "group", "name", group)
		b.want(want)
	}

	b.open("acls", "user", "ed")
	b.want("5 ACLs")
	b.click("Remove all ACLs")
	b.site.v1(t, "POST /v1/acls", `{"user": "ed", "permission": "deny", "operations": ["write"], "topics": ["unseen"]}`)
	b.submit("Remove the ACLs")
	b.want("out of date", "unseen")
	b.confirm("Remove the ACLs", "chronik acl remove ed")

	b.open("role-add")
	b.fill("role", "listed ")
	b.fill("user", " dora, ed")
	b.submit("Preview")
	b.confirm("Add the member", "chronik role add listed dora ed")
	b.site.v1(t, "DELETE /v1/roles", `{"role": "listed", "users": ["dora", "ed"]}`)
	b.site.v1(t, "DELETE /v1/acls", `{"user": "dora"}`)

	b.open("quota-set")
	b.fill("user", "dora, ed")
	b.fill("value", "1MiB")
	b.submit("Preview")
	b.wantError("user", "User: want one name at a time")
	b.fill("user", "dora ")
	b.submit("Preview")
	b.want("of user dora will", "--user dora")
}

func TestErrorsNameTheFieldsOfTheForm(t *testing.T) {
	b := asAdmin(t)
	b.allow(http.StatusBadRequest)
	for _, c := range []struct{ page, fields, marked, start string }{
		{"group-pause?group=" + userGroup, "for_ms soon", "for_ms", "Resume after: "},
		{"group-pause?group=" + userGroup, "for_ms 400d", "for_ms", "Resume after: want from 1s to 366d"},
		{"group-reset?group=" + userGroup, "force true", "running", "Move the group while it runs: select it"},
		{"group-reset?group=" + userGroup, "position offset value 1798099200000", "value", "Time, offset or number: "},
		{"records-copy?topic=" + userTopic, "offset 0 to markup to_partition 7", "to_partition", "To the partition: "},
		{"role-add", "role r user *", "user", "User: "},
		{"quota-set", "value 1", "user", "User: want a user, a client ID or an IP address"},
		{"acl-add", "user a operations read topics t host here", "host", "Only from this IP address: "},
	} {
		b.visit(b.base + c.page)
		for fields := strings.Fields(c.fields); len(fields) > 0; fields = fields[2:] {
			b.fill(fields[0], fields[1])
		}
		b.submit("Preview")
		b.wantError(c.marked, c.start)
	}
	b.open("trace", "key", "a", "since", "2h", "until", "3h")
	b.want("Before: want a time after")
	b.open("records", "topic", userTopic, "partition", "first")
	b.want("Partitions: ")
}

func TestRetryThatSendsNothing(t *testing.T) {
	const group = "in-vain"
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "in-vain.jobs", "partitions": 1}`)
	b.site.v1(t, "POST /v1/topics",
		`{"name": "dlq.in-vain", "partitions": 1, "config": {"errors.deadletterqueue.group.enable": "true"}}`)
	b.site.v1(t, "POST /v1/topics/in-vain.jobs/records", `{"value": "poison"}`)
	b.site.v1(t, "PATCH /v1/offsets/"+group, `{"to": "start", "topics": ["in-vain.jobs"], "share": true}`)
	b.site.v1(t, "PATCH /v1/group-configs/"+group, `{"config": {"errors.deadletterqueue.topic.name": "dlq.in-vain"}}`)
	b.site.v1(t, "PATCH /v1/queues/"+group, `{"skip": "in-vain.jobs/0@0"}`)
	b.open("dead-letters", "group", group)
	b.reloadUntil("skipped by an operator")
	b.click("Retry all")
	b.site.v1(t, "PATCH /v1/dead-letters/"+group, `{"skip": ["0@0"]}`)
	b.submit("Send the records again")
	b.wantHeadline("warn", "Nothing was changed.")
	b.open("dead-retry", "group", group, "do", "all")
	b.wantHeadline("warn", "Dry run: this would change nothing.")
	b.wantNoConfirmation()
}

func TestPreviewOfARefusedReset(t *testing.T) {
	const name = "busy"
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "busy", "partitions": 1}`)
	b.site.v1(t, "POST /v1/topics/busy/records", `{"value": "a"}{"value": "b"}`)
	b.site.commit(t, name, name, 1)
	member := b.site.client(t, kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.DisableAutoCommit(),
		kgo.HeartbeatInterval(200*time.Millisecond))
	check(t, member.PollFetches(testkit.Context(t, node.Patience)).Err())
	b.open("group-reset", "group", name)
	b.submit("Preview")
	b.wantHeadline("bad", "Dry run: this would be refused.")
	b.want("has members", "reads 1 again")
	b.wantNoConfirmation()
	member.Close()
	b.submit("Check again")
	b.confirm("Reset offsets", "reads 1 again")
}
