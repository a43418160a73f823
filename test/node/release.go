package node

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
)

// Released is the release from which upgrades start: the last commit without levels (package
// compat).
const Released = "d7faeae"

// BeforeRegistry is the release with the levels up to 7: without the schema registry and queues.
const BeforeRegistry = "ce8a998d"

// Last is the release before this one, with the levels up to 11.
const Last = "c4a305c2"

// EachRelease runs a subtest with the binary of each release that has levels.
func EachRelease(t *testing.T, test func(t *testing.T, binary string)) {
	for _, commit := range []string{BeforeRegistry, Last} {
		t.Run(commit, func(t *testing.T) { test(t, Release(t, commit)) })
	}
}

var building sync.Mutex

// Release returns the binary of an earlier commit, built once and kept in ~/.cache/chronik for all
// clones. Without the commit (a shallow clone) the test is skipped.
func Release(t testing.TB, commit string) string {
	t.Helper()
	building.Lock()
	defer building.Unlock()
	root := Root(t)
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = filepath.Join(root, ".cache")
	}
	bin := filepath.Join(cache, "chronik", "releases", commit+"-"+runtime.GOARCH, "chronik")
	if _, err := os.Stat(bin); err == nil {
		return bin
	}
	if out, err := run(root, "git", "cat-file", "-e", commit+"^{commit}"); err != nil {
		t.Skipf("SKIPPED: commit %s is not in this clone; run git fetch --unshallow: %v\n%s", commit, err, out)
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
	// Built under another name and renamed, because other tests may look for it.
	fresh := fmt.Sprintf("%s.%d", bin, os.Getpid())
	if out, err := run(source, "go", "build", "-trimpath", "-buildvcs=false", "-o", fresh, "./cmd/chronik"); err != nil {
		t.Fatalf("build commit %s: %v\n%s", commit, err, out)
	}
	if err := os.Rename(fresh, bin); err != nil {
		t.Fatal(err)
	}
	return bin
}

func run(dir, name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	out, err := cmd.CombinedOutput()
	return string(out), err
}
