package nodes

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/budget"
	"chronik/internal/base/kafka"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
)

// initProducer sends one InitProducerId to node 1, and returns its error code.
func initProducer(t *testing.T, client *kgo.Client, transactionalID *string) int16 {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID = transactionalID
	req.TransactionTimeoutMillis = 60_000
	return nodetest.Ask[*kmsg.InitProducerIDResponse](t, client, 1, req).ErrorCode
}

func wantAnswer(t *testing.T, what string, code int16, want error) {
	t.Helper()
	if code != kafka.CodeOf(want) {
		t.Errorf("%s: %v, want %v", what, kafka.ByCode(code), want)
	}
}

// wantWarnings checks that the node has logged one refusal for each text, in this order.
func wantWarnings(t *testing.T, n *nodetest.Node, texts ...string) {
	t.Helper()
	var lines []string
	for line := range strings.Lines(n.Log.String()) {
		if strings.Contains(line, "WARN") && strings.Contains(line, "client refused") {
			lines = append(lines, line)
		}
	}
	if !slices.EqualFunc(lines, texts, strings.Contains) {
		t.Errorf("warnings %q, want %q", lines, texts)
	}
}

func TestRefusedGroupIsLogged(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t)
		adm := kadm.NewClient(n.Client(t, kgo.ClientID("cache-1")))
		nodetest.CreateTopic(t, adm, "a", 1)
		groups := n.Groups.Budget()
		groups.Add(0, groups.Percent(200))
		offsets := kadm.Offsets{"a": {0: {Topic: "a"}}}
		if err := adm.CommitAllOffsets(t.Context(), "new", offsets); !errors.Is(err, kerr.GroupMaxSizeReached) {
			t.Error(err)
		}
		wantWarnings(t, n, "client=cache-1 ")
	})
}

func TestNewProducersAreRefusedInStages(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "log.retention.ms=-1")
		job := n.Client(t, kgo.ClientID("job-1"))
		shop := n.Client(t, kgo.ClientID("shop"))
		nodetest.CreateTopic(t, kadm.NewClient(shop), "a", 1)
		nodetest.CreateTopic(t, kadm.NewClient(shop), "b", 1)
		for id := range kafka.ProducerID(50) {
			wantAnswer(t, "with room", n.ProduceAs(t, job, "a", 1000+id, 0).ErrorCode, nil)
		}
		producers := n.Store.ProducerBudget()
		// The job's batches above take it over the 1% from which an application is named.
		producers.Note(budget.Client{User: "User:ANONYMOUS", ID: "job-1"}, producers.Percent(1)-1)
		fill := func(percent int64) { producers.Add(0, producers.Percent(percent)-producers.Used()) }

		fill(80)
		if p := n.AwaitProblems(t, "client_state").Problems[0]; !strings.Contains(p.Why, `User:ANONYMOUS with client ID "job-1"`) ||
			!strings.Contains(p.Next, "reuse one producer") {
			t.Errorf("%+v", p)
		}

		fill(100)
		wantAnswer(t, "another application", n.ProduceAs(t, shop, "a", 2000, 0).ErrorCode, nil)
		wantAnswer(t, "a running job in another partition", n.ProduceAs(t, job, "b", 1049, 0).ErrorCode, nil)
		reconnected := n.Client(t, kgo.ClientID("job-1"))
		wantAnswer(t, "a known job on a new connection", n.ProduceAs(t, reconnected, "a", 1048, 0).ErrorCode, nil)
		wantAnswer(t, "that job in another partition", n.ProduceAs(t, reconnected, "b", 1048, 0).ErrorCode, nil)
		wantAnswer(t, "a new job", n.ProduceAs(t, job, "a", 1050, 0).ErrorCode, kafka.ErrNotEnoughReplicas)
		wantAnswer(t, "the next job", n.ProduceAs(t, n.Client(t, kgo.ClientID("job-2")), "a", 1051, 0).ErrorCode, kafka.ErrNotEnoughReplicas)
		wantWarnings(t, n, `client=job-1 filledBy="User:ANONYMOUS with client ID \"job-1\""`)

		fill(150)
		wantAnswer(t, "any new producer", n.ProduceAs(t, shop, "a", 2003, 0).ErrorCode, kafka.ErrNotEnoughReplicas)
		wantAnswer(t, "a running one in another partition", n.ProduceAs(t, shop, "b", 2000, 0).ErrorCode, nil)
		wantWarnings(t, n, "client=job-1 ", `client=shop filledBy="User:ANONYMOUS with client ID \"job-1\""`)

		fill(200)
		wantAnswer(t, "an ID, for which Java would wait forever", initProducer(t, job, nil), nil)
		wantAnswer(t, "a retry", n.ProduceAs(t, shop, "a", 2000, 0).ErrorCode, nil)
		wantAnswer(t, "an evicted producer", n.ProduceAs(t, shop, "a", 2001, 7).ErrorCode, nil)
		wantAnswer(t, "any first batch", n.ProduceAs(t, shop, "a", 2002, 0).ErrorCode, kafka.ErrNotEnoughReplicas)
		wantAnswer(t, "that producer where it was evicted", n.ProduceAs(t, shop, "b", 2002, 7).ErrorCode, nil)

		impatient := n.Client(t, kgo.RecordDeliveryTimeout(5*time.Second))
		if err := impatient.ProduceSync(testkit.Context(t, 20*time.Second), &kgo.Record{Topic: "a"}).FirstErr(); !errors.Is(err, kgo.ErrRecordTimeout) {
			t.Errorf("a client with a delivery timeout: %v", err)
		}
		time.AfterFunc(time.Minute, func() { fill(10) })
		if err := n.Client(t).ProduceSync(t.Context(), &kgo.Record{Topic: "a"}).FirstErr(); err != nil {
			t.Errorf("a client does not wait for room: %v", err)
		}
		n.AwaitProblems(t)

		fill(130)
		wantAnswer(t, "the refused job", n.ProduceAs(t, job, "a", 1050, 0).ErrorCode, kafka.ErrNotEnoughReplicas)
		fill(10)
		wantAnswer(t, "its second batch, too early", n.ProduceAs(t, job, "a", 1050, 1).ErrorCode, kafka.ErrNotEnoughReplicas)
		wantAnswer(t, "its retry", n.ProduceAs(t, job, "a", 1050, 0).ErrorCode, nil)
		wantAnswer(t, "its second batch", n.ProduceAs(t, job, "a", 1050, 1).ErrorCode, nil)
	})
}

// A producer can learn of a new leader before that node does. If the producer was evicted, the node
// has no sequence number that shows which batch is next.
func TestEvictedProducerKeepsItsOrderInAFailover(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "log.retention.ms=-1")
		client := c.Client()
		adm := kadm.NewClient(client)
		if _, err := adm.CreateTopic(t.Context(), 1, 3, nil, "a"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		leader := c.Nodes[0].Image().Topic("a").Partitions.At(0).Leader
		survivors := []*nodetest.Node{c.Nodes[leader%3], c.Nodes[(leader+1)%3]}
		for _, n := range survivors {
			wantAnswer(t, "at a follower", n.ProduceAs(t, client, "a", 1000, 7).ErrorCode, kafka.ErrNotLeaderOrFollower)
		}
		c.Stop(int(leader) - 1)
		time.Sleep(10 * time.Second)
		next := c.Nodes[survivors[0].Image().Topic("a").Partitions.At(0).Leader-1]
		wantAnswer(t, "the next batch, too early", next.ProduceAs(t, client, "a", 1000, 8).ErrorCode, kafka.ErrNotEnoughReplicas)
		wantAnswer(t, "the retry", next.ProduceAs(t, client, "a", 1000, 7).ErrorCode, nil)
		wantAnswer(t, "the next batch", next.ProduceAs(t, client, "a", 1000, 8).ErrorCode, nil)
	})
}

func TestTransactionalIDsAreLimited(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "memory.limit.bytes=128MiB", "transactional.id.expiration.ms=60000",
			"transaction.remove.expired.transaction.cleanup.interval.ms=10000")
		if _, _, err := n.Client(t, txntest.NewEpochs.Producer("first")...).ProducerID(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // all partitions of the coordinator load
		name := func(i int) *string { return new(fmt.Sprintf("%030000d", i)) }
		job := n.Client(t, kgo.ClientID("job"))
		for i := range 139 { // 4 MiB
			wantAnswer(t, "with room", initProducer(t, job, name(i)), nil)
		}
		wantAnswer(t, "a new ID", initProducer(t, job, name(139)), kafka.ErrCoordinatorLoadInProgress)
		wantWarnings(t, n, "client=job ")
		wantAnswer(t, "a known ID", initProducer(t, job, name(0)), nil)
		wantAnswer(t, "another application", initProducer(t, n.Client(t), new("shop")), nil)

		n.Stop(t)
		n = nodetest.StartNode(t, n.Config, nodetest.Disk(t))
		n.AwaitProblems(t, "client_state")
		time.Sleep(80 * time.Second)
		if _, metrics := n.Get(t, "/metrics"); !strings.Contains(metrics, `chronik_client_state_bytes{kind="transactional_ids"} 0`+"\n") {
			t.Error("expired IDs still count")
		}
	})
}
