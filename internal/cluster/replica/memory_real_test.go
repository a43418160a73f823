//go:build integration

package replica

import (
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/testkit"
)

// A node has tens of thousands of partitions, and nearly all of them are idle.
func TestIdlePartitionIsSmall(t *testing.T) {
	for _, c := range []struct {
		name   string
		leader kafka.BrokerID
		limit  int64
	}{{"follower", 2, 1100}, {"leader with two followers", 1, 1500}} {
		n, d := testNode(1), &testDisk{}
		m := &metadata.Partition{Replicas: []kafka.BrokerID{1, 2, 3}, ISR: []kafka.BrokerID{1, 2, 3}, Leader: c.leader, LeaderEpoch: 1, PartitionEpoch: 1}
		size := testkit.HeapOf(2000, func(i int) any {
			p := newPartition(kafka.TopicPartition{Partition: int32(i)}, "orders", d, config.Default().Topic, n)
			if err := p.apply(t.Context(), m); err != nil {
				t.Fatal(err)
			}
			for _, f := range []kafka.BrokerID{2, 3} {
				if r := p.Follow(FollowRequest{Follower: f, LeaderEpoch: 1, LastEpoch: kafka.NoLeaderEpoch}); c.leader == 1 && r.Action != FollowStream {
					t.Fatalf("%+v", r)
				}
			}
			return p
		})
		if t.Logf("%s: %d bytes", c.name, size); size > c.limit {
			t.Errorf("%s: %d bytes, want at most %d", c.name, size, c.limit)
		}
	}
}
