package restore

import (
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// A plan names nodes whose records and groups it cannot know, settings that the backup lacks, and
// topics with few replicas.
func TestPlanNotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, ctx := mem(), t.Context()
		lost := newCluster(t, store, "lost", 1, 2, 3)
		for name, replicas := range map[string]int16{"single": 1, "triple": 3} {
			mustDo(t, lost.CreateTopics(ctx, []metadata.CreateTopic{{Name: name, ID: kafka.TopicID{byte(replicas)}, Partitions: 1, ReplicationFactor: replicas}}, false)[0].Err)
		}
		mustDo(t, lost.step(1), lost.step(2))
		for _, tc := range []struct {
			nodes []kafka.BrokerID
			want  string
		}{{[]kafka.BrokerID{1, 2, 3}, "--replicas 3` adds more): single"}, {[]kafka.BrokerID{1}, "once there are enough nodes): triple"}} {
			plan, err := newCluster(t, store, "new", tc.nodes...).nodes[1].Plan(ctx, "lost")
			mustDo(t, err)
			if len(plan.Notes) != 2 || !strings.HasPrefix(plan.Notes[0], "node 3 ") ||
				!strings.HasSuffix(plan.Notes[1], tc.want) || plan.Reported != 0 {
				t.Errorf("with the nodes %v: %+v", tc.nodes, plan)
			}
		}
	})
}
