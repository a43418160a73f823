package broker_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

func TestClusterForms(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		id := c.Nodes[0].Image().ClusterID()
		for i, n := range c.Nodes {
			if n.Image().ClusterID() != id || id == "" {
				t.Errorf("cluster ID %q on node %d, %q on node 1", n.Image().ClusterID(), i+1, id)
			}
			testkit.Eventually(t, "three live brokers", func() bool {
				live := 0
				for b := range n.Controller.Image().Brokers() {
					if !b.Fenced {
						live++
					}
				}
				return live == 3
			})
		}
		adm := kadm.NewClient(c.Client())
		if _, err := adm.CreateTopic(t.Context(), 6, 3, nil, "events"); err != nil {
			t.Fatal(err)
		}
		c.AwaitFullISR("events")
		client := c.Client(kgo.ConsumeTopics("events"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		nodetest.ProduceAll(t, client, "events", 0, 100)
		nodetest.ConsumeSet(t, client, 100)
		nodetest.ImagesEqual(t, c)
	})
}

func TestClusterRollingRestart(t *testing.T) { nodetest.Run(t, clusterRollingRestart) }

func clusterRollingRestart(t *testing.T) {
	c := nodetest.NewCluster(t, 3)
	client := c.Client(kgo.ConsumeTopics("events"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.AllowAutoTopicCreation())
	nodetest.ProduceAll(t, client, "events", 0, 50)
	for i := range c.Nodes {
		c.AwaitFullISR("events")
		c.Stop(i)
		nodetest.ProduceAll(t, client, "events", 50+100*i, 100+100*i)
		c.Start(i)
		nodetest.ProduceAll(t, client, "events", 100+100*i, 150+100*i)
	}
	for value, times := range nodetest.ConsumeSet(t, client, 350) {
		if times != 1 {
			t.Errorf("record %s was consumed %d times", value, times)
		}
	}
	c.AwaitFullISR("events")
	nodetest.ImagesEqual(t, c)
}
