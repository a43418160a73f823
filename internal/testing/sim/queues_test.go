//go:build integration

package sim

import "testing"

// TestQueues runs share groups under faults.
func TestQueues(t *testing.T) { runSeeds(t, "queues", max(1, seeds()/4), RunQueues) }

func TestQueueHandover(t *testing.T) { runSeeds(t, "handover", 2, RunQueueHandover) }
