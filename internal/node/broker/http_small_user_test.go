//go:build integration

package broker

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
	"chronik/internal/node/api"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// Only the node behind a proxy has http.public.url. The other node trusts clients at its loopback
// address, which the proxy's clients seem to have.
func TestOtherNodesShowNoMoreThanTheAskedOne(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, "kafka=sasl://127.0.0.1:0", "cluster.tls=off", "acl=true", "super.users=User:alice",
		"http.admin.tokens="+tokenFile(t), "offsets.topic.num.partitions=2", "offsets.topic.replication.factor=1")
	c.stop(0)
	c.cfgs[0].HTTPPublicURL = "https://example.com"
	c.start(0)
	c.changeEverywhere(t, "POST /v1/users", `{"name": "bob", "password": "of bob"}`)
	c.changeEverywhere(t, "POST /v1/topics", `{"name": "orders"}`)
	c.changeEverywhere(t, "POST /v1/acls", `{"user": "bob", "operations": ["read"], "topics": ["orders"], "groups": ["own-*"]}`)
	for _, group := range []string{"own-1", "own-2", "secret-1", "secret-2"} { // two for each coordinator
		testkit.Eventually(t, "the group is created", func() bool {
			status, _ := c.nodes[0].httpRequest(t, "PATCH /v1/offsets/"+group, `{"to": "start", "topics": ["orders"]}`)
			return status == 200
		})
	}
	page := awaitJSON(t, c.nodes[0], "/v1/consumer-groups", func(p api.GroupPage) bool { return p.Total == 4 })
	if page.Groups[2].Coordinator == page.Groups[3].Coordinator {
		t.Fatalf("one node coordinates all groups: %+v", page)
	}
	bob := basicHeader("bob", "of bob")
	for _, request := range []string{"GET /v1/consumer-groups", "GET /v1/clients"} {
		var text string
		testkit.Eventually(t, "both nodes respond", func() bool {
			_, text = c.nodes[0].httpRequest(t, request, "", bob...)
			return strings.Contains(text, "own-1") && strings.Contains(text, "own-2")
		})
		if strings.Contains(text, "secret") {
			t.Errorf("%s: %s", request, text)
		}
	}
}

func (n *securedNode) wantShown(t *testing.T, c caller, request string, status int, has, lacks string) {
	t.Helper()
	method, rest, _ := strings.Cut(request, " ")
	path, body, _ := strings.Cut(rest, " ")
	got, text := n.send(t, c, method, path, body)
	if got != status || !strings.Contains(text, has) || lacks != "" && strings.Contains(text, lacks) {
		t.Errorf("%s, %s: status %d, want %d with %q and without %q: %s", c.user, request, got, status, has, lacks, text)
	}
}

// A user with the topic payroll and the group g learns nothing about the topic secret.
func TestSmallUserOverHTTP(t *testing.T) {
	t.Parallel()
	n := startSecured(t, "schemas=127.0.0.1:0", "group.initial.rebalance.delay.ms=0")
	admin, reader := caller{token: aliceToken}, user("reader", "")
	createTopic(t, kadm.NewClient(n.admin), "secret", 1)

	t.Run("a record names the schema of another topic", func(t *testing.T) {
		registry := registryOf(t, n.testNode)
		registry.header.Set("Authorization", "Bearer "+aliceToken)
		for i, topic := range []string{"payroll", "secret"} {
			registry.send("POST", "/subjects/"+topic+"-value/versions", fmt.Sprintf(`{"schema": %q}`,
				`{"type": "record", "name": "R", "fields": [{"name": "of_`+topic+`", "type": "int"}]}`))
			mustProduce(t, n.admin, &kgo.Record{Topic: "payroll", Value: []byte{0, 0, 0, 0, byte(i + 1), 2}})
		}
		for _, route := range []string{"records", "export"} {
			n.wantShown(t, admin, "GET /v1/topics/payroll/"+route, 200, "of_secret", "")
			n.wantShown(t, reader, "GET /v1/topics/payroll/"+route, 200, "of_payroll", "secret")
		}
		n.wantShown(t, reader, "GET /v1/topics/payroll/records/0/2", 200, "needs the right DESCRIBE", "secret")
	})

	t.Run("the history of a group", func(t *testing.T) {
		ctx, offsets := testkit.Context(t, time.Minute), kadm.Offsets{}
		offsets.AddOffset("secret", 0, 0, -1)
		if err := kadm.NewClient(n.admin).CommitAllOffsets(ctx, "g", offsets); err != nil {
			t.Fatal(err)
		}
		join := kmsg.NewPtrJoinGroupRequest()
		join.Group, join.InstanceID, join.ProtocolType = "g", new("first"), "consumer"
		join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 600_000, 600_000
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
		join.Reason = new("cached metadata has changed from (version4: {secret=1})") // as Java's consumer says
		if _, err := join.RequestWith(ctx, n.admin); err != nil {
			t.Fatal(err)
		}
		n.wantShown(t, admin, "GET /v1/consumer-groups/g", 200, "secret=1", "")
		n.wantShown(t, reader, "GET /v1/consumer-groups/g", 200, "member joined", "secret")
	})

	t.Run("the right to the configuration alone", func(t *testing.T) {
		n.wantShown(t, admin, `POST /v1/acls {"user": "nobody", "operations": ["describe-configs"], "topics": ["payroll"]}`, 201, "", "")
		n.wantShown(t, user("nobody", ""), "GET /v1/topics/payroll/config", 200, "iceberg", "")
		n.wantShown(t, user("nobody", ""), "GET /v1/topic-summaries", 200, `"total": 0`, "payroll")
	})
}

// The errors of the bucket name its address and its objects, also those of a fork's source.
func TestSmallUserSeesNoErrorsOfBucket(t *testing.T) {
	t.Parallel()
	cfg := load(t, "/data", "kafka=sasl://127.0.0.1:0", "acl=true", "super.users=User:alice", "bucket=file:///bucket",
		"http.admin.tokens="+tokenFile(t), "log.retention.check.interval.ms=1000")
	cfg.Users = config.Passwords{"reader": "of reader"}
	n, store := &securedNode{testNode: newNode(cfg, vfstest.NewMem(0))}, buckettest.NewMem(clock.System{}, 0)
	n.deps.Bucket = store
	n.start(t)
	n.change(t, "POST /v1/topics", `{"name": "own", "config": {"remote.storage.enable": "true", "segment.ms": "1", "local.retention.ms": "1"}}`)
	n.change(t, "POST /v1/acls", `{"user": "reader", "operations": ["read"], "topics": ["own"]}`)
	testkit.Eventually(t, "a record is only in the bucket", func() bool {
		n.httpRequest(t, "POST /v1/topics/own/records", `{"value": "x"}`)
		return n.partition(t, "own").LocalStart() > 0
	})
	store.SetFaults(buckettest.Faults{Away: true})
	defer store.SetFaults(buckettest.Faults{})
	testkit.Eventually(t, "an upload has failed", func() bool {
		n.httpRequest(t, "POST /v1/topics/own/records", `{"value": "x"}`)
		_, text := n.httpRequest(t, "GET /v1/explain/own/0", "")
		return strings.Contains(text, store.Name())
	})
	n.wantShown(t, user("reader", ""), "GET /v1/explain/own/0", 200, "segments are not uploaded", store.Name())
	const search, hidden = "GET /v1/search?topic=own&query=x&order=oldest", "the cause is shown with"
	n.wantShown(t, user("reader", ""), search, 200, hidden, store.Name())
	n.wantShown(t, caller{token: aliceToken}, search, 200, `"reason"`, hidden)
}
