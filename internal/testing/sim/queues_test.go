package sim

import "testing"

// TestQueues runs share groups under faults.
func TestQueues(t *testing.T) { runSeeds(t, "queues", max(1, seeds()/4), RunQueues) }
