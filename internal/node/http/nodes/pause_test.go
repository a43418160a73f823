package nodes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/compat"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// pauseCluster has the topic jobs with one partition, and the group g at its start.
type pauseCluster struct {
	groupsCluster
	producer *kgo.Client
}

func newPauseCluster(t *testing.T, nodes int, queue bool) pauseCluster {
	c := nodetest.NewCluster(t, nodes, "http.admin.tokens="+nodetest.TokenFile(t), "rebalance.enable=false",
		"offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0")
	c.ChangeEverywhere(t, "POST /v1/topics", `{"name": "jobs", "partitions": 1}`)
	c.AwaitFullISR("jobs")
	c.Nodes[0].Change(t, "PATCH /v1/offsets/g", fmt.Sprintf(`{"to": "start", "topics": ["jobs"], "share": %t}`, queue))
	c.AwaitFullISR("__consumer_offsets")
	return pauseCluster{groupsCluster{Cluster: c}, c.Client()}
}

// powerCut restarts all nodes on what their disks had synced.
func (c pauseCluster) powerCut() {
	disks := slices.Clone(c.Disks)
	for i := range disks {
		disks[i] = disks[i].Clone().PowerLoss(nil)
	}
	for i := range c.Nodes {
		c.Stop(i)
	}
	c.Disks = disks
	c.StartAll()
}

// received polls for some time, and returns the values that have arrived.
func received(t *testing.T, member *kgo.Client, during time.Duration) (values string) {
	ctx, cancel := context.WithTimeout(t.Context(), during)
	defer cancel()
	for ctx.Err() == nil {
		member.PollFetches(ctx).EachRecord(func(r *kgo.Record) { values += string(r.Value) })
	}
	return values
}

func wantReceived(t *testing.T, member *kgo.Client, want string) {
	t.Helper()
	if got := received(t, member, time.Minute); got != want {
		t.Fatalf("the member got %q, want %q", got, want)
	}
}

func TestPauseSurvivesFailures(t *testing.T) {
	for kind, option := range map[string]kgo.Opt{"consumers": kgo.ConsumerGroup("g"), "queue": kgo.ShareGroup("g")} {
		nodetest.Sub(t, kind, func(t *testing.T) {
			c := newPauseCluster(t, 3, kind == "queue")
			member := c.Client(option, kgo.ConsumeTopics("jobs"))
			nodetest.ProduceAll(t, c.producer, "jobs", 0, 2)
			wantReceived(t, member, "01")
			coordinator := int(c.Nodes[0].Groups.LeaderOf("g")) - 1
			other := (coordinator + 1) % 3
			if v := c.Nodes[other].Change(t, "PUT /v1/group-pauses/g", "").Pause; !v.Stopped() || v.Members != 1 {
				t.Fatalf("%+v", v)
			}
			nodetest.ProduceAll(t, c.producer, "jobs", 2, 4)
			c.Stop(coordinator)
			wantReceived(t, member, "")
			c.Start(coordinator)
			c.AwaitFullISR("__consumer_offsets")
			c.powerCut()
			wantReceived(t, member, "")
			if v := c.Nodes[other].Change(t, "DELETE /v1/group-pauses/g", "").Pause; v.Before.By != "User:alice" {
				t.Errorf("%+v", v.Before)
			}
			wantReceived(t, member, "23")
		})
	}
}

func TestPauseOfAQueueNamesWhoHoldsRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newPauseCluster(t, 3, true)
		nodetest.ProduceAll(t, c.producer, "jobs", 0, 1)
		member := c.Client(kgo.ShareGroup("g"), kgo.ConsumeTopics("jobs"), kgo.ClientID("slow"))
		records := nodetest.PollQueue(t, member, 1)
		for _, n := range c.Nodes {
			late := n.Change(t, "PUT /v1/group-pauses/g", `{"wait_ms": "1s"}`).Pause.Late()
			const want = "(client slow at 127.0.0.1) with jobs/0 has not acknowledged"
			if len(late) != 1 || !strings.Contains(late[0], want) {
				t.Errorf("late: %q", late)
			}
		}
		member.MarkAcks(kgo.AckRelease, records...)
		if err := member.FlushAcks(testkit.Context(t, time.Minute)); err != nil {
			t.Fatal(err)
		}
		stopped := func(v api.PauseState) bool { return v.Pause != nil && v.Stopped() }
		for _, n := range c.Nodes {
			nodetest.AwaitJSON(t, n, "/v1/group-pauses/g", stopped)
		}
		wantReceived(t, member, "")
		c.Nodes[0].Change(t, "DELETE /v1/group-pauses/g", "")
		if n := nodetest.PollQueue(t, member, 1)[0].DeliveryCount(); n != 2 {
			t.Errorf("delivery %d, want 2", n)
		}
	})
}

// The controller that has stored the pause is gone when its time is over.
func TestPauseEndsByItself(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newPauseCluster(t, 3, false)
		controller := int(c.Nodes[0].Controller.Controller()) - 1
		n := c.Nodes[(controller+1)%3]
		n.Change(t, "PUT /v1/group-pauses/g", `{"for_ms": "20s"}`)
		longer := n.Change(t, "PUT /v1/group-pauses/g", `{"for_ms": "1m"}`).Pause
		if longer.Before == nil || longer.Pause.Until.Sub(longer.Pause.Since) != time.Minute {
			t.Fatalf("%+v", longer)
		}
		c.Stop(controller)
		time.Sleep(time.Until(*longer.Pause.Until) - time.Second)
		if !n.Image().Paused("g") {
			t.Fatal("the pause has ended early")
		}
		time.Sleep(3 * time.Second)
		if n.Image().Paused("g") {
			t.Fatal("the pause has not ended")
		}
		_, timeline := n.Request(t, "GET /v1/timeline?category=configuration", "")
		for _, want := range []string{
			"Group g paused until", " UTC by " + longer.Pause.By, "Group g resumed", "the time of its pause is over",
		} {
			if !strings.Contains(timeline, want) {
				t.Errorf("the timeline lacks %q: %s", want, timeline)
			}
		}
	})
}

func TestPausedGroupIsExplained(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newPauseCluster(t, 1, false)
		n := c.Nodes[0]
		member := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("jobs"))
		wantReceived(t, member, "")
		n.Change(t, "PUT /v1/group-pauses/g", "")
		nodetest.ProduceAll(t, c.producer, "jobs", 0, 2)
		wantReceived(t, member, "")
		g := nodetest.ViewOf[api.GroupView](t, n, "/v1/consumer-groups/g")
		if len(g.WaitsFor) != 1 || !strings.Contains(g.WaitsFor[0], "paused by User:alice") || g.Causes != nil {
			t.Errorf("waits for %q, with the problems %q", g.WaitsFor, g.Causes)
		}
		why := n.AwaitProblems(t, "group_paused").Problems[0].Why
		if !strings.Contains(why, `"g" was paused by User:alice`) {
			t.Error(why)
		}
		browser := nodetest.VisitTab(t, n).Login("", nodetest.AliceToken)
		browser.Want("groups", 200, ">Paused</span>")
		browser.Want("group-resume?group=g", 200, "was paused by User:alice")
		browser.Want("group-resume?group=g", 200, "Done", confirmation(browser, "group-resume?group=g")...)
		n.AwaitProblems(t)
	})
}

func TestDeletingAGroupEndsItsPause(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newPauseCluster(t, 1, false)
		n := c.Nodes[0]
		member := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("jobs"))
		wantReceived(t, member, "")
		n.Change(t, "PUT /v1/group-pauses/g", "")
		c.refused(t, "DELETE /v1/consumer-groups/g", "", 409, "has members")
		if _, err := kadm.NewClient(c.producer).DeleteGroup(t.Context(), "g"); err == nil || !n.Image().Paused("g") {
			t.Fatalf("a refused deletion ends the pause: %v", err)
		}
		member.Close()
		n.Change(t, "DELETE /v1/consumer-groups/g", "")
		if n.Image().Paused("g") {
			t.Error("the pause has outlived its group")
		}
	})
}

func TestRefusedPauses(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newPauseCluster(t, 1, false)
		for _, query := range []string{"", "?dry_run=true"} {
			c.refused(t, "PUT /v1/group-pauses/none"+query, "", 404, "no group none")
			c.refused(t, "DELETE /v1/group-pauses/none"+query, "", 404, "no group none")
			c.refused(t, "PUT /v1/group-pauses/%FF"+query, "", 400, "not UTF-8")
			c.refused(t, "PUT /v1/group-pauses/g"+query, `{"for_ms": 0}`, 400, "for_ms")
			c.refused(t, "PUT /v1/group-pauses/g"+query, `{"for_ms": 9223372036854775807}`, 400, "for_ms")
			c.refused(t, "PUT /v1/group-pauses/g"+query, `{"wait_ms": "1m"}`, 400, "wait_ms")
			c.refused(t, "PUT /v1/group-pauses/g"+query, `{"uncommitted": "middle"}`, 400, "start or end")
		}
		c.Nodes[0].Change(t, "PUT /v1/group-pauses/g?dry_run=true", "")
		if c.Nodes[0].Image().Paused("g") {
			t.Error("the group is paused")
		}
	})
}

func TestPauseWaitsForItsLevel(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := groupsCluster{Cluster: nodetest.StoppedCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t))}
		c.Prepare = func(n *nodetest.Node) { n.Deps.Highest = compat.GroupPauses.Level - 1 }
		c.StartAll()
		for _, query := range []string{"", "?dry_run=true"} {
			_, text := c.Nodes[0].Request(t, "PUT /v1/group-pauses/g"+query, "")
			if !strings.Contains(text, "level 18 is required for pausing") {
				t.Error(text)
			}
		}
	})
}

// ALTER_CONFIGS on the group is all that a pause and its wait need.
func TestPauseNeedsAlterConfigs(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		for _, group := range []string{"own", "read"} {
			n.Change(t, "PATCH /v1/offsets/"+group, `{"to": "start", "topics": ["payroll"], "share": true}`)
		}
		allow := func(group string, operation kadm.ACLOperation) {
			rule := kadm.NewACLs().Groups(group).Allow("User:nobody").AllowHosts().Operations(operation)
			_, err := kadm.NewClient(n.Admin).CreateACLs(t.Context(), rule.ResourcePatternType(kadm.ACLPatternLiteral))
			if err != nil {
				t.Fatal(err)
			}
		}
		allow("own", kadm.OpAlterConfigs)
		allow("read", kadm.OpRead)
		for _, c := range []struct {
			method, group string
			status        int
		}{
			{"PUT", "own", 200}, {"GET", "own", 200}, {"DELETE", "own", 200},
			{"PUT", "read", 403}, {"GET", "read", 200}, {"DELETE", "read", 403}, {"GET", "none", 403},
		} {
			nobody := nodetest.Caller{Token: nodetest.NobodyToken}
			status, text := n.Send(t, nobody, c.method, "/v1/group-pauses/"+c.group, "")
			if status != c.status || strings.Contains(text, "payroll") {
				t.Errorf("%s %s: %d %s, want %d", c.method, c.group, status, text, c.status)
			}
		}
		n.Change(t, "PUT /v1/group-pauses/read", "")
		if pauses, err := admin.Over(n.Admin).Pauses(t.Context()); err != nil || len(pauses) != 1 {
			t.Errorf("a super user sees %v, %v", pauses, err)
		}
	})
}
