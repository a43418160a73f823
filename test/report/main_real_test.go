//go:build integration

package main

import (
	"bufio"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

func TestTerminatedReportNamesWhatRuns(t *testing.T) {
	if os.Getenv("REPORT_MAIN") != "" {
		main()
		return
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=5m")
	cmd.Env = append(os.Environ(), "REPORT_MAIN=1")
	in, inErr := cmd.StdinPipe() // it stays open, as if go test went on
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	_, writeErr := io.WriteString(in, hangs+"the echo of this line shows that the others were read\n")
	lines := bufio.NewReader(out)
	_, readErr := lines.ReadString('\n')
	if err := errors.Join(writeErr, readErr, cmd.Process.Signal(syscall.SIGTERM)); err != nil {
		t.Fatal(err)
	}
	rest, readErr := io.ReadAll(lines)
	err := errors.Join(readErr, cmd.Wait())
	if cmd.ProcessState.ExitCode() != 1 || !strings.HasSuffix(string(rest), stillRunning) {
		t.Errorf("%v, after:\n%s", err, rest)
	}
}
