package nodes

import (
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
	"chronik/internal/testing/nodetest"
)

func TestNodesThatDiffer(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "cluster.tls=off", "delegation.token.secret.key=first-secret")
		restart := func(set ...string) {
			t.Helper()
			c.Stop(2)
			settings := map[string]config.Setting{}
			for name, s := range c.Configs[2].Given() {
				settings[name] = s
			}
			for _, s := range set {
				name, value, _ := strings.Cut(s, "=")
				settings[name] = config.Setting{Value: value}
			}
			cfg, err := config.New(settings)
			if err != nil {
				t.Fatal(err)
			}
			*c.Configs[2] = *cfg
			c.Start(2)
		}
		want := func(texts ...string) {
			t.Helper()
			v := nodetest.AwaitJSON(t, c.Nodes[0], "/v1/differences", func(v api.DifferencesView) bool { return len(v.Missing) == 0 })
			var got []string
			for _, d := range v.Differences {
				got = append(got, strings.TrimSuffix(health.DifferenceText(d), " differs between nodes 1, 2 and node 3"))
			}
			if !slices.Equal(got, texts) {
				t.Errorf("differences: %q, want %q", got, texts)
			}
			_, text := c.Nodes[0].Request(t, "GET /v1/health", "")
			if strings.Contains(text, "settings_differ") != (texts != nil) || strings.Contains(text, "-secret") {
				t.Errorf("health: %s", text)
			}
		}
		restart("group.share.delivery.count.limit=05", "num.partitions=2", "super.users=User:a") // the default, and keys that may differ
		want()
		restart("log.retention.minutes=10080") // the default
		want()
		restart("log.retention.minutes=60", "log.retention.bytes=1000", "log.cleanup.policy=compact")
		want("log.cleanup.policy", "log.retention.bytes", "log.retention.ms")
		restart("log.retention.ms=604800000", "log.retention.bytes=-1", "log.cleanup.policy=delete")
		odd := []string{ // sorted; the key, another value, and the default
			"auto.create.topics.enable false true", "delete.topic.enable false true", "group.consumer.max.size 5 2147483647",
			"http.changes off auto", "log.sync interval commit", "min.insync.replicas 1 2", "offsets.retention.minutes 5 10080",
			"sasl.enabled.mechanisms PLAIN SCRAM-SHA-512,SCRAM-SHA-256", "sasl.oauthbearer.sub.claim.name email sub",
			"transaction.max.timeout.ms 1000 900000",
		}
		var keys, other, defaults []string
		for _, row := range odd {
			f := strings.Fields(row)
			keys, other, defaults = append(keys, f[0]), append(other, f[0]+"="+f[1]), append(defaults, f[0]+"="+f[2])
		}
		restart(other...)
		want(keys...)
		restart(append(defaults, "http.reads.authorize=false")...)
		want("http.reads.authorize")
		restart("delegation.token.secret.key=second-secret", "group.share.delivery.count.limit=3", "acl=true", "http=none")
		want("acl", "delegation.token.secret.key", "group.share.delivery.count.limit")
		if status, text := c.Nodes[0].Request(t, "GET /node/settings", ""); status != 404 {
			t.Errorf("a client gets the digests: %s", text)
		}
	})
}
