//go:build integration

package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/cli/dev/demo"
	"chronik/internal/testing/testkit"
)

// The first page notices a failure by itself, and the timeline keeps it.
func TestOverview(t *testing.T) {
	b := asAdmin(t)
	b.open("")
	b.await("All is well")
	b.want("3 of 3", "Bytes per second", "Produce latency", "Largest lags")
	b.open("clients")
	b.want(demo.Orders, "storefront", "billing", markup)
	b.open("nodes")
	b.want("Node 3", "controller", "Voters")
	b.click("Node 3")
	b.await("Yes. Without it")

	t.Run("node killed", func(t *testing.T) {
		b := asAdmin(t)
		b.open("")
		b.site.kill(t, 3)
		b.await("Node 3 is down")
		b.wantNot("All is well")
		b.open("", "after", "kill") // for a screenshot
		b.want("under-replicated", "node 3 is not included")
		b.open("node", "node", "2")
		b.await("Not without an interruption")
		b.open("node", "node", "3")
		b.allow(http.StatusConflict)
		b.click("Remove")
		b.submit("Preview")
		b.want("drain it first")
		b.fill("lost", "true")
		b.submit("Preview")
		b.want("Dry run", "chronik cluster remove 3 --lost")

		// A move to the dead node stays in progress.
		b.site.v1(t, "POST /v1/topics", `{"name": "stranded", "partitions": 1, "replicas": 1}`)
		defer b.site.v1(t, "DELETE /v1/topics/stranded", "")
		b.open("move-start", "topic", "stranded", "partition", "0", "to", "3")
		b.submit("Preview")
		b.submit("Move")
		b.click("Follow the move")
		b.await("stranded/0")
		b.click("Cancel")
		b.submit("Cancel the move")
		b.want("Done.")
	})
	b.open("timeline")
	b.await("Node 3 is in sync again")
	b.want("Node 3 was fenced", "Node 3 fell out of sync", "Move of partition stranded/0 cancelled")
}

// The page of a node that has died says so, and leads to the other nodes.
func TestStaleOverview(t *testing.T) {
	b := asAdmin(t)
	b.open("")
	b.await("All is well")
	b.allow(noConnection, http.StatusServiceUnavailable) // the second while the node starts again
	b.site.crash(t, 1)
	b.await("The node does not respond")
	b.want("The state of the cluster is unknown", "Open this page on node 2, node 3")
	b.wantNot("All is well")
	b.screenshot("stale")
	var link string
	b.eval(&link, `document.querySelector("#consoles a").href`)
	if want := "http://" + b.site.nodes[1].HTTP + "/console/"; link != want {
		t.Errorf("the link leads to %s, want %s", link, want)
	}
}

func TestPagesWithoutMajority(t *testing.T) {
	b := asAdmin(t)
	b.open("topics")
	b.wantNot("Clients are affected")
	b.site.crash(t, 2, 3)
	b.await("There is no controller")
	b.want("Clients are affected", "may be out of date")
	b.screenshot("without majority")
	// Other pages fail to refresh now, such as that of a group. They still say what is wrong.
	b.eval(nil, `document.documentElement.classList.add("stale")`)
	b.want("Clients are affected")
}

func TestOverviewAsUser(t *testing.T) {
	b := asUser(t)
	b.open("")
	b.await("All is well with your topics")
	b.want(userTopic, userGroup)
	b.open("clients")
	b.want(userTopic, userGroup)
	b.open("nodes")
	b.want("DESCRIBE on the cluster")
}

func TestMoves(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "wanderer", "partitions": 1, "replicas": 1}`)
	defer b.site.v1(t, "DELETE /v1/topics/wanderer", "")
	b.open("moves")
	b.click("Stop rebalancing")
	b.submit("Stop rebalancing")
	b.click("Continue")
	b.want("Rebalancing is stopped")
	b.click("Move a partition")
	b.fill("topic", "wanderer")
	b.fill("partition", "0")
	b.fill("to", "2, 3")
	b.submit("Preview")
	b.want("chronik cluster move wanderer/0 --to 2,3")
	b.submit("Move")
	b.click("Follow the move")
	b.await("Placed by operators")
	b.click("Release all")
	b.submit("Release")
	b.click("Continue")
	b.wantNot("Placed by operators")
	b.click("Start rebalancing")
	b.submit("Start rebalancing")
	b.click("Continue")
	b.wantNot("Rebalancing is stopped")
}

func TestDrain(t *testing.T) {
	b := asAdmin(t)
	b.allow(http.StatusConflict)
	b.open("node", "node", "2")
	b.click("Drain")
	b.want("cannot be drained") // three nodes have three replicas of each partition
	b.open("node-undrain", "node", "2")
	b.want("Dry run", "chronik cluster undrain 2")
	b.submit("Undrain")
	if b.want("Done."); strings.Contains(b.site.v1(t, "GET /v1/cluster", ""), `"draining": true`) {
		t.Error("a node drains")
	}
}

func TestMovesOfDrain(t *testing.T) {
	emptyCluster(t)
	b := asAdmin(t)
	b.allow(http.StatusConflict)
	b.site.v1(t, "PATCH /v1/rebalance", `{"enabled": false}`)
	b.site.v1(t, "POST /v1/topics", `{"name": "heavy", "partitions": 1, "replicas": 3}`)
	b.open("move-start", "topic", "heavy", "partition", "0", "to", "2")
	b.submit("Preview")
	b.want("gets 1 replica instead of 3", "lost with that node's disk")
	b.submit("Move")
	b.click("Follow the move")
	b.await("Nothing is moving")
	b.site.v1(t, "PATCH /v1/rebalance", `{"release": {"all": true}}`)

	// The throttle keeps the move in progress.
	b.site.v1(t, "PATCH /v1/cluster/config", `{"config": {"follower.replication.throttled.rate": "1"}}`)
	b.site.v1(t, "PATCH /v1/topics/heavy", `{"config": {"follower.replication.throttled.replicas": "*"}}`)
	for range 20 {
		b.site.v1(t, "POST /v1/topics/heavy/records?format=raw", strings.Repeat("x", 900_000))
	}
	b.site.v1(t, "PUT /v1/nodes/2/drain", "{}")
	b.await("Cancel")
	b.want("Node 2 leaves 1 → 0 1 → 0")
	b.click("Cancel")
	b.want("was not cancelled: node 2 drains")

	b.open("node-undrain", "node", "2")
	b.want("Rebalancing is stopped, so node 2 gets no replicas back")
	b.submit("Undrain")
	b.open("moves")
	b.click("Cancel")
	b.submit("Cancel the move")
	b.click("Continue")
	b.await("Nothing is moving")
}

// One move ends while the other stands still.
func TestProgressOfDrain(t *testing.T) {
	emptyCluster(t)
	b := asAdmin(t)
	b.site.v1(t, "PATCH /v1/rebalance", `{"enabled": false}`)
	b.site.v1(t, "PATCH /v1/cluster/config", `{"config": {"follower.replication.throttled.rate": "1"}}`)
	throttle := func(topic, replicas string) {
		b.site.v1(t, "PATCH /v1/topics/"+topic, `{"config": {"follower.replication.throttled.replicas": `+replicas+`}}`)
	}
	for _, topic := range []string{"first", "second"} {
		b.site.v1(t, "POST /v1/topics", `{"name": "`+topic+`", "partitions": 1, "replicas": 3}`)
		b.site.v1(t, "PUT /v1/moves/"+topic+"/0", `{"to": [2]}`)
	}
	b.open("moves")
	b.await("Nothing is moving")
	b.site.v1(t, "PATCH /v1/rebalance", `{"release": {"all": true}}`)
	for _, topic := range []string{"first", "second"} {
		throttle(topic, `"*"`)
		for range 20 {
			b.site.v1(t, "POST /v1/topics/"+topic+"/records?format=raw", strings.Repeat("x", 900_000))
		}
	}
	b.site.v1(t, "PUT /v1/nodes/2/drain", "{}")
	left := func(partitions string) (size float64) {
		t.Helper()
		b.await(partitions)
		text := b.text(".stats > :first-child")
		if _, err := fmt.Sscanf(text, "Left to copy %f MiB", &size); err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		return size
	}
	before := left("for 2 partitions")
	throttle("first", "null")
	if after := left("for 1 partition"); after >= before {
		t.Errorf("%v MiB were left to copy, and now %v", before, after)
	}
}

func TestDrainAndRemove(t *testing.T) {
	emptyCluster(t)
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "spread", "partitions": 3, "replicas": 2}`)
	b.open("node", "node", "3")
	b.click("Drain")
	b.want("Dry run", "chronik cluster drain 3")
	b.submit("Drain")
	b.want("Node 3 is draining")
	adm := b.site.admin(t)
	testkit.Eventually(t, "node 3 is empty", func() bool {
		topics, err := adm.ListTopicsWithInternal(t.Context())
		empty := err == nil && topics.Has("spread")
		topics.EachPartition(func(p kadm.PartitionDetail) { empty = empty && !slices.Contains(p.Replicas, 3) })
		return empty
	})
	b.site.processes[2].Kill()
	b.open("node", "node", "3")
	b.reloadUntil("is down")
	b.click("Remove")
	b.submit("Preview")
	b.want("Dry run", "chronik cluster remove 3")
	b.submit("Remove")
	b.want("Done.")
	b.open("")
	b.reloadUntil("2 of 2")
}
