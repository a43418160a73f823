package explain

import (
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// A node that is starting reports no state of its replicas, like a node without a replica.
func TestReplicaNotOpen(t *testing.T) {
	for node, want := range map[kafka.BrokerID]string{1: "has not opened its replica", 3: "has no replica"} {
		var out strings.Builder
		e := api.Explanation{Node: node, PartitionView: api.PartitionView{Replicas: []kafka.BrokerID{2, 1}}}
		if live(&output.Lines{W: &out}, &e); !strings.Contains(out.String(), want) {
			t.Errorf("node %d: %q lacks %q", node, out.String(), want)
		}
	}
}
