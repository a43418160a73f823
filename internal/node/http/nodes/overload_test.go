package nodes

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// Node 3 has the slowest disk, but also the most work. Its health names the client that causes it.
func TestOverloadNamesTheBusiestClient(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.StoppedCluster(t, 3)
		c.Prepare = func(n *nodetest.Node) {
			disk, delay := vfstest.NewFault(n.Deps.FS, clock.System{}), time.Millisecond
			if n.ID == 3 {
				delay = 200 * time.Millisecond
			}
			disk.Add(vfstest.Rule{Path: "/data/wal", Op: vfstest.OpSync, Delay: delay})
			n.Deps.FS = disk
		}
		c.StartAll()
		nodetest.CreateTopic(t, kadm.NewClient(c.Client()), "orders", 3)
		n := c.Nodes[2]
		testkit.Eventually(t, "the node knows the topic", func() bool { return n.Image().Topic("orders") != nil })

		var producing sync.WaitGroup
		defer producing.Wait()
		stop := make(chan struct{})
		defer close(stop)
		produce := func(id string, partition int32, size int) {
			client := c.Client(kgo.ClientID(id), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
			producing.Go(func() {
				for {
					select {
					case <-stop:
						return
					case <-time.After(200 * time.Millisecond):
						client.Produce(t.Context(), &kgo.Record{Topic: "orders", Partition: partition, Value: make([]byte, size)}, nil)
					}
				}
			})
		}
		for i := range int32(3) {
			produce("modest", i, 100)
			if n.Image().Topic("orders").Partitions.At(i).Replicas[0] == n.ID {
				produce("greedy", i, 400<<10)
			}
		}
		time.Sleep(12 * time.Second) // the controller waits for the symptom to last
		problems := nodetest.ViewOf[api.HealthView](t, n, "/v1/health").Problems
		if len(problems) != 1 || problems[0].Kind != "node_overloaded" || !strings.Contains(problems[0].Why, `busiest client is "greedy"`) {
			t.Errorf("problems %+v", problems)
		}
	})
}
