//go:build integration

package sim

import "testing"

// TestLink copies a cluster through a link and cuts over, while both clusters fail.
func TestLink(t *testing.T) { runSeeds(t, "link", seeds()/3, RunLink) }
