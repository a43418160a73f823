package nodes

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/link/settings"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

func (l *linked) check(fields string) *api.LinkCheck {
	l.t.Helper()
	addrs, _ := l.source.Serves()
	return l.checkAt(strings.TrimPrefix(addrs[0], "sasl://"), fields)
}

func (l *linked) checkAt(address, fields string) *api.LinkCheck {
	l.t.Helper()
	return l.target.Change(l.t, "POST /v1/link-check?dry_run=true", fmt.Sprintf(`{"name":"old","source":[%q]%s}`, address, fields)).Check
}

// wantFindings checks that a finding has all parts of each text, which | separates.
func wantFindings(t *testing.T, found []api.LinkFinding, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !slices.ContainsFunc(found, func(f api.LinkFinding) bool {
			return hasAll(f.Severity+": "+f.About+": "+f.Text, strings.Split(text, "|"))
		}) {
			t.Errorf("no finding has %s: %q", text, found)
		}
	}
}

func TestLinkCheck(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedPair(t, startLinkNode(t, append([]string{nodetest.WithRegistry, "transaction.max.timeout.ms=3600000"}, controlled...)...), startLinkNode(t, "acl=false"))
		nodetest.CreateTopic(t, l.admin, "orders", 2)
		nodetest.CreateTopic(t, l.admin, "own", 1)
		nodetest.CreateTopic(t, l.admin, "_service", 1)
		nodetest.Produce(t, l.target, "own", 0, 1)
		l.alterTopic(l.admin, "orders", map[string]*string{"min.insync.replicas": new("1")})
		l.write(l.there, "orders", 0, 1000)
		l.write(l.there, "orders", 1, 1000)
		l.commitOffset(l.admin, "billing", "orders", 5)
		l.changeRules(l.source, []acl.Rule{linkRule(acl.Allow, "CN=shop", acl.Write, acl.Topic, "orders")}, nil)
		l.setQuota(l.source, quotaOfUser("alice"), new(1e6))
		nodetest.RegistryOf(t, l.source).Register("orders-value", 1)
		if _, err := l.admin.AlterUserSCRAMs(l.ctx, nil, []kadm.UpsertSCRAM{{User: "alice", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "a long password"}}); err != nil {
			t.Fatal(err)
		}

		r := l.check("")
		if wantFindings(t, r.Findings, "error: topics|another topic of that name|(own)"); r.Possible {
			t.Error("possible although a name is taken")
		}
		r = l.check(`,"exclude":["own"],"topics":["*","ordrs"],"bytes_per_second":100`)
		wantFindings(t, r.Findings, "note: topics|_service", "not selected: own", "warning|ordrs matches no topic", "min.insync.replicas|orders",
			"warning: users|chronik user add|alice", "warning: users|CN=shop", "only with acl=true", "transaction.max.timeout.ms is 3600000 there and 900000 here")
		var bytes int64
		for partition := range int32(2) {
			_, log := logOf(t, l.source, "orders", partition)
			bytes += int64(len(log))
		}
		if want := []api.CheckedTopic{{Name: "orders", Partitions: 2, Offsets: 2000, Bytes: bytes, Policy: "delete"}}; !r.Possible || !slices.Equal(r.Topics, want) ||
			r.DiskBytes != bytes || r.FreeBytes <= 0 || r.Seconds < bytes/100 || r.Growth == 0 || r.Cluster != l.source.Image().ClusterID() ||
			[4]int{r.Groups, r.Rules, r.Quotas, r.Subjects} != [4]int{1, 1, 1, 1} || !slices.Equal(r.Users, []string{"CN=shop", "alice"}) {
			t.Errorf("%+v, want topics %+v", r, want)
		}
		r = l.check(`,"exclude":["own"],"bytes_per_second":1`)
		wantFindings(t, r.Findings, "error: time|never catch up")
		if img := l.target.Image(); img.TopicCount() != 1 || img.LinkCount()+img.ACLs().Len()+img.Quotas().Len() > 0 {
			t.Error("the check has changed this cluster")
		}

		l.create(`,"exclude":["own"]`)
		l.awaitEnd("orders", 0, 1000)
		if r = l.check(`,"exclude":["own"]`); !r.Possible || len(r.Topics) > 0 {
			t.Errorf("with the link: %+v", r)
		}
		for _, scope := range []string{`{"skip":["acl"]}`, `{"groups":["["]}`, `{"schema_context":"old"}`, `{"schemas_topic":"a b"}`} {
			if status, text := l.target.Request(t, "PATCH /v1/links/old", `{"scope":`+scope+`}`); status != 400 {
				t.Errorf("%s: %d %s", scope, status, text)
			}
		}
	})
}

// A link is not accepted only to fail afterwards.
func TestLinkNamesMissingRightsAtItsCreation(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		module := `org.apache.kafka.common.security.plain.PlainLoginModule required `
		cfg, err := config.Load(config.Sources{
			Set: append([]string{"data=/data", "http=none", "kafka=sasl://127.0.0.1:0,127.0.0.1:0", "sasl.enabled.mechanisms=PLAIN",
				"offsets.topic.num.partitions=1"}, controlled...),
			Environ: []string{"CHRONIK_SASL_JAAS_CONFIG=" + module + `user_link="secret";`},
		})
		if err != nil {
			t.Fatal(err)
		}
		source := nodetest.StartNode(t, cfg, vfstest.NewMem(0))
		l := linkedPair(t, source, startLinkNode(t))
		for _, topic := range []string{"orders", "unread", "unconfigured"} {
			nodetest.CreateTopic(t, l.admin, topic, 1)
			l.write(l.there, topic, 0, 100)
		}
		l.commitOffset(l.admin, "billing", "orders", 5)
		l.changeRules(source, []acl.Rule{
			linkRule(acl.Allow, "link", acl.All, acl.Topic, "orders"), linkRule(acl.Allow, "link", acl.Read, acl.Topic, "unconfigured"),
			linkRule(acl.Allow, "link", acl.Describe, acl.Topic, "unread"), linkRule(acl.Allow, "link", acl.DescribeConfigs, acl.Topic, "unread"),
		}, nil)
		login, _ := json.Marshal(api.LinkLogin{Properties: map[string]string{
			"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": module + `username="link" password="secret";`}})
		r := l.check(`,"login":` + string(login))
		missing := []string{"warning: acls|lacks DESCRIBE on the source's cluster", "warning: quotas|lacks DESCRIBE_CONFIGS", "warning: schemas|lacks READ",
			"groups|shows only the groups"}
		wantFindings(t, r.Findings, append(missing, "error|lacks READ|(unread)", "error|DESCRIBE_CONFIGS|(unconfigured)", "sizes|estimated")...)
		if _, log := logOf(t, source, "orders", 0); r.Possible || len(r.Topics) != 1 || !r.Topics[0].Estimated || max(r.Bytes-int64(len(log)), int64(len(log))-r.Bytes) > 1 {
			t.Errorf("%+v, want about %d bytes", r, len(log))
		}

		addrs, _ := source.Serves()
		body := fmt.Sprintf(`{"name":"old","source":[%q],"login":%s`, strings.TrimPrefix(addrs[0], "sasl://"), login)
		if status, text := l.target.Request(t, "POST /v1/links", body+`,"exclude":["unconfigured"]}`); status != 400 || !strings.Contains(text, "unread: the login lacks READ") {
			t.Errorf("%d %s", status, text)
		}
		wantFindings(t, l.target.Change(t, "POST /v1/links", body+`,"topics":["orders"]}`).Link.Findings, missing...)
		l.awaitSaid("acls", "--skip acls")

		// With this right the source lists all groups, and still refuses their offsets.
		l.changeRules(source, []acl.Rule{linkRule(acl.Allow, "link", acl.Describe, acl.Cluster, acl.ClusterName)}, nil)
		l.awaitSaid("lacks DESCRIBE on them", "billing")
		old := l.target.Image().Link("old")
		client, err := l.target.Linked.Connect(l.ctx, old)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		if _, err := settings.NewCopier(l.target.Linked.Cluster, old, client).CopyGroups(l.ctx, []string{"orders"}); err == nil || !strings.Contains(err.Error(), "billing") {
			t.Errorf("the last copy without the offsets of a group: %v", err)
		}
	})
}

// Kafka 2.3 has no requests for quotas and users, no states in its list of groups, and fetches the
// offsets of one group at a time.
func TestLinkWithAnOldSource(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		fake, err := kfake.NewCluster(kfake.ListenFn(nodetest.Listen(t)), kfake.NumBrokers(2), kfake.MaxVersions(kversion.V2_3_0()), kfake.SeedTopics(1, "orders"))
		if err != nil {
			t.Fatal(err)
		}
		defer fake.Close()
		there := nodetest.NewClient(t, kgo.SeedBrokers(fake.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		defer there.Close()
		l := &linked{t: t, ctx: testkit.Context(t, 3*time.Minute), target: startLinkNode(t), there: there, admin: kadm.NewClient(there)}
		l.write(there, "orders", 0, 10)
		groups := []string{"a", "b", "c", "d"}
		for i, group := range groups {
			l.commitOffset(l.admin, group, "orders", int64(i))
		}
		var unsure atomic.Bool
		fake.ControlKey(kmsg.ListOffsets.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
			fake.KeepControl()
			resp, p := r.ResponseKind().(*kmsg.ListOffsetsResponse), kmsg.NewListOffsetsResponseTopicPartition()
			p.Offset = -1
			resp.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: "orders", Partitions: []kmsg.ListOffsetsResponseTopicPartition{p}}}
			return resp, nil, unsure.Load()
		})
		unsure.Store(true) // -1 is not offset 0
		address := fake.ListenAddrs()[0]
		wantFindings(t, l.checkAt(address, "").Findings, "error|does not say where partition 0 begins")
		unsure.Store(false)

		r := l.checkAt(address, "")
		if wantFindings(t, r.Findings, "note: quotas|does not support the request", "note: users|does not support the request", "no topic IDs", "open transaction"); !r.Possible || r.Groups != 4 {
			t.Errorf("%+v", r)
		}
		l.target.Change(t, "POST /v1/links", fmt.Sprintf(`{"name":"old","source":[%q]}`, address))
		here := kadm.NewClient(l.target.Client(t))
		for i, group := range groups {
			l.awaitOffset(here, group, "orders", int64(i))
		}
		if warnings, problems := l.lastCopy("orders"); warnings != nil || problems != nil {
			t.Errorf("warnings %v, problems %v", warnings, problems)
		}
	})
}
