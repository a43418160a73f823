//go:build integration

package sim

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
)

// TestRegion loses a cluster that another one follows, or that is then restored from its bucket.
func TestRegion(t *testing.T) { runSeeds(t, "region", seeds()/2, RunRegion) }

// TestTables kills nodes that write tables.
func TestTables(t *testing.T) { runSeeds(t, "tables", seeds()/4, RunTables) }

// runSeeds runs seeds one after another, up to one that fails.
func runSeeds(t *testing.T, name string, count uint64, run func(seed uint64) Report) {
	if !tagged {
		runTagged(t)
		return
	}
	runtime.GOMAXPROCS(1)
	first, last := *fromFlag, *fromFlag+count
	if *seedFlag != 0 {
		first, last = *seedFlag, *seedFlag+1
	}
	kills := 0
	for seed := first; seed < last; seed++ {
		cryptotest.SetGlobalRandom(t, seed)
		began := time.Now()
		var r Report
		synctest.Test(t, func(*testing.T) { r = run(seed) })
		kills += r.Kills
		t.Logf("seed %d: %d records acknowledged, %d kills so far, %v of fake time in %v", seed, r.Acked, kills, r.Took.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
		for _, f := range r.Failures {
			t.Errorf("seed %d: %s", seed, f)
		}
		if len(r.Failures) > 0 || os.Getenv("CHRONIK_SIM_TRACE") != "" {
			name := filepath.Join(os.TempDir(), fmt.Sprintf("chronik-%s-%d.trace", name, seed))
			if err := os.WriteFile(name, r.Trace, 0o644); err != nil {
				t.Error(err)
			}
			t.Logf("trace: %s", name)
			return
		}
	}
}
