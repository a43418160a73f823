package clients

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
	"chronik/test/node"
)

// archive makes the first tool leave its classes, from which other Java programs start in half the
// time.
var archive sync.Once

// tool runs one of Kafka's command-line tools by its class, and returns its standard output
// followed by its standard error.
func tool(t *testing.T, stdin, class string, args ...string) (string, error) {
	t.Helper()
	jars := filepath.Dir(installed(t, "java/*.jar"))
	alone := false
	archive.Do(func() {
		_, err := os.Stat(node.JavaArchive(jars))
		alone = err != nil
	})
	if alone {
		options := slices.DeleteFunc(node.Java(jars), func(o string) bool { return strings.HasPrefix(o, "-XX:SharedArchiveFile=") })
		cmd := exec.Command("java", slices.Concat(options, []string{"-XX:ArchiveClassesAtExit=" + node.JavaArchive(jars), class}, args)...)
		var problems strings.Builder
		cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &problems
		out, err := cmd.Output()
		return string(out) + problems.String(), err
	}
	h, err := idleHost(t, jars)
	if err != nil {
		t.Fatal(err)
	}
	defer context.AfterFunc(testkit.Context(t, 3*time.Minute), func() { _ = h.cmd.Process.Kill() })()
	code, out, err := h.run(append([]string{class, stdin}, args...))
	if err != nil {
		_ = h.cmd.Process.Kill()
		_ = h.cmd.Wait()
		return out, fmt.Errorf("the process of Kafka's tools ended: %w", err)
	}
	toolHosts.Lock()
	toolHosts.idle = append(toolHosts.idle, h)
	toolHosts.Unlock()
	if code != 0 {
		err = fmt.Errorf("exit code %d", code)
	}
	return out, err
}

// toolHost is a process that runs tools, one at a time (java/Tools.java). It ends with this
// process.
type toolHost struct {
	cmd *exec.Cmd
	in  *bufio.Writer
	out *bufio.Reader
}

var toolHosts struct {
	sync.Mutex
	idle []*toolHost
}

func idleHost(t *testing.T, jars string) (*toolHost, error) {
	toolHosts.Lock()
	defer toolHosts.Unlock()
	if n := len(toolHosts.idle); n > 0 {
		h := toolHosts.idle[n-1]
		toolHosts.idle = toolHosts.idle[:n-1]
		return h, nil
	}
	h := &toolHost{cmd: exec.Command("java", append(node.Java(jars, node.CompileJava(t, jars, "java/Tools.java")), "-Xmx256m", "Tools")...)}
	in, err := h.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := h.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	h.in, h.out = bufio.NewWriter(in), bufio.NewReader(out)
	return h, h.cmd.Start()
}

func (h *toolHost) run(texts []string) (code int32, printed string, err error) {
	request := binary.BigEndian.AppendUint32(nil, uint32(len(texts)))
	for _, text := range texts {
		request = append(binary.BigEndian.AppendUint32(request, uint32(len(text))), text...)
	}
	_, _ = h.in.Write(request) // Flush returns the error
	if err := h.in.Flush(); err != nil {
		return 0, "", err
	}
	var head struct{ Code, Size int32 }
	if err := binary.Read(h.out, binary.BigEndian, &head); err != nil {
		return 0, "", err
	}
	text := make([]byte, head.Size)
	_, err = io.ReadFull(h.out, text)
	return head.Code, string(text), err
}

func mustTool(t *testing.T, stdin, class string, args ...string) string {
	t.Helper()
	out, err := tool(t, stdin, class, args...)
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", class, strings.Join(args, " "), err, out)
	}
	return out
}
