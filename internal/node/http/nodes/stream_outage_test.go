package nodes

import (
	"bufio"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/nodetest"
)

// outage is a cluster in which the only replica of the topic solo is on a node that has stopped.
type outage struct {
	*nodetest.Cluster
	down  int
	other *nodetest.Node
}

// newOutage writes the record "old", with a timestamp that is off by skew, before the node stops.
func newOutage(t *testing.T, skew time.Duration) outage {
	c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t), "rebalance.enable=false")
	c.ChangeEverywhere(t, "POST /v1/topics", `{"name": "solo", "partitions": 1, "replicas": 1}`)
	img := c.Nodes[0].Image()
	down := int(img.Partition(img.Topic("solo").TopicPartition(0)).Leader) - 1
	o := outage{c, down, c.Nodes[(down+1)%3]}
	o.write(t, "old", skew)
	c.Stop(down)
	time.Sleep(time.Minute)
	return o
}

func (o outage) write(t *testing.T, value string, skew time.Duration) {
	client := o.Client(kgo.RecordDeliveryTimeout(0))
	defer client.Close()
	nodetest.MustProduce(t, client, &kgo.Record{Topic: "solo", Value: []byte(value), Timestamp: time.Now().Add(skew)})
}

func (o outage) stream(t *testing.T, query string) *nodetest.RecordStream {
	body := o.other.Open(t, "/v1/topics/solo/stream"+query).Body
	giveUp := time.AfterFunc(time.Minute, func() { _ = body.Close() })
	t.Cleanup(func() { giveUp.Stop() })
	return &nodetest.RecordStream{Scanner: bufio.NewScanner(body)}
}

// A search by time would find the old record, and miss the new one.
func TestStreamStartsWhereAnUnavailablePartitionEnded(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		o := newOutage(t, 30*time.Minute)
		s := o.stream(t, "")
		o.Start(o.down)
		o.write(t, "new", -time.Hour)
		if got := s.Next(t, 1); got != "new" {
			t.Errorf("the stream has %q", got)
		}
	})
}

func TestCursorFromAnOutageSkipsNothing(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		o := newOutage(t, 0)
		first := o.stream(t, "")
		if got := first.Next(t, 1); got != "" {
			t.Fatalf("during the outage, the stream has %q", got)
		}
		o.Start(o.down)
		o.write(t, "new", 0)
		if got := o.stream(t, "?cursor="+first.ID).Next(t, 1); got != "new" {
			t.Errorf("the stream continues with %q", got)
		}
	})
}
