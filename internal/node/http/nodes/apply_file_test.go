package nodes

import (
	"os"
	"path/filepath"
	"testing"

	"chronik/internal/cli/apply"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

func TestApplyFileAddsReplicas(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "state.yaml")
		c := nodetest.StoppedCluster(t, 3, "apply.file="+file)
		c.Prepare = func(n *nodetest.Node) { n.Deps.Apply = apply.OnNode }
		startWith := func(replicas string) {
			if err := os.WriteFile(file, []byte("topics: {orders: {partitions: 1, replicas: "+replicas+"}}"), 0o600); err != nil {
				t.Fatal(err)
			}
			c.StartAll()
		}
		awaitInSync := func(replicas int) {
			t.Helper()
			testkit.Eventually(t, "the topic has the file's replicas, all in sync", func() bool {
				topic := c.Nodes[0].Image().Topic("orders")
				return topic != nil && len(topic.Partitions.At(0).Replicas) == replicas && len(topic.Partitions.At(0).ISR) == replicas
			})
		}
		startWith("2")
		awaitInSync(2)
		for i := range c.Nodes {
			c.Stop(i)
		}
		startWith("3")
		awaitInSync(3)
		c.Nodes[0].AwaitProblems(t)
	})
}
