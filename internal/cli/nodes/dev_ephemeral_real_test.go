//go:build integration

package nodes

import (
	"bufio"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// Two ephemeral clusters run at once without flags for ports. Each ends and leaves no data after
// kill -9: one of its parent, the other of `chronik dev` itself.
func TestDevEphemeralEnds(t *testing.T) {
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	tmp := t.TempDir()
	var victims []*exec.Cmd
	for _, script := range []string{`"$0" dev --ephemeral --nodes 1; exit`, `exec "$0" dev --ephemeral`} {
		cmd := exec.Command("sh", "-c", script, exe)
		cmd.Env = append(os.Environ(), "CHRONIK_TEST_MAIN=1", "TMPDIR="+tmp)
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Kill() })
		victims = append(victims, cmd)
		var said struct {
			Bootstrap, HTTP, Schemas string
			Nodes                    []struct{ Data string }
		}
		line, _ := bufio.NewReader(out).ReadBytes('\n')
		if err := json.Unmarshal(line, &said); err != nil || said.HTTP == "" || said.Schemas == "" || filepath.Dir(filepath.Dir(said.Nodes[0].Data)) != tmp {
			t.Fatalf("first line %q: %v", line, err)
		}
		harness.RunSteps(t, said.Bootstrap, []harness.Step{{Args: "topic create orders", Code: exit.OK, Want: "created"}})
	}
	for i, cmd := range victims {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		testkit.Eventually(t, "the data is removed", func() bool {
			left, _ := os.ReadDir(tmp)
			return len(left) == len(victims)-1-i
		})
	}
}

// A test may use the file's topics as soon as it has the addresses, and gets none for a wrong file.
func TestDevEphemeralAwaitsApplyFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "state.yaml")
	harness.WriteState(t, file, `{topics: {orders: {partitions: 4}}, schemas: {s: {versions: {schema: '"long"'}}}}`)
	d := startDev(t, "--ephemeral", "--nodes", "1", "--set", "apply.file="+file)
	d.await(`{"bootstrap":`, 1)
	addr := regexp.MustCompile(`"bootstrap":"(.*?)"`).FindStringSubmatch(d.said())[1]
	harness.RunSteps(t, addr, []harness.Step{{Args: "apply --dry-run " + file, Want: "=no changes\n"}})

	harness.WriteState(t, file, "topics: {orders: {replicas: 2}}")
	d = startDev(t, "--ephemeral", "--nodes", "1", "--set", "apply.file="+file)
	code := d.end()
	if said := d.said(); code != exit.Failure || strings.Contains(said, `"bootstrap"`) ||
		!strings.Contains(said, "state.yaml:1: topics.orders: ") || !strings.Contains(said, "apply.file cannot be applied") {
		t.Errorf("exit code %d:\n%s", code, said)
	}
}

func TestDevRemovesOnlyItsOwn(t *testing.T) {
	dir := t.TempDir()
	code, _, errs := harness.Run(t, "dev", "--remove-at-end", dir)
	if _, err := os.Stat(dir); err != nil || code == exit.OK {
		t.Errorf("exit code %d, %s; %v", code, errs, err)
	}
}
