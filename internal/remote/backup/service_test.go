package backup

import (
	"context"
	"log/slog"
	"testing"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/ownership"
	"chronik/internal/testing/backuptest"
	"chronik/internal/testing/buckettest"
)

func mem() *buckettest.Mem { return buckettest.NewMem(clock.System{}, 1) }

func mustDo(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

type reportFunc func(context.Context) (Local, bool)

func (f reportFunc) Report(ctx context.Context) (Local, bool) { return f(ctx) }

// newService returns the Service of node 1.
func newService(store metadata.Store, b bucket.Bucket, report reportFunc) *Service {
	live := config.NewLive(config.Default())
	log := slog.New(slog.DiscardHandler)
	guard := ownership.NewGuard(ownership.Options{
		NodeID: 1, Store: store, Bucket: b, Config: live, Clock: clock.System{}, Logger: log,
	}, &backuptest.Custodian{})
	return New(Options{NodeID: 1, Store: store, Bucket: b, Config: live, Guard: guard, Node: report, Clock: clock.System{}, Logger: log})
}
