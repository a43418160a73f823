package devcluster

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/lists"
	"chronik/internal/base/pace"
)

const (
	restartMin = 300 * time.Millisecond // pause before the restart of a node that served clients
	restartMax = 8 * time.Second        // longest pause before the restart of a node that failed to start, repeatedly
	stopMax    = time.Minute            // longer than a node with default settings takes to stop
)

// exitUsage is the exit code for an invalid configuration, after which a restart would fail again.
const exitUsage = 2

// crashReport matches the first line that Go's runtime prints about a crash.
var crashReport = regexp.MustCompile(`^(panic|fatal error|SIG[A-Z]+): `)

// Supervisor runs nodes and restarts those that end. The callbacks are called from several
// goroutines and must return quickly.
type Supervisor struct {
	Binary    string
	Nodes     []Node
	NoRestart bool
	Held      []*os.File                             // files that stay open in each node's process; see Command.Held
	Changed   func(Status)                           // called when the state of a node has changed
	Line      func(id int, line string, stderr bool) // called for each line of output

	mu struct {
		sync.Mutex
		status map[int]Status
	}
}

// State is the state of a node.
type State string

// The states.
const (
	Starting   State = "starting"
	Serving    State = "serves"
	Restarting State = "restarts"
	Down       State = "down"
	Stopping   State = "stops"
	Stopped    State = "stopped"
)

// Status is a node's state with its details.
type Status struct {
	Node  Node
	State State
	Pid   int           // while Starting, Serving or Stopping
	Since time.Time     // when State last changed
	Why   string        // how the process ended, if Restarting, Down or Stopped
	After time.Duration // the pause before the restart, if Restarting
	Code  int           // exit code of the last process; -1 if it was killed
}

// Status returns the current status of all nodes, in the order of Nodes.
func (s *Supervisor) Status() []Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return lists.Map(s.Nodes, func(n Node) Status { return s.mu.status[n.ID] })
}

func (s *Supervisor) set(st Status) {
	st.Since = time.Now()
	s.mu.Lock()
	s.mu.status[st.Node.ID] = st
	s.mu.Unlock()
	s.Changed(st)
}

// ErrAllDown is returned by Run once all nodes have ended and none is restarted.
var ErrAllDown = errors.New("all nodes are down")

// Run runs all nodes and returns once all have ended. It stops them when ctx ends, and then kills
// them when kill is closed. If a node refuses its configuration, Run stops the others and returns
// the node's error.
func (s *Supervisor) Run(ctx context.Context, kill <-chan struct{}) error {
	s.mu.Lock()
	s.mu.status = map[int]Status{}
	s.mu.Unlock()
	run, cancel := context.WithCancel(ctx)
	defer cancel()
	errs := make([]error, len(s.Nodes))
	var group sync.WaitGroup
	for i, n := range s.Nodes {
		group.Go(func() {
			errs[i] = s.keep(run, kill, n)
			if errs[i] != nil && !errors.Is(errs[i], ErrAllDown) {
				cancel()
			}
		})
	}
	group.Wait()
	errs = slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, ErrAllDown) })
	if err := errors.Join(errs...); err != nil || ctx.Err() != nil {
		return err
	}
	return ErrAllDown
}

// keep runs one node until run ends or the node must not be restarted.
func (s *Supervisor) keep(run context.Context, kill <-chan struct{}, n Node) error {
	st := Status{Node: n}
	for failures := 0; run.Err() == nil; failures++ {
		line := func(line string, stderr bool) { s.Line(n.ID, line, stderr) }
		p, err := Start(Command{Binary: s.Binary, Node: n, Held: s.Held, Supervised: true, Line: line})
		if err != nil {
			return err
		}
		st.State, st.Pid, st.Why = Starting, p.Pid(), ""
		s.set(st)
		select {
		case <-p.Serves():
			st.State = Serving
			s.set(st)
		case <-p.Ended():
		case <-run.Done():
		}
		select {
		case <-p.Ended():
		case <-run.Done():
			return s.end(p, st, kill)
		}
		st.Pid, st.Code, st.Why = 0, p.ExitCode(), p.Outcome()
		if st.Code == exitUsage {
			st.State = Down
			s.set(st)
			return fmt.Errorf("node %d: %s", n.ID, p.lastLine())
		}
		if s.NoRestart {
			st.State = Down
			s.set(st)
			return ErrAllDown
		}
		if chans.Closed(p.Serves()) {
			failures = 0
		}
		st.State, st.After = Restarting, pace.Backoff(restartMin, restartMax, failures)
		s.set(st)
		clock.Sleep(run, clock.System{}, st.After)
	}
	st.State = Stopped
	s.set(st)
	return nil
}

// end stops a process with SIGTERM, or with SIGKILL after stopMax or when kill is closed. SIGCONT
// resumes a suspended process, so that it can handle SIGTERM.
func (s *Supervisor) end(p *Process, st Status, kill <-chan struct{}) error {
	st.State = Stopping
	s.set(st)
	p.Signal(syscall.SIGTERM)
	p.Signal(syscall.SIGCONT)
	select {
	case <-p.Ended():
	case <-kill:
		p.Kill()
	case <-time.After(stopMax):
		p.Kill()
	}
	st.State, st.Pid, st.Code, st.Why = Stopped, 0, p.ExitCode(), p.Outcome()
	s.set(st)
	return nil
}

// Command is a process to start.
type Command struct {
	Binary string
	Node   Node
	Args   []string   // nil means start --config node.toml
	Env    []string   // in addition to Environ
	Held   []*os.File // files that stay open in the process until it ends
	// Supervised makes the node stop cleanly when this process ends, on any system. The node's
	// standard input is a pipe, whose other end only this process has.
	Supervised bool
	// Orphan is the signal that Linux sends to the process when its parent ends; 0 for none.
	// Other systems have no such signal, so a node that asks for one is supervised there.
	Orphan syscall.Signal
	// Line is called for each line of output, from two goroutines; stderr reports whether it was
	// written to standard error. May be nil.
	Line func(line string, stderr bool)
}

// Process is a node's process.
type Process struct {
	Node Node

	cmd    *exec.Cmd
	serves chan struct{}
	ended  chan struct{}
	err    error                  // the result of Wait; set before ended is closed
	last   atomic.Pointer[string] // the last line on standard error
	crash  atomic.Pointer[string] // the first line that matches crashReport
}

// Environ returns the environment of this process without the variables that would override the
// node's own settings.
func Environ() []string {
	dropped := map[string]bool{config.EnvConfig: true}
	for _, key := range ownKeys {
		dropped[config.EnvPrefix+strings.ToUpper(strings.ReplaceAll(key, ".", "_"))] = true
	}
	return slices.DeleteFunc(os.Environ(), func(e string) bool {
		name, _, _ := strings.Cut(e, "=")
		return dropped[name] || strings.HasPrefix(name, config.KafkaPrefix)
	})
}

// KafkaVariables returns the sorted names of the KAFKA_* variables, which [Environ] leaves out.
func KafkaVariables() (names []string) {
	for _, e := range os.Environ() {
		if name, _, _ := strings.Cut(e, "="); strings.HasPrefix(name, config.KafkaPrefix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Start starts a node in a new process group, so that it does not receive the SIGINT of a Ctrl-C at
// the terminal.
func Start(c Command) (*Process, error) {
	args := c.Args
	if args == nil {
		args = []string{"start", "--config", c.Node.ConfigFile()}
	}
	supervised := c.Supervised || c.Orphan != 0 && !signalsOrphans
	if supervised {
		args = append(slices.Clip(args), "--supervised")
	}
	p := &Process{Node: c.Node, cmd: exec.Command(c.Binary, args...), serves: make(chan struct{}), ended: make(chan struct{})}
	p.cmd.Env, p.cmd.ExtraFiles = append(Environ(), c.Env...), c.Held
	p.cmd.SysProcAttr = Orphaned(&syscall.SysProcAttr{Setpgid: true}, c.Orphan)
	line := c.Line
	if line == nil {
		line = func(string, bool) {}
	}
	if supervised {
		if _, err := p.cmd.StdinPipe(); err != nil { // cmd keeps it open until the process has ended
			return nil, fmt.Errorf("start node %d: %w", c.Node.ID, err)
		}
	}
	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("start node %d: %w", c.Node.ID, err)
	}
	stderr, err := p.cmd.StderrPipe()
	if err != nil {
		return nil, fmt.Errorf("start node %d: %w", c.Node.ID, err)
	}
	if err := p.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start node %d: %w", c.Node.ID, err)
	}
	go p.follow(stdout, stderr, line)
	return p, nil
}

// follow reads the output of the process until it ends.
func (p *Process) follow(stdout, stderr io.Reader, line func(string, bool)) {
	var errorReader sync.WaitGroup
	errorReader.Go(func() {
		eachLine(stderr, func(s string) {
			p.last.Store(&s)
			if crashReport.MatchString(s) {
				p.crash.CompareAndSwap(nil, &s)
			}
			line(s, true)
		})
	})
	first := true
	eachLine(stdout, func(s string) {
		if first && strings.Contains(s, " serves ") {
			close(p.serves)
		}
		first = false
		line(s, false)
	})
	errorReader.Wait()
	p.err = p.cmd.Wait()
	close(p.ended)
}

// eachLine calls line for each line of r. Lines longer than 16 KiB are split.
func eachLine(r io.Reader, line func(string)) {
	in := bufio.NewReaderSize(r, 16<<10)
	for {
		text, err := in.ReadSlice('\n')
		if s := string(bytes.TrimRight(text, "\r\n")); s != "" {
			line(s)
		}
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return
		}
	}
}

// Pid returns the process ID.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Serves returns a channel that is closed once the node serves clients.
func (p *Process) Serves() <-chan struct{} { return p.serves }

// Ended returns a channel that is closed once the process has ended.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// ExitCode returns the exit code; -1 if the process was killed or is running.
func (p *Process) ExitCode() int {
	if !chans.Closed(p.ended) {
		return -1
	}
	return p.cmd.ProcessState.ExitCode()
}

// Outcome describes how the process ended. After a failure, it contains the last line of standard
// error, and after a crash its cause.
func (p *Process) Outcome() string {
	if !chans.Closed(p.ended) {
		return "running"
	}
	how := p.cmd.ProcessState.String()
	if crash := p.crash.Load(); crash != nil {
		return "crashed: " + *crash
	}
	if last := p.last.Load(); last != nil && p.ExitCode() > 0 {
		how += ": " + *last
	}
	return how
}

// AwaitServing returns once the node serves clients. It returns an error if the process ends
// before, or after the limit.
func (p *Process) AwaitServing(limit time.Duration) error {
	select {
	case <-p.serves:
		return nil
	case <-p.ended:
		if chans.Closed(p.serves) {
			return nil
		}
		return fmt.Errorf("node %d ended during its start: %s", p.Node.ID, p.Outcome())
	case <-time.After(limit):
		return fmt.Errorf("node %d does not serve after %v; last log line: %s", p.Node.ID, limit, p.lastLine())
	}
}

func (p *Process) lastLine() string {
	if last := p.last.Load(); last != nil {
		return *last
	}
	return "none"
}

// Signal sends a signal. It does nothing if the process has ended.
func (p *Process) Signal(s syscall.Signal) {
	if !chans.Closed(p.ended) {
		_ = p.cmd.Process.Signal(s) // an error means that the process has just ended
	}
}

// Kill kills the process and returns once it has ended.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.ended
}

// Stop sends SIGTERM, and kills the process after the limit. It returns the error of its exit.
func (p *Process) Stop(limit time.Duration) error {
	p.Signal(syscall.SIGTERM)
	select {
	case <-p.ended:
		return p.err
	case <-time.After(limit):
		p.Kill()
		return fmt.Errorf("node %d was killed: still running %v after SIGTERM", p.Node.ID, limit)
	}
}

// Thaw resumes a suspended process.
func (p *Process) Thaw() { p.Signal(syscall.SIGCONT) }
