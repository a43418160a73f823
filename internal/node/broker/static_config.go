package broker

import (
	"context"
	"fmt"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
)

// staticRetry is the pause after the controller has not stored this node's settings.
const staticRetry = 250 * time.Millisecond

// shareStaticConfig keeps the settings that this node was started with in the metadata, as far as
// other nodes depend on them. They cannot be part of the registration, which may precede the raise
// to the floor.
func (b *Broker) shareStaticConfig(ctx context.Context) error {
	cursor := b.controller.Subscribe(b.controller.Image().Offset())
	b.run(ctx, func(ctx context.Context) {
		defer cursor.Close()
		for ctx.Err() == nil {
			if err := b.storeStaticConfig(ctx); err != nil {
				b.log.Debug("cannot store this node's settings in the metadata; retrying", "error", err)
				clock.Sleep(ctx, b.deps.Clock, staticRetry)
			} else if _, err := cursor.Next(ctx); err != nil {
				return
			}
		}
	})
	return nil
}

// storeStaticConfig updates the metadata if they differ from this node's settings.
func (b *Broker) storeStaticConfig(ctx context.Context) error {
	img := b.controller.Image()
	if self := img.Broker(b.id); self == nil || self.Incarnation != b.incarnation {
		return nil
	}
	resource := metadata.StaticConfig(b.id)
	for _, key := range append([]string{metadata.MinInsyncReplicasKey}, rebalance.RateKeys...) {
		setting, given := b.cfg.Given()[key]
		if img.Config(resource)[key] == setting.Value {
			continue
		}
		values := map[string]*string{key: nil}
		if given {
			values[key] = &setting.Value
		}
		reason := fmt.Sprintf("broker %d reported the %s that it was started with", b.id, key)
		if err := b.controller.SetConfig(ctx, metadata.SetConfig{Resource: resource, Values: values, Reason: reason}, false); err != nil {
			return err
		}
	}
	return b.shareKeptMinInsync(ctx)
}
