package kafkaapi

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

// Each partition of a request has its own result (KIP-455, KIP-860).
func TestAlterPartitionReassignments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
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
	})
}

func TestReassignmentWithBase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "")
		c.assign("t", []kafka.BrokerID{1})
		type partition = kmsg.AlterPartitionAssignmentsRequestTopicPartition
		for _, tc := range []struct {
			name string
			set  func(*partition)
			want *kafka.Error
		}{
			{"another epoch", func(p *partition) { SetBase(p, 1) }, kafka.ErrInvalidUpdateVersion},
			{"no epoch", func(p *partition) { p.UnknownTags.Set(baseTag, []byte{0}) }, kafka.ErrInvalidRequest},
			{"the present epoch", func(p *partition) { SetBase(p, 0) }, nil},
			{"the epoch before that move", func(p *partition) { SetBase(p, 0) }, kafka.ErrInvalidUpdateVersion},
			{"another tag", func(p *partition) { p.UnknownTags.Set(0, []byte{0}) }, nil},
		} {
			p := partition{Replicas: []int32{1, 2}}
			tc.set(&p)
			req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
			req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: "t", Partitions: []partition{p}}}
			c.wantCode(tc.name, call[*kmsg.AlterPartitionAssignmentsResponse](c, 0, req).Topics[0].Partitions[0].ErrorCode, tc.want)
		}
	})
}
