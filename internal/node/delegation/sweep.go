package delegation

import (
	"context"
	"log/slog"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Sweep removes expired tokens at the configured interval, whenever this node is the controller,
// until ctx ends. A cluster that follows another one leaves that to the other cluster.
func (i Issuer) Sweep(ctx context.Context, self kafka.BrokerID, log *slog.Logger) {
	for clock.Sleep(ctx, i.Clock, i.Config.SweepInterval) {
		if i.Store.Controller() != self || i.Store.Image().Follows() != "" {
			continue
		}
		if err := i.removeExpired(ctx); err != nil && ctx.Err() == nil {
			log.Warn("cannot remove expired delegation tokens; will retry", "error", err)
		}
	}
}

// removeExpired asks the controller to remove expired tokens. The controller chooses them, because
// this node may not have seen a renewal yet.
func (i Issuer) removeExpired(ctx context.Context) error {
	now, expired := i.Clock.Now(), 0
	for _, t := range i.Store.Image().Tokens() {
		if t.Expired(now) {
			expired++
		}
	}
	for ; expired > 0; expired -= metadata.TokensPerChange {
		if err := i.Store.ChangeTokens(ctx, metadata.ChangeTokens{Sweep: now, Reason: "expired"}); err != nil {
			return err
		}
	}
	return nil
}
