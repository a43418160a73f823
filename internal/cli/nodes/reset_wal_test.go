package nodes

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// startWithWALDisks starts a node on each data directory, with an empty wal.dir.
func startWithWALDisks(t testing.TB, dirs []string) (nodes []*harness.Node, addr string) {
	for i, dir := range dirs {
		settings := fmt.Sprintf("--data %s --set node.id=%d --set wal.dir=%s --set wal.file.bytes=1048576 "+
			"--set cluster.voters=1@127.0.0.1:20001,2@127.0.0.1:20002,3@127.0.0.1:20003", dir, i+1, t.TempDir())
		nodes = append(nodes, harness.StartNode(t, strings.Fields(settings)...))
	}
	for _, n := range nodes {
		addr = n.Ready(t)
	}
	return nodes, addr
}

func TestAllWALDisksAreLost(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
		nodes, addr := startWithWALDisks(t, dirs)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders --partitions 1"},
			{Args: "topic create single --partitions 1 --replicas 1"},
			{Args: "produce orders", Stdin: "a\nb\n"},
			{Args: "produce single", Stdin: "c\n"},
		})
		time.Sleep(3 * time.Second)
		// The copy of a running node's data directory looks crashed, and has no WAL.
		crashed := []string{t.TempDir(), t.TempDir(), t.TempDir()}
		for i := range dirs {
			if err := os.CopyFS(crashed[i], os.DirFS(dirs[i])); err != nil {
				t.Fatal(err)
			}
		}
		nodes[0].Stop(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "log reset-wal --accept-loss " + crashed[0], Code: 1, Want: "The cluster is running. Move "},
		})
		nodes[1].Stop(t)
		nodes[2].Stop(t)
		for _, dir := range crashed {
			harness.RunSteps(t, addr, []harness.Step{
				{Args: "log reset-wal " + dir, Code: 1, Want: "add --accept-loss on each node"},
				{Args: "log reset-wal --accept-loss " + dir, Want: "Then start all nodes"},
			})
		}
		_, addr = startWithWALDisks(t, crashed)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "cluster status --wait"},
			{Args: "consume orders --from start --until end", Want: "=a\nb\n"},
			{Args: "consume single --from start --until end", Want: "=c\n"},
		})
	})
}
