package nodes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/lists"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
)

// awaitDeletions waits until a node explains the deletions of orders/0 as "FROM-END CAUSE".
func awaitDeletions(t *testing.T, n *nodetest.Node, want ...string) api.Explanation {
	t.Helper()
	return nodetest.AwaitJSON(t, n, "/v1/explain/orders/0", func(e api.Explanation) bool {
		return slices.Equal(want, lists.Map(e.Deletions, func(d api.DeletionView) string {
			if d.Bytes <= 0 || d.Time.IsZero() {
				return "incomplete"
			}
			return fmt.Sprintf("%d-%d %s", d.From, d.End, d.Cause)
		}))
	})
}

func deleteBelow(t *testing.T, adm *kadm.Client, offset int64) {
	var below kadm.Offsets
	below.AddOffset("orders", 0, offset, -1)
	if done, err := adm.DeleteRecords(t.Context(), below); err != nil || done.Error() != nil {
		t.Fatal(err, done.Error())
	}
}

func TestCausesOfDeletionsOutlastTheLeader(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t))
		adm := kadm.NewClient(c.Client())
		if _, err := adm.CreateTopic(t.Context(), 1, 3, nil, "orders"); err != nil {
			t.Fatal(err)
		}
		c.AwaitFullISR("orders")
		for range 3 {
			nodetest.ProduceTo(t, c.Nodes[0], "orders", 0, 10)
		}
		deleteBelow(t, adm, 10)
		c.Nodes[0].Change(t, "PATCH /v1/topics/orders", `{"config": {"retention.ms": "0"}}`)
		want := []string{"0-10 records deleted by a client (DeleteRecords)", "10-30 retention.ms=0"}
		leader := int(awaitDeletions(t, c.Nodes[0], want...).Leader) - 1
		c.Stop(leader)
		other := c.Nodes[(leader+1)%3]
		awaitDeletions(t, other, want...)
		nodetest.VisitTab(t, other).Want("explain?topic=orders&partition=0", 200, "retention.ms=0")
		if notes := nodetest.ViewOf[api.Explanation](t, other, "/v1/explain/orders/0?leader=true").Notes; strings.Contains(fmt.Sprint(notes), "delet") {
			t.Errorf("notes %q", notes)
		}
	})
}

// A limit that applies only because an override is gone waits for the regular check, as in Kafka.
func TestInheritedLimitWaitsForTheCheck(t *testing.T) {
	const topic, cluster = "PATCH /v1/topics/clicks", "PATCH /v1/cluster/config"
	for name, c := range map[string]struct {
		request, before, change string
		now                     bool
	}{
		"a topic's time":   {topic, `"retention.ms": "-1"`, `"retention.ms": null`, false},
		"a cluster's time": {cluster, `"log.retention.ms": "-1"`, `"log.retention.ms": null`, false},
		"and a size":       {topic, `"retention.ms": "-1"`, `"retention.ms": null, "retention.bytes": "9999"`, false},
		"a new policy":     {topic, `"cleanup.policy": ""`, `"cleanup.policy": null, "retention.bytes": "9999"`, false},
		"only a size":      {topic, `"retention.ms": "3600000"`, `"retention.bytes": "9999"`, true},
		"a lower time":     {topic, `"retention.ms": "-1"`, `"retention.ms": "3600000"`, true},
		"a lower default":  {cluster, `"log.retention.ms": "-1"`, `"log.retention.ms": "3600000"`, true},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			n := nodetest.Start(t, "log.retention.hours=1", "http.admin.tokens="+nodetest.TokenFile(t))
			client := n.Client(t, kgo.RecordDeliveryTimeout(0))
			nodetest.CreateTopic(t, kadm.NewClient(client), "clicks", 1)
			n.Change(t, c.request, `{"config": {`+c.before+`}}`)
			nodetest.MustProduce(t, client, &kgo.Record{Topic: "clicks", Timestamp: time.Now().Add(-2 * time.Hour)})
			body := `{"config": {` + c.change + `}}`
			if loss := n.Change(t, c.request+"?dry_run=true", body).Loss; loss.Records != 1 || loss.Later == c.now {
				t.Errorf("the preview is %+v", loss)
			}
			n.Change(t, c.request, body)
			time.Sleep(time.Minute)
			if deleted := n.Partition(t, "clicks").LogStart() > 0; deleted != c.now {
				t.Errorf("deleted before the regular check: %v", deleted)
			}
			if time.Sleep(5 * time.Minute); n.Partition(t, "clicks").LogStart() == 0 {
				t.Error("the regular check has deleted nothing")
			}
		})
	}
}
