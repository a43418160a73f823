//go:build integration

package nodes

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/dev/demo"
	"chronik/internal/testing/clitest/harness"
)

// A second run in the same directory continues the shop.
func TestDevDemo(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	t.Setenv(connect.EnvCommandConfig, filepath.Join(dir, "secure", "admin.properties"))
	orders := 0
	for run := range 2 {
		d := startDev(t, "--data", dir, "--nodes", "1", "--demo", "--secure", "--schemas-port", "0")
		d.await("trace key="+demo.FirstOrder, 1)
		t.Setenv(connect.EnvBootstrap, strings.TrimPrefix(kafkaAddr(t, dir, 1), "sasl+tls://"))
		trace := harness.Eventually(t, `carrier`, "trace", "key="+demo.FirstOrder)
		for _, once := range []string{demo.Orders, demo.Payments, "amount_cents"} {
			if strings.Count(trace, once) != 1 {
				t.Errorf("run %d: want %s once in the trace:\n%s", run, once, trace)
			}
		}
		harness.Eventually(t, "rejected by a member", "queue", "dead", demo.Mailer)
		// The directory may have the user's own groups and transactions.
		for _, list := range []string{"group", "txn"} {
			_, rows, _ := strings.Cut(harness.Eventually(t, "shop.", list, "list"), "\n")
			for row := range strings.Lines(rows) {
				if !strings.HasPrefix(row, "shop.") {
					t.Errorf("run %d: the shop uses the %s %s", run, list, row)
				}
			}
		}
		if run == 0 {
			orders = strings.Count(harness.Eventually(t, "order-", "consume", demo.Orders, "--from", "start"), "\n")
		} else {
			harness.Eventually(t, "amount_cents", "search", demo.Payments, fmt.Sprint("key=order-", 1001+orders+1))
		}
		_ = d.cmd.Process.Signal(syscall.SIGTERM)
		if code := d.end(); code != 0 || strings.Contains(d.said(), "demo: ") {
			t.Fatalf("run %d: exit code %d", run, code)
		}
	}
}
