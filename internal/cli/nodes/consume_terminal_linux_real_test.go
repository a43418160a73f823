//go:build integration && linux

package nodes

import (
	"bufio"
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestConsumeSaysThatItWaits(t *testing.T) {
	_, addr, _ := harness.StartServing(t, "--data", t.TempDir())
	harness.RunWith(t, "hello\n", "produce", "orders", "-b", addr)
	program, person := clitest.Terminal(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	first := make(chan string, 1)
	go func() {
		defer cancel()
		line, _ := bufio.NewReader(person).ReadString('\n')
		first <- line
	}()
	harness.Execute(ctx, []string{"consume", "orders", "-b", addr, "--from", "start"}, nil, io.Discard, program)
	if len(first) > 0 {
		t.Fatalf("with --from: %q", <-first)
	}
	harness.Execute(ctx, []string{"consume", "orders", "-b", addr}, nil, io.Discard, program)
	_, _ = io.WriteString(program, "nothing\n")
	if line := <-first; !strings.Contains(line, "waiting for new records; --from start") {
		t.Errorf("the terminal shows %q", line)
	}
}
