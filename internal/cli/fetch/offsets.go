package fetch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

// leaderPatience is the part of --timeout for which a description waits for partitions without a
// leader, before it shows the rest.
const leaderPatience = 1.0 / 3

// WithPatience returns a context that ends after leaderPatience.
func WithPatience(ctx context.Context) (context.Context, context.CancelFunc) {
	end, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Duration(leaderPatience*float64(time.Until(end))))
}

// UnknownOffsets are partitions whose offsets are not known.
type UnknownOffsets struct {
	partitions []string
	why        error // the error of the last partition
}

// Add adds a partition, and why its offsets are unknown.
func (u *UnknownOffsets) Add(topic string, partition int32, err error) {
	u.partitions, u.why = append(u.partitions, fmt.Sprintf("%s/%d", topic, partition)), err
}

// Err returns an error that names the partitions, nil if there are none.
func (u *UnknownOffsets) Err() error {
	if len(u.partitions) == 0 {
		return nil
	}
	slices.Sort(u.partitions)
	// The reason is not wrapped: --timeout is not the cause.
	return fmt.Errorf("not all offsets are known: %s: %v\n`chronik explain %s` shows what it waits for",
		output.SomeOf(slices.Compact(u.partitions)), u.why, u.partitions[0])
}

// PositionError returns an error of [admin.Client.Resolve] as a usage error if the position is to
// blame. A command that only reads may start at a time in the future.
func PositionError(position input.Position, err error) error {
	if mistake, ok := errors.AsType[*admin.InputError](err); !ok || mistake.Kind != admin.BadPosition {
		return err
	} else if position.Reads && position.Kind == api.AtTime {
		return nil
	}
	return exit.Usagef("%s: %w", position.Given, err)
}

// Outside returns a note about the logs that lack the position's offset, or "".
func Outside(logs []*admin.Log, position input.Position) string {
	var lacking []string
	for _, l := range logs {
		switch {
		case position.Kind != api.AtOffset || position.N == 0: // 0 is the start
		case position.N < l.Start:
			lacking = append(lacking, fmt.Sprintf("%v begins at %d", l.Partition, l.Start))
		case position.N > l.End:
			lacking = append(lacking, fmt.Sprintf("%v ends at %d", l.Partition, l.End))
		}
	}
	if lacking == nil {
		return ""
	}
	return fmt.Sprintf("there is no offset %d: %s", position.N, output.SomeOf(lacking))
}
