package testkit

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// fakeTimeTag makes franz-go use channels in place of mutexes.
const fakeTimeTag = "synctests"

// ForFakeTime is the first call in TestMain of a package that runs franz-go's client in bubbles of
// testing/synctest. Fake time stops while a goroutine waits for a mutex, and the client holds
// mutexes while it waits for responses, so these tests need the build tag synctests. The Makefile
// sets the tag. After a plain `go test`, ForFakeTime builds the package's tests again with the tag,
// runs them, and exits with their status.
func ForFakeTime() {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		fmt.Fprintln(os.Stderr, "the test binary has no build information; build it with go test -tags", fakeTimeTag)
		os.Exit(2)
	}
	flags, tagged := withTag(info.Settings, fakeTimeTag)
	if tagged {
		return
	}
	flag.Parse()
	if coversOtherPackages() {
		fmt.Fprintln(os.Stderr, "with -coverpkg, these tests need -tags", fakeTimeTag)
		os.Exit(2)
	}
	if mode := testing.CoverMode(); mode != "" {
		flags = append(flags, "-covermode="+mode)
	}
	if slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool { return s.Key == "-gcflags" }) {
		fmt.Fprintln(os.Stderr, "these tests run in a child process; for breakpoints, build them with -tags", fakeTimeTag)
	} else {
		flags = append(flags, "-ldflags=-s -w") // as go test links a binary that it does not keep
	}
	var exit *exec.ExitError
	switch err := rebuildAndRun(flags); {
	case err == nil:
		os.Exit(0)
	case errors.As(err, &exit) && exit.Exited():
		os.Exit(exit.ExitCode())
	default:
		fmt.Fprintf(os.Stderr, "run the tests with -tags %s: %v\n", fakeTimeTag, err)
		os.Exit(2)
	}
}

// coversOtherPackages reports whether go test got -coverpkg. Go records its patterns nowhere, so a
// second build would report the coverage of the wrong packages.
func coversOtherPackages() bool {
	dir := flag.Lookup("test.gocoverdir").Value.String()
	_, err := os.Stat(filepath.Join(dir, "metafiles.txt"))
	return dir != "" && err == nil
}

// untagged reports whether the tests were built without any tag, as by a plain `go test`.
func untagged() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && !slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool { return s.Key == "-tags" })
}

// withTag returns the flags of `go test` that repeat a build with one more tag, and whether the
// build has that tag already.
func withTag(build []debug.BuildSetting, tag string) (flags []string, tagged bool) {
	var tags []string
	for _, s := range build {
		switch s.Key {
		case "-tags":
			tags = strings.Split(s.Value, ",")
		case "-race", "-asan", "-msan", "-trimpath", "-gcflags", "-asmflags":
			flags = append(flags, s.Key+"="+s.Value)
		}
	}
	tagged = slices.Contains(tags, tag)
	return append(flags, "-tags="+strings.Join(append(tags, tag), ",")), tagged
}

func rebuildAndRun(flags []string) error {
	dir, err := os.MkdirTemp("", "chronik-test")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	binary := filepath.Join(dir, filepath.Base(os.Args[0]))
	// The first build was vetted. GOGC saves a fifth of the CPU time of this one.
	build := exec.Command("go", append([]string{"test", "-c", "-vet=off", "-o", binary}, flags...)...)
	build.Env = append([]string{"GOGC=400"}, os.Environ()...)
	if err := buildInTurn(build); err != nil {
		return err
	}
	return runAttached(exec.Command(binary, os.Args[1:]...))
}

// buildInTurn runs a build, after the end of one that another package has begun. Go commands share
// only finished work, so two that start together would both compile all that depends on the client.
// The builds that have waited find that in the cache, and run in parallel.
func buildInTurn(build *exec.Cmd) error {
	work, err := os.Open(filepath.Dir(filepath.Dir(os.Args[0]))) // of the go test that runs them all
	if err == nil {
		defer work.Close()
		if syscall.Flock(int(work.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
			_ = syscall.Flock(int(work.Fd()), syscall.LOCK_SH) // the lock only saves time
		}
	}
	return runAttached(build)
}

func runAttached(cmd *exec.Cmd) error {
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	return cmd.Run()
}
