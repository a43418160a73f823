//go:build integration && linux

package nodes

import (
	"bufio"
	"io"
	"strings"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestEraseAsksAgain(t *testing.T) {
	_, addr, _ := harness.StartServing(t, "--data", t.TempDir())
	produce := func() { harness.RunWith(t, "ada\n", "produce", "orders", "--key", "c42", "-b", addr) }
	produce()
	program, person := clitest.Terminal(t)
	var stdout strings.Builder
	code := make(chan int, 1)
	go func() {
		code <- harness.Execute(t.Context(), []string{"erase", "--key", "c42", "-b", addr}, program, &stdout, program)
		_, _ = io.WriteString(program, "ended for good:")
	}()
	screen := bufio.NewReader(person)
	expect := func(question string) {
		shown := ""
		for !strings.HasSuffix(shown, "for good:") {
			more, err := screen.ReadString(':')
			if shown += more; err != nil {
				t.Fatal(err)
			}
		}
		if !strings.Contains(shown, question) {
			t.Fatalf("the terminal shows %q", shown)
		}
	}
	expect("Type yes to erase 1 record")
	produce()
	_, _ = io.WriteString(person, "yes\n")
	expect("Type yes to erase 2 records")
	_, _ = io.WriteString(person, "yes\n")
	if code := <-code; code != 0 || !strings.Contains(stdout.String(), "erasure 1 of 2 records has started") {
		t.Errorf("exit code %d: %s", code, &stdout)
	}
}
