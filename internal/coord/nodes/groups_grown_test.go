package nodes

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// TestGroupReadsAddedPartitions checks that a group with auto.offset.reset=latest gets every record
// of added partitions, whether they are added while the group has members or not.
func TestGroupReadsAddedPartitions(t *testing.T) {
	t.Parallel()
	for name, protocol := range map[string]kgo.Opt{"classic": kgo.Balancers(kgo.CooperativeStickyBalancer()), "consumer": kgo.ServerSideBalancer()} {
		nodetest.Sub(t, name, func(t *testing.T) {
			n := nodetest.Start(t, "group.initial.rebalance.delay.ms=20")
			cl := n.Client(t)
			defer cl.Close()
			adm := kadm.NewClient(cl)
			nodetest.CreateTopic(t, adm, "jobs", 1)
			grow := func(to int) {
				t.Helper()
				if _, err := adm.UpdatePartitions(testkit.Context(t, time.Minute), to, "jobs"); err != nil {
					t.Fatal(err)
				}
			}
			options := []kgo.Opt{protocol, kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.MetadataMinAge(100 * time.Millisecond)}
			y := &tally{seen: map[string]int{}}
			w := startWorker(t, n, y, options...)
			testkit.Eventually(t, "a first record", func() bool { nodetest.Produce(t, n, "jobs", 0, 1); return y.count() > 0 })
			testkit.Eventually(t, "its commit", func() bool {
				o, err := adm.FetchOffsets(testkit.Context(t, time.Minute), "workers")
				if err != nil {
					t.Fatal(err)
				}
				at, _ := o.Lookup("jobs", 0)
				return at.At > 0
			})
			before := y.count()
			grow(3)
			for p := range 3 {
				nodetest.ProduceTo(t, n, "jobs", int32(p), 100)
			}
			testkit.Eventually(t, "300 records", func() bool { return y.count() >= before+300 })
			w.stop()
			before = y.count()
			grow(5)
			for p := range 5 {
				nodetest.ProduceTo(t, n, "jobs", int32(p), 100)
			}
			w = startWorker(t, n, y, options...)
			testkit.Eventually(t, "500 records", func() bool { return y.count() >= before+500 })
			w.stop()
		})
	}
}

// TestGroupLagOfDeletedRecords checks that deleted records do not count as lag, in /v1 and in the
// metrics.
func TestGroupLagOfDeletedRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t)
		cl := n.Client(t)
		defer cl.Close()
		adm := kadm.NewClient(cl)
		nodetest.CreateTopic(t, adm, "jobs", 1)
		nodetest.ProduceTo(t, n, "jobs", 0, 10)
		var at kadm.Offsets
		at.AddOffset("jobs", 0, 3, -1)
		if err := adm.CommitAllOffsets(testkit.Context(t, time.Minute), "workers", at); err != nil {
			t.Fatal(err)
		}
		for _, deleted := range []int64{0, 8, 10} {
			want := min(7, 10-deleted)
			var to kadm.Offsets
			to.AddOffset("jobs", 0, deleted, -1)
			if r, err := adm.DeleteRecords(testkit.Context(t, time.Minute), to); err != nil || r.Error() != nil {
				t.Fatal(err, r.Error())
			}
			var g api.GroupView
			if code, body := n.Get(t, "/v1/groups/workers"); code != 200 || json.Unmarshal([]byte(body), &g) != nil || g.Lag != want || g.Offsets[0].Lag != want {
				t.Errorf("log start offset %d: %s, want lag %d", deleted, body, want)
			}
			metric := fmt.Sprintf(`chronik_group_lag{group="workers",partition="0",topic="jobs"} %d`, want)
			if _, body := n.Get(t, "/metrics"); !strings.Contains(body, metric+"\n") {
				t.Errorf("log start offset %d: the metrics lack %s", deleted, metric)
			}
		}
	})
}
