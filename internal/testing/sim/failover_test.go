//go:build integration

package sim

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
)

// TestFailoverTimes bounds the cost of a killed and of a silent node, for each failed node and each
// source of metadata. Time is fake, so only the protocol's waits count.
func TestFailoverTimes(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("replaying one seed")
	}
	if !tagged {
		runTagged(t)
		return
	}
	runtime.GOMAXPROCS(1)
	for _, f := range failovers {
		for id := 1; id <= 3; id++ {
			cryptotest.SetGlobalRandom(t, uint64(id))
			var out Outage
			synctest.Test(t, func(*testing.T) { out = RunFailover(uint64(id), f.kind, id) })
			t.Logf("%s of node %d: cluster %v, misled %v, clients %v", out.Fault, out.Node,
				out.Cluster.Round(time.Millisecond), out.Misled.Round(time.Millisecond), out.Clients.Round(time.Millisecond))
			for _, failure := range out.Failures {
				t.Errorf("%s of node %d: %s", out.Fault, out.Node, failure)
			}
			if out.Cluster > f.cluster {
				t.Errorf("%s of node %d: records accepted after %v, limit %v", out.Fault, out.Node, out.Cluster, f.cluster)
			}
			if out.Misled > f.misled {
				t.Errorf("%s of node %d: returned as leader after %v, limit %v", out.Fault, out.Node, out.Misled, f.misled)
			}
			if f.clients > 0 && out.Clients > f.clients {
				t.Errorf("%s of node %d: producer waited %v, limit %v", out.Fault, out.Node, out.Clients, f.clients)
			}
			if t.Failed() {
				name := filepath.Join(os.TempDir(), "chronik-failover.trace")
				_ = os.WriteFile(name, out.Trace, 0o644)
				t.Fatalf("trace: %s", name)
			}
		}
	}
}
