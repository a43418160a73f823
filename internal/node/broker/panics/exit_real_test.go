//go:build integration

package panics

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// Each case runs in a child process.
func TestPanicBeyondTheBorder(t *testing.T) {
	const variable = "CHRONIK_TEST_PANIC"
	cases := map[string]struct {
		caller, why string
		request     func(*testing.T, *nodetest.Node)
	}{
		"append for Kafka": {"(*Partition).prepare", "cluster/replica/", func(t *testing.T, n *nodetest.Node) {
			nodetest.ProduceTo(t, n, "t", 0, 1)
		}},
		"append for HTTP": {"(*Partition).prepare", "cluster/replica/", func(t *testing.T, n *nodetest.Node) {
			n.Request(t, "POST /v1/topics/t/records", `{"value":"x"}`)
		}},
		"lock in a scrape": {"(*Receiver).Stats", "a lock of shared state", func(t *testing.T, n *nodetest.Node) {
			n.Get(t, "/metrics")
		}},
	}
	if name := os.Getenv(variable); name != "" {
		nodetest.RunAlone(t, func(t *testing.T) {
			n, bug := start(t)
			nodetest.CreateTopic(t, kadm.NewClient(n.Client(t)), "t", 1)
			bug.set(1, cases[name].caller)
			cases[name].request(t, n)
		})
		return
	}
	for name, c := range cases {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), variable+"="+name)
		out, err := child.CombinedOutput()
		failed, _ := errors.AsType[*exec.ExitError](err)
		_, reason, _ := strings.Cut(string(out), "panic: "+testkit.Injected+"\n")
		reason, _, _ = strings.Cut(reason, "\n")
		if failed == nil || failed.ExitCode() != 2 || !strings.Contains(reason, c.why) {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
	}
}
