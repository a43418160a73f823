package nodes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/broker"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// allowConfigs gives the user monitor DESCRIBE_CONFIGS on resources, which are fields of JSON.
func allowConfigs(t *testing.T, n *nodetest.Secured, resources string) {
	t.Helper()
	n.Change(t, "POST /v1/acls", `{"user": "monitor", "operations": ["describe-configs"], `+resources+`}`)
}

func TestTimelineShowsKeysOnlyWithDescribeConfigs(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		set := func(kind metadata.ResourceType, name, key string) {
			t.Helper()
			change := metadata.SetConfig{Resource: metadata.Resource{Type: kind, Name: name}, Values: map[string]*string{key: new("45000")}}
			if err := n.Controller.SetConfig(t.Context(), change, false); err != nil {
				t.Fatal(err)
			}
		}
		set(metadata.GroupResource, "g", "consumer.session.timeout.ms")
		set(metadata.GroupResource, "1", "share.session.timeout.ms")
		set(metadata.BrokerResource, "", "log.cleaner.backoff.ms")
		set(metadata.BrokerResource, "1", "log.cleaner.delete.retention.ms")
		set(metadata.ClientMetricsResource, "all", "interval.ms")
		set(metadata.TopicResource, "payroll", "segment.jitter.ms")
		for _, name := range []string{"t1", "t2", "t3", "t4", "t5", "unnamed"} { // one entry, with five examples
			n.Change(t, "POST /v1/topics", fmt.Sprintf(`{"name": %q}`, name))
			set(metadata.TopicResource, name, "max.compaction.lag.ms")
		}
		time.Sleep(time.Second)

		steps := []struct {
			allowed string
			shown   []string
		}{
			{`"topics": ["t*"]`, nil},
			{`"groups": ["g"]`, []string{"group g changed: consumer.session.timeout.ms"}},
			{`"topics": ["payroll"]`, []string{"topic payroll changed: segment.jitter.ms=45000"}},
			{`"cluster": true`, []string{"all nodes changed: log.cleaner.backoff.ms", "node 1 changed: log.cleaner.delete.retention.ms",
				"client metrics all changed: interval.ms"}},
			{`"topics": ["unnamed"]`, []string{"6 topics changed: max.compaction.lag.ms=45000"}},
			{`"groups": ["1"]`, []string{"group 1 changed: share.session.timeout.ms"}},
		}
		console := nodetest.VisitTab(t, n.Node).Login("monitor", "of monitor")
		console.Want("timeline", 200, "group g changed: seeing the keys needs the permission DESCRIBE_CONFIGS")
		for now, step := range steps {
			allowConfigs(t, n, step.allowed)
			_, text := n.Send(t, nodetest.User("monitor", ""), "GET", "/v1/timeline", "")
			for i, other := range steps {
				for _, sentence := range other.shown {
					_, key, _ := strings.Cut(sentence, ":")
					if i <= now && !strings.Contains(text, sentence) || i > now && strings.Contains(text, key) {
						t.Errorf("after the ACL for %s: %q should be shown: %t", step.allowed, sentence, i <= now)
					}
				}
			}
		}
	})
}

func TestTimelineLinksNoDeletedTopic(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		for _, name := range []string{"kept", "gone"} {
			n.Change(t, "POST /v1/topics", fmt.Sprintf(`{"name": %q}`, name))
		}
		n.Change(t, "DELETE /v1/topics/gone", "")
		time.Sleep(time.Second)
		_, page := nodetest.VisitTab(t, n.Node).Login("", nodetest.AliceToken).Request("timeline")
		if !strings.Contains(page, "topic=kept") || strings.Contains(page, "topic=gone") {
			t.Errorf("want a link only to the topic that exists:\n%s", page)
		}
	})
}

// The error can quote the file, which has keys and ACLs.
func TestErrorOfApplyFileNeedsDescribeConfigs(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const quoted = "a line of the file"
		cfg := nodetest.Load(t, "/data", "kafka=sasl://127.0.0.1:0", "acl=true", "super.users=User:alice",
			"http.admin.tokens="+nodetest.TokenFile(t), "apply.file=/state.yaml")
		cfg.Users = config.Passwords{"monitor": "of monitor"}
		n := &nodetest.Secured{Node: nodetest.NewNode(t, cfg, vfstest.NewMem(0))}
		n.Deps.Apply = func(ctx context.Context, in *broker.Inside) {
			in.Report(time.Now(), errors.New(quoted))
			<-ctx.Done()
		}
		n.Serve(t)
		n.Change(t, "POST /v1/acls", `{"user": "monitor", "operations": ["describe"], "cluster": true}`)
		allowConfigs(t, n, `"topics": ["*"], "groups": ["*"]`)
		time.Sleep(time.Second)

		monitor := nodetest.User("monitor", "")
		n.WantShown(t, nodetest.Caller{Token: nodetest.AliceToken}, "GET /v1/health", 200, quoted, "")
		n.WantShown(t, monitor, "GET /v1/health", 200, "the cause is shown with the permission DESCRIBE_CONFIGS", quoted)
		n.WantShown(t, monitor, "GET /v1/cluster", 200, "", quoted)
		n.WantShown(t, monitor, "GET /readyz?file=applied", 503, "apply.file", quoted)
		allowConfigs(t, n, `"cluster": true`)
		n.WantShown(t, monitor, "GET /v1/health", 200, quoted, "")
	})
}
