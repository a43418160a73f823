package start

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/cli/exit"
)

// stopper is the part of a broker.Broker that stops it.
type stopper interface {
	BeginStop(context.Context)
	Close(context.Context) error
}

var errLate = exit.With(exit.Cut, errors.New("stopped after shutdown.max.ms; no acknowledged record is lost"))

// stopNode closes the node. A second signal or a fatal error stops it immediately.
func stopNode(cfg *config.Config, node stopper, logger *slog.Logger, signals <-chan os.Signal, fatal <-chan error) error {
	ended := make(chan error, 2)
	go func() {
		// The default is too short to also copy what a restarted node has missed. A limit that the
		// user has chosen covers the whole stop, because a supervisor's deadline may follow it.
		if _, chosen := cfg.Given()[config.ShutdownLimitKey]; !chosen {
			node.BeginStop(context.Background())
		}
		late := clock.System{}.AfterFunc(cfg.ShutdownLimit+cfg.ShutdownLimit/2, func() { ended <- errLate })
		defer late.Stop()
		ended <- closeNode(cfg, node, logger)
	}()
	select {
	case err := <-ended:
		return err
	case <-signals:
		return exit.With(exit.Cut, errors.New("stopped immediately by a second signal; no acknowledged record is lost"))
	case err := <-fatal:
		return fatalExit(err)
	}
}

// closeNode returns after shutdown.max.ms, unless a part of the node ignores that limit.
func closeNode(cfg *config.Config, node stopper, logger *slog.Logger) error {
	ctx, cancel := context.WithTimeout(context.Background(), cfg.ShutdownLimit)
	defer cancel()
	switch err := node.Close(ctx); {
	case errors.Is(err, context.DeadlineExceeded):
		logger.Warn("requests aborted at shutdown", "error", err)
		return exit.With(exit.Cut, errors.New("stopped after shutdown.max.ms with requests in progress; no acknowledged record is lost"))
	case err != nil:
		return fmt.Errorf("stop: %w", err)
	}
	return nil
}
