//go:build integration

package cli

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/exit"
)

// produce fails if no record is acknowledged within --timeout, even if the input continues.
func TestProduceTimeout(t *testing.T) {
	for name, refuse := range map[string]func(c *kfake.Cluster){
		"no leader": func(c *kfake.Cluster) {
			c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotLeaderForPartition, Count: -1})
		},
		"connections end": func(c *kfake.Cluster) {
			c.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
				c.KeepControl()
				return nil, fmt.Errorf("cut"), true
			})
		},
	} {
		c, _ := fakeCluster(t)
		refuse(c)
		in, more := io.Pipe()
		go func() { _, _ = io.WriteString(more, "a\nb\n") }()
		var out, errs bytes.Buffer
		code := Main([]string{"produce", "t", "--timeout", "1s"}, in, &out, &errs)
		if code != exit.Failure || !strings.Contains(errs.String(), "2 of 2 records were not acknowledged; first error: standard input, line 1: no record acknowledged within --timeout 1s") {
			t.Errorf("%s: exit code %d, %s", name, code, &errs)
		}
		_ = more.Close()
	}
}

// After an interrupt, produce still sends the lines that it has read.
func TestProduceIsInterrupted(t *testing.T) {
	c, _ := fakeCluster(t)
	asked := c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotEnoughReplicas, Count: 3}) // takes a while
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), exe, "produce", "t")
	cmd.Env = append(os.Environ(), "CHRONIK_TEST_MAIN=1")
	var errs bytes.Buffer
	cmd.Stderr = &errs
	in, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err == nil {
		_, err = io.WriteString(in, "last\n")
	}
	if err == nil {
		err = asked.Wait(t.Context(), 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	_ = cmd.Process.Signal(syscall.SIGINT)
	_ = cmd.Wait()
	if code := cmd.ProcessState.ExitCode(); code != exit.Failure || !strings.Contains(errs.String(), "interrupted before the end of the input, after 1 record") {
		t.Errorf("exit code %d, %s", code, &errs)
	}
	if _, out, _ := run("consume", "t", "--from", "-1"); !strings.Contains(out, "last\n") {
		t.Error(out)
	}
}
