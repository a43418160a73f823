package intake_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
	"chronik/internal/testing/nodetest"
)

func TestOperatorSeesWhatProducersWaitFor(t *testing.T) {
	for _, c := range []struct {
		name        string
		nodes       int
		why, series string
	}{
		{"the disk", 1, "they wait for its disk", `broker="1",cause="disk"`},
		{"a follower", 3, "they wait for its follower on node 3", `broker="3",cause="follower"`},
	} {
		nodetest.Sub(t, c.name, func(t *testing.T) {
			o := newOverload(t, c.nodes, 3, "broker.demotion.enable=false")
			n := o.Nodes[0]
			o.disks[c.nodes-1].BytesPerSecond.Store(slow)
			o.end = time.Now().Add(15 * time.Second)
			for i := range 4 {
				o.connect(n, librdkafka, i)
			}
			time.Sleep(15 * time.Second)
			why := ""
			for _, p := range nodetest.ViewOf[api.HealthView](t, n, "/v1/health").Problems {
				if p.Kind == "producers_held_back" {
					why += p.Why
				}
			}
			if !strings.HasPrefix(why, c.why) || strings.Contains(why, ";") {
				t.Errorf("the cause is %q", why)
			}
			status := nodetest.ViewOf[api.ClusterView](t, n, "/v1/cluster")
			faults := health.Faults(&status, func(*api.BrokerView) bool { return true })
			if failures := health.Failures(&status, faults, nil); failures != nil {
				t.Errorf("the check fails: %v", failures)
			}
			_, metrics := n.Get(t, "/metrics")
			if !regexp.MustCompile(`chronik_produce_held_seconds_total{` + c.series + `} 1\d\b`).MatchString(metrics) {
				t.Errorf("the metrics are %v", regexp.MustCompile(`chronik_produce_held.*`).FindAllString(metrics, -1))
			}
			o.check()
			n.AwaitProblems(t)
		})
	}
}
