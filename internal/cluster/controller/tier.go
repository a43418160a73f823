package controller

import (
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
)

// ChangeTier commits an upload or a new start of a partition's tier.
func (c *Controller) ChangeTier(ctx context.Context, cmd metadata.ChangeTier) error {
	if err := c.checkTierLevel(ctx); err != nil {
		return err
	}
	return c.do(ctx, cmd, false)
}

// ForgetTier removes a deleted topic from the image's dropped tiers.
func (c *Controller) ForgetTier(ctx context.Context, id kafka.TopicID) error {
	if err := c.checkTierLevel(ctx); err != nil {
		return err
	}
	return c.do(ctx, decide.ForgetTier{ID: id}, false)
}

// KeepTopic deletes a topic so that it can be restored, or changes such a deleted topic.
func (c *Controller) KeepTopic(ctx context.Context, cmd metadata.KeepTopic) error {
	return c.do(ctx, cmd, false)
}

// ClaimBucket adds a claim to the image's claims.
func (c *Controller) ClaimBucket(ctx context.Context, cmd metadata.ClaimBucket) error {
	return c.do(ctx, cmd, false)
}

// checkTierLevel checks the cluster level before a command with tiers is sent, because a controller
// of an older release would silently ignore these fields.
func (c *Controller) checkTierLevel(ctx context.Context) error {
	if c.Image().Level() < metadata.TierLevel && c.Barrier(ctx) == nil && c.Image().Level() < metadata.TierLevel {
		return decide.TierUnsupported(c.Image().Level())
	}
	return nil
}
