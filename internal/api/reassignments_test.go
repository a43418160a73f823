package api

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/kafka"
)

// Each partition of a request has its own result (KIP-455, KIP-860).
func TestAlterPartitionReassignments(t *testing.T) {
	c := newCluster(t)
	c.addBroker(2, "")
	c.addBroker(3, "")
	c.assign("t", []kafka.BrokerID{1, 2})
	for _, s := range []struct {
		version   int16
		allow     bool
		topic     string
		partition int32
		replicas  []int32
		want      string
		moving    string // replicas, adding, removing
	}{
		{0, false, "none", 0, []int32{1}, "UNKNOWN_TOPIC_OR_PARTITION", ""},
		{0, false, "t", 1, []int32{1}, "UNKNOWN_TOPIC_OR_PARTITION", ""},
		{0, false, "t", 0, []int32{}, "INVALID_REPLICA_ASSIGNMENT", ""},
		{0, false, "t", 0, []int32{1, 9}, "INVALID_REPLICA_ASSIGNMENT", ""},
		{0, false, "t", 0, nil, "NO_REASSIGNMENT_IN_PROGRESS", ""},
		{1, false, "t", 0, []int32{1, 2, 3}, "INVALID_REPLICATION_FACTOR", ""},
		{1, false, "t", 0, []int32{1, 3}, "NONE", "[1 3 2] [3] [2]"},
		{1, true, "t", 0, []int32{1, 2, 3}, "NONE", "[1 2 3] [3] []"},
		{0, false, "t", 0, nil, "NONE", ""},
		{0, false, "t", 0, []int32{1, 2, 3}, "NONE", "[1 2 3] [3] []"},
	} {
		req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
		req.AllowReplicationFactorChange = s.allow
		req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: s.topic,
			Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Partition: s.partition, Replicas: s.replicas}}}}
		resp := call[*kmsg.AlterPartitionAssignmentsResponse](c, s.version, req)
		if got := codeName(resp.Topics[0].Partitions[0].ErrorCode); resp.ErrorCode != 0 || got != s.want {
			t.Errorf("%+v: %s, and %s for the request", s, got, codeName(resp.ErrorCode))
		}
		moving := ""
		for _, topic := range call[*kmsg.ListPartitionReassignmentsResponse](c, 0, kmsg.NewPtrListPartitionReassignmentsRequest()).Topics {
			p := topic.Partitions[0]
			moving += fmt.Sprint(p.Replicas, p.AddingReplicas, p.RemovingReplicas)
		}
		if moving != s.moving {
			t.Errorf("%+v: moving %q", s, moving)
		}
	}
}
