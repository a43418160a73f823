package nodes

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestForkAtTime: for a fork, a transaction that was open at its time never ended. Whoever reads
// committed records does not see it, also after the commit in the source.
func TestForkAtTime(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		if err := disk.MkdirAll("/bucket"); err != nil {
			t.Fatal(err)
		}
		n := nodetest.StartNode(t, nodetest.Load(t, "/data", "bucket=file:///bucket", "http.admin.tokens="+nodetest.TokenFile(t)), disk)
		plain := n.Client(t)
		defer plain.Close()
		nodetest.CreateTiered(t, plain, "orders", 1)
		produce := func(client *kgo.Client, topic, value string) {
			t.Helper()
			if err := client.ProduceSync(testkit.Context(t, time.Minute), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		end := func() int64 {
			ends, err := kadm.NewClient(plain).ListEndOffsets(testkit.Context(t, time.Minute), "orders")
			if err != nil {
				t.Fatal(err)
			}
			return ends["orders"][0].Offset
		}
		transaction := func(id string, earlier ...string) (*kgo.Client, func()) {
			c := n.Client(t, kgo.TransactionalID(id))
			nodetest.Producers(t).Alternate(t, c, "orders", earlier...)
			if err := c.BeginTransaction(); err != nil {
				t.Fatal(err)
			}
			return c, func() {
				before := end()
				if err := c.EndTransaction(testkit.Context(t, time.Minute), kgo.TryCommit); err != nil {
					t.Fatal(err)
				}
				testkit.Eventually(t, "the marker, which follows the response", func() bool { return end() > before })
			}
		}
		open, commitOpen := transaction("open", "first", "aborted", "third")
		defer open.Close()
		testkit.Eventually(t, "the third marker", func() bool { return end() == 6 })
		ended, commitEnded := transaction("ended")
		defer ended.Close()
		produce(ended, "orders", "ended")
		produce(open, "orders", "open")
		commitEnded()
		produce(plain, "orders", "plain")
		time.Sleep(5 * time.Millisecond)
		at := time.Now().UnixMilli()
		time.Sleep(5 * time.Millisecond)
		produce(open, "orders", "later")
		commitOpen()

		n.Change(t, "POST /v1/topics?dry_run=true", fmt.Sprintf(`{"name": "fork", "fork_of": "orders", "at": "%d"}`, at))
		n.Change(t, "POST /v1/topics", fmt.Sprintf(`{"name": "fork", "fork_of": "orders", "at": "%d"}`, at))
		produce(plain, "fork", "new")
		nodetest.Producers(t).Alternate(t, open, "fork", "own", "aborted", "last") // its markers do not end the inherited transaction
		table := []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "chronik.table", Value: new("iceberg")}}
		if res, err := kadm.NewClient(plain).AlterTopicConfigs(testkit.Context(t, time.Minute), table, "orders"); err != nil || res[0].Err != nil {
			t.Fatal(res, err)
		}
		n.Change(t, "POST /v1/topics", `{"name": "all", "fork_of": "orders"}`)
		if config := n.Image().Topic("all").Config; config["chronik.table"] != "" || config["segment.bytes"] == "" {
			t.Errorf("the fork has the keys %v", config)
		}
		for _, tc := range []struct {
			topic string
			level kgo.IsolationLevel
			want  []string
		}{
			{"fork", kgo.ReadUncommitted(), []string{"first", "aborted", "third", "ended", "open", "plain", "new", "own", "aborted", "last"}},
			{"fork", kgo.ReadCommitted(), []string{"first", "third", "ended", "plain", "new", "own", "last"}},
			{"all", kgo.ReadCommitted(), []string{"first", "third", "ended", "open", "plain", "later"}},
		} {
			c := n.Client(t, kgo.ConsumeTopics(tc.topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(tc.level))
			var got []string
			for len(got) < len(tc.want) {
				fetches := c.PollFetches(testkit.Context(t, time.Minute))
				if err := fetches.Err(); err != nil {
					t.Fatalf("%s: after %q: %v", tc.topic, got, err)
				}
				for _, r := range fetches.Records() {
					got = append(got, string(r.Value))
				}
			}
			c.Close()
			if !slices.Equal(got, tc.want) {
				t.Errorf("%s has %q, want %q", tc.topic, got, tc.want)
			}
		}
		n.WantRefused(t, map[string]string{
			`POST /v1/topics {"name": "b", "fork_of": "nope"}`:                          "404 UNKNOWN_TOPIC_OR_PARTITION",
			`POST /v1/topics {"name": "b", "at": "5"}`:                                  "400 INVALID_CONFIG",
			`POST /v1/topics {"name": "b", "fork_of": "orders", "at": "4000000000000"}`: "400 INVALID_REQUEST",
			`POST /v1/topics {"name": "b", "fork_of": "orders", "at": "yesterday"}`:     "400 INVALID_CONFIG",
			`POST /v1/topics {"name": "b", "fork_of": "orders", "partitions": 2}`:       "400 INVALID_PARTITIONS",
		})
	})
}
