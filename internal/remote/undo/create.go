package undo

import (
	"context"
	"errors"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/tier"
)

const (
	// forkAttempts limits how often a fork is prepared, because the source's oldest records may
	// expire during an attempt.
	forkAttempts = 5
	// unforkMax limits the wait for the deletion of the manifests that a failed fork has written.
	unforkMax = time.Second
)

// Fork creates a topic that shares the records which source had before a time, in milliseconds
// since 1970. The notes are warnings for the user.
func (s *Service) Fork(ctx context.Context, source *metadata.Topic, before int64,
	cmd metadata.CreateTopic) (result metadata.CreateTopicResult, notes []string) {
	cmd.ForkOf = source.ID
	f := tier.Fork{Source: source, Name: cmd.Name, ID: cmd.ID, Before: before, Upload: s.o.Tier.FlushPartition}
	skewed := 0
	result = s.createPrepared(ctx, &cmd, func() (err error) {
		cmd.Tiers, skewed, err = s.o.Tier.Fork(ctx, f)
		return err
	})
	return result, clockNotes(skewed, len(cmd.Tiers))
}

// PreviewFork returns the notes of Fork, as far as the uploaded records show them.
func (s *Service) PreviewFork(ctx context.Context, source *metadata.Topic, before int64) ([]string, error) {
	if before == Latest {
		return nil, nil
	}
	skewed, err := s.o.Tier.SkewedInFork(ctx, tier.Fork{Source: source, Before: before})
	return clockNotes(skewed, source.Partitions.Len()), err
}

// Restore creates a topic with the records and groups of o. The plan is nil if it could not be
// made.
func (s *Service) Restore(ctx context.Context, o Origin, cmd metadata.CreateTopic) (result metadata.CreateTopicResult, plan *Plan) {
	// Check first, so that groups get no offsets in a topic that cannot be created.
	if result = s.create(ctx, cmd, true); result.Err != nil {
		return result, nil
	}
	result = s.createPrepared(ctx, &cmd, func() (err error) {
		plan, err = s.prepare(ctx, o, &cmd, false)
		return o.clientError(err)
	})
	return result, plan
}

// Preview is the dry run of Restore. It completes cmd, which the controller has yet to check.
func (s *Service) Preview(ctx context.Context, o Origin, cmd *metadata.CreateTopic) (*Plan, error) {
	plan, err := s.prepare(ctx, o, cmd, true)
	return plan, o.clientError(err)
}

// clientError gives a Kafka code to an error of the bucket.
func (o Origin) clientError(err error) error {
	if err == nil || errors.As(err, new(*kafka.Error)) || errors.Is(err, contain.ErrPanic) {
		return err
	}
	if bucket.IsError(err) {
		return bucket.Refusal("restore topic "+o.Topic.Name, err)
	}
	return kafka.ErrKafkaStorageError.With("cannot read what the bucket keeps of topic %s: %v", o.Topic.Name, err)
}

func (s *Service) create(ctx context.Context, cmd metadata.CreateTopic, validateOnly bool) metadata.CreateTopicResult {
	return metadata.CreateAll(ctx, s.o.Store, s.o.Clock, []metadata.CreateTopic{cmd}, validateOnly)[0]
}

// createPrepared calls prepare, which writes manifests and completes cmd, and creates the topic.
func (s *Service) createPrepared(ctx context.Context, cmd *metadata.CreateTopic, prepare func() error) (result metadata.CreateTopicResult) {
	for range forkAttempts {
		result = metadata.CreateTopicResult{Err: prepare()}
		if result.Err == nil {
			result = s.create(ctx, *cmd, false)
			if result.Err == nil || errors.Is(result.Err, kafka.ErrRequestTimedOut) { // the topic may exist
				break
			}
		}
		s.unfork(ctx, cmd)
		if !errors.Is(result.Err, kafka.ErrInvalidUpdateVersion) {
			break
		}
	}
	return result
}

func (s *Service) unfork(ctx context.Context, cmd *metadata.CreateTopic) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unforkMax)
	defer cancel()
	if err := s.o.Tier.Unfork(ctx, cmd.ID); err != nil {
		s.o.Logger.Warn("cannot delete the manifests of a fork that was not created", "topic", cmd.Name, "topicId", cmd.ID, "error", err)
	}
}
