//go:build integration

package sim

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"chronik/internal/testing/seeded"
	"chronik/internal/testing/testkit"
)

var (
	seedFlag   = flag.Uint64("seed", 0, "run only this seed")
	fromFlag   = flag.Uint64("from", 1, "the first seed; 0 draws a new one")
	stopFlag   = flag.Bool("stop", false, "stop a scenario at its first failing seed")
	reportFlag = flag.String("report", "", "run the seed in this process, and write its report to this file")
)

const (
	tags = "integration,synctests"
	// seedLimit is the timeout of one seed. It usually takes a few seconds, but can take minutes on
	// a busy machine.
	seedLimit = 10 * time.Minute
)

var (
	program string // runs the seeds
	replays bool   // it has the seeded runtime
)

func TestMain(m *testing.M) {
	testkit.ForFakeTime()
	if flag.Parse(); *reportFlag != "" || flag.Lookup("test.list").Value.String() != "" {
		os.Exit(m.Run())
	}
	if *fromFlag == 0 {
		*fromFlag = 1 + rand.Uint64N(1e9)
		fmt.Printf("the seeds begin at %d\n", *fromFlag)
	}
	dir, err := os.MkdirTemp("", "chronik-sim")
	if err == nil {
		err = build(dir)
	}
	code := 2
	if err == nil {
		code = m.Run()
	} else {
		fmt.Println(err)
	}
	_ = os.RemoveAll(dir)
	os.Exit(code)
}

// build sets program: these tests on the seeded runtime if possible, or else as they are.
func build(dir string) (err error) {
	if replays = seeded.Running(); replays {
		program, err = os.Executable()
		return err
	}
	why := errors.New("the race detector needs it")
	if !raceEnabled {
		if program, why = seeded.Build(context.Background(), dir, ".", tags); !errors.Is(why, seeded.ErrUnfit) {
			replays = true
			return why
		}
	}
	fmt.Printf("the simulation runs on the stock runtime, where a seed repeats its plan but not its schedule: %v\n", why)
	program, err = os.Executable()
	return err
}

// seeds returns the seeds to run. TestSimulation gets CHRONIK_SEEDS, or 12.
func (s scenario) seeds() []uint64 {
	if *seedFlag != 0 {
		return []uint64{*seedFlag}
	}
	n, err := strconv.ParseUint(os.Getenv("CHRONIK_SEEDS"), 10, 64)
	if err != nil {
		if n = 12; testing.Short() || raceEnabled {
			n = 4
		}
	}
	seeds := make([]uint64, max(n/s.per, s.least))
	for i := range seeds {
		seeds[i] = *fromFlag + uint64(i)
	}
	return seeds
}

// repeated returns the seeds of TestDeterminism: a tenth.
func (s scenario) repeated() []uint64 {
	seeds := s.seeds()
	return seeds[:(len(seeds)+9)/10]
}

// runSeeds runs the scenario of a test, each seed in a process of its own.
func runSeeds(t *testing.T) {
	scenarios[slices.IndexFunc(scenarios, func(s scenario) bool { return s.test == t.Name() })].runSeeds(t)
}

func (s scenario) runSeeds(t *testing.T) {
	if *reportFlag != "" {
		s.runHere(t)
		return
	}
	t.Parallel()
	var mu sync.Mutex
	unseen := Expected(s.test)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	inPairs(t, s.seeds(), func(seed uint64) {
		r := s.check(ctx, t, seed)
		if *stopFlag && t.Failed() {
			stop() // in broken code, the other seed may run until its limit
		}
		mu.Lock()
		defer mu.Unlock()
		unseen = unseen.After(r)
	})
	if n := len(s.seeds()); n >= ManySeeds && len(unseen) > 0 && !t.Failed() {
		t.Errorf("in %d seeds, these behaviours of clients never occurred: %q", n, unseen)
	}
}

func (s scenario) runHere(t *testing.T) {
	cryptotest.SetGlobalRandom(t, *seedFlag)
	synctest.Test(t, func(t *testing.T) {
		// The report is written in the bubble, whose end panics if goroutines remain.
		var b bytes.Buffer
		err := gob.NewEncoder(&b).Encode(s.run(*seedFlag))
		if err := errors.Join(err, os.WriteFile(*reportFlag, b.Bytes(), 0o644)); err != nil {
			t.Error(err)
		}
	})
}

// inPairs calls run for the seeds, two at a time.
func inPairs(t *testing.T, seeds []uint64, run func(seed uint64)) {
	work := make(chan uint64)
	var workers sync.WaitGroup
	for range 2 {
		workers.Go(func() {
			for seed := range work {
				if !*stopFlag || !t.Failed() {
					run(seed)
				}
			}
		})
	}
	for _, seed := range seeds {
		work <- seed
	}
	close(work)
	workers.Wait()
}

// check fails the test if a seed violates an invariant.
func (s scenario) check(ctx context.Context, t *testing.T, seed uint64) Report {
	r := s.first(ctx, seed)
	if ctx.Err() != nil {
		return r.Report // ended by the failure of another seed
	}
	t.Logf("%s %s", s.test, r)
	for _, f := range r.Failures {
		t.Errorf("seed %d: %s", seed, f)
	}
	if len(r.Failures) > 0 {
		t.Errorf("the logs of all nodes: %s", filepath.Join(r.files, "trace"))
		t.Errorf("replay: %s", replayCommand(s.test, seed))
	}
	return r.Report
}

func replayCommand(test string, seed uint64) string {
	race := ""
	if raceEnabled {
		race = " -race"
	}
	return fmt.Sprintf("go test%s -tags %s -count 1 -timeout 30m -v ./internal/testing/sim -run '^%s$' -seed %d", race, tags, test, seed)
}

// result is the report of a process. Its failures include those of the process itself.
type result struct {
	Report
	cpu   time.Duration
	files string // the directory with the trace and the output, if it was kept
}

func (r result) String() string {
	parts := []string{fmt.Sprintf("seed %d: %v of fake time in %v of CPU time, trace %08x", r.Seed,
		r.Took.Round(time.Millisecond), r.cpu.Round(time.Millisecond), crc32.ChecksumIEEE(r.Trace))}
	add := func(known bool, format string, value any) {
		if known {
			parts = append(parts, fmt.Sprintf(format, value))
		}
	}
	add(r.Acked > 0, "%d records acknowledged", r.Acked)
	add(r.Kills > 0, "%d kills", r.Kills)
	add(r.Slowest > 0, "converged within %v", r.Slowest.Round(time.Millisecond))
	add(r.Measured != "", "%s", r.Measured)
	add(r.files != "", "trace and output in %s", r.files)
	return strings.Join(parts, ", ")
}

// firsts has a func() result for each seed that TestDeterminism repeats, so that it needs only one
// more run.
var firsts sync.Map

// first returns the first run of a seed.
func (s scenario) first(ctx context.Context, seed uint64) result {
	if !slices.Contains(s.repeated(), seed) {
		return s.spawn(ctx, seed)
	}
	run, _ := firsts.LoadOrStore(fmt.Sprint(s.test, seed), sync.OnceValue(func() result { return s.spawn(ctx, seed) }))
	return run.(func() result)()
}

// processes limits the processes of all tests.
var processes = make(chan struct{}, 2)

// spawn runs a seed in a new process.
func (s scenario) spawn(ctx context.Context, seed uint64) result {
	processes <- struct{}{}
	defer func() { <-processes }()
	r := result{Report: Report{Seed: seed}}
	dir, err := os.MkdirTemp("", fmt.Sprintf("chronik-%s-%d-", filepath.Base(s.test), seed))
	if err == nil {
		err = s.spawnIn(ctx, dir, &r)
	}
	if err != nil {
		r.Failures = append(r.Failures, err.Error())
	}
	if len(r.Failures) == 0 && os.Getenv("CHRONIK_SIM_TRACE") == "" {
		_ = os.RemoveAll(dir)
	} else {
		r.files = dir
	}
	return r
}

// spawnIn fills in the result of its seed, and leaves the files trace and output in dir.
func (s scenario) spawnIn(ctx context.Context, dir string, r *result) error {
	output, err := os.Create(filepath.Join(dir, "output"))
	if err != nil {
		return err
	}
	defer output.Close()
	ctx, cancel := context.WithTimeout(ctx, seedLimit)
	defer cancel()
	report := filepath.Join(dir, "report")
	cmd := exec.CommandContext(ctx, program, "-test.run=^"+s.test+"$", fmt.Sprint("-seed=", r.Seed), "-report="+report)
	if cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=400"); replays {
		cmd.Env = append(os.Environ(), seeded.Env(r.Seed)...)
	}
	cmd.Stdout, cmd.Stderr = output, output
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // it prints its goroutines
	cmd.WaitDelay = 10 * time.Second
	ended := cmd.Run()
	if state := cmd.ProcessState; state != nil {
		r.cpu = state.UserTime() + state.SystemTime()
	}
	b, err := os.ReadFile(report)
	if err == nil {
		err = errors.Join(gob.NewDecoder(bytes.NewReader(b)).Decode(&r.Report), os.Remove(report))
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, "trace"), r.Trace, 0o644))
	}
	if ended != nil {
		out, _ := os.ReadFile(output.Name())
		return fmt.Errorf("the process failed: %w\n%s", ended, out[:min(len(out), 20<<10)])
	}
	return err
}
