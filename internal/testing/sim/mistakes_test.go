//go:build integration

package sim

import "testing"

// TestMistakes starts copies of a cluster, and nodes with wrong buckets.
func TestMistakes(t *testing.T) { runSeeds(t, "mistakes", max(seeds(), 12), RunMistakes) }
