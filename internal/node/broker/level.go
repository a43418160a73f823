package broker

import (
	"context"
	"fmt"

	"chronik/internal/base/compat"
)

// warnLevel says that a single node has been upgraded, but its level has not. In a cluster, the
// other nodes may still run the earlier release.
func (b *Broker) warnLevel() {
	img := b.controller.Image()
	if highest := b.deps.release().Highest; img.BrokerCount() == 1 && img.Level() < highest {
		b.log.Warn("this node stays at the level of its data, so that it can go back to the earlier release; "+
			"run `chronik cluster upgrade` to enable all features of this one",
			"cluster.level", img.Level(), "highest", highest)
	}
}

// raiseForFirstUser raises the level of a single node as far as its first user needs. Without that
// user, nobody could log in to raise it.
func (b *Broker) raiseForFirstUser(ctx context.Context) error {
	if b.deps.FirstUser == nil || b.controller.Image().Has(compat.SuperUsers) {
		return nil
	}
	if _, err := b.controller.RaiseLevel(ctx, compat.SuperUsers.Level, false); err != nil {
		return fmt.Errorf("raise the level for the first user: %w", err)
	}
	b.log.Warn("the level was raised, because the first user needs it", "cluster.level", compat.SuperUsers.Level)
	return nil
}
