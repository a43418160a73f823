package backup

import (
	"context"
	"errors"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// errPromoted ends a copy that a slow node began before another node promoted the cluster.
var errPromoted = errors.New("this cluster does not follow the other one any more")

// followingStore changes the metadata only while the cluster follows a directory. Copying after a
// promotion would undo the changes that clients have made since.
type followingStore struct {
	metadata.Store
	directory string
}

// check is called after the change was computed: if the cluster still follows now, it also followed
// during the computation.
func (s *followingStore) check() error {
	if s.Image().Follows() != s.directory {
		return errPromoted
	}
	return nil
}

func (s *followingStore) SetConfig(ctx context.Context, cmd metadata.SetConfig, validateOnly bool) error {
	if err := s.check(); err != nil {
		return err
	}
	return s.Store.SetConfig(ctx, cmd, validateOnly)
}

func (s *followingStore) CreateTopics(ctx context.Context, topics []metadata.CreateTopic, validateOnly bool) []metadata.CreateTopicResult {
	if err := s.check(); err != nil {
		results := make([]metadata.CreateTopicResult, len(topics))
		for i := range results {
			results[i].Err = err
		}
		return results
	}
	return s.Store.CreateTopics(ctx, topics, validateOnly)
}

func (s *followingStore) DeleteTopic(ctx context.Context, id kafka.TopicID) error {
	if err := s.check(); err != nil {
		return err
	}
	return s.Store.DeleteTopic(ctx, id)
}

func (s *followingStore) CreatePartitions(ctx context.Context, cmd metadata.CreatePartitions, validateOnly bool) error {
	if err := s.check(); err != nil {
		return err
	}
	return s.Store.CreatePartitions(ctx, cmd, validateOnly)
}

func (s *followingStore) ChangeACLs(ctx context.Context, cmd metadata.ChangeACLs) error {
	if err := s.check(); err != nil {
		return err
	}
	return s.Store.ChangeACLs(ctx, cmd)
}

func (s *followingStore) ChangeScramCredentials(ctx context.Context, cmd metadata.ChangeScramCredentials) ([]error, error) {
	if err := s.check(); err != nil {
		return nil, err
	}
	return s.Store.ChangeScramCredentials(ctx, cmd)
}

func (s *followingStore) ChangeQuotas(ctx context.Context, cmd metadata.ChangeQuotas, validateOnly bool) ([]error, error) {
	if err := s.check(); err != nil {
		return nil, err
	}
	return s.Store.ChangeQuotas(ctx, cmd, validateOnly)
}
