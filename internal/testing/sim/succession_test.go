//go:build integration

package sim

import "testing"

// TestSuccession replaces one cluster after another, by restores and promotions.
func TestSuccession(t *testing.T) { runSeeds(t, "succession", seeds()/2, RunSuccession) }
