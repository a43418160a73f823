package panics

import (
	"strings"
	"testing"
	"time"

	"chronik/internal/base/invariant"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
	"chronik/internal/testing/nodetest"
)

func TestBrokenInvariantIsReported(t *testing.T) {
	nodetest.RunAlone(t, func(t *testing.T) {
		n, _ := start(t)
		const metric = "chronik_invariant_violations_total"
		wantMetric(t, n, metric, 0)
		invariant.Catch(func() {
			for range 3 {
				invariant.Report("the start is above the end")
			}
		})
		wantMetric(t, n, metric, 3)
		time.Sleep(2 * time.Hour)
		log := n.Log.String()
		if strings.Count(log, invariant.Message) != 1 || !strings.Contains(log, "above the end") {
			t.Errorf("want one line in the log:\n%s", log)
		}
		problems := n.AwaitProblems(t, "invariant_broken").Problems
		if why := problems[0].Why; !strings.Contains(why, "3 violations, the first in panics/invariants_test.go:") {
			t.Errorf("health says %q", why)
		}
		v := nodetest.ViewOf[api.ClusterView](t, n, "/v1/cluster")
		faults := health.Faults(&v, func(*api.BrokerView) bool { return true })
		if failures := health.Failures(&v, faults, problems); len(failures) > 0 {
			t.Errorf("cluster status --check fails: %v", failures)
		}
	})
}
