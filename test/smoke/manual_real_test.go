//go:build integration

package smoke

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"chronik/internal/cli/devcluster"
	"chronik/internal/testing/testkit"
	"chronik/test/lib/guide"
	"chronik/test/lib/node"
)

// runnable are the pages that work on one machine, from top to bottom.
var runnable = []string{
	"docs/operate/security.md",
	"docs/operate/tls.md",
	"docs/operate/roles.md",
	"docs/operate/key-stores.md",
	"docs/operate/nodes.md",
	"docs/operate/disks.md",
	"docs/operate/full-disk.md",
	"docs/operate/lost-majority.md",
	"docs/operate/verify.md",
	"docs/operate/recovery.md",
	"docs/operate/delete-customer.md",
	"docs/features/schemas.md",
	"docs/features/queues.md",
	"docs/features/tiering.md",
	"docs/features/tables.md",
	"docs/features/http-records.md",
	"docs/features/region.md",
	"docs/features/zones.md",
	"docs/features/search.md",
	"docs/features/records.md",
	"docs/operate/troubleshooting.md",
	"docs/operate/apply.md",
	"docs/operate/monitoring.md",
	"docs/deploy/sizing.md",
	"docs/features/forks.md",
	"docs/features/console.md",
	"docs/deploy/production.md",
}

// The sh blocks of the pages work as they stand, and print what the pages show. The first blocks
// of a page each start a node or a cluster, or else the page gets that of the README. The other
// blocks run in one shell, as in the reader's second terminal.
func TestManual(t *testing.T) {
	binary := node.Binary(t)
	for _, page := range runnable {
		t.Run(filepath.Base(page), func(t *testing.T) {
			if !*guide.Record {
				t.Parallel()
			}
			r := newReader(t, binary)
			steps := guide.Steps(t, page)
			if !startsServer.MatchString(steps[0].Commands) {
				r.serve(guide.Step{Commands: "make run\n"})
			}
			for ; len(steps) > 0 && startsServer.MatchString(steps[0].Commands); steps = steps[1:] {
				r.serve(steps[0])
			}
			r.run(steps)
		})
	}
}

// A new reader keeps the README's cluster, with its topics and its killed node, for the next pages.
func TestFirstPagesInOrder(t *testing.T) {
	if !*guide.Record {
		t.Parallel()
	}
	r := newReader(t, node.Binary(t))
	readme := guide.Steps(t, "README.md")
	r.serve(guide.Step{Commands: "make run\n"})
	r.run(readme[1:]) // the first block also has "make test"
	// The node restarts while the reader turns the page. The write waits for the failover.
	r.run([]guide.Step{{Commands: "echo again | chronik produce greetings\nchronik cluster status --wait\n"}})
	r.run(guide.Steps(t, "docs/start/tutorial.md")[1:])
	r.run(guide.Steps(t, "docs/start/programs.md"))
	r.run(guide.Steps(t, "docs/start/concepts.md"))
}

var (
	startsServer = regexp.MustCompile(`(?m)^(make run|chronik dev|chronik start)\b([^#&\n]*)(#.*)?\n\z`)
	runRecipe    = regexp.MustCompile(`(?m)^run: build\b.*\n\t@?(.*)$`)
	isReady      = regexp.MustCompile(`Kafka clients connect to | serves Kafka on `)
	loopback     = regexp.MustCompile(`127\.0\.0\.1:\d+`)
)

// reader follows a page in a directory of its own. Its servers have free ports, so it translates
// the page's addresses in commands, and translates them back in the output.
type reader struct {
	t     *testing.T
	dir   string
	addrs map[string]string // the real address for each one on the page
	// translate, if set, adapts the commands of a step that are meant for other machines.
	translate func(commands string) string
}

func newReader(t *testing.T, binary string) *reader {
	r := &reader{t: t, dir: t.TempDir(), addrs: map[string]string{}}
	if err := os.Mkdir(filepath.Join(r.dir, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(binary, filepath.Join(r.dir, "bin", "chronik")); err != nil {
		t.Fatal(err)
	}
	return r
}

// real returns the address that stands for one on the page; at its first use, a free one.
func (r *reader) real(addr string) string {
	if r.addrs[addr] == "" {
		r.addrs[addr] = addr
		if !*guide.Record {
			r.addrs[addr] = node.FreeAddr(r.t)
		}
	}
	return r.addrs[addr]
}

// shell returns a command that runs script in dir, without the developer's CHRONIK_ variables.
// The end of the test and the time limit send SIGTERM to all processes of the script.
func shell(t *testing.T, dir, script string) *exec.Cmd {
	cmd := exec.CommandContext(testkit.Context(t, 3*node.Patience), "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = dir
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "CHRONIK_") })
	cmd.SysProcAttr = devcluster.Orphaned(&syscall.SysProcAttr{Setpgid: true}, syscall.SIGTERM)
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	return cmd
}

// serve runs a block that ends with a server, until the test ends.
func (r *reader) serve(s guide.Step) {
	t, m := r.t, startsServer.FindStringSubmatch(s.Commands)
	before, command := strings.TrimSuffix(s.Commands, m[0]), "bin/"+m[1]+m[2]
	if m[1] == "make run" {
		recipe := runRecipe.FindStringSubmatch(guide.Read(t, "Makefile"))
		if recipe == nil {
			t.Fatal("the Makefile has no target run")
		}
		command = recipe[1]
	}
	switch {
	case m[1] == "chronik start" && strings.Contains(command, "--kafka "):
		r.start(s, before+"exec "+loopback.ReplaceAllStringFunc(command+" --http 127.0.0.1:6092", r.real))
	case m[1] == "chronik start":
		r.start(s, before+"exec "+command+" --kafka "+r.real("127.0.0.1:9092")+" --http "+r.real("127.0.0.1:6092"))
	case *guide.Record:
		r.start(s, before+"exec "+command)
	default:
		r.start(s, before+"exec "+command+" --kafka-port 0 --cluster-port 0 --http-port 0 --schemas-port 0")
		r.learnPorts(strings.Fields(command))
	}
}

// learnPorts notes which ports the nodes of `chronik dev` have instead of those that args ask for.
func (r *reader) learnPorts(args []string) {
	value := func(flag string) string {
		if i := slices.Index(args, flag); i >= 0 {
			return args[i+1]
		}
		return ""
	}
	files, _ := filepath.Glob(filepath.Join(r.dir, cmp.Or(value("--data"), "chronik-dev"), "node-?", "node.toml"))
	for i, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			r.t.Fatal(err)
		}
		for key, first := range map[string]string{
			"kafka":          cmp.Or(value("--kafka-port"), "9092"),
			"cluster.listen": cmp.Or(value("--cluster-port"), "9291"),
			"http":           cmp.Or(value("--http-port"), "6092"),
			"schemas":        cmp.Or(value("--schemas-port"), "8081"),
		} {
			port, _ := strconv.Atoi(first) // the server has accepted it
			_, rest, _ := strings.Cut(string(text), strconv.Quote(key)+" = ")
			r.addrs[fmt.Sprintf("127.0.0.1:%d", port+i)] = loopback.FindString(rest)
		}
	}
}

// start runs the server of a step until the test ends, and waits until it is ready.
func (r *reader) start(s guide.Step, script string) {
	t := r.t
	cmd := shell(t, r.dir, script)
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	ready, ended := make(chan struct{}, 1), make(chan struct{})
	go func() {
		defer close(ended)
		for lines := bufio.NewScanner(io.TeeReader(stdout, &log)); lines.Scan(); {
			if isReady.MatchString(lines.Text()) {
				ready <- struct{}{}
			}
		}
	}()
	t.Cleanup(func() {
		_ = cmd.Cancel() // the process may have exited
		<-ended
		_ = cmd.Wait() // a busy machine can exceed the time for a clean stop
		node.FailOnViolations(t, log.String())
		s.Check(t, log.String())
		if t.Failed() {
			t.Logf("%s:\n%s", script, &log)
		}
	})
	select {
	case <-ready:
	case <-ended:
		t.Fatal("the server ended before it was ready")
	}
}

// prelude begins the reader's shell. A busy machine can exceed the commands' default time limit.
// Jobs in the background end with the shell.
const prelude = `exec 2>&1
PATH=$PWD/bin:$PATH
chronik() { case "$*" in cert*|start*|recover*|"tier check"*) command chronik "$@";; *) command chronik "$@" --timeout %v;; esac; }
trap 'trap "" TERM; kill 0; wait' EXIT
`

// run runs the steps in one shell, which stops at the first command that fails.
func (r *reader) run(steps []guide.Step) {
	const separator = "--- end of step ---"
	t, script := r.t, ""
	for _, s := range steps {
		commands := strings.ReplaceAll(loopback.ReplaceAllStringFunc(s.Commands, r.real), "kafka:9092", r.addrs["kafka:9092"])
		if r.translate != nil {
			commands = r.translate(commands)
		}
		script += commands + "echo; echo '" + separator + "'\n"
	}
	cmd := shell(t, r.dir, fmt.Sprintf(prelude, testkit.Stretch(node.Patience))+script)
	bootstrap := []string{r.real("127.0.0.1:9092")}
	for _, other := range []string{"127.0.0.1:9093", "127.0.0.1:9094"} {
		if r.addrs[other] != "" {
			bootstrap = append(bootstrap, r.addrs[other])
		}
	}
	cmd.Env = append(cmd.Env, "CHRONIK_BOOTSTRAP="+strings.Join(bootstrap, ","))
	stdout, err := cmd.Output()
	back := []string{r.dir, "/home/me"}
	for shown, real := range r.addrs {
		back = append(back, real, shown)
	}
	printed := strings.NewReplacer(back...).Replace(string(stdout))
	t.Logf("output:\n%s", printed)
	outputs := strings.Split(printed, "\n"+separator+"\n")
	for i, output := range outputs[:min(len(outputs)-1, len(steps))] {
		steps[i].Check(t, output)
	}
	if err != nil || len(outputs) <= len(steps) {
		t.Fatalf("%v in:\n%s", err, steps[min(len(outputs), len(steps))-1].Commands)
	}
}

// The relay of the guide needs librdkafka.
func TestOutboxPage(t *testing.T) {
	python := filepath.Join(node.Root(t), ".cache/clients/pytest/bin/python")
	if _, err := os.Stat(python); err != nil {
		testkit.Missing(t, "%v; run scripts/clients.sh pytest", err)
	}
	r := newReader(t, node.Binary(t))
	r.translate = strings.NewReplacer("python3", python).Replace
	r.serve(guide.Step{Commands: "make run\n"})
	r.run(guide.Steps(t, "docs/features/outbox.md"))
}
