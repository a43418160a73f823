package decide

import (
	"slices"
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

func (c *regionCluster) createOrders(tiers ...metadata.Tier) {
	c.t.Helper()
	topic := metadata.CreateTopic{Name: "orders", ID: kafka.NewTopicID(), Partitions: 2, ReplicationFactor: 1}
	topic.Tiers = tiers
	c.run(CreateTopics{Topics: []metadata.CreateTopic{topic}}, nil)
}

// deleteOrders deletes the topic after its last partition has reached a leader epoch.
func (c *regionCluster) deleteOrders(epoch int32) {
	c.t.Helper()
	topic := c.image.Topic("orders")
	last := int32(topic.Partitions.Len() - 1)
	raised := &pb.PartitionChanged{TopicId: topic.ID[:], Index: last, LeaderEpoch: epoch}
	c.apply(&pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: raised}})
	c.run(DeleteTopic{ID: topic.ID}, nil)
}

func (c *regionCluster) wantEpochs(want ...kafka.LeaderEpoch) {
	c.t.Helper()
	var got []kafka.LeaderEpoch
	for p := range c.image.Topic("orders").Partitions.All() {
		got = append(got, p.LeaderEpoch)
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("the leader epochs are %v, want %v", got, want)
	}
}

func TestRecreatedTopicContinuesEpochs(t *testing.T) {
	level := int32(compat.ContinuedEpochs.Level)
	for name, test := range map[string]struct {
		level, ended int32
		standby      bool
		want         kafka.LeaderEpoch
	}{
		"after elections":    {level: level, ended: 5, want: 6},
		"without elections":  {level: level},
		"at the older level": {level: level - 1, ended: 5},
		"in a standby":       {level: level, ended: 5, standby: true},
		"near the last one":  {level: level, ended: linkedEpochMax},
	} {
		t.Run(name, func(t *testing.T) {
			c := newRegionCluster(t, test.level)
			if test.standby {
				c.run(setAll(map[string]*string{metadata.FollowsKey: new("a")}), nil)
			}
			c.createOrders()
			c.wantEpochs(0, 0)
			c.deleteOrders(test.ended)
			c.createOrders()
			c.run(metadata.CreatePartitions{Topic: "orders", Count: 3}, nil)
			c.wantEpochs(test.want, test.want, test.want)
		})
	}
}

// A restored partition leads above both its records and the deleted topic. A link keeps its own
// rule.
func TestEpochsOfRestoredAndLinkedTopics(t *testing.T) {
	c := linkCluster{newRegionCluster(t, int32(compat.ContinuedEpochs.Level))}
	c.createOrders()
	c.deleteOrders(5)
	c.createOrders(metadata.Tier{End: 10, Manifest: [16]byte{1}, LeaderEpoch: 2},
		metadata.Tier{End: 10, Manifest: [16]byte{2}, LeaderEpoch: 8})
	c.wantEpochs(6, 9)
	c.deleteOrders(500)

	link := &metadata.Link{Bootstrap: []string{"kafka:9092"}, Topics: []string{"*"}}
	c.change(metadata.ChangeLink{Put: link}, nil)
	for _, starts := range [][]kafka.Offset{{0}, {0, 0}} {
		follow := &metadata.FollowTopic{Name: "orders", ID: linkedOrders.Topic, Starts: starts}
		c.change(metadata.ChangeLink{Follow: follow}, nil)
	}
	c.wantEpochs(metadata.LinkEpochs, 0)
}
