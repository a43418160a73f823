package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// Only the node behind a proxy has http.public.url. The other node trusts clients at its loopback
// address, which the proxy's clients seem to have.
func TestOtherNodesShowNoMoreThanTheAskedOne(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 2, "kafka=sasl://127.0.0.1:0", "cluster.tls=off", "acl=true", "super.users=User:alice",
			"http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=2", "offsets.topic.replication.factor=1")
		c.Stop(0)
		c.Configs[0].HTTPPublicURL = "https://example.com"
		c.Start(0)
		c.ChangeEverywhere(t, "POST /v1/users", `{"name": "bob", "password": "of bob"}`)
		c.ChangeEverywhere(t, "POST /v1/topics", `{"name": "orders"}`)
		c.ChangeEverywhere(t, "POST /v1/acls", `{"user": "bob", "operations": ["read"], "topics": ["orders"], "groups": ["own-*"]}`)
		for _, group := range []string{"own-1", "own-2", "secret-1", "secret-2"} { // two for each coordinator
			testkit.Eventually(t, "the group is created", func() bool {
				status, _ := c.Nodes[0].Request(t, "PATCH /v1/offsets/"+group, `{"to": "start", "topics": ["orders"]}`)
				return status == 200
			})
		}
		page := nodetest.AwaitJSON(t, c.Nodes[0], "/v1/consumer-groups", func(p api.GroupPage) bool { return p.Total == 4 })
		if page.Groups[2].Coordinator == page.Groups[3].Coordinator {
			t.Fatalf("one node coordinates all groups: %+v", page)
		}
		bob := basicHeader("bob", "of bob")
		for _, request := range []string{"GET /v1/consumer-groups", "GET /v1/clients"} {
			var text string
			testkit.Eventually(t, "both nodes respond", func() bool {
				_, text = c.Nodes[0].Request(t, request, "", bob...)
				return strings.Contains(text, "own-1") && strings.Contains(text, "own-2")
			})
			if strings.Contains(text, "secret") {
				t.Errorf("%s: %s", request, text)
			}
		}
	})
}

// A user with the topic payroll and the group g learns nothing about the topic secret.
func TestSmallUserOverHTTP(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t, "schemas=127.0.0.1:0", "group.initial.rebalance.delay.ms=0")
		admin, reader := nodetest.Caller{Token: nodetest.AliceToken}, nodetest.User("reader", "")
		nodetest.CreateTopic(t, kadm.NewClient(n.Admin), "secret", 1)

		nodetest.Step(t, "a record names the schema of another topic", func(t *testing.T) {
			registry := nodetest.RegistryOf(t, n.Node)
			registry.Header.Set("Authorization", "Bearer "+nodetest.AliceToken)
			for i, topic := range []string{"payroll", "secret"} {
				registry.Send("POST", "/subjects/"+topic+"-value/versions", fmt.Sprintf(`{"schema": %q}`,
					`{"type": "record", "name": "R", "fields": [{"name": "of_`+topic+`", "type": "int"}]}`))
				nodetest.MustProduce(t, n.Admin, &kgo.Record{Topic: "payroll", Value: []byte{0, 0, 0, 0, byte(i + 1), 2}})
			}
			for _, route := range []string{"records", "export"} {
				n.WantShown(t, admin, "GET /v1/topics/payroll/"+route, 200, "of_secret", "")
				n.WantShown(t, reader, "GET /v1/topics/payroll/"+route, 200, "of_payroll", "secret")
			}
			n.WantShown(t, reader, "GET /v1/topics/payroll/records/0/2", 200, "needs the permission DESCRIBE", "secret")
		})

		nodetest.Step(t, "the history of a group", func(t *testing.T) {
			ctx, offsets := testkit.Context(t, time.Minute), kadm.Offsets{}
			offsets.AddOffset("secret", 0, 0, -1)
			if err := kadm.NewClient(n.Admin).CommitAllOffsets(ctx, "g", offsets); err != nil {
				t.Fatal(err)
			}
			join := kmsg.NewPtrJoinGroupRequest()
			join.Group, join.InstanceID, join.ProtocolType = "g", new("first"), "consumer"
			join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 600_000, 600_000
			join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
			join.Reason = new("cached metadata has changed from (version4: {secret=1})") // as Java's consumer says
			if _, err := join.RequestWith(ctx, n.Admin); err != nil {
				t.Fatal(err)
			}
			n.WantShown(t, admin, "GET /v1/consumer-groups/g", 200, "secret=1", "")
			n.WantShown(t, reader, "GET /v1/consumer-groups/g", 200, "member joined", "secret")
		})

		nodetest.Step(t, "the Iceberg catalog", func(t *testing.T) {
			const tables = "GET /iceberg/v1/namespaces/topics/tables"
			n.WantShown(t, reader, "GET /iceberg/v1/config", 200, "endpoints", "")
			n.WantShown(t, reader, tables, 200, "payroll", "")
			n.WantShown(t, reader, tables+"/secret", 403, "READ", "")
			const latest = "GET /iceberg/v1/namespaces/latest/tables"
			n.WantShown(t, reader, latest+"/secret", 403, "READ", "")
			n.WantShown(t, reader, latest+"/payroll", 404, "chronik.table.latest", "")
			testkit.Eventually(t, "a reader of the topic loads its table", func() bool {
				status, _ := n.Send(t, reader, "GET", "/iceberg/v1/namespaces/topics/tables/payroll", "")
				return status == 200
			})
		})

		nodetest.Step(t, "an unknown route", func(t *testing.T) {
			for _, path := range []string{"/v1/topic", "/v1/topics/payroll/nothing", "/v3/nothing", "/iceberg/v1/nothing", "/v2/topics"} {
				n.WantShown(t, reader, "GET "+path, 404, "", "DESCRIBE")
				n.WantShown(t, nodetest.Caller{}, "GET "+path, 401, "", "")
			}
			n.WantShown(t, reader, "GET /v1/offsets/g", 405, "PATCH", "DESCRIBE")
			n.WantShown(t, reader, "GET /v1/timeline", 403, "DESCRIBE", "")
		})

		nodetest.Step(t, "the permission to the configuration alone", func(t *testing.T) {
			n.WantShown(t, admin, `POST /v1/acls {"user": "nobody", "operations": ["describe-configs"], "topics": ["payroll"]}`, 201, "", "")
			n.WantShown(t, nodetest.User("nobody", ""), "GET /v1/topics/payroll/config", 200, "iceberg", "")
			n.WantShown(t, nodetest.User("nobody", ""), "GET /v1/topic-summaries", 200, `"total": 0`, "payroll")
		})
	})
}

// The errors of the bucket name its address and its objects, also those of a fork's source.
func TestSmallUserSeesNoErrorsOfBucket(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		cfg := nodetest.Load(t, "/data", "kafka=sasl://127.0.0.1:0", "acl=true", "super.users=User:alice", "bucket=file:///bucket",
			"http.admin.tokens="+nodetest.TokenFile(t), "log.retention.check.interval.ms=1000")
		cfg.Users = config.Passwords{"reader": "of reader"}
		n, store := &nodetest.Secured{Node: nodetest.NewNode(t, cfg, vfstest.NewMem(0))}, buckettest.NewMem(clock.System{}, 0)
		n.Deps.Bucket = store
		n.Serve(t)
		n.Change(t, "POST /v1/topics", `{"name": "own", "config": {"remote.storage.enable": "true", "segment.ms": "1", "local.retention.ms": "1"}}`)
		n.Change(t, "POST /v1/acls", `{"user": "reader", "operations": ["read"], "topics": ["own"]}`)
		testkit.Eventually(t, "a record is only in the bucket", func() bool {
			n.Request(t, "POST /v1/topics/own/records", `{"value": "x"}`)
			time.Sleep(100 * time.Millisecond)
			return n.Partition(t, "own").LocalStart() > 0
		})
		store.SetFaults(buckettest.Faults{Away: true})
		defer store.SetFaults(buckettest.Faults{})
		testkit.Eventually(t, "an upload has failed", func() bool {
			n.Request(t, "POST /v1/topics/own/records", `{"value": "x"}`)
			time.Sleep(100 * time.Millisecond)
			_, text := n.Request(t, "GET /v1/explain/own/0", "")
			return strings.Contains(text, store.Name())
		})
		n.WantShown(t, nodetest.User("reader", ""), "GET /v1/explain/own/0", 200, "segments are not uploaded", store.Name())
		const search, hidden = "GET /v1/search?topic=own&query=x&order=oldest", "the cause is shown with"
		n.WantShown(t, nodetest.User("reader", ""), search, 200, hidden, store.Name())
		n.WantShown(t, nodetest.Caller{Token: nodetest.AliceToken}, search, 200, `"reason"`, hidden)
	})
}
