package nodes

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/http/api"
	"chronik/internal/storage/store"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// postErasure requests an erasure, or with the query "?dry_run=true" its plan.
func postErasure(t *testing.T, n *nodetest.Node, query, body string) (plan api.ErasurePlan) {
	t.Helper()
	status, text := n.Request(t, "POST /v1/erasures"+query, body)
	if err := json.Unmarshal([]byte(text), &plan); err != nil || status/100 != 2 || (status == 201) != (plan.Receipt != nil) {
		t.Fatalf("%s: status %d: %s", body, status, text)
	}
	return plan
}

const preview = "?dry_run=true"

// summaryOf returns the counts of a plan as the command prints them.
func summaryOf(plan api.ErasurePlan) string {
	var topics []string
	for _, t := range plan.Topics {
		topics = append(topics, strings.TrimSpace(fmt.Sprint(t.Topic, " ", t.Records, " ", t.Details())))
	}
	return strings.Join(topics, "; ")
}

// listedOffsets returns the erased offsets of a topic's first partition.
func listedOffsets(n *nodetest.Node, topic string) (offsets []kafka.Offset) {
	for r := range n.Image().Erased(n.Image().Topic(topic).TopicPartition(0)).All() {
		for offset := r.From; offset < r.End; offset++ {
			offsets = append(offsets, offset)
		}
	}
	return offsets
}

// produceEach writes records, given as KEY=VALUE or, for a tombstone, as KEY.
func produceEach(t *testing.T, client *kgo.Client, topic string, records ...string) {
	t.Helper()
	for _, text := range records {
		key, value, found := strings.Cut(text, "=")
		r := &kgo.Record{Topic: topic, Key: []byte(key)}
		if found {
			r.Value = []byte(value)
		}
		nodetest.MustProduce(t, client, r)
	}
}

func createWith(t *testing.T, client *kgo.Client, topic string, replicas int16, settings ...string) {
	t.Helper()
	config := map[string]*string{}
	for _, s := range settings {
		key, value, _ := strings.Cut(s, "=")
		config[key] = &value
	}
	if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, replicas, config, topic); err != nil {
		t.Fatal(err)
	}
}

func TestErasureInCompactedTopics(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t))
		client := c.Client()
		createWith(t, client, "orders", 3, "cleanup.policy=compact")
		const ada = `={"customer":"c42"}`
		produceEach(t, client, "orders", "a={}", "b={}", "a"+ada, "b"+ada, "b={}", "c={}", "c42=1", "c42")
		leader := int(c.Nodes[0].Image().Topic("orders").Partitions.At(0).Leader)
		n := c.Nodes[leader%3]
		const request = `{"keys": ["c42"], "fields": ["customer=c42"]}`
		const want = "orders 5 2 earlier records of the same keys, 1 new tombstone, 1 tombstone stays"
		if got := summaryOf(postErasure(t, n, preview, request)); got != want || len(listedOffsets(n, "orders")) > 0 {
			t.Errorf("preview: %s", got)
		}
		plan := postErasure(t, n, "", request)
		if got := listedOffsets(n, "orders"); summaryOf(plan) != want || !slices.Equal(got, []kafka.Offset{0, 1, 2, 3, 6}) {
			t.Errorf("%s, with the offsets %v", summaryOf(plan), got)
		}
		if notes := strings.Join(plan.Receipt.Notes, "\n"); !strings.Contains(notes, "keep the key in 2 tombstones") {
			t.Errorf("notes: %s", notes)
		}
		n.WantJSON(t, "GET /v1/topics/orders/latest?key=a", `200 "state": "deleted"`)
		n.WantJSON(t, "GET /v1/topics/orders/latest?key=b", `200 "offset": 4`)
		// Naming a tombstone erases the key itself.
		if got := summaryOf(postErasure(t, n, "", `{"records": ["orders/0@7"]}`)); strings.Contains(got, "tombstone") {
			t.Errorf("a named tombstone: %s", got)
		}
		if !slices.Contains(listedOffsets(n, "orders"), 7) {
			t.Error("the named tombstone stays")
		}

		b := record.NewBuilder()
		b.Add(time.Now().UnixMilli(), []byte("c"), nil)
		stale := replica.AppendRequest{Batches: b.Build(), LeaderEpoch: kafka.NoLeaderEpoch, IfEnd: new(kafka.Offset(8))}
		if _, err := c.Nodes[leader-1].Partition(t, "orders").Append(stale); !errors.Is(err, store.ErrEndMoved) {
			t.Errorf("an append behind a record that it has not seen: %v", err)
		}
	})
}

func TestErasureTakesWhatWasPreviewed(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t))
		client := n.Client(t)
		produceEach(t, client, "orders", "c42=1", "c43=2")
		confirm := func(plan api.ErasurePlan) string { return fmt.Sprintf(`{"keys": ["c42"], "digest": %q}`, plan.Digest) }
		first := postErasure(t, n, preview, `{"keys": ["c42"]}`)
		produceEach(t, client, "orders", "c42=3")
		n.WantRefused(t, map[string]string{"POST /v1/erasures " + confirm(first): "409 INVALID_UPDATE_VERSION"})
		second := postErasure(t, n, preview, `{"keys": ["c42"]}`)
		produceEach(t, client, "orders", "c43=4")
		produceEach(t, client, "new", "c43=5")
		postErasure(t, n, "", confirm(second))
		if got := listedOffsets(n, "orders"); !slices.Equal(got, []kafka.Offset{0, 2}) {
			t.Errorf("erased %v", got)
		}
	})
}

// kafka-go stays at a response whose only batch has no record at or after its position.
func TestFetchPassesTheErasedEndOfABatch(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t))
		client := n.Client(t, kgo.ProducerLinger(time.Second))
		createWith(t, client, "orders", 1)
		batch := make([]*kgo.Record, 5)
		for i := range batch {
			batch[i] = &kgo.Record{Topic: "orders", Value: []byte("v")}
		}
		nodetest.MustProduce(t, client, batch...)
		postErasure(t, n, "", `{"records": ["orders/0@1", "orders/0@3", "orders/0@4"]}`)
		nodetest.AwaitJSON(t, n, "/v1/erasures/1", func(e api.ErasureView) bool { return e.State == api.ErasureComplete })
		wantFirst := func(from kafka.Offset, want string) {
			t.Helper()
			res, err := n.Partition(t, "orders").Fetch(replica.FetchRequest{
				From: from, MaxBytes: 1, MinOneBatch: true, SkipEmpty: true,
				LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch,
			})
			data, _ := res.Records.AppendTo(nil)
			res.Records.Release()
			if b := record.Batch(data); err != nil || fmt.Sprint(b.Count(), " records up to ", b.LastOffset()) != want {
				t.Errorf("from %d: %x, want %s: %v", from, data, want, err)
			}
		}
		wantFirst(1, "2 records up to 4")
		wantFirst(3, "0 records up to 4") // so that the consumer reaches the end
		produceEach(t, client, "orders", "next=v")
		wantFirst(3, "1 records up to 5")
	})
}

func TestErasureAndTransactions(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t))
		plain, writer := n.Client(t), n.Client(t, kgo.TransactionalID("w"), kgo.TransactionTimeout(10*time.Minute))
		createWith(t, plain, "orders", 1)
		if err := writer.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		produceEach(t, writer, "orders", "c43=1")
		produceEach(t, plain, "orders", "c42=2")
		if got := summaryOf(postErasure(t, n, preview, `{"keys": ["c42"], "timeout": "1s"}`)); got != "orders 1" {
			t.Errorf("behind a stranger's transaction: %s", got)
		}
		produceEach(t, writer, "orders", "c42=3")
		n.WantJSON(t, `POST /v1/erasures {"keys": ["c42"], "timeout": "1s"}`, "504 waits for the end of an open transaction")
		aborted := make(chan error)
		go func() {
			time.Sleep(20 * time.Second)
			aborted <- writer.EndTransaction(t.Context(), kgo.TryAbort)
		}()
		plan := postErasure(t, n, "", `{"keys": ["c42"]}`)
		if err := <-aborted; err != nil || summaryOf(plan) != "orders 2 1 aborted" {
			t.Errorf("%s: %v", summaryOf(plan), err)
		}
	})
}

func TestErasureRefusals(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=1")
		client := n.Client(t)
		produceEach(t, client, "orders", "c42=1")
		n.Change(t, "POST /v1/topics", `{"name": "many"}`)
		if _, err := kadm.NewClient(client).FetchOffsets(t.Context(), "creates-the-topic"); err != nil {
			t.Fatal(err)
		}
		many := make([]*kgo.Record, metadata.ErasedRecordsMax+1)
		for i := range many {
			many[i] = &kgo.Record{Topic: "many", Key: []byte("k")}
		}
		nodetest.MustProduce(t, client, many...)
		const post = "POST /v1/erasures "
		n.WantRefused(t, map[string]string{
			post + `{}`:             "400 INVALID_REQUEST",
			post + `{"keys": [""]}`: "400 INVALID_REQUEST keys",
			post + `{"keys": ["x"], "key_decoder": "int64"}`:           "400 INVALID_REQUEST keys",
			post + `{"fields": ["partition=0"]}`:                       "400 INVALID_REQUEST fields",
			post + `{"records": ["orders/0"]}`:                         "400 INVALID_REQUEST records",
			post + `{"keys": ["c42"], "records": ["orders/0@1"]}`:      "404 RESOURCE_NOT_FOUND",
			post + `{"records": ["orders/1@0"]}`:                       "404 UNKNOWN_TOPIC_OR_PARTITION",
			post + `{"keys": ["c42"], "topics": ["orders", "typo"]}`:   "404 UNKNOWN_TOPIC_OR_PARTITION",
			post + `{"keys": ["x"], "topics": ["__consumer_offsets"]}`: "400 INVALID_TOPIC_EXCEPTION",
			post + `{"keys": ["c42"], "timeout": "1ns"}`:               "504 REQUEST_TIMED_OUT",
			post + `{"keys": ["k"]}`:                                   "400 POLICY_VIOLATION",
		})
	})
}

func TestErasureNamesWhatItCannotSearch(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t))
		client := c.Client()
		createWith(t, client, "orders", 3)
		createWith(t, client, "single", 1)
		produceEach(t, client, "orders", "c42=1")
		down := int(c.Nodes[0].Image().Topic("single").Partitions.At(0).Leader)
		c.Stop(down - 1)
		plan := postErasure(t, c.Nodes[down%3], "", `{"keys": ["c42"]}`)
		if len(plan.NotSearched) != 1 || !strings.HasPrefix(plan.Receipt.Notes[0], "not searched: single/0: ") {
			t.Errorf("%q, and in the receipt %q", plan.NotSearched, plan.Receipt.Notes)
		}
		nodetest.VisitTab(t, c.Nodes[down%3]).Want("erasures", 200, "pending (not everything was searched)")
	})
}

func TestErasureNeedsReadAndDelete(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const secret = "secret-selector"
		n := nodetest.StartSecured(t, "http.changes=on")
		for _, topic := range []string{"own", "described", "hidden"} {
			createWith(t, n.Admin, topic, 1, "remote.storage.enable=true")
			produceEach(t, n.Admin, topic, secret+`={"id":"`+secret+`"}`)
		}
		allow := func(topic string, o kadm.ACLOperation) {
			rule := kadm.NewACLs().Topics(topic).Allow("User:reader").Operations(o).AllowHosts()
			if _, err := kadm.NewClient(n.Admin).CreateACLs(t.Context(), rule.ResourcePatternType(kadm.ACLPatternLiteral)); err != nil {
				t.Fatal(err)
			}
		}
		allow("own", kadm.OpRead)
		allow("described", kadm.OpDescribe)
		reader := nodetest.User("reader", "")
		request := fmt.Sprintf(`POST /v1/erasures {"keys": [%q], "fields": ["id=%[1]s"]`, secret)
		n.WantShown(t, reader, request+"}", 403, "DELETE on topic own", secret)
		n.WantShown(t, reader, `POST /v1/erasures {"keys": ["nobody"]}`, 200, "a receipt needs the permission", secret)
		allow("own", kadm.OpDelete)
		n.WantShown(t, reader, request+`, "topics": ["described"]}`, 403, "READ on topic described", secret)
		n.Change(t, "POST /v1/topics", `{"name": "fork", "fork_of": "own"}`)
		n.WantShown(t, reader, request+"}", 403, "DELETE on topic fork", secret)
		allow("fork", kadm.OpDelete)
		n.WantShown(t, reader, request+"}", 201, "not searched: topic described: that needs the permission READ", "hidden")
		n.WantShown(t, reader, "GET /v1/erasures/1", 200, "1 topic that the user may not describe", "hidden")
		n.WantShown(t, nodetest.User("monitor", ""), "GET /v1/erasures", 200, `"topic": "fork"`, secret)
		postErasure(t, n.Node, "", fmt.Sprintf(`{"keys": [%q]}`, secret))
		n.WantShown(t, reader, "GET /v1/erasures/2", 404, "has started no erasure 2", "hidden")
		n.WantShown(t, reader, "GET /v1/erasures", 200, `"id": 1`, "hidden")

		_, metrics := n.Request(t, "GET /metrics", "")
		_, timeline := n.Request(t, "GET /v1/timeline", "")
		_, clients := n.Request(t, "GET /v1/clients", "")
		n.Handlers.Audit.Close()
		audit, err := os.ReadFile(n.AuditFile)
		if err != nil || !strings.Contains(string(audit), `"changes":["erase 1 record in own (erasure 1)"]`) {
			t.Errorf("%v: the audit log lacks the erasure:\n%s", err, audit)
		}
		for _, text := range []string{metrics, timeline, clients, string(audit), n.Log.String()} {
			if strings.Contains(text, secret) {
				t.Errorf("the selector is in:\n%s", text)
			}
		}
	})
}

func TestEraseFromTheConsolesTrace(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t))
		client := n.Client(t)
		produceEach(t, client, "orders", "c42=Ada", `x={"id":"c42"}`)
		tab := nodetest.VisitTab(t, n).Login("", nodetest.AliceToken)
		tab.Want("trace?key=c42", 200, `name="keys" value="c42"`)
		tab.Want("trace?q=id%3Dc42", 200, `name="fields" value="id=c42"`)
		tab.Want("trace?q=c42", 200, "name=\"records\" value=\"orders/0@0\norders/0@1\"")
		hidden := regexp.MustCompile(`type="hidden" name="(\w+)" value="([^"]*)"`)
		confirmation := func(page string) []string {
			form := []string{"step", "apply"}
			for _, m := range hidden.FindAllStringSubmatch(page, -1) {
				form = append(form, m[1], m[2])
			}
			return form
		}
		_, page := tab.Request("erase", "step", "preview", "keys", "c42")
		if !strings.Contains(page, ">Ada<") {
			t.Errorf("the preview has no sample: %s", page)
		}
		produceEach(t, client, "orders", "c42=2")
		resp, page := tab.Request("erase", confirmation(page)...)
		if resp.StatusCode != 409 || !strings.Contains(page, "orders: 2 records") || len(listedOffsets(n, "orders")) > 0 {
			t.Errorf("an outdated confirmation: status %d: %s", resp.StatusCode, page)
		}
		tab.Want("erase", 200, "It is erasure 1.", confirmation(page)...)
		tab.Want("erasures", 200, "2 in orders")
		testkit.Eventually(t, "the offsets are listed", func() bool { return len(listedOffsets(n, "orders")) == 2 })
	})
}
