//go:build integration

package sim

import "testing"

// TestSchemas runs the schema registry under faults.
func TestSchemas(t *testing.T) { runSeeds(t, "schemas", max(2, seeds()/6), RunSchemas) }
