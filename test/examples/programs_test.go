//go:build integration

package examples

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
	"chronik/test/node"
)

// desk is a directory for the programs of the guides, with a node of their own.
type desk struct {
	t    *testing.T
	dir  string
	node *node.Node
}

func newDesk(t *testing.T, args ...string) *desk {
	t.Parallel()
	d := &desk{t, t.TempDir(), node.New(t, t.TempDir(), args...)}
	d.node.Start()
	return d
}

// block returns a block of the pages with the addresses of the node.
func (d *desk) block(beginning string) string {
	return strings.NewReplacer("127.0.0.1:9092", d.node.Kafka, "127.0.0.1:6092", d.node.HTTP).Replace(block(d.t, beginning))
}

// save writes the program whose first line is a comment with its file's name, and returns its path.
func (d *desk) save(comment, name string) string {
	write(d.t, d.dir, name, d.block(comment+" "+name))
	return filepath.Join(d.dir, name)
}

// shell runs commands, whose output must contain want.
func (d *desk) shell(want, commands string) {
	d.t.Helper()
	run(d.t, d.dir, want, "env", "CHRONIK_BOOTSTRAP="+d.node.Kafka, "bash", "-euo", "pipefail", "-c", commands)
}

// start runs a program until the test ends. Its output must begin with the lines of want.
func (d *desk) start(want string, command ...string) {
	t := d.t
	t.Helper()
	cmd := exec.CommandContext(testkit.Context(t, 10*time.Minute), command[0], command[1:]...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // the program may have failed
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("standard error:\n%s", &stderr)
		}
	})
	lines := bufio.NewScanner(stdout)
	for line := range strings.Lines(want) {
		// kafkajs logs the errors that it retries, such as that of a topic which is being created.
		for lines.Scan() && strings.HasPrefix(lines.Text(), `{"level":`) {
		}
		if lines.Text()+"\n" != line {
			t.Fatalf("the program printed %q, but the page shows %q", lines.Text(), line)
		}
	}
}

func (d *desk) java(name string) []string {
	return []string{"java", "-XX:TieredStopAtLevel=1", "-cp", filepath.Join(installed(d.t, "junit"), "*"), d.save("//", name)}
}

func TestHelloInJava(t *testing.T) {
	d := newDesk(t)
	d.start(d.block("en hello"), d.java("Hello.java")...)
}

func TestHelloInPython(t *testing.T) {
	d := newDesk(t)
	d.start(d.block("en hello"), filepath.Join(installed(t, "pytest"), "bin/python"), d.save("#", "hello.py"))
}

func TestHelloInGo(t *testing.T) {
	d := newDesk(t)
	program := filepath.Join(d.dir, "hello")
	run(t, node.Root(t), "", "go", "build", "-o", program, d.save("//", "hello.go")) // with chronik's franz-go
	d.start(d.block("en hello"), program)
}

func TestHelloInNode(t *testing.T) {
	d := newDesk(t)
	d.start(d.block("en hello"), "env", "NODE_PATH="+filepath.Join(installed(t, "js"), "node_modules"), "node", d.save("//", "hello.js"))
}

func TestQueueWorker(t *testing.T) {
	d := newDesk(t)
	d.shell("", d.block("chronik topic create jobs"))
	d.start(d.block("3 squared"), d.java("Worker.java")...)
	// No job is left, and one is dead.
	d.shell("", `until chronik group lag workers --partitions | grep -E '^workers +jobs +0 +3 +3 +0 .* 0 +0 +0 +0 +1\b'; do sleep 1; done`)
}

func TestKcat(t *testing.T) {
	d := newDesk(t)
	if _, err := exec.LookPath("kcat"); err != nil && os.Getenv("CHRONIK_REQUIRE_CLIENTS") != "1" {
		t.Skip("kcat is not installed; run scripts/clients.sh kcat")
	}
	d.shell(d.block("1000\n"), d.block("seq 1 1000 | kcat"))
}

func TestQueryATable(t *testing.T) {
	d := newDesk(t, "--set", "bucket=file://"+t.TempDir())
	python := filepath.Join(installed(t, "tables"), "bin/python")
	d.shell(d.block("[{'id'"), d.block("chronik topic create orders --config chronik.table")+
		d.block("until chronik table describe")+fmt.Sprintf("%q %q", python, d.save("#", "query.py")))
}
