package broker_test

import (
	"reflect"
	"testing"
	"time"

	"chronik/internal/node/broker"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A start that fails after any step releases the ports, the data directory and all goroutines, even
// if the last service has not begun to run yet.
func TestAbortAfterEachStep(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 1, "bucket=file:///bucket")
		c.Stop(0)
		for steps := range broker.Steps + 1 {
			ctx := testkit.Context(t, time.Minute)
			n := nodetest.NewNode(t, c.Configs[0], c.Disks[0])
			n.Deps.Bucket = c.Bucket
			n.Broker = broker.New(n.Config, n.Deps)
			for i := range steps {
				if err := n.StartStep(ctx, i); err != nil {
					t.Errorf("step %d of %d: %v\n%s", i+1, steps, err, n.Log)
					break
				}
			}
			if n.Stop(t); t.Failed() {
				t.Fatalf("after %d steps", steps)
			}
		}
	})
}

// Without the node's budget, a view silently uses a budget of its own.
func TestViewsShareCPU(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.NewCluster(t, 1, "bucket=file:///bucket").Nodes[0]
		for _, view := range []any{n.Search, n.Tables} {
			cpu := reflect.ValueOf(view).Elem().FieldByName("o").FieldByName("CPU")
			if !cpu.Equal(reflect.ValueOf(n.CPU())) {
				t.Errorf("%T does not use the node's CPU budget", view)
			}
		}
	})
}
