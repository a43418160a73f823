//go:build integration

package smoke

import (
	"bufio"
	"debug/elf"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"chronik/internal/cli/devcluster"
	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

// Every start pays for the initialization of all packages, so a feature does its work at first use.
func TestInitializationIsSmall(t *testing.T) {
	type cost struct{ bytes, allocations int }
	usual := cost{16 << 10, 200} // of a package of ours
	exceptions := map[string]cost{
		"chronik/internal/base/config":                 {350 << 10, 2200}, // a node reads all keys
		"chronik/internal/cluster/metadata/metadatapb": {110 << 10, 200},  // generated; 0.5 KiB for each message
	}
	cmd := exec.Command(node.Binary(t), "version")
	cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	var sum cost
	for line := range strings.Lines(string(out)) {
		var name, at, took string
		var c cost
		const format = "init %s @%s ms, %s ms clock, %d bytes, %d allocs"
		if _, err := fmt.Sscanf(line, format, &name, &at, &took, &c.bytes, &c.allocations); err != nil {
			continue
		}
		sum = cost{sum.bytes + c.bytes, sum.allocations + c.allocations}
		most, ok := exceptions[name]
		if !ok {
			most = usual
		}
		if strings.HasPrefix(name, "chronik/") && (c.bytes > most.bytes || c.allocations > most.allocations) {
			t.Errorf("%s allocates %+v, want at most %+v; use sync.OnceValue", name, c, most)
		}
	}
	if sum.bytes == 0 {
		t.Errorf("the trace names no package:\n%s", out)
	}
	t.Logf("with libraries, initialization takes %d bytes in %d allocations", sum.bytes, sum.allocations)
}

// The program runs without shared libraries. Its size has no limit, because THIRD_PARTY_NOTICES
// shows each new module to reviewers.
func TestProgramIsStatic(t *testing.T) {
	program, err := elf.Open(node.Binary(t))
	if err != nil {
		t.Skipf("SKIPPED: %v", err)
	}
	defer program.Close()
	var loaded uint64
	for _, segment := range program.Progs {
		switch segment.Type {
		case elf.PT_LOAD:
			loaded += segment.Filesz
		case elf.PT_INTERP:
			t.Error("the program needs a dynamic linker")
		}
	}
	t.Logf("code and data take %.1f MB", float64(loaded)/1e6)
}

// A start makes more than half of the program resident. A node that is ready has released that.
func TestIdleNodeReleasesItsProgram(t *testing.T) {
	if _, err := os.Stat("/proc/self/smaps_rollup"); err != nil {
		t.Skipf("SKIPPED: %v", err)
	}
	binary := node.Binary(t)
	info, err := os.Stat(binary)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(binary, "start", "--data", t.TempDir(), "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0")
	cmd.SysProcAttr = devcluster.Orphaned(&syscall.SysProcAttr{}, syscall.SIGKILL)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Process.Kill(); _ = cmd.Wait() }()
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "less than a third of the program is resident", func() bool {
		rollup, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", cmd.Process.Pid))
		kB := map[string]int64{}
		for line := range strings.Lines(string(rollup)) {
			if fields := strings.Fields(line); len(fields) == 3 {
				kB[fields[0]], _ = strconv.ParseInt(fields[1], 10, 64)
			}
		}
		// Some file systems map 2 MiB at a time.
		return kB["Rss:"] > 0 && (kB["Rss:"]-kB["Anonymous:"]-kB["FilePmdMapped:"])<<10 < info.Size()/3
	})
}
