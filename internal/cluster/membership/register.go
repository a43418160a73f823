package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Register registers this process and waits until this node has applied the registration. It
// retries until the context ends, unless the registration is invalid, or another process still has
// this broker ID after three leases.
func (a *Agent) Register(ctx context.Context) error {
	began := a.o.Clock.Now()
	for try := 1; ; try++ {
		epoch, err := a.o.Controller.RegisterBroker(ctx, a.o.Registration)
		if err == nil {
			a.epoch.Store(int64(epoch))
			if err = a.o.Controller.WaitApplied(ctx, metadata.Offset(epoch)); err == nil {
				a.o.Logger.Info("registered", "broker", a.id, "epoch", epoch)
				return nil
			}
			return fmt.Errorf("broker %d is registered, but this node has not received the metadata up to offset %d: %w", a.id, epoch, err)
		}
		taken := errors.Is(err, kafka.ErrDuplicateBrokerRegistration) && a.o.Clock.Now().Sub(began) < 3*a.o.Lease
		if !taken && !temporary(err) {
			return fmt.Errorf("register broker %d: %w", a.id, err)
		}
		if try == 1 || try%20 == 0 {
			a.o.Logger.Warn("registration failed; retrying", "broker", a.id, "error", err)
		}
		if !clock.Sleep(ctx, a.o.Clock, min(time.Second, urgent*time.Duration(try))) {
			return fmt.Errorf("register broker %d: %w", a.id, errors.Join(err, ctx.Err()))
		}
	}
}

// temporary reports whether an error is temporary, so that a retry may succeed.
func temporary(err error) bool {
	var e *kafka.Error
	return !errors.As(err, &e) || errors.Is(err, kafka.ErrNotController) || errors.Is(err, kafka.ErrRequestTimedOut)
}
