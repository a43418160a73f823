package start

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
)

// slowNode waits for replicas, and then closes without regard to the limit.
type slowNode struct{ waits, closes time.Duration }

func (n slowNode) BeginStop(ctx context.Context) { clock.Sleep(ctx, clock.System{}, n.waits) }

func (n slowNode) Close(ctx context.Context) error {
	time.Sleep(n.closes)
	return ctx.Err()
}

func TestDurationOfStop(t *testing.T) {
	const s = time.Second
	for _, row := range []struct {
		set   []string
		node  slowNode
		took  time.Duration
		clean bool
	}{
		{nil, slowNode{25 * s, 9 * s}, 34 * s, true},
		{nil, slowNode{25 * s, 11 * s}, 36 * s, false},
		{nil, slowNode{0, time.Minute}, 15 * s, false},
		{[]string{"shutdown.max.ms=10000"}, slowNode{25 * s, time.Minute}, 15 * s, false},
	} {
		cfg, err := config.Load(config.Sources{Set: row.set})
		if err != nil {
			t.Fatal(err)
		}
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := stopNode(cfg, row.node, slog.New(slog.DiscardHandler), nil, nil)
			if took := time.Since(began); took != row.took || (err == nil) != row.clean {
				t.Errorf("%v %v: %v after %v", row.set, row.node, err, took)
			}
			time.Sleep(row.node.closes)
		})
	}
}
