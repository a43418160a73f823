package kafkaapi

import (
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cluster/metadata"
)

// A single node is the leader and only voter of its quorum.
func TestDescribeQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		every(c, 55, func(version int16) {
			req := kmsg.NewPtrDescribeQuorumRequest()
			for _, topic := range []string{"__cluster_metadata", "other"} {
				req.Topics = append(req.Topics, kmsg.DescribeQuorumRequestTopic{Topic: topic, Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{Partition: 0}}})
			}
			resp := call[*kmsg.DescribeQuorumResponse](c, version, req)
			if resp.ErrorCode != 0 || len(resp.Topics) != 2 || codeName(resp.Topics[1].Partitions[0].ErrorCode) != "UNKNOWN_TOPIC_OR_PARTITION" {
				t.Fatalf("v%d: %+v", version, resp)
			}
			p := resp.Topics[0].Partitions[0]
			if p.ErrorCode != 0 || p.LeaderID != 1 || p.LeaderEpoch < 1 || p.HighWatermark != int64(c.Store.Image().Offset())+1 || len(p.CurrentVoters) != 1 || len(p.Observers) != 0 {
				t.Fatalf("v%d: %+v", version, p)
			}
			v := p.CurrentVoters[0]
			if v.ReplicaID != 1 || v.LogEndOffset != p.HighWatermark || version >= 1 && v.LastCaughtUpTimestamp <= 0 || version >= 2 && v.ReplicaDirectoryID != [16]byte{1} {
				t.Errorf("v%d: voter %+v", version, v)
			}
		})
	})
}

func TestChangeVotersRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "")
		other := "another"
		for _, tc := range []struct {
			name        string
			cluster     *string
			id          int32
			directory   byte
			add, remove string
		}{
			{"the only voter", nil, 1, 1, "DUPLICATE_VOTER", "VOTER_NOT_FOUND"},
			{"another directory of it", nil, 1, 7, "DUPLICATE_VOTER", "VOTER_NOT_FOUND"},
			{"a broker that lacks the metadata", nil, 2, 2, "REQUEST_TIMED_OUT", "VOTER_NOT_FOUND"},
			{"an unknown broker", nil, 3, 3, "REQUEST_TIMED_OUT", "VOTER_NOT_FOUND"},
			{"no directory", nil, 1, 0, "INVALID_REQUEST", "INVALID_REQUEST"},
			{"another cluster", &other, 1, 1, "INCONSISTENT_CLUSTER_ID", "INCONSISTENT_CLUSTER_ID"},
		} {
			every(c, 80, func(version int16) {
				req := kmsg.NewPtrAddRaftVoterRequest()
				req.ClusterID, req.VoterID, req.VoterDirectoryID = tc.cluster, tc.id, [16]byte{tc.directory}
				if resp := call[*kmsg.AddRaftVoterResponse](c, version, req); codeName(resp.ErrorCode) != tc.add || deref(resp.ErrorMessage) == "" {
					t.Errorf("add %s: %s: %s", tc.name, codeName(resp.ErrorCode), deref(resp.ErrorMessage))
				}
			})
			req := kmsg.NewPtrRemoveRaftVoterRequest()
			req.ClusterID, req.VoterID, req.VoterDirectoryID = tc.cluster, tc.id, [16]byte{tc.directory}
			if resp := call[*kmsg.RemoveRaftVoterResponse](c, 0, req); codeName(resp.ErrorCode) != tc.remove || deref(resp.ErrorMessage) == "" {
				t.Errorf("remove %s: %s: %s", tc.name, codeName(resp.ErrorCode), deref(resp.ErrorMessage))
			}
		}
		if len(c.Store.Image().Config(metadata.BrokerConfig(2))) > 0 {
			t.Error("a refused change was recorded")
		}
	})
}
