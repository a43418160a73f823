//go:build integration

package console

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

// The member runs throughout. It never commits, so the page shows only what the buttons have done.
func TestOperateARunningGroup(t *testing.T) {
	const topic, group = "to-pause", "-pause " + markup
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "to-pause", "partitions": 1}`)
	b.site.v1(t, "POST /v1/topics/to-pause/records", `{"value": "first"}{"value": "poison"}{"value": "later"}`)
	member := b.site.client(t, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.HeartbeatInterval(200*time.Millisecond))
	continuesWith := func(want string) {
		t.Helper()
		records := member.PollFetches(testkit.Context(t, node.Patience)).Records()
		if len(records) == 0 || string(records[0].Value) != want {
			t.Fatalf("the member has got %v, want %s first", records, want)
		}
	}
	continuesWith("first")

	b.allow(400, 409)
	b.open("group", "group", group)
	b.click("Pause")
	b.fill("for_ms", "1h")
	b.submit("Preview")
	b.want("no committed offset in to-pause/0")
	b.fill("uncommitted", "start")
	b.submit("Preview")
	b.want("Dry run", "paused for 1h", "assign()", "chronik group pause --uncommitted=start --for=1h --")
	b.submit("Pause the group")
	b.want("Done.", "1 member handed back all partitions")
	b.click("Show the group")
	b.reloadUntil("it was paused by User:admin")
	if state := b.text(".stats .warn dd"); !strings.HasPrefix(state, "Paused") || !strings.Contains(state, "User:admin") {
		t.Errorf("the state is %q", state)
	}
	for _, list := range []string{"groups?q=-pause", "topic-groups?topic=" + topic, "topic-delete?topic=" + topic} {
		if b.visit(b.base + list); b.text("td .badge.warn") != "Paused" || b.text("td .badge.ok") != "" {
			t.Errorf("%s shows the group as %q", list, b.text("td .badge"))
		}
	}

	b.open("group-skip", "group", group, "topic", topic, "partition", "0", "offset", "1")
	b.want("has not committed 1 record")
	b.fill("with_earlier", "true")
	b.submit("Preview")
	b.want("Dry run", "poison", "stays paused", "chronik group skip --with-earlier --")
	b.submit("Skip the record")
	b.want("Done.")
	b.click("Show the group")
	b.click("Resume")
	b.submit("Resume the group")
	b.want("Done.")
	continuesWith("later")
	b.open("group-resume", "group", group)
	b.want("The group is not paused")
	b.wantNoConfirmation()
	b.open("timeline", "category", "configuration")
	b.want(" UTC by User:admin", "request of User:admin")

	b.open("group", "group", group)
	b.click("Reset offsets")
	b.fill("running", "true")
	b.submit("Preview")
	b.want("reads 2 again", "--running")
	b.submit("Reset offsets")
	b.want("Done.")
	continuesWith("first")
}
