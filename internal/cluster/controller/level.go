package controller

import (
	"context"
	"maps"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
)

// RaiseLevel raises the cluster's level and returns it. INVALID_UPDATE_VERSION names the brokers
// that prevent the change.
func (c *Controller) RaiseLevel(ctx context.Context, to compat.Level, validateOnly bool) (compat.Level, error) {
	// An older release has no such command.
	if err := c.controllerRuns(to, kafka.ErrInvalidUpdateVersion); err != nil {
		return 0, err
	}
	return ask[compat.Level](ctx, c, decide.RaiseLevel{To: to}, validateOnly)
}

// Releases returns the known releases of the registered brokers' processes. It does not block.
func (c *Controller) Releases() map[kafka.BrokerID]compat.Release { return c.o.releases(c.Image()) }

// releases returns the brokers' releases. Below level 1 the metadata do not record them, so they
// are taken from the handshakes of the connections.
func (o *Options) releases(img *metadata.Image) map[kafka.BrokerID]compat.Release {
	all := map[kafka.BrokerID]compat.Release{}
	for b := range img.Brokers() {
		switch {
		case b.ID == o.NodeID:
			all[b.ID] = o.Release
		case b.Epoch == 0: // a voter that has not registered yet
		case img.Level() > 0:
			all[b.ID] = b.Release
		case o.Peer != nil:
			if at, ok := o.Peer(b.ID); ok && at.Incarnation == b.Incarnation {
				all[b.ID] = at.Release
			}
		}
	}
	return all
}

// checkLevel refuses topic keys that the cluster's level does not allow yet. The sender checks
// them, because a controller of an older release accepts any key.
func (c *Controller) checkLevel(ctx context.Context, values map[string]string) error {
	current := false
	for _, name := range slices.Sorted(maps.Keys(values)) {
		k := config.TopicKey(name)
		err := k.CheckLevel(c.Image().Level(), values[name])
		if err != nil && !current { // this node may not have applied a new level yet
			if current = true; c.Barrier(ctx) == nil {
				err = k.CheckLevel(c.Image().Level(), values[name])
			}
		}
		if err != nil {
			return kafka.ErrInvalidConfig.With("%v", err)
		}
	}
	return nil
}
