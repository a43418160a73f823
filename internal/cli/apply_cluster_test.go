//go:build integration

package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"chronik/internal/cli/devcluster"
)

func TestApplyFileOnThreeNodes(t *testing.T) {
	dir, file := filepath.Join(t.TempDir(), "cluster"), filepath.Join(t.TempDir(), "state.yaml")
	const schemas = `schemas: {s: {compatibility: NONE, versions: [{version: 1, id: 9, schema: '"int"'}, {schema: '"long"'}]}}` + "\n"
	writeState(t, file, schemas+"topics: {a: {partitions: 3}, b: {replicas: 1}}")
	d := startDev(t, "--data", dir, "--schemas-port", "0", "--set", "apply.file="+file)
	d.await("3 nodes ready", 1)
	addr := kafkaAddr(t, dir, 1)
	settings, _ := os.ReadFile(filepath.Join(dir, "node-1", "node.toml"))
	web := string(regexp.MustCompile(`"http" = "(.*)"`).FindSubmatch(settings)[1])
	eventually(t, "a      3           3\nb      1           1\n", "topic", "list", "-b", addr)
	eventually(t, "no changes", "apply", file, "--dry-run", "-b", addr)
	eventually(t, "s        2        10", "schema", "list", "-b", addr)

	writeState(t, file, "topics:\n  a: {partitons: 3}")
	awaitHealth(t, web, "state.yaml:2: topics.a.partitons", true)

	writeState(t, file, "topics: {a: {config: {retention.ms: 1}}, b: {replicas: 3}, c: {}}")
	awaitHealth(t, web, "a node deletes nothing", true)
	eventually(t, "b      1           3\nc      1           3\n", "topic", "list", "-b", addr)
	runSteps(t, addr, []step{
		{args: "apply --dry-run " + file, code: 5, want: "retention.ms: (not set) -> 1\n"},
		{stdin: "topics: {d: {replicas: 1}}", args: "apply - --dry-run", code: 5, want: "replicas: 1; each partition is offline"},
		{stdin: "topics: {c: {replicas: 2}}", args: "apply - --yes", want: "copies of its records are deleted"},
	})
	eventually(t, "c      1           2\n", "topic", "list", "-b", addr)

	// A confirmation ends the problem.
	runSteps(t, addr, []step{{stdin: "topics: {a: {config: {retention.ms: 1}}}", args: "apply - --yes", want: "applied"}})
	awaitHealth(t, web, "apply_file", false)
}

func TestApplyFilesDiffer(t *testing.T) {
	dir := t.TempDir()
	addrs, err := devcluster.FreeAddresses(4)
	if err != nil {
		t.Fatal(err)
	}
	cluster, web := addrs[:2], addrs[2:]
	files := []string{filepath.Join(dir, "1.yaml"), filepath.Join(dir, "2.yaml")}
	writeState(t, files[0], "topics: {a: {config: {segment.ms: 66}}, b: {}}")
	writeState(t, files[1], "topics: {a: {config: {segment.ms: 77}}, b: {}}")
	for i, id := range []string{"1", "2"} {
		startCommand(t, "start", "--data", filepath.Join(dir, id), "--kafka", "127.0.0.1:0", "--http", web[i], "--set", "node.id="+id,
			"--set", "cluster.voters=1@"+cluster[0]+",2@"+cluster[1], "--set", "apply.file="+files[i])
	}
	awaitHealth(t, web[0], "Nodes with equal files: (1), (2)", true)
	writeState(t, files[1], "# the same state\ntopics:\n  b: {}\n  a: {config: {segment.ms: 66}}")
	awaitHealth(t, web[0], `"ok"`, true)
}
