package nodes

import (
	"fmt"
	"strings"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestRecover(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		var settings []string
		var nodes []*harness.Node
		for i := range 3 {
			settings = append(settings, fmt.Sprintf("--data %s --set node.id=%d --set wal.file.bytes=1048576 "+
				"--set cluster.voters=1@127.0.0.1:20001,2@127.0.0.1:20002,3@127.0.0.1:20003", t.TempDir(), i+1))
			nodes = append(nodes, harness.StartNode(t, strings.Fields(settings[i])...))
		}
		addr := ""
		for _, n := range nodes {
			addr = n.Ready(t)
		}
		first := "recover " + settings[0]
		last := "recover " + settings[2]
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders --partitions 1"},
			{Args: "produce orders", Stdin: "a\nb\n"},
			{Args: last, Code: 1, Want: "is in use by"},
		})
		for _, n := range nodes {
			n.Stop(t)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: last + " --survivors 3,x", Code: 2, Want: `"x" is not a node`},
			{Args: last + " --survivors 3,1@host", Code: 2, Want: "want ID or ID@HOST:PORT"},
			{Args: last + " --survivors 3,3", Code: 2, Want: "node 3 twice"},
			{Args: first + " --dry-run", Want: "records from offset 2 on"},
			{Args: last + " --dry-run", Want: "was in sync  2    records from offset 2 on, if any"},
			{Args: last + " --dry-run --json", Want: "everything since is lost: acks=all records"},
			{Args: last + " --dry-run --json", Want: `"state": "planned"`},
			{Args: last, Code: 1, Want: "not confirmed"},
			{Args: last, Stdin: "yes\n", Want: "recovered: start node 3"},
			{Args: last + " --yes", Want: "already recovered"},
		})
		addr = harness.StartNode(t, strings.Fields(settings[2])...).Ready(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "produce orders", Stdin: "c\n"},
			{Args: "cluster status --check", Code: 1, Want: "1 under-replicated"},
		})
	})
}
