//go:build integration

package broker

import (
	"encoding/base64"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// The owner of one topic can neither use up the IDs of all, nor lead changes to other subjects.
func TestSchemasRightsOfOwner(t *testing.T) {
	t.Parallel()
	n := startSecured(t, withRegistry)
	rule := kadm.NewACLs().Topics("own").Allow("User:nobody").AllowHosts().Operations(kadm.OpAll).ResourcePatternType(kadm.ACLPatternLiteral)
	if _, err := kadm.NewClient(n.admin).CreateACLs(testkit.Context(t, time.Minute), rule); err != nil {
		t.Fatal(err)
	}
	owner := registryOf(t, n.testNode)
	owner.header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte("nobody:of nobody")))
	owner.want("PUT", "/mode/own-value", `{"mode":"READWRITE"}`, `{"mode":"READWRITE"}`)
	owner.want("PUT", "/config/own-key", `{"alias":"own-value"}`, `{"alias":"own-value"}`)
	owner.want("PUT", "/mode/own-value", `{"mode":"import"}`, "40301")
	owner.want("PUT", "/config/own-key", `{"Alias":"payroll-value"}`, "40301")
}

func TestSchemasTopicGuards(t *testing.T) {
	t.Parallel()
	n := startNode(t, load(t, "/data", "log.sync=interval"), vfstest.NewMem(0))
	defer n.stop(t)
	ctx, client := testkit.Context(t, time.Minute), closing(t, n)
	keys := map[string]*string{metadata.SchemasKey: new("true"), "cleanup.policy": new("compact")}
	if _, err := kadm.NewClient(client).CreateTopic(ctx, 1, 1, keys, metadata.SchemasTopic); !errors.Is(err, kerr.InvalidConfig) {
		t.Fatalf("the topic inherits sync=interval: %v", err)
	}
	keys["sync"] = new("commit")
	if _, err := kadm.NewClient(client).CreateTopic(ctx, 1, 1, keys, metadata.SchemasTopic); err != nil {
		t.Fatal(err)
	}
	// The marker of a transaction would make the leader load all schemas again.
	add := kmsg.NewPtrAddPartitionsToTxnRequest()
	add.TransactionalID = "t"
	add.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: metadata.SchemasTopic, Partitions: []int32{0}}}
	resp, err := add.RequestWith(ctx, client)
	if err == nil {
		err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	}
	if !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("a transaction with the topic: %v", err)
	}
}

// A second region that has followed the topic of another registry gets schemas after a takeover.
func TestSchemasTakeoverWithStandby(t *testing.T) {
	t.Parallel()
	regions := newRegions(t, withRegistry)
	keys := map[string]*string{"cleanup.policy": new("compact")}
	if _, err := regions.admA.CreateTopic(regions.ctx, 1, 1, keys, metadata.SchemasTopic); err != nil {
		t.Fatal(err)
	}
	regions.follow()
	testkit.Eventually(t, "the standby has the topic", func() bool { return regions.b.Image().Topic(metadata.SchemasTopic) != nil })
	change := []kadm.AlterConfig{{Name: metadata.SchemasKey, Value: new("true")}}
	if _, err := regions.admA.AlterTopicConfigs(regions.ctx, change, metadata.SchemasTopic); err != nil {
		t.Fatal(err)
	}
	registryOf(t, regions.a).register("s", 1)
	testkit.Eventually(t, "the standby has the schema", func() bool {
		_, got := registryOf(t, regions.b).send("GET", "/schemas/ids/1", "")
		return strings.Contains(got, "f1_")
	})
}
