//go:build !portable

package nodes

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// pipeline runs a command whose output is a pipe. It returns a function that reads what the pipe
// has, without blocking, since that would stop the fake time. end closes the reader, and returns
// the command's messages.
func pipeline(t testing.TB, args string) (read func() string, end func() string) {
	var fds [2]int
	if err := unix.Pipe2(fds[:], unix.O_CLOEXEC); err != nil {
		t.Fatal(err)
	}
	if err := unix.SetNonblock(fds[0], true); err != nil {
		t.Fatal(err)
	}
	var messages bytes.Buffer
	code := make(chan int, 1)
	go func() {
		out := os.NewFile(uintptr(fds[1]), "pipe")
		defer out.Close()
		code <- harness.Execute(t.Context(), strings.Fields(args), strings.NewReader(""), out, &messages)
	}()
	read = func() string {
		b := make([]byte, 4096)
		n, _ := unix.Read(fds[0], b) // -1 if the pipe is empty
		return string(b[:max(n, 0)])
	}
	return read, func() string {
		_ = unix.Close(fds[0])
		select {
		case got := <-code:
			if got != 0 {
				t.Errorf("exit code %d: %s", got, &messages)
			}
		case <-time.After(time.Minute):
			t.Fatal("the command has not ended with its reader")
		}
		return messages.String()
	}
}

func TestQueueConsumeIntoAPipe(t *testing.T) {
	const consume = "consume jobs --share -g workers"
	// A slow worker outlasts the locks of 30 s.
	for reader, pause := range map[string]time.Duration{"head": 5 * time.Second, "slow worker": 40 * time.Second} {
		t.Run(reader, func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				addr := workersNode(t)
				harness.RunSteps(t, addr, []harness.Step{{Stdin: "a\nb\nc\nd\n", Args: "produce jobs"}})
				read, end := pipeline(t, consume)
				for _, want := range []string{"a\n", "b\n"} {
					time.Sleep(pause)
					if got := read(); got != want {
						t.Errorf("the pipe has %q, want %q", got, want)
					}
				}
				if messages := end(); !strings.Contains(messages, "closed after 2 records") || strings.Count(messages, "\n") != 1 {
					t.Errorf("messages: %s", messages)
				}
				harness.RunSteps(t, addr, []harness.Step{{Args: consume + " -n 2", Want: "=c\nd\n"}})
			})
		})
	}
}

// A program may wait for the end of the command before it reads, and a group may forbid renewals.
func TestQueueConsumeDoesNotAlwaysWaitForItsReader(t *testing.T) {
	for name, c := range map[string]struct{ flags, renews string }{
		"count":      {" -n 3", "true"},
		"no renewal": {"", "false"},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				addr := workersNode(t)
				harness.RunSteps(t, addr, []harness.Step{
					{Args: "group config workers -c share.renew.acknowledge.enable=" + c.renews},
					{Stdin: "a\nb\nc\n", Args: "produce jobs"},
				})
				read, end := pipeline(t, "consume jobs --share -g workers"+c.flags)
				time.Sleep(time.Minute)
				if got := read(); got != "a\nb\nc\n" {
					t.Errorf("the pipe has %q", got)
				}
				end()
				harness.RunSteps(t, addr, []harness.Step{
					{Stdin: "d\n", Args: "produce jobs"},
					{Args: "consume jobs --share -g workers -n 1", Want: "=d\n"},
				})
			})
		})
	}
}

func TestQueueConsumeGivesBackTheJobsOfAHungReader(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const consume = "consume jobs --share -g workers"
		addr := workersNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Stdin: "a\nb\nc\n", Args: "produce jobs"}})
		read, end := pipeline(t, consume)
		time.Sleep(6 * time.Minute)
		readOther, endOther := pipeline(t, consume+" -n 2")
		time.Sleep(10 * time.Second)
		if hung, other := read(), readOther(); hung != "a\n" || other != "b\nc\n" {
			t.Errorf("the hung worker has %q, and the other %q", hung, other)
		}
		end()
		endOther()
	})
}

// Locks do not outlast a leader. Only the job that was in the pipe then may come twice.
func TestQueueConsumePrintsNoJobsWhoseLocksAreLost(t *testing.T) {
	for name, pause := range map[string]time.Duration{"short jobs": 3 * time.Second, "long jobs": 40 * time.Second} {
		t.Run(name, func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				addr, dir, stop := harness.PlainNode(t)
				harness.RunSteps(t, addr, []harness.Step{
					{Args: "group config workers -c share.auto.offset.reset=earliest"},
					{Stdin: "a\nb\nc\nd\n", Args: "produce jobs"},
				})
				read, end := pipeline(t, "consume jobs --share -g workers")
				time.Sleep(10 * time.Second)
				stop()
				harness.StartNode(t, "--data", dir, "--kafka", addr)
				got := ""
				for range 12 {
					time.Sleep(pause)
					got += read()
				}
				if messages := end(); got != "a\na\nb\nc\nd\n" {
					t.Errorf("the worker got %q: %s", got, messages)
				}
			})
		})
	}
}

// The worker holds jobs, and takes longer for one than `group pause` waits.
func TestQueuePauseStopsASlowWorkerInAPipe(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Stdin: "a\nb\nc\nd\n", Args: "produce jobs"}})
		read, end := pipeline(t, "consume jobs --share -g workers")
		work := func() (got string) {
			for range 5 {
				got += read()
				time.Sleep(10 * time.Second)
			}
			return got
		}
		time.Sleep(10 * time.Second)
		for range 7 { // more often than a job has attempts
			harness.RunSteps(t, addr, []harness.Step{{Args: "group pause workers"}, {Args: "group resume workers"}})
			time.Sleep(time.Second)
		}
		harness.RunSteps(t, addr, []harness.Step{{Args: "group pause workers"}})
		if got := work(); got != "a\n" {
			t.Errorf("in the pause, the worker got %q", got)
		}
		harness.RunSteps(t, addr, []harness.Step{{Args: "group resume workers"}})
		if got := work(); got != "b\nc\nd\n" {
			t.Errorf("after the pause, the worker got %q", got)
		}
		end()
	})
}
