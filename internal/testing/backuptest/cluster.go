package backuptest

import (
	"context"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/testing/clustertest"
)

// Store decides commands like the real controller, which is node 1.
type Store struct{ *clustertest.Metadata }

// NewStore returns the metadata of a new cluster.
func NewStore(id string, level compat.Level, nodes ...kafka.BrokerID) *Store {
	s := &Store{clustertest.NewMetadata(metadata.Empty())}
	s.Apply(clustertest.Formed(id, level))
	for _, n := range nodes {
		s.Apply(clustertest.Registered(metadata.Broker{ID: n}))
	}
	return s
}

// Upgrade raises the level of the cluster.
func (s *Store) Upgrade(level compat.Level) {
	s.Apply(&pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(level)}}})
}

func (s *Store) Controller() kafka.BrokerID { return 1 }

func (s *Store) SetConfig(_ context.Context, cmd metadata.SetConfig, _ bool) error {
	return s.Execute(cmd)
}

func (s *Store) ClaimBucket(_ context.Context, cmd metadata.ClaimBucket) error { return s.Execute(cmd) }

func (s *Store) SkipProducerIDs(_ context.Context, above kafka.ProducerID) error {
	return s.Execute(decide.AllocateProducerIDs{Above: above})
}

func (s *Store) CreateTopics(_ context.Context, topics []metadata.CreateTopic, _ bool) []metadata.CreateTopicResult {
	d, err := s.Decide(decide.CreateTopics{Topics: topics})
	if err != nil {
		panic(err)
	}
	return d.Answer(s.Image()).([]metadata.CreateTopicResult)
}

// Custodian is the ownership.Custodian of a node whose bucket all nodes share.
type Custodian struct {
	LacksUploads bool
	Noted        bool // on the node's disk: the bucket has another history
}

func (c *Custodian) Shared() error  { return nil }
func (c *Custodian) Changed()       {}
func (c *Custodian) Differed() bool { return c.Noted }

func (c *Custodian) SetDiffered(differed bool) error {
	c.Noted = differed
	return nil
}

func (c *Custodian) HasUpload(context.Context, string, kafka.TopicPartition, metadata.Tier) (bool, error) {
	return !c.LacksUploads, nil
}
