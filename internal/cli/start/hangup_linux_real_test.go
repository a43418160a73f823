//go:build integration

package start

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"

	"chronik/internal/testing/clitest"
)

func TestBackgroundOfAScriptDoesNotUseTheTerminal(t *testing.T) {
	const childVariable = "START_TEST_LOOKS_AT_TERMINAL"
	if os.Getenv(childVariable) != "" {
		fmt.Println("used:", lookAtTerminal().used)
		return
	}
	// If the tests run in the background, a child would inherit that SIGINT is ignored. It does not
	// inherit a handler.
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, syscall.SIGINT)
	defer signal.Stop(interrupts)
	for script, want := range map[string]bool{
		`"$@"`:                       true,
		`"$@" & wait`:                false,
		`exec 3<&0; "$@" <&3 & wait`: false, // bash often leaves the input like this by itself
	} {
		program, _ := clitest.Terminal(t)
		cmd := exec.CommandContext(t.Context(), "sh", "-c", script, "sh", os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), childVariable+"=1")
		cmd.Stdin = program
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
		printed, err := cmd.CombinedOutput()
		if err != nil || !strings.Contains(string(printed), fmt.Sprint("used: ", want)) {
			t.Errorf("%s: %q, %v", script, printed, err)
		}
	}
}
