//go:build integration

package nodes

import (
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest/harness"
)

// publish forwards a free port to an address, as a container engine does, and counts connections.
func publish(t *testing.T, inner string) (outer string, connections *atomic.Int64) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	connections = new(atomic.Int64)
	forward := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			connections.Add(1)
			if server, err := net.Dial("tcp", inner); err != nil {
				_ = client.Close()
			} else {
				go forward(server, client)
				go forward(client, server)
			}
		}
	}()
	return l.Addr().String(), connections
}

// A node advertises a port that nobody reaches, until it is told the published one.
func TestPublishedPort(t *testing.T) {
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_ = closed.Close()
	dir := t.TempDir()
	start := func() (*harness.Process, string) {
		p := harness.StartProcess(t, "--data", dir, "--advertise", closed.Addr().String())
		line, err := p.Stdout.ReadString('\n')
		m := harness.FirstLine.FindStringSubmatch(line)
		if m == nil {
			t.Fatalf("first line %q, %v\n%s", line, err, &p.Stderr)
		}
		return p, m[1]
	}
	p, inner := start()
	outer, connections := publish(t, inner)
	harness.RunSteps(t, outer, []harness.Step{
		{Args: "cluster advertise 1", Code: exit.Invalid, Want: "either the addresses of the node or --reset"},
		{Args: "cluster advertise 1 localhost", Code: exit.Invalid, Want: "has no port"},
		{Args: "cluster advertise 1 SSL://" + outer, Code: exit.Failure, Want: "it has PLAINTEXT"},
		{Args: "cluster advertise 1 " + outer, Code: exit.OK, Want: "node 1 advertises PLAINTEXT://" + outer},
	})
	before := connections.Load()
	harness.RunSteps(t, inner, []harness.Step{{Stdin: "hello\n", Args: "produce greetings", Code: exit.OK}, {Args: "consume greetings --from start", Code: exit.OK, Want: "hello"}})
	if connections.Load() == before {
		t.Error("no client was sent to the published port")
	}

	// After a restart the published port leads nowhere, and the command still gets to the node.
	_ = p.Cmd.Process.Kill()
	_ = p.Cmd.Wait()
	p, inner = start()
	outer, _ = publish(t, inner)
	harness.RunSteps(t, outer, []harness.Step{
		{Args: "cluster advertise 1 " + outer, Code: exit.OK},
		{Args: "consume greetings --from start", Code: exit.OK, Want: "hello"},
		{Args: "cluster status", Code: exit.OK, Want: outer},
		{Args: "cluster advertise 1 --reset", Code: exit.OK, Want: "the addresses of its start"},
	})
	_ = p.Cmd.Process.Kill()
	_ = p.Cmd.Wait()
	if !strings.Contains(p.Stderr.String(), "addresses that were set before this start") {
		t.Errorf("no warning about the stored address:\n%s", &p.Stderr)
	}
}
