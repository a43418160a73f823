package decide

import (
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// TestSuperUsersLevel: an older release would skip the super users of the cluster.
func TestSuperUsersLevel(t *testing.T) {
	for level, want := range map[int32]int16{SuperUsersLevel - 1: kafka.ErrUnsupportedVersion.Code, SuperUsersLevel: 0} {
		img, _ := metadata.Empty().Apply(1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_ClusterFormed{ClusterFormed: &pb.ClusterFormed{ClusterId: "c", Level: level}}}}})
		value := "User:alice"
		d, err := State{Image: img}.Decide(metadata.SetConfig{Resource: metadata.Resource{Type: metadata.BrokerResource}, Values: map[string]*string{metadata.SuperUsersKey: &value}})
		if kafka.CodeOf(err) != want || (err == nil) != (len(d.Records) == 1) {
			t.Errorf("level %d: %d records, %v", level, len(d.Records), err)
		}
	}
}
