package steady

import (
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestBackgroundWritesCountOnlyOnAQuietDisk(t *testing.T) {
	c := &Cluster{Nodes: []Node{{PID: 1}, {PID: 2}}}
	before := diskReading{device: Written{1e9, 1000}, nodes: map[int]Written{1: {5e6, 5}}}
	after := diskReading{device: Written{1.5e9, 1500}, nodes: map[int]Written{1: {105e6, 105}, 2: {50e6, 50}, 3: {48e6, 50}}}
	for foreign, want := range map[int64][2]Written{
		2e6:   {{250e6, 250}, {200e6, 200}}, // process 3 belongs to the other product
		100e6: {{100e6, 100}, {50e6, 50}},
	} {
		u := Usage{Counter: CgroupV1, Nodes: make([]NodeUsage, 2)}
		after.foreign = foreign
		if u.setDisk(c, before, after); u.Nodes[0].Written != want[0] || u.Nodes[1].Written != want[1] {
			t.Errorf("others wrote %d bytes: got %+v, want %+v", foreign, u.Nodes, want)
		}
	}
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestCgroupFiles(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{
		"io.max":                          "",
		"io.stat":                         "8:16 rbytes=1 wbytes=2 rios=3 wios=4\n8:1 rbytes=5 wbytes=4096 rios=7 wios=8 dbytes=9 dios=1\n",
		"blkio.throttle.io_service_bytes": "8:16 Write 2\n8:1 Read 5\n8:1 Write 4096\nTotal 4103\n",
		"blkio.throttle.io_serviced":      "8:1 Read 7\n8:1 Write 8\nTotal 15\n",
	} {
		writeFile(t, filepath.Join(dir, name), content)
	}
	for _, c := range []struct {
		counter Counter
		limited bool
		rule    string
	}{{CgroupV1, true, ""}, {CgroupV2, true, "8:1 wbps=125000000 wiops=3000"}, {CgroupV2, false, "8:1 wbps=max wiops=max"}} {
		g := cgroups{counter: c.counter, disk: "8:1", byPID: map[int]cgroup{7: {dir: dir}}}
		if got, err := g.written(7); err != nil || got != (Written{4096, 8}) {
			t.Errorf("%s: %+v, %v", c.counter, got, err)
		}
		if err := g.limit(c.limited); err != nil {
			t.Fatal(err)
		}
		if rule, err := os.ReadFile(filepath.Join(dir, "io.max")); err != nil || string(rule) != c.rule {
			t.Errorf("%+v: io.max is %q, %v", c, rule, err)
		}
	}
}

func TestFallbackLeavesNoCgroup(t *testing.T) {
	root := t.TempDir()
	writeFile(t, filepath.Join(root, "blkio", "tasks"), "")
	g, err := openCgroups(root, "8:1", []int{os.Getpid()}) // a new directory has no files of a cgroup
	left, _ := filepath.Glob(filepath.Join(root, "blkio", "chronik*"))
	if err != nil || g.counter != ProcIO || len(left) > 0 {
		t.Errorf("counter %s, %v; left %v", g.counter, err, left)
	}
}

func TestParseStat(t *testing.T) {
	if pid, cpu, user := parseStat("42 (a) b) S 1 42 42 0 -1 4194560 9 9 9 9 100 20 3 1 20 0 1"); pid != 42 || cpu != 1240*time.Millisecond || !user {
		t.Errorf("a process: %d, %v, %t", pid, cpu, user)
	}
	if _, _, user := parseStat("9 (kworker/0:1) I 2 0 0 0 -1 69238880 0 0 0 0 0 7 0 0 20 0 1"); user {
		t.Error("a thread of the kernel counts as a program")
	}
}

func TestChangedFiles(t *testing.T) {
	dir, since := t.TempDir(), time.Unix(1e9, 0)
	for name, age := range map[string]time.Duration{
		"checkpoint": 0, "wal/1.wal": 0, "partitions/a-0/0.log": 0, "partitions/a-0/0.index": 0,
		"partitions/a-0/leader-epochs": time.Second, "partitions/a-1/5.snapshot": 0,
	} {
		writeFile(t, filepath.Join(dir, name), "x")
		if err := os.Chtimes(filepath.Join(dir, name), since, since.Add(-age)); err != nil {
			t.Fatal(err)
		}
	}
	var u NodeUsage
	want := map[string]int{"checkpoint": 1, ".wal": 1, ".log": 1, ".index": 1, ".snapshot": 1}
	if err := u.countFiles(dir, since); err != nil || !maps.Equal(u.Files, want) || u.Beside != 2 {
		t.Errorf("%+v, %v", u, err)
	}
}
