package httpapi

import (
	"testing"
	"time"

	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/tier"
)

// TestMovingViewEnd: a move whose end is unknown must not look as if it were about to end.
func TestMovingViewEnd(t *testing.T) {
	p := &metadata.Partition{Reassignment: &metadata.Reassignment{}}
	for left, want := range map[time.Duration]int64{-1: -1, 0: 0, 90 * time.Second: 90} {
		if got := movingView(&metadata.Topic{}, p, rebalance.Progress{Left: left}).Seconds; got != want {
			t.Errorf("%v left: %d, want %d", left, got, want)
		}
	}
}

// Package api repeats some values of the packages that it must not import.
func TestValuesOfTheAPI(t *testing.T) {
	for got, want := range map[string]string{
		api.GoalEvacuate:      rebalance.Evacuate.String(),
		api.GoalDisks:         rebalance.Disks.String(),
		api.PostponedDisabled: rebalance.Disabled,
		api.FindingMissing:    string(tier.Missing),
		api.FindingDamaged:    string(tier.Damaged),
	} {
		if got != want {
			t.Errorf("package api has %q, the node sends %q", got, want)
		}
	}
}
