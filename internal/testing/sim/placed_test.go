//go:build integration

package sim

import "testing"

// TestPlaced runs an operator who empties a node while automatic moves are on.
func TestPlaced(t *testing.T) { runSeeds(t, "placed", max(1, seeds()/6), RunPlaced) }
