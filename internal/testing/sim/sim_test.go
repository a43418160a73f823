//go:build integration

package sim

import (
	"bytes"
	"fmt"
	"os"
	"reflect"
	"strings"
	"sync"
	"testing"
)

// A scenario turns a seed into a run, in a bubble of testing/synctest.
type scenario struct {
	test  string
	run   func(seed uint64) Report
	per   uint64 // it gets one seed for this many of TestSimulation,
	least uint64 // but at least this number
}

var scenarios = []scenario{
	{"TestSimulation", Run, 1, 1},
	{"TestLiveness", RunLiveness, 1, 24},
	{"TestLoad", RunLoad, 2, 6},
	{"TestPlaced", RunPlaced, 6, 1},
	{"TestRacks", RunRacks, 3, 4},
	{"TestNoController", RunNoController, 4, 3},
	{"TestRolling", RunRolling, 4, 1},
	{"TestBackground", RunBackground, 4, 2},
	{"TestDamage", RunDamage, 1, 12},
	{"TestChores", RunChores, 2, 6},
	{"TestMissedDeletion", RunMissedDeletion, 3, uint64(len(missedDeletions))},
	{"TestTwins", RunTwins, 1, uint64(len(twinWays))},
	{"TestStop", RunStop, 1, 12},
	{"TestFullDisks", RunFullDisks, 1, 12},
	{"TestDeletions", RunDeletions, 1, uint64(len(openings))},
	{"TestRegion", RunRegion, 2, 1},
	{"TestSuccession", RunSuccession, 2, 1},
	{"TestBackups", RunBackups, 2, 1},
	{"TestHistories", RunHistories, 4, 3},
	{"TestProtection", RunProtection, 4, uint64(len(firstChanges))},
	{"TestDuplicates", RunDuplicates, 4, 4},
	{"TestUndo", RunUndo, 3, 1},
	{"TestErasure", RunErasure, 24, 2},
	{"TestReceipts", RunReceipts, 4, 3},
	{"TestLink", RunLink, 3, 1},
	{"TestMistakes", RunMistakes, 1, 24},
	{"TestTables", RunTables, 4, 1},
	{"TestSchemas", RunSchemas, 6, 2},
	{"TestQueues", RunQueues, 4, 1},
	{"TestRetries", RunRetries, 2, 1},
	{"TestQueueHandover", RunQueueHandover, 6, 2},
	{"TestFailoverTimes", RunFailover, 2, 3 * uint64(len(failovers))},
}

func TestSimulation(t *testing.T)     { runSeeds(t) }
func TestLiveness(t *testing.T)       { runSeeds(t) }
func TestLoad(t *testing.T)           { runSeeds(t) }
func TestPlaced(t *testing.T)         { runSeeds(t) }
func TestRacks(t *testing.T)          { runSeeds(t) }
func TestNoController(t *testing.T)   { runSeeds(t) }
func TestRolling(t *testing.T)        { runSeeds(t) }
func TestBackground(t *testing.T)     { runSeeds(t) }
func TestDamage(t *testing.T)         { runSeeds(t) }
func TestChores(t *testing.T)         { runSeeds(t) }
func TestMissedDeletion(t *testing.T) { runSeeds(t) }
func TestTwins(t *testing.T)          { runSeeds(t) }
func TestStop(t *testing.T)           { runSeeds(t) }
func TestFullDisks(t *testing.T)      { runSeeds(t) }
func TestDeletions(t *testing.T)      { runSeeds(t) }
func TestRegion(t *testing.T)         { runSeeds(t) }
func TestSuccession(t *testing.T)     { runSeeds(t) }
func TestBackups(t *testing.T)        { runSeeds(t) }
func TestProtection(t *testing.T)     { runSeeds(t) }
func TestHistories(t *testing.T)      { runSeeds(t) }
func TestDuplicates(t *testing.T)     { runSeeds(t) }
func TestUndo(t *testing.T)           { runSeeds(t) }
func TestErasure(t *testing.T)        { runSeeds(t) }
func TestReceipts(t *testing.T)       { runSeeds(t) }
func TestLink(t *testing.T)           { runSeeds(t) }
func TestMistakes(t *testing.T)       { runSeeds(t) }
func TestTables(t *testing.T)         { runSeeds(t) }
func TestSchemas(t *testing.T)        { runSeeds(t) }
func TestQueues(t *testing.T)         { runSeeds(t) }
func TestRetries(t *testing.T)        { runSeeds(t) }
func TestQueueHandover(t *testing.T)  { runSeeds(t) }
func TestFailoverTimes(t *testing.T)  { runSeeds(t) }

func TestSickNode(t *testing.T)     { runCases(t, sickCases) }
func TestNoFalseAlarm(t *testing.T) { runCases(t, healthyCases) }

// runCases runs each case of the liveness mode as a subtest.
func runCases(t *testing.T, cases []livenessCase) {
	if *reportFlag == "" {
		t.Parallel()
	}
	for _, c := range cases {
		run := func(seed uint64) Report { return RunLivenessCase(c.name, seed) }
		t.Run(c.name, scenario{t.Name() + "/" + c.name, run, 12, 4}.runSeeds)
	}
}

// TestSeed runs one seed of TestSimulation.
func TestSeed(t *testing.T) {
	t.Parallel()
	scenarios[0].check(t.Context(), t, scenarios[0].seeds()[0])
}

// TestFullDisksOfSmallPartitions runs two seeds of TestFullDisks with a rare plan: compaction of
// the closed segments frees too little, and each active segment has less than 1 MiB.
func TestFullDisksOfSmallPartitions(t *testing.T) {
	t.Parallel()
	for _, seed := range []uint64{2009, 2195} {
		scenario{"TestFullDisks", RunFullDisks, 1, 1}.check(t.Context(), t, seed)
	}
}

// TestDeterminism runs the first seeds of each scenario again, in another process. Both runs must
// have the same trace and the same bytes on the network. On the stock runtime, they must follow the
// same plan. No two seeds may do so.
func TestDeterminism(t *testing.T) {
	t.Parallel()
	for _, s := range scenarios {
		t.Run(strings.TrimPrefix(s.test, "Test"), func(t *testing.T) {
			t.Parallel()
			var plans sync.Map
			inPairs(t, s.repeated(), func(seed uint64) {
				first, second := s.first(t.Context(), seed), s.spawn(t.Context(), seed)
				fail := func(format string, args ...any) {
					t.Errorf("seed %d: %s\nreplay: %s", seed, fmt.Sprintf(format, args...), replayCommand(t.Name(), seed))
				}
				other, taken := plans.LoadOrStore(first.Plan, seed)
				switch {
				case first.Trace == nil || second.Trace == nil: // the scenario's own test checks the invariants
					fail("a run did not finish: %v %v", first.Failures, second.Failures)
				case first.Plan != second.Plan:
					fail("two runs followed different plans")
				case first.Plan != 0 && taken:
					fail("seed %d followed the same plan", other)
				case replays && !bytes.Equal(first.Trace, second.Trace):
					fail("two runs differ, first in %s", firstDifference(string(first.Trace), string(second.Trace)))
				}
			})
		})
	}
}

// TestPlans: a seed has one plan, a few hundred seeds contain every fault, and no plan loses two
// disks.
func TestPlans(t *testing.T) {
	seen := map[faultKind]int{}
	for seed := range uint64(340) {
		p := drawPlan(seed)
		if !reflect.DeepEqual(p, drawPlan(seed)) {
			t.Fatalf("seed %d gives two plans", seed)
		}
		lost := 0
		for _, f := range p.faults {
			seen[f.kind]++
			if f.kind == faultWipe || f.kind == faultCorrupt {
				lost++
			}
			if f.node == f.other || f.node < 1 || f.node > p.nodes || f.other < 1 || f.other > p.nodes {
				t.Errorf("seed %d: %s affects no node", seed, f)
			}
		}
		if lost > 1 {
			t.Errorf("seed %d loses %d disks", seed, lost)
		}
	}
	for kind := range faultKinds {
		if seen[faultKind(kind)] == 0 {
			t.Errorf("no plan has %q", faultKind(kind))
		}
	}
}

// TestAlarms fails if a log message in alarms has changed.
func TestAlarms(t *testing.T) {
	for message, file := range alarms {
		if text, err := os.ReadFile(file); err != nil || !bytes.Contains(text, []byte(`"`+message+`"`)) {
			t.Errorf("%s does not log %q: update alarms (%v)", file, message, err)
		}
	}
}
