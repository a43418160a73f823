package nodes

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// produce fails if no record is acknowledged within --timeout, even if the input continues.
func TestProduceTimeout(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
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
			c, _ := harness.FakeCluster(t)
			refuse(c)
			in, more := io.Pipe()
			go func() { _, _ = io.WriteString(more, "a\nb\n") }()
			var out, errs bytes.Buffer
			code := harness.Execute(t.Context(), []string{"produce", "t", "--timeout", "1s"}, in, &out, &errs)
			if code != exit.Failure || !strings.Contains(errs.String(), "2 of 2 records were not acknowledged; first error: standard input, line 1: no record acknowledged within --timeout 1s") {
				t.Errorf("%s: exit code %d, %s", name, code, &errs)
			}
			_ = more.Close()
		}
	})
}
