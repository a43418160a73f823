package decide

import (
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// An internal topic has its replicas from the start, not only once AddReplicas has run.
func TestReplicasOfNewInternalTopic(t *testing.T) {
	s := placed(even(4, 1))
	s.Defaults.ReplicationFactor = 1
	s.Defaults.Internal = config.InternalReplicas{Default: 1, Transactions: 2}
	for name, want := range map[string]int{
		"orders":                    1,
		kafka.TransactionStateTopic: 2,
		kafka.OffsetsTopic:          3,
		kafka.ShareGroupStateTopic:  3,
		metadata.SchemasTopic:       3,
	} {
		got, err := s.assignment(metadata.CreateTopic{Name: name, Internal: name != "orders", Partitions: 1, ReplicationFactor: -1})
		if err != nil || len(got[0]) != want {
			t.Errorf("%s: %v, %v; want %d replicas", name, got, err, want)
		}
	}
}
