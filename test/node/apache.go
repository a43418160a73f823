package node

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"chronik/internal/cli/devcluster"
)

// ApacheKafka is a broker of Apache Kafka with the options of Java that its own scripts set.
type ApacheKafka struct {
	Pid   int
	Ended <-chan struct{}
	dir   string
}

// LaunchApacheKafka starts scripts/apache-kafka.sh with KEY=VALUE settings, without waiting for the
// broker. It is killed at the end of the test.
func LaunchApacheKafka(t testing.TB, addr string, settings ...string) *ApacheKafka {
	t.Helper()
	root, dir := Root(t), t.TempDir()
	if jars, _ := filepath.Glob(filepath.Join(root, ".cache/clients/java/kafka_*.jar")); len(jars) == 0 {
		t.Fatal("Apache Kafka is not installed: run scripts/clients.sh")
	}
	_, port, _ := net.SplitHostPort(addr)
	cmd := exec.Command(filepath.Join(root, "scripts/apache-kafka.sh"), append([]string{dir, port}, settings...)...)
	cmd.SysProcAttr = devcluster.Orphaned(&syscall.SysProcAttr{}, syscall.SIGKILL)
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-ended
	})
	return &ApacheKafka{Pid: cmd.Process.Pid, Ended: ended, dir: dir}
}

// Log returns the broker's output.
func (k *ApacheKafka) Log() string {
	log, _ := os.ReadFile(filepath.Join(k.dir, "kafka.log")) // missing if the script failed before
	return string(log)
}
