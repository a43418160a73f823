package node

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"chronik/internal/testing/testkit"
)

// The commits of the releases, with the highest cluster level of each (package compat).
const (
	Released       = "d7faeae"   // level 0: it knows no levels
	BeforeRegistry = "ce8a998d"  // level 7: without the schema registry and queues
	BeforeReaders  = "c4a305c2"  // level 11: without GET /v1/readers
	BeforeDemotion = "b1dddd87"  // level 12: 0.12.0, which does not demote sick nodes
	BeforeMarks    = "68b9e42e"  // level 13: 0.13.0, which does not notice lost metadata or segments
	BeforeSuspects = "a382e562"  // level 14: 0.14.0, which records neither suspects nor missed deletions
	BeforeIntake   = "c18035d44" // level 15: 0.15.0, which takes in all that producers send
	BeforeEpochs   = "28d5d838d" // level 16: 0.16.0, whose recreated topics begin at leader epoch 0
	BeforePauses   = "124564054" // level 17: 0.17.0, the last release that serves below level 17
	Last           = "5fd2a109b" // 0.18.0, the newest release
	LastLevel      = 18
)

// Older are the releases with levels before [Last]. Each takes minutes to build, so a test that
// runs them has OlderRelease in its name, which puts it in the scheduled stage of CI. So has a test
// of a live upgrade from [Released].
var Older = []string{
	BeforeRegistry, BeforeReaders, BeforeDemotion, BeforeMarks, BeforeSuspects, BeforeIntake, BeforeEpochs,
	BeforePauses,
}

// Release returns the binary of an earlier commit, built once and kept in ~/.cache/chronik for all
// clones. Without the commit (a shallow clone) the test is skipped, or fails in CI.
func Release(t testing.TB, commit string) string {
	t.Helper()
	root := Root(t)
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = filepath.Join(root, ".cache")
	}
	bin := filepath.Join(cache, "chronik", "releases", commit+"-"+runtime.GOARCH, "chronik")
	defer lock(t, filepath.Dir(bin)).Close() // several suites need the same release at once
	if _, err := os.Stat(bin); err == nil {
		return bin
	}
	if out, err := run(root, "git", "cat-file", "-e", commit+"^{commit}"); err != nil {
		testkit.Missing(t, "commit %s is not in this clone; run git fetch --unshallow: %v\n%s", commit, err, out)
	}
	source := t.TempDir()
	archive := filepath.Join(source, "source.tar")
	for _, step := range [][]string{
		{"git", "archive", "-o", archive, commit},
		{"tar", "-C", source, "-xf", archive},
	} {
		if out, err := run(root, step[0], step[1:]...); err != nil {
			t.Fatalf("%v: %v\n%s", step, err, out)
		}
	}
	fresh := bin + ".new" // an interrupted build must not count
	if out, err := run(source, "go", "build", "-trimpath", "-buildvcs=false", "-o", fresh, "./cmd/chronik"); err != nil {
		t.Fatalf("build commit %s: %v\n%s", commit, err, out)
	}
	if err := os.Rename(fresh, bin); err != nil {
		t.Fatal(err)
	}
	return bin
}

// lock creates a directory, and holds its lock until the result is closed.
func lock(t testing.TB, dir string) *os.File {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	return f
}

func run(dir, name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOGC=400")
	out, err := cmd.CombinedOutput()
	return string(out), err
}
