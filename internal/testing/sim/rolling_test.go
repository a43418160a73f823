//go:build integration

package sim

import "testing"

// TestRolling runs rolling restarts under load, and failures of nodes during a stop.
func TestRolling(t *testing.T) { runSeeds(t, "rolling", max(1, seeds()/4), RunRolling) }
