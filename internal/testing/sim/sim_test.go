//go:build integration

package sim

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
)

var (
	seedFlag  = flag.Uint64("seed", 0, "replay only this seed")
	timesFlag = flag.Int("times", 1, "replay the seed this many times, or until it fails")
	stopFlag  = flag.Bool("stop", false, "stop at the first failing seed")
	fromFlag  = flag.Uint64("from", 1, "first seed of TestSimulation")
)

// runTagged reruns a test in a process that is built for fake time.
func runTagged(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), build(t), "-test.run=^"+t.Name()+"$", "-test.v", fmt.Sprintf("-seed=%d", *seedFlag), fmt.Sprintf("-from=%d", *fromFlag))
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Error(err)
	}
}

// seeds returns the number of seeds to run: CHRONIK_SEEDS, or 12.
func seeds() uint64 {
	if n, err := strconv.ParseUint(os.Getenv("CHRONIK_SEEDS"), 10, 64); err == nil {
		return n
	}
	if testing.Short() || raceEnabled {
		return 4
	}
	return 12
}

// seedLimit is the timeout of one seed. It usually takes a few seconds, but can take minutes on a
// busy machine.
const seedLimit = 10 * time.Minute

// TestSeed runs one seed in this process.
func TestSeed(t *testing.T) {
	if *seedFlag == 0 {
		t.Skip("no -seed given; TestSimulation runs many seeds")
	}
	if !tagged {
		binary := build(t)
		for range *timesFlag {
			out, ok := child(t, binary, *seedFlag)
			fmt.Print(string(out))
			if !ok {
				t.Fatalf("seed %d fails", *seedFlag)
			}
		}
		return
	}
	runtime.GOMAXPROCS(1)
	for range *timesFlag {
		if replay(t, *seedFlag); t.Failed() {
			return
		}
	}
}

// built is the directory of the binary that all tests of this process use.
var built string

func TestMain(m *testing.M) {
	code := m.Run()
	if built != "" {
		_ = os.RemoveAll(built)
	}
	os.Exit(code)
}

// build builds the test binary that runs one seed, once.
func build(t *testing.T) string {
	if tagged {
		return os.Args[0]
	}
	binary := filepath.Join(built, "sim.test")
	if built != "" {
		return binary
	}
	dir, err := os.MkdirTemp("", "chronik-sim")
	if err != nil {
		t.Fatal(err)
	}
	binary = filepath.Join(dir, "sim.test")
	args := []string{"test", "-c", "-tags", "integration,synctests", "-o", binary}
	if raceEnabled {
		args = append(args, "-race")
	}
	cmd := exec.CommandContext(t.Context(), "go", append(args, ".")...)
	if out, err := cmd.CombinedOutput(); err != nil {
		_ = os.RemoveAll(dir)
		t.Fatalf("build the simulation: %v\n%s", err, out)
	}
	built = dir
	return binary
}

func replay(t *testing.T, seed uint64) {
	cryptotest.SetGlobalRandom(t, seed)
	began := time.Now()
	var r Report
	synctest.Test(t, func(*testing.T) { r = Run(seed) })
	fmt.Printf("seed %d: %d records acknowledged, %v of fake time in %v, converged within %v, plan %016x, digest %016x\n", seed, r.Acked,
		r.Took.Round(time.Millisecond), time.Since(began).Round(time.Millisecond), r.Slowest.Round(time.Millisecond), r.Plan, r.Digest)
	if len(r.Failures) > 0 || os.Getenv("CHRONIK_SIM_TRACE") != "" {
		name := filepath.Join(os.TempDir(), fmt.Sprintf("chronik-sim-%d.trace", seed))
		if err := os.WriteFile(name, r.Trace, 0o644); err != nil {
			t.Error(err)
		}
		fmt.Printf("trace: %s\n", name)
	}
	for _, f := range r.Failures {
		t.Errorf("seed %d: %s", seed, f)
	}
}

// TestSimulation runs many seeds, each in its own process with one processor.
func TestSimulation(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("replaying one seed")
	}
	binary := build(t)
	inPairs(seeds(), func(seed uint64) {
		if *stopFlag && t.Failed() {
			return
		}
		out, ok := child(t, binary, seed)
		if !ok {
			t.Errorf("seed %d fails; replay it with: go test -tags integration ./internal/testing/sim -run TestSeed -seed %d\n%s", seed, seed, out)
			return
		}
		t.Logf("%s", bytes.TrimSpace(out))
		finished.Store(seed, out)
	})
}

// finished has the output of each seed that passed TestSimulation, for TestDeterminism.
var finished sync.Map

// inPairs calls run for n seeds, two at a time.
func inPairs(n uint64, run func(seed uint64)) {
	work := make(chan uint64)
	var workers sync.WaitGroup
	for range 2 {
		workers.Go(func() {
			for seed := range work {
				run(seed)
			}
		})
	}
	for seed := range n {
		work <- *fromFlag + seed
	}
	close(work)
	workers.Wait()
}

// child runs a seed in its own process. On a timeout the process prints its goroutines.
func child(t *testing.T, binary string, seed uint64) (out []byte, ok bool) {
	ctx, cancel := context.WithTimeout(t.Context(), seedLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, "-test.run=^TestSeed$", "-test.timeout=0", fmt.Sprintf("-seed=%d", seed))
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=400") // it ends soon
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) }
	cmd.WaitDelay = 10 * time.Second
	out, err := cmd.CombinedOutput()
	if err != nil && len(out) > 20<<10 {
		name := filepath.Join(os.TempDir(), fmt.Sprintf("chronik-sim-%d.out", seed))
		_ = os.WriteFile(name, out, 0o644)
		out = append(out[:20<<10:20<<10], "\n… complete output: "+name...)
	}
	return out, err == nil
}

var digestLine = regexp.MustCompile(`plan ([0-9a-f]{16}), digest ([0-9a-f]{16})`)

// TestDeterminism runs some seeds again, in a new process. Both runs must follow the same plan,
// with the same faults at the same fake times, and no two seeds may share a plan. Goroutines may
// interleave differently (see docs/internals/simulation.md), so the number of identical runs is
// only logged.
func TestDeterminism(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("replaying one seed")
	}
	binary := build(t)
	count := uint64(2)
	if seeds() > 100 {
		count = 20
	}
	run := func(seed uint64) [][]byte {
		out, _ := child(t, binary, seed) // TestSimulation checks the invariants
		digests := digestLine.FindSubmatch(out)
		if digests == nil {
			t.Errorf("seed %d did not finish:\n%s", seed, out)
		}
		return digests
	}
	var mu sync.Mutex
	agree, plans := 0, map[string]uint64{}
	inPairs(count, func(seed uint64) {
		var first [][]byte
		if out, ok := finished.Load(seed); ok {
			first = digestLine.FindSubmatch(out.([]byte))
		} else {
			first = run(seed)
		}
		second := run(seed)
		if first == nil || second == nil {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		if !bytes.Equal(first[1], second[1]) {
			t.Errorf("seed %d: two runs followed different plans: %s and %s", seed, first[1], second[1])
		}
		if other, taken := plans[string(first[1])]; taken {
			t.Errorf("seeds %d and %d followed the same plan", other, seed)
		}
		plans[string(first[1])] = seed
		if bytes.Equal(first[2], second[2]) {
			agree++
		}
	})
	t.Logf("%d of %d seeds had two identical runs", agree, count)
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
