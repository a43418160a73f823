//go:build integration

package schemaapi_test

import (
	"testing"
)

// The allocations are those of net/http.
func TestLookupAllocations(t *testing.T) {
	byID, health := getters(t)
	if got, base := testing.AllocsPerRun(500, byID), testing.AllocsPerRun(500, health); got > base+2 {
		t.Errorf("a look-up allocates %v times, /healthz %v times", got, base)
	}
}
