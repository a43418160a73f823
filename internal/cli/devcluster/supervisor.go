package devcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/pace"
)

const (
	restartMin = 300 * time.Millisecond // pause before the restart of a node that served clients
	restartMax = 8 * time.Second        // longest pause before the restart of a node that failed to start, repeatedly
	stopMax    = time.Minute            // longer than the stop of a node with the defaults
)

// exitUsage is the exit code for an invalid configuration, after which a restart would fail again.
const exitUsage = 2

// Supervisor runs nodes and restarts those that end. The callbacks are called from several
// goroutines and must return quickly.
type Supervisor struct {
	Binary    string
	Nodes     []Node
	NoRestart bool
	Held      []*os.File                             // see Command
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
	Since time.Time     // of the last change of State
	Why   string        // how the process ended, if Restarting, Down or Stopped
	After time.Duration // the pause before the restart, if Restarting
	Code  int           // exit code of the last process; -1 if it was killed
}

// Status returns the current status of all nodes, in the order of Nodes.
func (s *Supervisor) Status() []Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []Status
	for _, n := range s.Nodes {
		all = append(all, s.mu.status[n.ID])
	}
	return all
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
		args := []string{"start", "--config", n.ConfigFile(), "--supervised"}
		line := func(line string, stderr bool) { s.Line(n.ID, line, stderr) }
		p, err := Start(Command{Binary: s.Binary, Node: n, Args: args, Held: s.Held, Orphan: syscall.SIGTERM, Line: line})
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
		if closed(p.Serves()) {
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
