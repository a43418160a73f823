package nodes

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"

	"chronik/internal/cli/cluster"
	"chronik/internal/cli/connect"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// nodeWithOrders starts a node with the topic orders, and returns its Kafka address.
func nodeWithOrders(t testing.TB) string {
	t.Helper()
	addr, _, _ := harness.PlainNode(t)
	harness.RunSteps(t, addr, []harness.Step{{Args: "topic create orders -p 2"}})
	return addr
}

// planServer returns the address of an HTTP API that responds to every request with this status and
// body.
func planServer(t testing.TB, status int, body string) string {
	s := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = fmt.Fprint(w, body)
	}))
	return s.Listener.Addr().String()
}

// connected returns a command with the flags --bootstrap and --http.
func connected(t testing.TB, kafkaAddr, httpAddr string) (*cobra.Command, *connect.ClusterFlags) {
	t.Helper()
	cmd := &cobra.Command{}
	cmd.SetContext(t.Context())
	c := connect.AddClusterFlags(cmd)
	if err := cmd.ParseFlags([]string{"--bootstrap", kafkaAddr, "--http", httpAddr}); err != nil {
		t.Fatal(err)
	}
	return cmd, c
}

// TestResizeRestsOnItsPlan: a partition that has changed since the plan does not move.
func TestResizeRestsOnItsPlan(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := nodeWithOrders(t)
		for _, step := range [][2]string{
			{`, "partition_epoch": 0`, ""},
			{`, "partition_epoch": 7`, "orders/1 changed after the moves were planned, and did not move: run the command again"},
		} {
			epoch, want := step[0], step[1]
			plan := `{"planned": [{"topic": "orders", "partition": 0, "to": [1], "partition_epoch": 0}, {"topic": "orders", "partition": 1, "to": [1]` + epoch + `}]}`
			cmd, c := connected(t, addr, planServer(t, http.StatusOK, plan))
			if err := cluster.Resize(cmd, c, "orders", 1, false); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", plan, err, want)
			}
		}
	})
}

// TestResizePlansAgain: an election between the plan and its start is no reason to fail.
func TestResizePlansAgain(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		var plans atomic.Int32
		s := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !strings.HasPrefix(r.URL.Path, "/v1/") { // the command asks for the cluster ID
				return
			}
			_, _ = fmt.Fprintf(w, `{"planned": [{"topic": "orders", "partition": 0, "to": [1], "partition_epoch": %d}]}`, 3-plans.Add(1))
		}))
		cmd, c := connected(t, nodeWithOrders(t), s.Listener.Addr().String())
		if err := cluster.Resize(cmd, c, "orders", 1, false); err != nil || plans.Load() != 3 {
			t.Errorf("%v after %d plans, want 3", err, plans.Load())
		}
	})
}

const fullDiskPlan = `{"unmet": [{"topic": "orders", "goal": "disks", "broker": 1, "reason": "the disk of broker 1 would be more than 95 % full"}]}`

// TestMoveToFullDisk: a move does not start if its plan shows that a disk lacks space. A
// cancellation needs no plan.
func TestMoveToFullDisk(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := nodeWithOrders(t)
		for _, tc := range []struct {
			flag   string
			status int
			plan   string
			code   int
			want   string
		}{
			{"--to=1", http.StatusOK, `{}`, 0, "orders/0 moves to [1]"},
			{"--to=1", http.StatusOK, fullDiskPlan, 1, "orders/0 cannot move: the disk of broker 1 would be more than 95 % full; choose other nodes, or free space"},
			{"--to=1", http.StatusInternalServerError, `{"error": "no plan"}`, 0, "free disk space is not checked"},
			{"--cancel", http.StatusInternalServerError, `{"error": "no plan"}`, 1, "no reassignment is in progress"},
		} {
			code, stdout, stderr := harness.Run(t, "cluster", "move", "orders/0", tc.flag, "-b", addr, "--http", planServer(t, tc.status, tc.plan))
			if code != tc.code || !strings.Contains(stdout+stderr, tc.want) || code != 0 && stdout != "" {
				t.Errorf("%s with the plan %s: exit code %d, want %d with %q:\n%s%s", tc.flag, tc.plan, code, tc.code, tc.want, stdout, stderr)
			}
		}
	})
}

// TestDryRunOfRefusedMove: a dry run fails if the move would.
func TestDryRunOfRefusedMove(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := nodeWithOrders(t)
		for plan, want := range map[string]int{`{}`: 0, fullDiskPlan: 1} {
			if code, stdout, stderr := harness.Run(t, "cluster", "move", "orders/0", "--to=1", "--dry-run", "-b", addr, "--http", planServer(t, http.StatusOK, plan)); code != want {
				t.Errorf("plan %s: exit code %d, want %d:\n%s%s", plan, code, want, stdout, stderr)
			}
		}
	})
}

// TestResizeAfterOtherChecks: no replica is removed by a command whose other changes are invalid.
func TestResizeAfterOtherChecks(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := nodeWithOrders(t)
		for invalid, want := range map[string]string{"--config=retention.ms=never": "retention.ms", "--partitions=1": "add partitions"} {
			// One node cannot have two replicas, which would be the error if they came first.
			if code, stdout, stderr := harness.Run(t, "topic", "alter", "orders", "--replicas=2", invalid, "-b", addr); code != 1 || !strings.Contains(stderr, want) {
				t.Errorf("%s: exit code %d, want 1 with %q:\n%s%s", invalid, code, want, stdout, stderr)
			}
		}
	})
}

func TestResizeWarnsOfTheTopicsOwnMinimum(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		harness.RunSteps(t, nodeWithOrders(t), []harness.Step{
			{Args: "topic alter orders --config min.insync.replicas=1"},
			{Args: "topic alter orders --replicas 3", Code: 1, Want: "a single copy can acknowledge"}, // there is only one node
		})
	})
}
