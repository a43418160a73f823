package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if !report(until(ctx, os.Stdin), os.Stdout) || ctx.Err() != nil {
		os.Exit(1)
	}
}

// until returns a reader that ends with in or with ctx, even if in is blocked.
func until(ctx context.Context, in io.Reader) io.Reader {
	r, w := io.Pipe()
	context.AfterFunc(ctx, func() { _ = w.Close() })
	go func() {
		_, err := io.Copy(w, in)
		_ = w.CloseWithError(err)
	}()
	return r
}

// event is a line of `go test -json`; see `go doc cmd/test2json`.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

// summary has what is known of a run so far.
type summary struct {
	// output has the lines of each package that is running.
	output map[string][]event
	// passed has the tests of these packages that passed or were skipped.
	passed map[[2]string]bool
	// running has the tests of each package that have begun, and neither ended nor paused.
	running                     map[string][]string
	tests, packages             int // that passed
	failed, skipped, unfinished []string
}

// report prints the events of in, and reports whether the run passed.
func report(in io.Reader, out io.Writer) bool {
	s := summary{output: map[string][]event{}, passed: map[[2]string]bool{}, running: map[string][]string{}}
	for lines := bufio.NewReader(in); ; {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) != nil {
			e = event{Action: "build-output", Output: string(line)}
		}
		s.add(e, out)
		if err != nil {
			break
		}
	}
	for _, pkg := range slices.Sorted(maps.Keys(s.output)) { // go test was interrupted
		if len(s.running[pkg]) == 0 {
			s.unfinished = append(s.unfinished, pkg)
		}
		s.add(event{Action: "fail", Package: pkg}, out)
	}
	fmt.Fprintf(out, "%d tests and %d packages passed\n", s.tests, s.packages)
	if len(s.skipped) > 0 {
		fmt.Fprintf(out, "SKIPPED:\n  %s\n", strings.Join(s.skipped, "\n  "))
	}
	if len(s.failed) > 0 {
		fmt.Fprintf(out, "FAILED:\n  %s\n", strings.Join(s.failed, "\n  "))
	}
	if len(s.unfinished) > 0 {
		fmt.Fprintf(out, "STILL RUNNING:\n  %s\n", strings.Join(s.unfinished, "\n  "))
	}
	return len(s.failed) == 0 && s.tests > 0
}

func (s *summary) add(e event, out io.Writer) {
	switch {
	case e.Action == "build-output":
		fmt.Fprint(out, e.Output)
	case e.Action == "output" || e.Action == "start":
		s.output[e.Package] = append(s.output[e.Package], e)
	case e.Action == "run" || e.Action == "cont":
		s.running[e.Package] = append(s.running[e.Package], e.Test)
	case e.Action == "pause":
		s.stopRunning(e)
	case e.Action != "pass" && e.Action != "fail" && e.Action != "skip":
	case e.Test != "":
		s.endTest(e)
	default:
		s.endPackage(e, out)
	}
}

func (s *summary) stopRunning(e event) {
	s.running[e.Package] = slices.DeleteFunc(s.running[e.Package], func(test string) bool { return test == e.Test })
}

func (s *summary) endTest(e event) {
	s.stopRunning(e)
	s.passed[[2]string{e.Package, e.Test}] = e.Action != "fail"
	switch {
	case e.Action == "fail":
		s.failed = append(s.failed, e.Package+" "+e.Test+s.firstLines(e))
	case e.Action == "skip":
		s.skipped = append(s.skipped, e.Package+" "+e.Test)
	case !strings.Contains(e.Test, "/"):
		s.tests++
	}
}

// firstLinesMax is how many lines of a failed test the summary repeats.
const firstLinesMax = 3

// logged matches the first line of what Log or Error has printed.
var logged = regexp.MustCompile(`^\w+\.go:\d+: `)

// firstLines returns the start of a test's output, for the summary. CI systems often show only the
// end of a log, and a long history would push the error out of it. What the test has printed before
// its first call of Log or Error is left out.
func (s *summary) firstLines(test event) string {
	var lines []string
	for _, e := range s.output[test.Package] {
		text := strings.TrimSpace(e.Output)
		framing := strings.HasPrefix(text, "=== ") || strings.HasPrefix(text, "--- ")
		if e.Test == test.Test && !framing {
			lines = append(lines, text)
		}
	}
	lines = lines[max(0, slices.IndexFunc(lines, logged.MatchString)):]
	var first strings.Builder
	for _, line := range lines[:min(len(lines), firstLinesMax)] {
		first.WriteString("\n    " + line)
	}
	return first.String()
}

// endPackage prints the result of a package. After a failure that is also the output of its tests
// that have not passed, which includes those that a panic or the time limit ended.
func (s *summary) endPackage(e event, out io.Writer) {
	switch e.Action {
	case "pass":
		s.packages++
		fmt.Fprintf(out, "ok    %6.1fs  %s\n", e.Elapsed, e.Package)
	case "fail":
		s.failed = append(s.failed, e.Package)
		for _, test := range s.running[e.Package] {
			s.unfinished = append(s.unfinished, e.Package+" "+test)
		}
		for _, line := range s.output[e.Package] {
			crashed := strings.HasPrefix(line.Output, "panic:") || strings.HasPrefix(line.Output, "fatal error:")
			if crashed { // the rest is attributed to whichever test printed last
				delete(s.passed, [2]string{e.Package, line.Test})
			}
			if !s.passed[[2]string{e.Package, line.Test}] && !strings.HasPrefix(line.Output, "=== ") {
				fmt.Fprint(out, line.Output)
			}
		}
		fmt.Fprintf(out, "FAIL  %6.1fs  %s\n", e.Elapsed, e.Package)
	}
	delete(s.output, e.Package)
	delete(s.running, e.Package)
}
