//go:build integration

package console

import (
	"net/http"
	"strings"
	"testing"

	"chronik/internal/testing/testkit"
)

// awaitNot waits until a live part of the page no longer shows a text. The page may load again.
func (b *browser) awaitNot(text string) {
	b.t.Helper()
	testkit.Eventually(b.t, "the page no longer shows "+text, func() bool {
		var shown string
		err := b.tab.evaluate(`document.readyState == "complete" ? document.querySelector("main").innerText : ""`, &shown)
		return err == nil && shown != "" && !strings.Contains(shown, text)
	})
}

// selectText selects the text of the first element that matches.
func (b *browser) selectText(selector string) {
	b.t.Helper()
	b.eval(nil, `getSelection().selectAllChildren(document.querySelector(%s))`, selector)
}

func TestPagesUpdateWhileInUse(t *testing.T) {
	emptyCluster(t)
	b := asAdmin(t)
	b.allow(http.StatusServiceUnavailable)
	b.site.v1(t, "POST /v1/topics", `{"name": "second"}`)
	b.open("topics")
	b.key("j")
	b.selectText("tbody a")
	b.site.v1(t, "POST /v1/topics", `{"name": "first"}`)
	b.await("first")
	var kept string
	if b.eval(&kept, `getSelection() + " " + document.activeElement.textContent`); kept != "second second" {
		t.Errorf("the selection and the focus are on %q", kept)
	}

	b.open("node", "node", "2")
	b.await("Yes. Without it")
	b.selectText("main")
	b.site.processes[2].Kill()
	b.await("Not without an interruption")
	b.site.launch(t, 3)

	b.site.awaitHealthy(t)
	b.site.commit(t, "readers", "first", 0)
	b.open("")
	b.await("All is well")
	b.key("j")
	b.selectText("#verdict")
	b.site.processes[1].Kill()
	b.site.processes[2].Kill()
	b.await("There is no controller")
	b.wantNot("All is well", "No consumer groups")
}

func TestFormNoticesDeadNodes(t *testing.T) {
	emptyCluster(t)
	b := asAdmin(t)
	b.allow(noConnection, http.StatusServiceUnavailable)
	b.open("topic-create")
	b.fill("name", "typed")
	b.site.processes[2].Kill()
	b.await("Node 3 is down")
	b.site.processes[0].Kill()
	b.await("The node does not respond")
	b.want("last known state", "Open this page on node 2")
	b.site.launch(t, 1)
	b.site.launch(t, 3)
	b.site.awaitHealthy(t)
	b.awaitNot("last known state")
	b.awaitNot("is down")
	var typed string
	if b.eval(&typed, `document.getElementsByName("name")[0].value`); typed != "typed" {
		t.Errorf("the field has %q", typed)
	}
	b.open("clients")
	b.want("since a node started at")
	b.wantNot("in the last hour")
}

func TestLiveAfterPartitionIsBack(t *testing.T) {
	emptyCluster(t)
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "ticks", "partitions": 3, "replicas": 1}`)
	write := func(value string) {
		for _, partition := range "012" {
			b.site.v1(t, "POST /v1/topics/ticks/records?partition="+string(partition), `{"value": "`+value+`"}`)
		}
	}
	awaitAll := func(value string) {
		testkit.Eventually(t, "each partition shows "+value, func() bool { return strings.Count(b.text("main"), value) == 3 })
	}
	write("earlier")
	b.site.processes[2].Kill()
	b.open("records", "topic", "ticks", "live", "true")
	b.want("missing from this list")
	b.site.launch(t, 3)
	b.awaitNot("missing from this list")
	awaitAll("earlier")

	b.site.processes[2].Kill()
	b.await("the stream continues when")
	b.site.launch(t, 3)
	b.await("it is back")
	b.wantNot("the stream continues when")
	b.site.awaitHealthy(t)
	write("afterwards")
	awaitAll("afterwards")
}

func TestTimelineShowsValues(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "tuned", "config": {"retention.ms": "86400000"}}`)
	defer b.site.v1(t, "DELETE /v1/topics/tuned", "")
	b.site.v1(t, "PATCH /v1/topics/tuned", `{"config": {"retention.ms": "172800000"}}`)
	b.open("timeline", "category", "configuration")
	b.await("retention.ms=172800000 (was 86400000)")
}
