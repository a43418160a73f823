package controller

import (
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
)

// MirrorPartitions changes partitions while this cluster follows another one.
func (c *Controller) MirrorPartitions(ctx context.Context, cmd metadata.MirrorPartitions) error {
	_, err := c.run(ctx, cmd, false)
	return err
}

// Promote makes this cluster stop following the directory of another cluster.
func (c *Controller) Promote(ctx context.Context, directory string) error {
	_, err := c.run(ctx, decide.Promote{Directory: directory}, false)
	return err
}

// SkipProducerIDs makes all later allocations of producer IDs start at above or higher.
func (c *Controller) SkipProducerIDs(ctx context.Context, above kafka.ProducerID) error {
	if c.Image().NextProducerID() >= above {
		return nil
	}
	_, err := c.run(ctx, decide.SkipProducerIDs{Above: above}, false)
	return err
}
