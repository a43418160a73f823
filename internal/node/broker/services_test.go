//go:build integration

package broker

import (
	"reflect"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
)

// A start that fails after any step releases the ports, the data directory and all goroutines, even
// if the last service has not begun to run yet.
func TestAbortAfterEachStep(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "bucket=file:///bucket")
	c.stop(0)
	for steps := range len(services) + 1 {
		ctx := testkit.Context(t, time.Minute)
		n := newNode(c.cfgs[0], c.disks[0])
		n.deps.Bucket = c.bucket
		for i, s := range services[:steps] {
			if err := s.start(n.Broker, ctx); err != nil {
				t.Errorf("step %d of %d: %v\n%s", i+1, steps, err, n.log)
				break
			}
		}
		if n.stop(t); t.Failed() {
			t.Fatalf("after %d steps", steps)
		}
	}
}

// Without the node's budget, a view silently uses a budget of its own.
func TestViewsShareCPU(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, "bucket=file:///bucket").nodes[0]
	for _, view := range []any{n.search, n.tables} {
		cpu := reflect.ValueOf(view).Elem().FieldByName("o").FieldByName("CPU")
		if !cpu.Equal(reflect.ValueOf(n.cpu)) {
			t.Errorf("%T does not use the node's CPU budget", view)
		}
	}
}
