package nodes

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// startThree starts a cluster with the topic orders, which has one record. It returns node 3 and
// its segment, which a restart has synced.
func startThree(t testing.TB) (third *harness.Node, segment string) {
	start := func(id, dir string) *harness.Node {
		return harness.StartNode(t, "--data", dir, "--kafka", "127.0.0.1:910"+id, "--http", "127.0.0.1:610"+id,
			"--set", "node.id="+id, "--set", "cluster.voters=1@127.0.0.1:7101,2@127.0.0.1:7102,3@127.0.0.1:7103")
	}
	dir := t.TempDir()
	start("1", t.TempDir())
	start("2", t.TempDir())
	third = start("3", dir)
	harness.RunSteps(t, first, []harness.Step{
		{Args: "cluster status --wait"},
		{Args: "topic create orders -p 1 --replicas 3"},
		{Stdin: "first\n", Args: "produce orders"},
	})
	third.Stop(t)
	third = start("3", dir)
	harness.RunSteps(t, first, []harness.Step{{Args: "health --ready --wait 127.0.0.1:6103"}, {Args: "cluster status --wait"}})
	segments, _ := filepath.Glob(dir + "/partitions/*/*.log")
	for _, name := range segments {
		if content, _ := os.ReadFile(name); bytes.Contains(content, []byte("first")) {
			return third, name
		}
	}
	t.Fatalf("none of %v has the record", segments)
	return nil, ""
}

const first = "127.0.0.1:9101"

func TestRepairFailsItsAudit(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, segment := startThree(t)
		harness.RunSteps(t, first, []harness.Step{{Args: "audit --now"}})
		content, err := os.ReadFile(segment)
		if err = errors.Join(err, os.WriteFile(segment, bytes.Replace(content, []byte("first"), []byte("FIRST"), 1), 0o600)); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, first, []harness.Step{
			{Args: "audit --now", Code: 1, Want: "damage was repaired in 1 replica during this audit, first in orders/0 on node 3"},
			{Args: "audit --now"},
		})
	})
}

func TestUnverifiedReplicasFailTheAudit(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		third, segment := startThree(t)
		// A link to itself does not open, even for root.
		if err := errors.Join(os.Remove(segment), os.Symlink(segment, segment)); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, first, []harness.Step{
			{Args: "audit --now", Code: 1, Want: "orders/0 on node 3 cannot be verified: "},
			{Args: "cluster status --check", Code: 1},
		})
		third.Stop(t)
		harness.RunSteps(t, first, []harness.Step{{Args: "audit orders", Code: 1, Want: "node 3 is down or cut off"}})
		time.Sleep(time.Minute) // the node is fenced by now
		harness.RunSteps(t, first, []harness.Step{
			{Args: "topic create other -p 1 --replicas 2"},
			{Args: "audit orders", Code: 1, Want: "node 3 is down or cut off"},
			{Args: "audit --now", Code: 1, Want: "node 3 is down or cut off"},
			{Args: "audit other --now"},
		})
	})
}
