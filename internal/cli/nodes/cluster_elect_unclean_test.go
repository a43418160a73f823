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

func TestUncleanElectionOfManyPartitions(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const addr = "127.0.0.1:9101"
		dir := t.TempDir()
		start := func(id int) *harness.Node {
			args := []string{"--data", fmt.Sprint(dir, "/", id), "--kafka", fmt.Sprint("127.0.0.1:", 9100+id), "--set", fmt.Sprint("node.id=", id),
				"--set", "cluster.voters=1@127.0.0.1:7101,2@127.0.0.1:7102,3@127.0.0.1:7103"}
			return harness.StartNode(t, args...)
		}
		nodes := []*harness.Node{start(1), start(2), start(3)}
		harness.AwaitOutput(t, "cluster status --check -b "+addr, "3 of 3 brokers live")
		for _, topic := range []string{"a", "b"} {
			harness.RunSteps(t, addr, []harness.Step{
				{Args: "topic create " + topic + " -p 1 -c min.insync.replicas=1"},
				{Args: "cluster move " + topic + "/0 --to 2,3 --wait"},
			})
		}
		harness.RunSteps(t, addr, []harness.Step{{Stdin: "1\n2\n", Args: "produce a"}})
		// Node 3 is the last member of the ISR, and has stopped when node 2 returns.
		nodes[1].Stop(t)
		time.Sleep(5 * time.Second)
		nodes[2].Stop(t)
		time.Sleep(5 * time.Second)
		nodes[1] = start(2)
		time.Sleep(20 * time.Second)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "explain a/0", Want: "chronik cluster elect --unclean"},
			{Args: "explain a/0", Want: "broker 2 is live; its log ends at offset 2, in leader epoch "},
			{Args: "explain b/0", Want: "broker 2 is live; its log ends at offset 0\n"},
			{Args: "cluster elect a", Code: 2, Want: "want TOPIC/PARTITION"},
			{Args: "cluster elect --all --dry-run", Code: 1, Want: "PREFERRED_LEADER_NOT_AVAILABLE"},
			{Args: "cluster elect --unclean a c --yes", Code: 1, Want: "elect a leader for c"},
			{Args: "cluster elect --unclean --all --dry-run", Want: "would elect a leader for b/0 from the live replicas [2]"},
			{Args: "cluster elect --unclean --all", Code: 2, Want: "add --yes to elect leaders that may lack records for 2 partitions"},
			{Args: "cluster elect --unclean a --yes", Want: "elected a leader for a/0"},
			{Args: "cluster elect --unclean --all --yes", Want: "elected a leader for b/0"},
		})
		logs := nodes[0].Stderr.String() + nodes[1].Stderr.String()
		if strings.Count(logs, "unclean leader election") != 2 || !strings.Contains(logs, "b/0") {
			t.Errorf("want a warning for each election, and none for a dry run:\n%s", logs)
		}
	})
}

func TestElectionNamesTheBackup(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const addr = "127.0.0.1:9101"
		dir, bucket := t.TempDir(), t.TempDir()
		start := func(id int, data string) *harness.Node {
			return harness.StartNode(t, "--data", fmt.Sprint(dir, "/", data), "--set", fmt.Sprint("node.id=", id),
				"--kafka", fmt.Sprint("127.0.0.1:", 9100+id), "--http", fmt.Sprint("127.0.0.1:", 6100+id),
				"--set", "bucket=file://"+bucket,
				"--set", "cluster.voters=1@127.0.0.1:7101,2@127.0.0.1:7102,3@127.0.0.1:7103")
		}
		nodes := []*harness.Node{start(1, "1"), start(2, "2"), start(3, "3")}
		harness.AwaitOutput(t, "cluster status --check -b "+addr, "3 of 3 brokers live")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "backup on"},
			{Args: "topic create a -p 1 --replicas 1"},
			{Args: "cluster move a/0 --to 2 --wait"},
			{Stdin: "saved\n", Args: "produce a"},
			{Args: "backup status --wait"},
		})
		nodes[1].Stop(t)
		start(2, "new")
		time.Sleep(20 * time.Second)
		advise := func(want string) []harness.Step {
			return []harness.Step{
				{Args: "cluster status", Want: want},
				{Args: "explain a/0", Want: want},
				{Args: "cluster elect --unclean a/0 --dry-run", Want: want},
			}
		}
		harness.RunSteps(t, addr, []harness.Step{{Args: "cluster config --config backup.keep.ms=0 --yes"}})
		harness.RunSteps(t, addr, advise("erases them there"))
		harness.RunSteps(t, addr, []harness.Step{{Args: "cluster config --config backup.keep.ms=1d"}})
		harness.RunSteps(t, addr, advise("stays restorable"))
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "cluster elect --unclean a/0"},
			{Args: "topic restore a --as b", Want: "a/0 from before the election"},
			{Args: "consume b --from start --until end", Want: "saved"},
			{Args: "backup status", Want: "the records from before an election can be restored until"},
		})
	})
}

const keptAdvice = "has records that may have been acknowledged, and that the other replicas lack"

// loseRecord leaves node 4 stopped, with the only copy of a record of the topic "a". Node 2 leads.
func loseRecord(t testing.TB, addr string) (dir string, nodes []*harness.Node, start func(id int) *harness.Node) {
	dir = t.TempDir()
	start = func(id int) *harness.Node {
		member := "cluster.voters=1@127.0.0.1:7101,2@127.0.0.1:7102,3@127.0.0.1:7103"
		if id == 4 {
			member = "cluster.join=127.0.0.1:7101"
		}
		return harness.StartNode(t, "--data", fmt.Sprint(dir, "/", id), "--kafka", fmt.Sprint("127.0.0.1:", 9100+id), "--set", member,
			"--http", fmt.Sprint("127.0.0.1:", 6100+id), "--set", fmt.Sprint("cluster.listen=127.0.0.1:", 7100+id), "--set", fmt.Sprint("node.id=", id))
	}
	nodes = []*harness.Node{start(1), start(2), start(3), start(4)}
	harness.AwaitOutput(t, "cluster status --check -b "+addr, "4 of 4 brokers live")
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "topic create a -p 1 --replicas 2 -c min.insync.replicas=1"},
		{Args: "topic create other -p 1 --replicas 1"},
		{Args: "cluster move other/0 --to 3 --wait"},
		{Args: "cluster move a/0 --to 4,2 --wait"},
	})
	nodes[1].Stop(t)
	time.Sleep(5 * time.Second)
	harness.RunSteps(t, addr, []harness.Step{{Stdin: "lost\n", Args: "produce a"}})
	nodes[3].Stop(t)
	nodes[1] = start(2)
	time.Sleep(20 * time.Second)
	harness.RunSteps(t, addr, []harness.Step{{Args: "cluster elect --unclean a --yes"}})
	return dir, nodes, start
}

// Node 4's replica has moved away, and cannot be compared with the leader's while that is down.
func TestUnsavedRecordsStopTheRemoval(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const addr = "127.0.0.1:9101"
		dir, nodes, start := loseRecord(t, addr)
		harness.RunSteps(t, addr, []harness.Step{{Args: "cluster move a/0 --to 2 --wait"}})
		nodes[1].Stop(t)
		start(4)
		time.Sleep(20 * time.Second)
		files := func() int { list, _ := os.ReadDir(dir + "/4/damaged/kept"); return len(list) }
		if files() > 0 {
			t.Fatal("the records were kept aside without a leader")
		}
		refused := []harness.Step{
			{Args: "cluster drain 4 --wait", Want: "must not be removed yet: it " + keptAdvice},
			{Args: "cluster remove 4 --wait --dry-run", Code: 1, Want: "it " + keptAdvice},
			{Args: "cluster may-shrink 4", Code: 1, Want: keptAdvice},
		}
		harness.RunSteps(t, addr, refused)
		harness.AwaitHealth(t, "127.0.0.1:6104", "Node 4 may have records of", true)
		start(2)
		time.Sleep(20 * time.Second)
		harness.RunSteps(t, addr, refused)
		if files() != 1 {
			t.Fatalf("%d files were kept aside", files())
		}
		if err := os.RemoveAll(dir + "/4/damaged/kept"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		harness.RunSteps(t, addr, []harness.Step{{Args: "cluster may-shrink 4", Want: "may shrink"}})
	})
}

func TestKeptRecordsFailTheAuditAndStopTheRemoval(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const addr, advice = "127.0.0.1:9101", keptAdvice
		dir, _, start := loseRecord(t, addr)
		start(4)
		time.Sleep(20 * time.Second)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "cluster status --check"}, // rolling restarts wait for it
			{Args: "audit", Code: 1, Want: "node 4 " + advice},
			{Args: "audit a", Code: 1, Want: advice},
			{Args: "audit other"},
			{Args: "cluster remove 4 --wait --dry-run", Code: 1, Want: "node 4 cannot be removed: it " + advice},
			{Args: "cluster drain 4 --wait", Want: "must not be removed yet: it " + advice},
			{Args: "cluster remove 4 --wait", Code: 1, Want: advice},
			{Args: "cluster may-shrink 4", Code: 1, Want: advice},
		})
		if err := os.RemoveAll(dir + "/4/damaged/kept"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		harness.RunSteps(t, addr, []harness.Step{{Args: "audit"}, {Args: "cluster remove 4 --wait --dry-run", Want: "node 4 can be removed"}})
	})
}
