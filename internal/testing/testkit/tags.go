package testkit

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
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

// withTag returns the flags of `go test` that repeat a build with one more tag, and whether the
// build has that tag already.
func withTag(build []debug.BuildSetting, tag string) (flags []string, tagged bool) {
	var tags []string
	for _, s := range build {
		switch s.Key {
		case "-tags":
			tags = strings.Split(s.Value, ",")
		case "-race", "-trimpath":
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
	run := func(name string, args ...string) error {
		cmd := exec.Command(name, args...)
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		return cmd.Run()
	}
	if err := run("go", append([]string{"test", "-c", "-o", binary}, flags...)...); err != nil {
		return err
	}
	return run(binary, os.Args[1:]...)
}
