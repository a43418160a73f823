package nodes

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// ledger is a member of the group g that reads the topic t, and commits each record. It stays at a
// record with the value "poison" until it loses the partition, and never returns from "hang".
type ledger struct {
	t    *testing.T
	mu   sync.Mutex
	seen []string // as PARTITION@OFFSET
}

func startLedger(t *testing.T, newClient func(...kgo.Opt) *kgo.Client, opts ...kgo.Opt) *ledger {
	l := &ledger{t: t}
	client := newClient(append(opts, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.ClientID("ledger"),
		kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll())...)
	var member sync.WaitGroup
	member.Go(func() {
		for ctx := t.Context(); ctx.Err() == nil; client.AllowRebalance() {
			client.PollRecords(ctx, 1).EachRecord(func(r *kgo.Record) { l.process(ctx, client, r) })
		}
	})
	t.Cleanup(member.Wait)
	return l
}

func (l *ledger) process(ctx context.Context, client *kgo.Client, r *kgo.Record) {
	l.mu.Lock()
	l.seen = append(l.seen, fmt.Sprint(r.Partition, "@", r.Offset))
	l.mu.Unlock()
	switch string(r.Value) {
	case "hang":
		<-ctx.Done()
	case "poison":
		client.SetOffsets(map[string]map[int32]kgo.EpochOffset{"t": {r.Partition: {Epoch: -1, Offset: r.Offset}}})
		time.Sleep(time.Second)
	case "uncommitted":
	default:
		if err := client.CommitRecords(ctx, r); err != nil && ctx.Err() == nil {
			l.t.Errorf("commit %d@%d: %v", r.Partition, r.Offset, err)
		}
	}
}

func (l *ledger) count(place string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(" "+strings.Join(l.seen, "  ")+" ", " "+place+" ")
}

func (l *ledger) await(place string, times int) {
	l.t.Helper()
	testkit.Eventually(l.t, place+" is seen often enough", func() bool { return l.count(place) >= times })
}

func produceValues(t *testing.T, client *kgo.Client, partition int32, values ...string) {
	for _, value := range values {
		nodetest.MustProduce(t, client, &kgo.Record{Topic: "t", Partition: partition, Value: []byte(value)})
	}
}

func wantRefusal(t *testing.T, n *nodetest.Node, request, body string, status int, text string) {
	t.Helper()
	if got, response := n.Request(t, request, body); got != status || !strings.Contains(response, text) {
		t.Errorf("%s %s: %d %s, want %d %s", request, body, got, response, status, text)
	}
}

var groupProtocols = map[string][]kgo.Opt{
	"eager":       {kgo.Balancers(kgo.RangeBalancer())},
	"cooperative": {kgo.InstanceID("one")},
	"consumer":    {kgo.ServerSideBalancer()},
}

const (
	skipInG = "PATCH /v1/consumer-groups/g"
	resetG  = "PATCH /v1/offsets/g"
)

// The coordinator stops in the middle of the replay.
func TestSkipAndReplayWhileAGroupRuns(t *testing.T) {
	for name, opts := range groupProtocols {
		nodetest.Sub(t, name, func(t *testing.T) {
			c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t), "rebalance.enable=false",
				"offsets.topic.num.partitions=1")
			c.ChangeEverywhere(t, "POST /v1/topics", `{"name": "t", "partitions": 2}`)
			c.AwaitFullISR("t")
			producer := c.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
			produceValues(t, producer, 0, "a", "b", "poison", "c")
			produceValues(t, producer, 1, "a", "b")
			l := startLedger(t, c.Client, opts...)
			l.await("0@2", 3)
			l.await("1@1", 1)
			c.AwaitFullISR("__consumer_offsets")
			coordinator := int(c.Nodes[0].Groups.LeaderOf("g")) - 1
			n := c.Nodes[(coordinator+1)%3]

			n.Change(t, skipInG+"?dry_run=true", `{"skip": "t/0@2"}`)
			if s := n.Change(t, skipInG, `{"skip": "t/0@2"}`).GroupSkip; s.From != 2 || s.Past || s.Earlier != 0 {
				t.Errorf("skipped %+v", s)
			}
			l.await("0@3", 1)
			if s := n.Change(t, skipInG, `{"skip": "t/0@2"}`).GroupSkip; !s.Past {
				t.Errorf("skipped again: %+v", s)
			}

			const replay = `{"to": "start", "topics": ["t/1"], "running": true, "timeout_ms": 60000, "move_id": "once"}`
			wantRefusal(t, n, resetG, `{"to": "start"}`, 409, "has members")
			if v := n.Change(t, resetG+"?dry_run=true", `{"to": "start"}`); len(v.Notes) != 1 || v.Reset.ReadAgain < 5 {
				t.Errorf("dry run: %+v, %+v", v, v.Reset)
			}
			var stopping sync.WaitGroup
			stopping.Go(func() {
				time.Sleep(150 * time.Millisecond)
				c.Stop(coordinator)
				time.Sleep(5 * time.Second)
				c.Start(coordinator) // with KIP-848, franz-go keeps dialling a coordinator that is down
			})
			testkit.Eventually(t, "the replay has begun", func() bool {
				status, _ := n.Request(t, resetG, replay)
				return status == 200
			})
			stopping.Wait()
			l.await("1@1", 2)
			if p := n.Change(t, resetG, replay).Reset.Partitions; len(p) != 1 || p[0].From != 2 || p[0].To != 0 {
				t.Errorf("the repeated request has returned %+v", p)
			}
			time.Sleep(time.Minute)
			got := []int{l.count("0@0"), l.count("0@1"), l.count("0@3"), l.count("1@0"), l.count("1@1")}
			if !slices.Equal(got, []int{1, 1, 1, 2, 2}) {
				t.Errorf("the records were seen %v times", got)
			}
			awaitTexts(t, n, "/v1/timeline", "Offsets of group g moved", "skipped t/0@2", "reset t/1 to offset 0")
		})
	}
}

func TestForceRemovesAMemberThatHangs(t *testing.T) {
	for name, opts := range groupProtocols {
		nodetest.Sub(t, name, func(t *testing.T) {
			audit := filepath.Join(t.TempDir(), "audit")
			n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t), "audit.log="+audit)
			n.Change(t, "POST /v1/topics", `{"name": "t", "partitions": 1}`)
			produceValues(t, n.Client(t), 0, "a", "hang", "b")
			newClient := func(opts ...kgo.Opt) *kgo.Client { return n.Client(t, opts...) }
			startLedger(t, newClient, opts...).await("0@1", 1)

			wantRefusal(t, n, skipInG, `{"skip": "t/0@1", "timeout_ms": 17000}`, 409, "(client ledger at ")
			if name != "consumer" { // with KIP-848, franz-go sends no heartbeats until it can revoke
				time.Sleep(10 * time.Minute)
			}
			g := nodetest.ViewOf[api.GroupView](t, n, "/v1/consumer-groups/g")
			if g.Members != 1 || g.Offsets[0].Offset != 1 {
				t.Fatalf("after a cancelled skip: %+v", g)
			}
			if v := n.Change(t, skipInG, `{"skip": "t/0@1", "force": true}`); len(v.Move.Fenced) != 1 {
				t.Errorf("%+v", v.Move)
			}
			next := startLedger(t, newClient)
			next.await("0@2", 1)
			if next.count("0@1") > 0 {
				t.Error("the next member got the skipped record")
			}
			n.Stop(t)
			text, err := os.ReadFile(audit)
			if err != nil || !strings.Contains(string(text), "skip record t/0@1 of group g, and remove its members") {
				t.Errorf("audit log: %s, %v", text, err)
			}
		})
	}
}

func TestChecksOfASkip(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t))
		n.Change(t, "POST /v1/topics", `{"name": "t", "partitions": 3}`)
		n.Change(t, "POST /v1/topics", `{"name": "other", "partitions": 1}`)
		manual := kgo.RecordPartitioner(kgo.ManualPartitioner())
		producer := n.Client(t, manual)
		transactional := n.Client(t, nodetest.Producers(t).Producer("x", manual)...)
		produceValues(t, producer, 0, "a", "uncommitted", "uncommitted")
		if err := transactional.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		produceValues(t, transactional, 0, "aborted", "aborted")
		if err := transactional.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // for the marker, at offset 5
		produceValues(t, producer, 0, "poison")
		produceValues(t, producer, 1, "uncommitted")
		n.Change(t, "PATCH /v1/offsets/q", `{"to": "start", "topics": ["t"], "share": true}`)
		n.Change(t, "PATCH /v1/offsets/idle", `{"to": "3", "topics": ["t/0"]}`)
		newClient := func(opts ...kgo.Opt) *kgo.Client { return n.Client(t, opts...) }
		l := startLedger(t, newClient, kgo.Balancers(kgo.RangeBalancer()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		l.await("0@6", 1)

		for _, query := range []string{"?dry_run=true", ""} {
			wantRefusal(t, n, skipInG+query, `{"skip": "t/0@7"}`, 409, "there is no record t/0@7")
			wantRefusal(t, n, skipInG+query, `{"skip": "other/0@0"}`, 409, "does not read the topic other")
			wantRefusal(t, n, "PATCH /v1/consumer-groups/q"+query, `{"skip": "t/0@6"}`, 409, "queue skip q t/0@6")
			wantRefusal(t, n, "PATCH /v1/consumer-groups/no"+query, `{"skip": "t/0@6"}`, 404, "no group no")
			wantRefusal(t, n, skipInG+query, `{"skip": "t/0@6", "with_earlier": true}`, 400, "offset in t/1;")
			wantRefusal(t, n, resetG+query, `{"to": "start", "running": true}`, 400, "no committed offset in t/1;")
			wantRefusal(t, n, resetG+query, `{"to": "start", "force": true}`, 400, "running: must be true")
			wantRefusal(t, n, skipInG+query, `{"skip": "t/0@6", "uncommitted": "end"}`, 409,
				"has not committed 2 records before t/0@6 (offsets 1 to 2)")
		}
		idle := n.Change(t, "PATCH /v1/consumer-groups/idle", `{"skip": "t/0@6"}`)
		if s := idle.GroupSkip; s.From != 3 || s.Earlier != 0 {
			t.Errorf("after an aborted transaction: %+v", s)
		}
		if s := n.Change(t, skipInG, `{"skip": "t/0@6", "with_earlier": true}`).GroupSkip; s.Earlier != 2 {
			t.Errorf("with earlier records: %+v", s)
		}
		offsets, err := kadm.NewClient(producer).FetchOffsets(t.Context(), "g")
		if got := offsets["t"]; err != nil || got[0].At != 7 || got[1].At != 1 || len(got) != 3 {
			t.Errorf("committed %+v, %v", got, err)
		}
	})
}

// startHangingGroups starts groups with one member each, which never hands back t/0.
func startHangingGroups(t *testing.T, n *nodetest.Node, count int) {
	n.Change(t, "POST /v1/topics", `{"name": "t", "partitions": 1}`)
	produceValues(t, n.Client(t), 0, "hang")
	for i := range count {
		member := n.Client(t, kgo.ConsumerGroup(fmt.Sprint("g", i)), kgo.ConsumeTopics("t"), kgo.ClientID("ledger"),
			kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll())
		t.Cleanup(member.AllowRebalance)
		member.PollFetches(testkit.Context(t, time.Minute))
	}
}

// One poison record stops every group that reads its topic, and the operator skips it in all.
func TestWaitingMovesKeepOutNoOtherChange(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t))
		const groups = 20
		startHangingGroups(t, n, groups)
		var waiting sync.WaitGroup
		for i := range groups {
			waiting.Go(func() { n.Request(t, fmt.Sprint(skipInG, i), `{"skip": "t/0@0"}`) })
		}
		time.Sleep(time.Second)
		wantRefusal(t, n, "PUT /v1/group-pauses/g0", `{"uncommitted": "start", "wait_ms": 0}`, 200, "")
		for i := range groups {
			waiting.Go(func() { n.Request(t, fmt.Sprint("PUT /v1/group-pauses/g", i), `{"uncommitted": "start"}`) })
		}
		time.Sleep(time.Second)
		wantRefusal(t, n, "POST /v1/topics", `{"name": "other"}`, 201, "")
		wantRefusal(t, n, "DELETE /v1/group-pauses/g0", "", 200, "")
		waiting.Wait()
	})
}

func TestSecondMoveNamesWhatTheFirstWaitsFor(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t))
		startHangingGroups(t, n, 1)
		wantRefusal(t, n, skipInG+"0", `{"skip": "t/0@0", "timeout_ms": "1h"}`, 504, "may still succeed")
		for _, query := range []string{"0?dry_run=true", "0"} {
			wantRefusal(t, n, skipInG+query, `{"skip": "t/0@0", "force": true}`, 409, "`chronik group remove-member`")
			wantRefusal(t, n, resetG+query, `{"to": "end", "topics": ["t"], "running": true}`, 409, "client ledger")
		}
	})
}
