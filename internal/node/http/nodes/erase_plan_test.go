package nodes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
)

func TestErasureNamesSelectorsWithoutMatch(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t))
		produceEach(t, n.Client(t), "orders", `c42={"customer":{"id":"c42"},"to":"Ada"}`)
		// All that match do so in the same record.
		const request = `{"keys": ["c24", "c42"], "records": ["orders/0@0"],
			"fields": ["customer.id=c42", "custmer.id=c42", "to=Ada", "headers.X=c42"]}`
		plan := postErasure(t, n, preview, request)
		if got := fmt.Sprint(plan.UnmatchedKeys, plan.UnmatchedFields); got != "[1] [2 4]" {
			t.Errorf("without a match: %s", got)
		}
		tab := nodetest.VisitTab(t, n).Login("", nodetest.AliceToken)
		tab.Want("erase", 200, "Field number 2 matches no record", "step", "preview", "fields", "to=Ada\ncustmer.id=c42")
		tab.Want("erase", 200, `value="apply"`, "step", "preview", "keys", "c24")
		if notes := fmt.Sprint(postErasure(t, n, "", request).Receipt.Notes); strings.Contains(notes, "match") {
			t.Errorf("the receipt has the notes %s", notes)
		}
	})
}

func startWithBucket(t *testing.T, set ...string) *nodetest.Cluster {
	return nodetest.NewCluster(t, 1, append(set, "http.admin.tokens="+nodetest.TokenFile(t), "bucket=file:///unused")...)
}

// A fork is compacted if it was restored from the backup of a compacted topic.
func TestErasureInForksThatWereNotSearched(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startWithBucket(t, "backup.enable=true")
		n, client := c.Nodes[0], c.Client()
		createWith(t, client, "orders", 1, "cleanup.policy=compact")
		produceEach(t, client, "orders", "a=placed", "b=Bob")
		time.Sleep(time.Minute) // for the backup
		n.Change(t, "POST /v1/topics", `{"name": "copy", "restore_of": "orders", "at": "1s"}`)
		produceEach(t, client, "copy", "b=newer")
		produceEach(t, client, "orders", "a=Ada")
		// The copy lacks Ada's record, but loses the one before it.
		plan := postErasure(t, n, "", `{"records": ["orders/0@1", "orders/0@2"]}`)
		const want = "copy 2 1 new tombstone; orders 3 1 earlier record of the same key, 2 new tombstones"
		if got := summaryOf(plan); got != want {
			t.Errorf("plan: %s", got)
		}
		if got := listedOffsets(n, "copy"); !slices.Equal(got, []kafka.Offset{0, 1}) {
			t.Errorf("the copy loses %v", got)
		}
		n.WantJSON(t, "GET /v1/topics/copy/latest?key=a", `200 "state": "deleted"`)
		n.WantJSON(t, "GET /v1/topics/copy/latest?key=b", `200 "offset": 2`)

		createWith(t, client, "clicks", 1, "remote.storage.enable=true")
		produceEach(t, client, "clicks", "a=Ada")
		n.Change(t, "POST /v1/topics", `{"name": "tabled", "fork_of": "clicks", "config": {"chronik.table": "iceberg"}}`)
		plan = postErasure(t, n, preview, `{"keys": ["a"], "topics": ["clicks"]}`)
		if notes := fmt.Sprint(plan.Notes); !strings.Contains(notes, "ends time travel: tabled") {
			t.Errorf("notes: %s", notes)
		}
	})
}

func TestErasureWithoutMatchWaitsForUndo(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startWithBucket(t, "backup.keep.ms=86400000")
		n, client := c.Nodes[0], c.Client()
		createWith(t, client, "orders", 1, "remote.storage.enable=true", "segment.ms=1000")
		produceEach(t, client, "orders", "c42="+planted)
		n.Change(t, "POST /v1/topics", `{"name": "upload", "fork_of": "orders"}`)
		n.Change(t, "DELETE /v1/topics/upload?purge=true", "")
		n.Change(t, "DELETE /v1/topics/orders", "")
		client.Close()
		if plan := postErasure(t, n, "", `{"keys": ["c42"]}`); plan.Records > 0 || plan.Receipt == nil {
			t.Fatalf("%+v", plan)
		}
		await := func(want string) {
			t.Helper()
			for start := time.Now(); ; time.Sleep(10 * time.Second) {
				e := nodetest.ViewOf[api.ErasureView](t, n, "/v1/erasures/1")
				if got := e.State + ": " + e.Waiting(); strings.HasPrefix(got, want) {
					return
				} else if time.Since(start) > 2*time.Hour {
					t.Fatalf("%s; want %s", got, want)
				}
			}
		}
		await("pending: bucket: the deleted topic orders can be restored until")
		n.Change(t, "POST /v1/topics", `{"name": "back", "restore_of": "orders"}`)
		if !n.Image().Erasure(1).Concerns(n.Image().Topic("back").ID) {
			t.Error("the receipt ignores the restored topic")
		}
		n.Change(t, "DELETE /v1/topics/back?purge=true", "")
		n.Change(t, "DELETE /v1/topics/orders?purge=true", "")
		await(api.ErasureComplete)
		if left := findCopies(t, c); len(left) > 0 {
			t.Errorf("the receipt is complete, but copies are left: %v", left)
		}
	})
}
